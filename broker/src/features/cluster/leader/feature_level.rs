//! Raises the group's feature level once all its members run a version that knows it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_raft::Group;

use super::{LeaderService, Leadership};

/// How often the members are asked whether they support a higher level by now.
const ASK_PERIOD: Duration = Duration::from_secs(1);

/// See the module's description.
pub(crate) struct FeatureLevel {
    pub(crate) group: Group,
    /// `raftFeatureLevelMax`.
    pub(crate) max: u32,
}

impl LeaderService for FeatureLevel {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while self.group.raise_feature_level().await < self.max {
                tokio::time::sleep(ASK_PERIOD).await;
            }
        })
    }
}
