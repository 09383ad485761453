//! Keeps a link from copying a topic onto itself, which would store each message twice.
//!
//! A cluster has many addresses, and a copy of it has the same names and log IDs. So a leader asks
//! the source's broker group of its own name for a random token, and recognizes its own.

use std::time::Duration;

use raftmq_link::Rules;
use raftmq_proto::frame::RemotingCommand;
use tokio::time::timeout;

use super::Links;
use super::rows::StoredLink;
use super::source::Source;
use crate::base::request::{Outcome, Refusal};

/// In a `GET_MIN_OFFSET`, it asks for the leader's token. The response has that in the same field.
pub(super) const LEADER_FIELD: &str = "raftmqLeader";
pub(super) const NEEDS_NEW_NAME: &str =
    "the source is this cluster, so each topic needs a new name: TOPIC=NEW";
/// A link to an unreachable source is accepted after this time, and checks again while it runs.
const CHECK_WITHIN: Duration = Duration::from_secs(1);

impl Links {
    /// Adds this leader's token to a response, if the request asks for it.
    pub(crate) fn identify(&self, request: &RemotingCommand, outcome: Outcome) -> Outcome {
        let asked = request.ext_fields.get(LEADER_FIELD);
        match asked.and_then(|_| self.term().ok()) {
            Some(term) => Ok(outcome?.with_field(LEADER_FIELD, &term.token)),
            None => outcome,
        }
    }

    /// Whether a request about a topic of the source arrives at this leader.
    pub(super) async fn is_reached_by(&self, source: &Source, topic: &str) -> bool {
        let response = source.identify(&self.cx.names.broker, topic).await;
        let both = response.ok().zip(self.term().ok());
        both.is_some_and(|(it, term)| it.ext_fields.get(LEADER_FIELD) == Some(&term.token))
    }

    pub(super) async fn check_source(&self, link: &StoredLink) -> Result<(), Refusal> {
        let rules = Rules::parse(&link.config.topics).map_err(Refusal::invalid)?;
        let Some(topic) = rules.kept_name().filter(|_| !link.config.paused) else {
            return Ok(());
        };
        let source = Source::new(link, self.cx.config.tls.connector.as_ref());
        let is_own = async {
            source.find_leaders().await.is_ok() && self.is_reached_by(&source, topic).await
        };
        match timeout(CHECK_WITHIN, is_own).await {
            Ok(true) => Err(Refusal::invalid(NEEDS_NEW_NAME)),
            _ => Ok(()),
        }
    }
}
