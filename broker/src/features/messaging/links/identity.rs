//! Gives a link a new ID in each history of its broker group.
//!
//! The source tells links apart by their IDs. A restored or copied broker group has its own
//! progress, which may be behind the original's or ahead of it.
//!
//! Invariant: a link runs only with an ID that was stored in the history of its leader.

use std::time::Duration;

use raftmq_proto::random::random;
use raftmq_raft::Step;
use tokio::time::sleep;

use super::rows::StoredLink;
use super::{Links, Term};
use crate::base::request::Refusal;
use crate::features::cluster::leader::broker_name::history;
use crate::features::cluster::metadata_writer::refusal_of;

/// How often the log's ID is looked up until a new leader has stored it.
const LOOK_PERIOD: Duration = Duration::from_millis(50);

impl Links {
    /// Stores the current history in a link's row, with a new ID if the row had another one.
    pub(super) async fn claim(&self, term: &Term, link: &mut StoredLink) -> Result<(), Refusal> {
        if link.config.id.is_empty() {
            return Ok(());
        }
        let history = loop {
            match history(&self.group, &term.leadership) {
                Some(history) => break history,
                None => sleep(LOOK_PERIOD).await,
            }
        };
        if link.history == history {
            return Ok(());
        }
        let former = link.config.id.clone();
        if !link.history.is_empty() {
            link.config.id = raftmq_link::next_id(&former, random());
        }
        link.history = history;
        let step = Step {
            writes: vec![link.write()],
            ..Step::default()
        };
        let applied = term.leadership.apply(step).await;
        applied.map_err(|error| refusal_of(&error))?;
        if link.config.id != former {
            tracing::warn!(
                link = link.config.name,
                id = link.config.id,
                former,
                "a link has a new ID, because its broker group has begun another history"
            );
        }
        Ok(())
    }
}
