//! Creates the topics and groups that always have to exist, and the missing ones of connected
//! consumers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_link::adoption::Row;
use tokio::sync::watch;

use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::lifecycle::{set_adoption, set_joining};
use crate::features::cluster::metadata_writer::Change;

/// Pause before another attempt to create the missing topics.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// See the module's description.
pub(crate) struct SystemTopics {
    pub(crate) cx: Arc<Context>,
    pub(crate) clients: Arc<Clients>,
    /// The topics and groups that always have to exist.
    pub(crate) wanted: Vec<Change>,
    /// Becomes true once the topics and groups in `wanted` exist.
    pub(crate) made: watch::Sender<bool>,
}

impl LeaderService for SystemTopics {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // A group counts as new until it has topics, and a new group begins at the newest
            // feature level. So the level is raised first.
            self.cx.group.raise_feature_level().await;
            let wanted = || {
                let mark = self
                    .cx
                    .lifecycle
                    .is_about_to_join()
                    .then(|| Change::Do(set_joining(true)));
                let adopts = self.cx.lifecycle.is_about_to_adopt();
                let adoption = adopts.then(|| set_adoption(&Row::default()).map(Change::Do));
                let marks = mark.into_iter().chain(adoption.into_iter().flatten());
                marks.chain(self.wanted.clone()).collect()
            };
            while let Err(refusal) = self.cx.metadata.apply_exempt(wanted()).await {
                tracing::info!(
                    remark = refusal.remark,
                    "cannot create the system topics; retrying"
                );
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            self.made.send_replace(true);
            self.clients.make_missing().await;
        })
    }
}
