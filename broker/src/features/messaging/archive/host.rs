//! A leadership, as [`raftmq_archive`] uses it.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_archive::{Error, Host, Options, Result};
use raftmq_proto::command::Write;
use raftmq_proto::retention;
use raftmq_raft::{Group, ProposeError};

use crate::config::running::Live;
use crate::features::cluster::group_retention;
use crate::features::cluster::leader::{Leadership, step_of};
use crate::features::cluster::peers::Peers;

/// Members that differ or are silent are not asked again for this long, as uploads wait meanwhile.
const DISAGREEMENT: Duration = Duration::from_secs(10);

pub(super) struct Leader {
    pub(super) group: Group,
    pub(super) leadership: Leadership,
    pub(super) options: Live<Options>,
    /// When the members last failed to agree.
    pub(super) disagreed: Mutex<Option<Instant>>,
}

impl Host for Leader {
    fn term(&self) -> u64 {
        self.leadership.term()
    }

    fn now_ms(&self) -> i64 {
        self.group.clock().now_ms()
    }

    fn options(&self) -> Options {
        self.options.get().clone()
    }

    fn members_agree(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            // The options then come from the log, and not from this member's file.
            if group_retention::is_replicated(&self.group) {
                return group_retention::adopt(&self.group, self.options.owner()).is_ok();
            }
            let disagreed = *self.disagreed.lock();
            if disagreed.is_some_and(|at| at.elapsed() < DISAGREEMENT) {
                return false;
            }
            let (own, others) = (self.options(), Peers(&self.group).settings().await);
            let wanted = [
                ("tieredStoreFileReservedTime", own.default_retention),
                ("backupWindowHours", own.backup_window),
            ];
            let agree = others.len() + 1 >= self.group.peers().len()
                && others.iter().all(|settings| {
                    // The member has validated its value, so whatever is no time means "none".
                    let time = |key| retention::parse(settings.get(key)?).ok()?;
                    wanted.iter().all(|(key, own)| time(*key) <= *own)
                });
            *self.disagreed.lock() = (!agree).then(Instant::now);
            agree
        })
    }

    fn all_members_follow(&self) -> bool {
        let (members, term) = (self.group.progress(), self.term());
        !members.is_empty()
            && members
                .iter()
                .all(|it| it.matched.is_some_and(|id| id.term == term))
    }

    fn apply(&self, writes: Vec<Write>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let step = step_of(writes);
            match self.leadership.apply(step).await {
                Ok(_) => Ok(()),
                Err(ProposeError::Unknown | ProposeError::Closed) => Err(Error::Deposed),
                Err(error) => Err(Error::Rejected(error.to_string())),
            }
        })
    }
}
