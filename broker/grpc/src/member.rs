//! What a front needs from a member of its process.

use std::sync::Arc;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::Session;

/// Takes the response to a request, on any thread.
pub type Reply = Box<dyn FnOnce(RemotingCommand) + Send>;

/// A member of a broker group that runs in this process. No method may block.
pub trait Member: Send + Sync + 'static {
    /// The name of its broker group in routes.
    fn broker_name(&self) -> &str;

    /// The name of that group's cluster.
    fn cluster_name(&self) -> &str;

    /// Handles a request, or forwards it to the leader.
    fn handle(&self, request: RemotingCommand, session: &Session, reply: Reply);

    /// Whether it checks requests.
    fn checks_access(&self) -> bool;

    /// Its rejection of a request, if any. The request is not carried out.
    fn rejection(&self, request: RemotingCommand, session: &Session) -> Option<RemotingCommand>;

    /// Unregisters a closed session and cancels its long polls.
    fn closed(&self, session: &Session);

    /// A topic, as far as this member has applied the log.
    fn topic(&self, name: &str) -> Option<Arc<TopicConfig>>;

    /// A consumer group, likewise.
    fn consumer_group(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>>;

    /// When it was told that another broker group has retired.
    fn retired_at(&self, broker: &str) -> Option<std::time::Instant>;

    /// Whether a send creates a missing topic.
    fn creates_topics(&self) -> bool;

    /// Whether it reaches neither a leader nor enough members to elect one.
    fn is_partitioned(&self) -> bool;

    /// The addresses of its nameservers.
    fn nameservers(&self) -> Vec<String>;

    /// The largest message body in bytes.
    fn body_max(&self) -> usize;
}
