//! How far consumer groups are behind, how fast that changes, and when they will be done. Pure but for asking the brokers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::ConsumeStatsList;
use serde_json::{Value, json};

use crate::command::lite::progress::lags_at;
use crate::command::one_line;

/// How long a broker may take to look at all groups.
const TIMEOUT: Duration = Duration::from_secs(15);
/// After this long, a cheap request finds out whether the broker is slow or silent.
const PROBE_AFTER: Duration = Duration::from_secs(1);

/// The ends of a topic's queues and a group's offsets in them, each summed up over all queues.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct OffsetTotals {
    stored: i64,
    consumed: i64,
}

/// The offsets of all groups at a moment, by group and topic.
pub(super) struct Sample {
    at: Instant,
    positions: BTreeMap<(String, String), OffsetTotals>,
}

/// How far a consumer group is behind in a topic.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lag {
    pub(super) group: String,
    pub(super) topic: String,
    /// Messages that wait.
    pub(super) waiting: i64,
    /// Messages per second that are stored, and that are consumed; `None` without an earlier sample.
    pub(super) rates: Option<[f64; 2]>,
}

impl Sample {
    /// Asks the leaders of all broker groups. Fails if one is missing, as the sums would be too small.
    pub(super) async fn take(admin: &Admin) -> anyhow::Result<Sample> {
        let info = admin.cluster_info().await?;
        let mut sample = Sample {
            at: Instant::now(),
            positions: BTreeMap::new(),
        };
        let mut requests = Vec::new();
        for (name, group) in &info.broker_addr_table {
            let Some(leader) = group.broker_addrs.get(&0) else {
                anyhow::bail!("broker group {name} has no leader now");
            };
            requests.push(async move { (leader, consume_stats(admin, leader).await) });
        }
        for (leader, stats) in join_all(requests).await {
            sample.add(&stats?);
            // A lite group counts as having consumed all of its parent that does not wait for it.
            for (parent, group, lag) in lags_at(admin, leader).await? {
                let queues = admin.topic_stats_at(leader, &parent).await?.offset_table;
                let stored: i64 = queues.values().map(|it| it.max_offset).sum();
                let position = sample.positions.entry((group, parent)).or_default();
                position.stored += stored;
                position.consumed += stored - lag;
            }
        }
        Ok(sample)
    }

    fn add(&mut self, stats: &ConsumeStatsList) {
        for (group, topics) in stats.consume_stats_list.iter().flatten() {
            for (queue, offsets) in topics.iter().flat_map(|topic| &topic.offset_table) {
                let name = (group.clone(), queue.topic.clone());
                let position = self.positions.entry(name).or_default();
                position.stored += offsets.broker_offset;
                position.consumed += offsets.consumer_offset;
            }
        }
    }

    /// All groups, those furthest behind first; with rates if there is an earlier sample.
    pub(super) fn lags(&self, before: Option<&Sample>) -> Vec<Lag> {
        let lag = |(name, now): (&(String, String), &OffsetTotals)| {
            let then = before.and_then(|before| Some((before.at, before.positions.get(name)?)));
            let rates = then.map(|(at, then)| {
                let seconds = self.at.duration_since(at).as_secs_f64().max(0.001);
                let rate = |now: i64, then: i64| (now - then) as f64 / seconds;
                [
                    rate(now.stored, then.stored),
                    rate(now.consumed, then.consumed),
                ]
            });
            Lag {
                group: name.0.clone(),
                topic: name.1.clone(),
                waiting: (now.stored - now.consumed).max(0),
                rates,
            }
        };
        let mut lags: Vec<Lag> = self.positions.iter().map(lag).collect();
        lags.sort_by_key(|lag| std::cmp::Reverse(lag.waiting));
        lags
    }
}

async fn consume_stats(admin: &Admin, leader: &str) -> Result<ConsumeStatsList, Error> {
    let silence = async {
        tokio::time::sleep(PROBE_AFTER).await;
        match admin.broker_runtime(leader).await {
            Err(error @ Error::Connection { .. }) => error,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        stats = admin.all_consume_stats(leader, false, TIMEOUT) => stats,
        error = silence => Err(error),
    }
}

/// What a command that looks again and again does after a look that failed: once one has succeeded, it
/// prints the error and waits for the next, as the cluster may be between two leaders. The first and the
/// last look's errors are the command's. `left` counts the looks to come, the failed one included.
pub(super) async fn put_off(
    error: anyhow::Error,
    has_begun: bool,
    left: &mut u64,
    interval: Duration,
) -> anyhow::Result<()> {
    if !has_begun || *left <= 1 {
        return Err(error);
    }
    eprintln!("{}", one_line(&error));
    *left -= 1;
    tokio::time::sleep(interval).await;
    Ok(())
}

impl Lag {
    /// The time until no message waits, at the present rates; `None` if the lag does not become less, or the rates are not known.
    pub(super) fn drained_in(&self) -> Option<Duration> {
        if self.waiting == 0 {
            return Some(Duration::ZERO);
        }
        let [come, consumed] = self.rates?;
        let seconds = self.waiting as f64 / (consumed - come);
        Duration::try_from_secs_f64(seconds).ok()
    }

    /// [`drained_in`](Lag::drained_in) as text for people.
    pub(super) fn drained_text(&self) -> String {
        match (self.drained_in(), self.rates) {
            (Some(Duration::ZERO), _) => "-".to_owned(),
            (Some(time), _) => match time.as_secs() {
                seconds @ ..120 => format!("{} s", seconds.max(1)),
                seconds @ 120..7200 => format!("{} min", seconds / 60),
                seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
                seconds => format!("{} days", seconds / 86_400),
            },
            (None, Some(_)) => "never".to_owned(),
            (None, None) => "?".to_owned(),
        }
    }

    pub(super) fn as_json(&self) -> Value {
        json!({
            "consumerGroup": self.group,
            "topic": self.topic,
            "diff": self.waiting,
            "inTps": self.rates.map(|[come, _]| come),
            "outTps": self.rates.map(|[_, consumed]| consumed),
            "secondsToDrain": self.drained_in().map(|time| time.as_secs()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: Instant, stored: i64, consumed: i64) -> Sample {
        let name = ("g".to_owned(), "T".to_owned());
        let position = OffsetTotals { stored, consumed };
        Sample {
            at,
            positions: [(name, position)].into(),
        }
    }

    #[test]
    fn rates_tell_when_a_group_is_done() {
        let begun = Instant::now();
        let first = sample(begun, 1_000, 0);
        assert_eq!(first.lags(None)[0].drained_text(), "?");
        for (stored, consumed, text) in [
            (1_000, 100, "90 s"),
            (1_100, 110, "16 min"),
            (1_100, 100, "never"),
            (1_100, 50, "never"),
            (1_100, 1_100, "-"),
        ] {
            let later = sample(begun + Duration::from_secs(10), stored, consumed);
            let lag = &later.lags(Some(&first))[0];
            assert_eq!(lag.drained_text(), text, "{lag:?}");
        }
    }
}
