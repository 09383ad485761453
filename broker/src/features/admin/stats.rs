//! One figure of the broker's statistics (request 315): its sums over the last minute, hour and day. RocketMQ:
//! `BrokerStatsManager`.

use raftmq_proto::body::{BrokerStatsData, BrokerStatsItem};
use raftmq_proto::header::ViewBrokerStatsDataRequestHeader;

use super::{Admin, wire};
use crate::base::request::{Outcome, PendingRequest, Refusal, json_response};
use crate::base::time::now_ms;
use crate::features::cluster::stats::Key;
use crate::features::cluster::stats::spans::{Count, Span};

/// Picks the figure that is summed up: messages or bytes.
type Value = fn(&Count) -> u64;

const MESSAGES: Value = |count| count.messages;
const BYTES: Value = |count| count.bytes;

impl Admin {
    /// Answers `VIEW_BROKER_STATS_DATA` (315). The sums cover the whole group, whichever of its members counted.
    pub(crate) fn stats_item(&self, pending: &PendingRequest) -> Outcome {
        let header: ViewBrokerStatsDataRequestHeader = pending.header()?;
        let (name, key) = (&header.stats_name, &header.stats_key);
        let found = self.find(name, key);
        let (key, value) = found.map_err(|why| {
            // The text begins like RocketMQ's, which tools know.
            Refusal::error(format!("The stats <{name}> <{key}> not exist: {why}"))
        })?;
        let now_ms = now_ms();
        let item = |span: Span| {
            let count = self.cx.stats.sum(&key, span, now_ms);
            let sum = value(&count);
            BrokerStatsItem {
                sum: wire(sum),
                tps: sum as f64 / span.seconds(now_ms),
                avgpt: sum as f64 / count.calls.max(1) as f64,
            }
        };
        json_response(&BrokerStatsData {
            stats_minute: item(Span::Minute),
            stats_hour: item(Span::Hour),
            stats_day: item(Span::Day),
        })
    }

    /// Finds the counter and the figure for a statistic of RocketMQ. The error says what does not exist.
    fn find(&self, name: &str, key: &str) -> Result<(Key, Value), String> {
        let state = self.cx.state();
        let topic = |topic: &str| match state.topic(topic) {
            Some(_) => Ok(topic.to_owned()),
            None => Err(format!("there is no topic '{topic}'")),
        };
        let of_group = |counter: fn(String, String) -> Key| {
            let (of_topic, group) = key
                .split_once('@')
                .ok_or_else(|| format!("'{key}' is not TOPIC@GROUP"))?;
            match state.group(group) {
                Some(_) => Ok(counter(group.to_owned(), topic(of_topic)?)),
                None => Err(format!("there is no consumer group '{group}'")),
            }
        };
        let cluster = || match key == self.cx.names.cluster {
            true => Ok(()),
            false => Err(format!("the cluster is '{}'", self.cx.names.cluster)),
        };
        Ok(match name {
            "TOPIC_PUT_NUMS" => (Key::Topic(topic(key)?), MESSAGES),
            "TOPIC_PUT_SIZE" => (Key::Topic(topic(key)?), BYTES),
            "GROUP_GET_NUMS" => (of_group(Key::Group)?, MESSAGES),
            "GROUP_GET_SIZE" => (of_group(Key::Group)?, BYTES),
            "SNDBCK_PUT_NUMS" => (of_group(Key::Back)?, MESSAGES),
            "BROKER_PUT_NUMS" => cluster().map(|()| (Key::Stored, MESSAGES))?,
            "BROKER_GET_NUMS" => cluster().map(|()| (Key::Got, MESSAGES))?,
            _ => {
                return Err(
                    "the supported statistics are TOPIC_PUT_NUMS, TOPIC_PUT_SIZE, GROUP_GET_NUMS, \
                     GROUP_GET_SIZE, SNDBCK_PUT_NUMS, BROKER_PUT_NUMS and BROKER_GET_NUMS"
                        .to_owned(),
                );
            }
        })
    }
}
