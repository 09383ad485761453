//! Services: what a member does only while it leads, beside answering requests.
//!
//! A service runs for one [`Leadership`].

pub(crate) mod broker_name;
pub(crate) mod feature_level;
pub(crate) mod preferred;

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use raftmq_proto::command::Write;
pub(crate) use raftmq_raft::Leadership;
use raftmq_raft::{Group, Step};

/// See the module's description.
pub(crate) trait LeaderService: Send + Sync + 'static {
    /// The service's work in one leadership.
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()>;
}

/// A step that changes rows, and stores no message.
pub(crate) fn step_of(writes: Vec<Write>) -> Step {
    Step {
        writes,
        ..Step::default()
    }
}

/// Runs the services in each leadership of this member.
pub(crate) async fn run(group: Group, services: Vec<Arc<dyn LeaderService>>) {
    while let Some(leadership) = Leadership::next(&group).await {
        let begin = |service: &Arc<dyn LeaderService>| Arc::clone(service).run(leadership.clone());
        let all = join_all(services.iter().map(begin));
        leadership.during(all).await;
    }
}
