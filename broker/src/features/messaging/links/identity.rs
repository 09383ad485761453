//! Gives a link a new ID in each history of its broker group.
//!
//! The source tells links apart by their IDs. A restored or copied broker group has its own
//! progress, which may be behind the original's or ahead of it. A group that has only lost entries
//! has no original that could run, so its links keep their IDs.
//!
//! Invariant: a link runs only with an ID that was stored in the history of its leader.

use std::time::Duration;

use raftmq_proto::random::random;
use raftmq_store::term::is_new_history;
use tokio::time::sleep;

use super::rows::StoredLink;
use super::{Links, Term};
use crate::base::request::Refusal;
use crate::features::cluster::leader::broker_name::history;
use crate::features::cluster::leader::step_of;

/// How often the log's ID is looked up until a new leader has stored it.
const LOOK_PERIOD: Duration = Duration::from_millis(50);

/// Whether no restore, takeover or deletion of all vote files lies between two `LOG_ID/ERA`.
fn continues(earlier: &str, later: &str) -> bool {
    let parts = |history: &str| {
        let (log_id, era) = history.split_once('/')?;
        Some((log_id.to_owned(), era.parse().ok()?))
    };
    let both = parts(earlier).zip(parts(later));
    both.is_some_and(|(earlier, later)| earlier.0 == later.0 && !is_new_history(earlier.1, later.1))
}

impl Links {
    /// Stores the current history in a link's row, with a new ID if the row had another one.
    pub(super) async fn claim(&self, term: &Term, link: &mut StoredLink) -> Result<(), Refusal> {
        if link.config.id.is_empty() {
            return Ok(());
        }
        let history = loop {
            match history(&self.cx.group, &term.leadership) {
                Some(history) => break history,
                None => sleep(LOOK_PERIOD).await,
            }
        };
        if link.history == history {
            return Ok(());
        }
        let former = link.config.id.clone();
        if !link.history.is_empty() && !continues(&link.history, &history) {
            link.config.id = raftmq_link::next_id(&former, random());
        }
        link.history = history;
        term.leadership.apply(step_of(vec![link.write()])).await?;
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

#[cfg(test)]
mod tests {
    use raftmq_store::term::{era_of, next_era, next_history};

    use super::continues;

    #[test]
    fn only_an_operators_act_changes_a_links_id() {
        let after = |term: Option<u64>| format!("a/{}", era_of(term.unwrap()));
        assert!(continues("a/0", &after(next_era(5))));
        assert!(!continues("a/0", &after(next_history(5))));
        assert!(!continues("a/0", &after(Some(1 << 32))));
        assert!(!continues("a/0", "b/0"));
    }
}
