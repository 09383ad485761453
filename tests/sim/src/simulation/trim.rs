//! Trims the log, as a leader does whose disk fills up.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raftmq_proto::command::{Op, TrimLog};
use raftmq_raft::{Group, ProposeError};

use super::{Said, Simulation};
use crate::member::Member;
use crate::run::Flaw;

/// A trim waits until the archive has confirmed its copies, so a broker requests it repeatedly.
const ATTEMPTS: usize = 10;
const PAUSE: Duration = Duration::from_millis(100);

async fn trim_until_done(group: &Group, position: u64) -> Result<(), ProposeError> {
    for _ in 0..ATTEMPTS {
        group.trim(position).await?;
        if group.store().state.log_start() >= position {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

impl Simulation {
    /// Has the leader trim segments that every member has flushed, so that no member has to be seeded afterwards.
    pub(super) fn trim(&mut self) {
        let kept = |member: &Member| {
            let group = member.group().filter(|group| !group.recovering())?;
            let flushed = group.watermarks().flushed_position;
            // A follower may yet lose what it has not applied; a leader does not, and may have much to apply.
            Some(match member.leads() {
                true => flushed,
                false => flushed.min(group.store().state.applied_position()),
            })
        };
        let kept: Option<Vec<u64>> = self.members.iter().map(kept).collect();
        let Some(safe) = kept.and_then(|kept| kept.into_iter().min()) else {
            return;
        };
        // The checker of POP expects every message. An ack with an unknown outcome may have closed
        // one, which must not hold back the last trims.
        let is_consumed = self.closing && self.is_all_acked();
        let needed = self.first_unacked().filter(|_| !is_consumed);
        let safe = safe.min(needed.unwrap_or(safe));
        let Some(leader) = self.members.iter().find(|member| member.leads()) else {
            return;
        };
        let (id, segment) = (leader.id, self.plan.segment_bytes);
        let log_start = leader
            .group()
            .map_or(0, |group| group.store().state.log_start());
        let (first, last) = (log_start / segment + 1, safe / segment);
        if first > last {
            return;
        }
        let position = match self.plan.archive && self.closing {
            // The run ends only once the log is trimmed.
            true => last * segment,
            false => self.random.range(first, last) * segment,
        };
        let (said, flaw, has_archive) = (self.said.clone(), self.plan.flaw, self.plan.archive);
        self.ask(id, move |group, alive| async move {
            let trimmed = match flaw {
                Some(Flaw::Trimming | Flaw::ArchiveTrimming) => {
                    let ops = vec![Op::TrimLog(TrimLog { position })];
                    group.propose(ops, Duration::MAX).await.map(|_| ())
                }
                _ if has_archive => trim_until_done(&group, position).await,
                _ => group.trim(position).await,
            };
            tracing::info!(position, ?trimmed, "the log was to be trimmed");
            if trimmed.is_ok() && alive.load(Ordering::Relaxed) {
                said.lock().push(Said::Done("trims"));
            }
        });
    }
}
