//! The task that reads the other voters' clocks and sets group time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raftmq_store::CommitLog;
use tokio::sync::watch;

use super::median::{Reading, adopt, ceiling, estimate, reading};
use super::{GroupClock, is_wrong, last_store_time, now_ms};
use crate::network::Network;
use crate::read_index::configs;
use crate::types::Raft;

const PERIOD: Duration = Duration::from_secs(1);
/// The period until the first synchronization, which a new leader may be waiting for.
const FIRST_PERIOD: Duration = Duration::from_millis(100);
/// A slower round trip spans a pause of this process, and its reading is stale.
const ROUND_TRIP_MAX_MS: i64 = 1_000;

/// The only writer of a [`GroupClock`]'s offset.
pub(crate) struct ClockSync {
    pub(crate) self_id: u64,
    pub(crate) clock: GroupClock,
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) log: CommitLog,
    pub(crate) synchronized: watch::Sender<bool>,
}

impl ClockSync {
    pub(crate) async fn run(self) {
        let stored_ms = last_store_time(&self.log);
        let (mut was_wrong, mut is_confirmed) = (false, false);
        loop {
            is_confirmed |= self.round(stored_ms, is_confirmed).await;
            let skew_ms = self.clock.skew_ms();
            let is_wrong = is_wrong(skew_ms);
            match (was_wrong, is_wrong) {
                (false, true) => tracing::warn!(
                    skew_ms,
                    "the local clock differs from group time and is ignored; check NTP"
                ),
                (true, false) => tracing::info!("the local clock agrees with group time again"),
                _ => {}
            }
            was_wrong = is_wrong;
            tokio::time::sleep(self.clock.offset_ms().map_or(FIRST_PERIOD, |_| PERIOD)).await;
        }
    }

    /// Refines the estimate with every response, so that an unresponsive voter delays nothing.
    /// Readings are offsets from the monotonic clock, which makes them comparable.
    /// True if every voter responded, which confirms group time.
    async fn round(&self, stored_ms: i64, is_confirmed: bool) -> bool {
        let configs = configs(&self.raft, &self.network);
        let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
        let mut responses: FuturesUnordered<_> = voters.iter().map(|id| self.read(*id)).collect();
        let mut readings = Vec::new();
        let mut previous = self.clock.offset_ms();
        while let Some(response) = responses.next().await {
            let Some((reading, agreed)) = response else {
                continue;
            };
            readings.push(reading);
            let stored = stored_ms.saturating_sub(self.clock.monotonic_ms());
            if let Some(reported) = agreed.filter(|_| !is_confirmed) {
                previous = Some(adopt(previous, reported, stored));
            }
            if let Some(offset) = estimate(&configs, &mut readings, previous, stored) {
                let ceiling = ceiling(&configs, &mut readings).unwrap_or(offset);
                self.clock.set_doubt(ceiling.saturating_sub(offset));
                self.clock.set_offset(offset);
                self.synchronized
                    .send_if_modified(|done| !std::mem::replace(done, true));
            }
        }
        !voters.is_empty() && readings.len() == voters.len()
    }

    /// A member's wall clock and, if it has one, its group time.
    async fn read(&self, member: u64) -> Option<(Reading, Option<i64>)> {
        let sent = self.clock.monotonic_ms();
        let (wall_ms, agreed_ms) = if member == self.self_id {
            (now_ms(), None)
        } else {
            let reply = self.network.survey(member).await?;
            // Earlier versions report no clock. They count as agreeing with this member, or it
            // could not lead them during an upgrade.
            (reply.wall_ms.unwrap_or_else(now_ms), reply.group_ms)
        };
        let (received, expected) = (self.clock.monotonic_ms(), self.clock.offset_ms());
        let round_trip = received - sent;
        let offset = |time_ms: i64| reading(time_ms.max(0) - received, round_trip, expected);
        let time_ms = offset(wall_ms);
        (round_trip <= ROUND_TRIP_MAX_MS)
            .then(|| (Reading { member, time_ms }, agreed_ms.map(offset)))
    }
}
