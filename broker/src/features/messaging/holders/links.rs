//! The topics that the links of other clusters copy from this broker group.
//!
//! A link has offsets only in the topics that it has seen, and sees none while it is paused or
//! down. So it announces its rules.

use raftmq_link::{Rules, is_consumer_group};
use raftmq_proto::body::from_json;
use raftmq_proto::frame::RemotingCommand;

use super::Holders;
use crate::base::request::{Outcome, Refusal, field};
use crate::features::messaging::subscriptions::Subscriptions;

/// As many as a link can have.
const RULES_MAX: usize = 256;

impl Holders {
    /// Handles `RAFT_LINK_TOPICS` (41040). The body is a JSON array of `TOPIC` and `PREFIX*`, which
    /// replaces the earlier one of its consumer group.
    pub(crate) async fn note_link(
        &self,
        subscriptions: &Subscriptions,
        request: &RemotingCommand,
    ) -> Outcome {
        let group = field(request, "consumerGroup");
        let topics: Vec<String> = from_json(&request.body.to_bytes())
            .map_err(|error| Refusal::invalid(format!("malformed list of topics: {error}")))?;
        if !is_consumer_group(group) || topics.len() > RULES_MAX {
            return Err(Refusal::invalid(format!(
                "{} topic rules for consumer group {group:.64} are not allowed: at most \
                 {RULES_MAX}, for a group whose name begins with link-",
                topics.len()
            )));
        }
        for topic in &topics {
            Rules::check_source(topic).map_err(Refusal::invalid)?;
        }
        subscriptions.group_for(group, "").await?;
        self.set_link_rules(group, &topics).await?;
        Ok(RemotingCommand::success())
    }
}
