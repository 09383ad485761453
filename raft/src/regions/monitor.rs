//! Measures the standby's lag. Every member does, so that a new leader knows it at once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::lag::Extent;
use super::order::caught_up_in;
use super::{Layout, Limit, Regions};
use crate::pb;
use crate::quorum_state::QuorumState;

const SAMPLE_PERIOD: Duration = Duration::from_millis(50);
/// The pause between surveys by the leader, and of the leader.
const SURVEY_PAUSE: Duration = Duration::from_millis(100);
/// The pause between a follower's surveys of a standby member.
const FOLLOWER_PAUSE: Duration = Duration::from_millis(500);

impl Regions {
    /// Returns when the Raft core has stopped.
    pub(super) async fn monitor(&self) {
        let mut ticks = interval(SAMPLE_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A silent member must not delay the surveys of the others. `None` while one is in flight.
        let mut due = BTreeMap::<u64, Option<Instant>>::new();
        let mut surveys = FuturesUnordered::new();
        let metrics = self.members.raft.metrics();
        while metrics.borrow_watched().running_state.is_ok() {
            tokio::select! {
                biased;
                Some((id, sent, reply)) = surveys.next() => {
                    due.insert(id, Some(Instant::now() + self.survey_pause(id)));
                    if let Some(reply) = reply {
                        self.observe(id, sent, &reply);
                    }
                }
                _ = ticks.tick() => {
                    let (layout, now) = (self.layout(), Instant::now());
                    for id in self.sample(&layout, now) {
                        if due.entry(id).or_insert(Some(now)).take_if(|at| *at <= now).is_some() {
                            let survey = self.members.network.survey(id);
                            surveys.push(async move { (id, now, survey.await) });
                        }
                    }
                    self.publish(&layout);
                }
            }
            let limit = (self.leadership(), self.current_limit());
            *self.limit.lock() = limit;
        }
    }

    fn survey_pause(&self, id: u64) -> Duration {
        match self.leadership().is_some() || self.layout().voters.contains(&id) {
            true => SURVEY_PAUSE,
            false => FOLLOWER_PAUSE,
        }
    }

    /// Samples this member's store, and returns the members to survey.
    fn sample(&self, layout: &Layout, now: Instant) -> Vec<u64> {
        let (store, own, mut lags) = (&self.members.store, self.self_id(), self.lags.lock());
        lags.retain(|id| layout.regions.contains_key(&id));
        self.skews.lock().retain(|id, _| layout.is_standby(*id));
        let leader = self.members.transfer.role.borrow().leader;
        if layout.is_standby(own) {
            let has = Extent {
                index: store.state.applied().map_or(0, |id| id.index),
                position: store.log.flushed_position(),
            };
            lags.observe(own, has);
            return Vec::from_iter(leader);
        }
        // A follower asks the leader: its own log may be as far behind as that of the standby.
        if leader == Some(own) && *self.quorum_state.borrow() == QuorumState::Led {
            let end = Extent {
                index: store.log.last().map_or(0, |id| id.index),
                position: store.log.end_position(),
            };
            lags.sample(now, end);
        }
        layout.voters.iter().for_each(|id| lags.observe_voter(*id));
        let learners = layout.regions.keys().copied();
        let learners = learners.filter(|id| !layout.voters.contains(id));
        learners.chain(leader).filter(|id| *id != own).collect()
    }

    fn observe(&self, id: u64, sent: Instant, reply: &pb::SurveyReply) {
        let extent = |entry: Option<pb::LogId>, position| Extent {
            index: entry.map_or(0, |id| id.index),
            position,
        };
        let mut lags = self.lags.lock();
        if reply.leads {
            lags.sample(sent, extent(reply.last, reply.log_end));
        } else if !self.layout().is_standby(self.self_id()) {
            lags.observe(id, extent(reply.applied, reply.flushed));
            let skew = reply
                .wall_ms
                .zip(reply.group_ms)
                .map(|(own, agreed)| own.saturating_sub(agreed));
            self.skews.lock().extend(skew.map(|skew| (id, skew)));
        }
    }

    pub(super) fn current_limit(&self) -> Limit {
        let (layout, state) = (self.layout(), &self.members.store.state);
        let applies = self.members.options.standby_lag_max.is_some()
            && layout.standbys().next().is_some()
            && caught_up_in(state) == Some(self.generation());
        match applies {
            true => Limit::From(self.standby_synced_at(&layout)),
            false => Limit::Off,
        }
    }

    /// The latest time up to which a majority of some standby region is complete.
    pub(super) fn standby_synced_at(&self, layout: &Layout) -> Option<Instant> {
        let lags = self.lags.lock();
        let regions = layout.standbys().map(|id| layout.region(id));
        let majority = |region| lags.majority_synced_at(layout.members_in(region).into_iter());
        regions.filter_map(majority).max()
    }
}
