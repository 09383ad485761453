//! Quorum loss: whether the group can have a leader, as seen from this member.
//!
//! openraft names a leader until another one is elected, so the name alone does not say whether
//! that leader lives. This module watches the messages instead: a leader holds its lease, any other
//! member hears the leader. If neither is the case, this member asks the others. If too few of them
//! answer for an election, requests are refused at once instead of waiting for one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::lease::Lease;
use crate::members::names;
use crate::network::Network;
use crate::read_index::{configs, is_quorum};
use crate::role::Role;
use crate::types::Raft;
use crate::voter_state::VoterState;

/// How often the state is checked within one lease, while there is no leader.
const LOOKS: u32 = 5;
/// After this many leases without a leader, elections have had enough time to succeed.
const LEASES_MAX: u32 = 2;

/// Whether the group has a leader or can elect one, as seen from this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumState {
    /// This member leads and a quorum answers it; or it hears the leader it follows. Also said of a
    /// member that was removed from the group: it hears no leader and only forwards.
    Led,
    /// No leader is heard, and enough members answer to elect one. Also said of a new member that
    /// waits to be added to its group.
    Electing,
    /// There is no leader, and too few members answer to elect one.
    Lost(Arc<QuorumLoss>),
}

/// Why the group can have no leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumLoss {
    /// When this member last heard a leader or, while it led, a quorum.
    pub since: Instant,
    /// The voters; during a change of members, those of the set that has no quorum.
    pub voters: BTreeSet<u64>,
    /// The voters that answer, this member included.
    pub answering: BTreeSet<u64>,
    /// The answering voters that do not vote until they have caught up.
    pub recovering: BTreeSet<u64>,
}

impl fmt::Display for QuorumLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |ids: &BTreeSet<u64>| match ids.is_empty() {
            true => "none".to_owned(),
            false => names(ids.iter().copied()),
        };
        write!(
            f,
            "no leader for {:.1} s: of the voters {} {}{} can be reached from here, ",
            self.since.elapsed().as_secs_f64(),
            list(&self.voters),
            if self.answering.is_empty() {
                ""
            } else {
                "only "
            },
            list(&self.answering),
        )?;
        if !self.recovering.is_empty() {
            let what = "may lack acknowledged entries and cannot vote";
            write!(f, "of which {} {what}, ", list(&self.recovering))?;
        }
        write!(f, "and {} are needed", self.voters.len() / 2 + 1)?;
        let absent = &self.voters - &self.answering;
        if self.recovering.is_empty() || absent.is_empty() {
            return Ok(());
        }
        write!(
            f,
            "; a member whose store is new or lost data waits for the other voters: start {}",
            list(&absent)
        )?;
        // The override cannot replace a majority.
        if self.answering.len() > self.voters.len() / 2 {
            write!(
                f,
                ", or restart {} with raftVoteDespiteLoss=true, which may lose acknowledged messages",
                list(&self.recovering)
            )?;
        }
        Ok(())
    }
}

/// The task that keeps the [`QuorumState`] up to date, as long as the Raft core runs.
pub(crate) struct Watch {
    pub(crate) group: String,
    pub(crate) id: u64,
    /// `raftJoin`.
    pub(crate) join: bool,
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) lease: Lease,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    pub(crate) removed: watch::Receiver<bool>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) quorum_state: watch::Sender<QuorumState>,
}

impl Watch {
    pub(crate) async fn run(self) {
        // For one lease after the start a leader is taken for granted.
        let mut touched = Instant::now();
        let mut role = self.role.clone();
        // The first check is made before the first pause.
        loop {
            if self.raft.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            self.look(&mut touched).await;
            // A leader counts until its lease ends, so nothing can change before that.
            let lease = self.lease.length();
            let pause = lease.saturating_sub(touched.elapsed()).max(lease / LOOKS);
            // A change of role ends the pause, so a new leader is noticed at once.
            tokio::select! {
                () = sleep(pause) => {}
                changed = role.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    async fn look(&self, touched: &mut Instant) {
        if self.is_in_touch(touched) {
            return self.tell(QuorumState::Led);
        }
        if self.waits_to_be_added() {
            return self.tell(QuorumState::Electing);
        }
        // Published before the others are asked: if this member is cut off from them, asking takes as long as an election.
        if *self.quorum_state.borrow() == QuorumState::Led {
            self.tell(QuorumState::Electing);
        }
        let Some((answering, recovering)) = self.ask(touched).await else {
            return self.tell(QuorumState::Led);
        };
        let voting = &answering - &recovering;
        let mut configs = configs(&self.raft, &self.network).into_iter();
        let lacking = configs.find(|voters| !is_quorum(std::slice::from_ref(voters), &voting));
        let Some(voters) = lacking else {
            return self.tell(QuorumState::Electing);
        };
        if touched.elapsed() >= self.lease.length() * LEASES_MAX {
            self.tell(QuorumState::Lost(Arc::new(QuorumLoss {
                since: *touched,
                answering: &answering & &voters,
                recovering: &recovering & &voters,
                voters,
            })));
        }
    }

    /// Whether this member is new and no leader has added it to the group yet. Until then it hears no leader, and it does not
    /// know the group's voters: its configuration names itself and at least one member that runs. So it cannot tell whether
    /// they have lost their quorum.
    fn waits_to_be_added(&self) -> bool {
        let server = self.raft.server_metrics();
        self.join && server.borrow_watched().membership_config.log_id().is_none()
    }

    /// The members that answer, this one included, and those of them that do not vote; `None` as soon as there is a leader.
    async fn ask(&self, touched: &mut Instant) -> Option<(BTreeSet<u64>, BTreeSet<u64>)> {
        let mut answers = pin!(self.network.survey_active());
        let answers = loop {
            tokio::select! {
                answers = &mut answers => break answers,
                () = sleep(self.lease.length() / LOOKS) => if self.is_in_touch(touched) {
                    return None;
                }
            }
        };
        let own = (self.id, self.voter_state.borrow().abstains());
        let answers = answers.into_iter().map(|(id, of)| (id, of.abstains));
        let answers: BTreeMap<u64, bool> = answers.chain([own]).collect();
        let recovering = answers.iter().filter(|(_, recovering)| **recovering);
        let recovering = recovering.map(|(id, _)| *id).collect();
        (!self.is_in_touch(touched)).then(|| (answers.into_keys().collect(), recovering))
    }

    /// Whether there is a leader; `touched` becomes the last time there was.
    fn is_in_touch(&self, touched: &mut Instant) -> bool {
        let now = Instant::now();
        let asked = match *self.removed.borrow() {
            true => Some(now),
            false => self.lease.age().and_then(|age| now.checked_sub(age)),
        };
        *touched = (*touched)
            .max(*self.heard.lock())
            .max(asked.unwrap_or(*touched));
        touched.elapsed() < self.lease.length()
    }

    fn tell(&self, now: QuorumState) {
        let group = &self.group;
        self.quorum_state.send_if_modified(|known| {
            match (&*known, &now) {
                (QuorumState::Lost(_), QuorumState::Lost(_)) => {}
                (_, QuorumState::Lost(loss)) => {
                    tracing::warn!(%group, member = self.id, "{loss}");
                }
                (QuorumState::Lost(loss), _) => {
                    let lasted = loss.since.elapsed();
                    tracing::info!(%group, member = self.id, ?lasted,
                        "a quorum is reachable again");
                }
                _ => {}
            }
            let changed = *known != now;
            *known = now.clone();
            changed
        });
    }
}

/// Returns the reason once the group can have no leader.
pub(crate) async fn lost(mut quorum_state: watch::Receiver<QuorumState>) -> Arc<QuorumLoss> {
    loop {
        if let QuorumState::Lost(loss) = &*quorum_state.borrow_and_update() {
            return loss.clone();
        }
        if quorum_state.changed().await.is_err() {
            // The Raft core has ended, which `Group::fatal` reports.
            sleep(Duration::MAX).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    #[test]
    fn says_who_answers_and_how_many_are_needed() {
        let mut loss = QuorumLoss {
            since: Instant::now(),
            voters: set(&[0, 1, 2]),
            answering: set(&[1]),
            recovering: set(&[]),
        };
        let text = loss.to_string();
        assert!(
            text.ends_with(
                "of the voters n0, n1, n2 only n1 can be reached from here, and 2 are needed"
            ),
            "{text}"
        );
        assert!(text.starts_with("no leader for 0.0 s"), "{text}");
        loss.answering = set(&[1, 2]);
        loss.recovering = set(&[2]);
        let text = loss.to_string();
        assert!(
            text.ends_with(
                "only n1, n2 can be reached from here, of which n2 may lack acknowledged entries and cannot vote, and 2 are needed; \
                a member whose store is new or lost data waits for the other voters: start n0, or \
                restart n2 with raftVoteDespiteLoss=true, which may lose acknowledged messages"
            ),
            "{text}"
        );
    }
}
