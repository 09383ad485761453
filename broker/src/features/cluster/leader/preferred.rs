//! Hands leadership to a preferred member (`preferredLeaderId`), as soon as one can take it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_raft::{Group, TransferError};

use super::{LeaderService, Leadership};
use crate::base::runtime::spawn;

/// How often a leader that is not preferred looks whether a preferred member can lead.
const PREFER_PERIOD: Duration = Duration::from_secs(1);
/// If leadership comes back within `KEPT_PERIODS` pauses after it was handed over, the pause before the next offer doubles, up to
/// `PREFER_PERIOD_MAX`.
const PREFER_PERIOD_MAX: Duration = Duration::from_secs(300);
const KEPT_PERIODS: u32 = 10;
/// How many [`PREFER_PERIOD`]s a leader waits after a preferred member was too far behind to lead: each attempt makes sends wait for
/// a moment.
const BEHIND_PERIODS: u32 = 5;

/// See the module's description.
pub(crate) struct Preferred {
    group: Group,
    members: Vec<u64>,
    offers: Mutex<Offers>,
}

/// How leadership was offered so far, in all leaderships of this member.
struct Offers {
    pause: Duration,
    last: Option<Instant>,
}

impl Preferred {
    /// `None` if this member never offers leadership: it is preferred itself, or no member is.
    pub(crate) fn new(group: Group, members: Vec<u64>) -> Option<Preferred> {
        let keeps = members.is_empty() || members.contains(&group.self_id());
        (!keeps).then(|| Preferred {
            group,
            members,
            offers: Mutex::new(Offers {
                pause: PREFER_PERIOD,
                last: None,
            }),
        })
    }

    /// Offers leadership to a member. This runs on a task of its own, as the service is dropped when the transfer succeeds.
    async fn offer(self: &Arc<Self>, to: u64) -> Result<(), TransferError> {
        let preferred = Arc::clone(self);
        let offering = spawn(async move {
            let outcome = preferred.group.transfer_leader(Some(to)).await;
            if matches!(outcome, Ok(_) | Err(TransferError::Timeout(_))) {
                preferred.offers.lock().last = Some(Instant::now());
            }
            outcome
        });
        match offering.await {
            Ok(Ok(leader)) => {
                tracing::info!(leader, "leadership transferred to a preferred member");
                Ok(())
            }
            Ok(Err(error)) => {
                tracing::debug!(
                    to,
                    %error,
                    "cannot transfer leadership to the preferred member yet"
                );
                Err(error)
            }
            // The runtime stops.
            Err(_) => Ok(()),
        }
    }
}

impl LeaderService for Preferred {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let pause = {
                let mut offers = self.offers.lock();
                offers.pause = next_pause(offers.pause, offers.last.map(|at| at.elapsed()));
                offers.pause
            };
            loop {
                tokio::time::sleep(pause).await;
                if self.group.region_status().switchover.is_some() {
                    continue;
                }
                for to in self
                    .members
                    .iter()
                    .filter(|id| !self.group.is_standby(**id))
                {
                    // Sends wait while leadership moves, so it must not be offered to a member that is gone.
                    let answers = |silent: Option<Duration>| {
                        silent.is_some_and(|silent| silent < PREFER_PERIOD)
                    };
                    let members = self.group.progress();
                    let mut members = members.iter();
                    if members.any(|member| member.id == *to && answers(member.silent))
                        && self.group.is_fit_to_lead(*to).await
                        && let Err(TransferError::Behind { .. }) = self.offer(*to).await
                    {
                        tokio::time::sleep(PREFER_PERIOD * BEHIND_PERIODS).await;
                    }
                }
            }
        })
    }
}

/// How long a member that has become the leader waits before it offers leadership. `last` is its pause before the last offer,
/// `since` the time since then. The pause gets longer each time leadership comes back soon, for example from a member whose disk is
/// too slow to lead: every attempt costs clients an election.
fn next_pause(last: Duration, since: Option<Duration>) -> Duration {
    match since {
        Some(since) if since < last * KEPT_PERIODS => (last * 2).min(PREFER_PERIOD_MAX),
        Some(_) | None => PREFER_PERIOD,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_does_not_keep_leadership_is_offered_it_less_and_less() {
        assert_eq!(next_pause(PREFER_PERIOD, None), PREFER_PERIOD);
        let mut pause = PREFER_PERIOD;
        for _ in 0..20 {
            // Leadership came back within a second.
            pause = next_pause(pause, Some(Duration::from_secs(1)));
        }
        assert_eq!(pause, PREFER_PERIOD_MAX);
        assert_eq!(next_pause(pause, Some(pause * KEPT_PERIODS)), PREFER_PERIOD);
    }
}
