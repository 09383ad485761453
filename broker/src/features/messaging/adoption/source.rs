//! Requests to one broker of the source.

use std::time::Duration;

use raftmq_link::Pulled;
use raftmq_link::adoption::{
    self, Bounds, Pending, REVIVE_GROUP, SEAL_KEY, SEAL_VALUE, Settings, setting,
};
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, KvTable, SubscriptionGroupConfig, SubscriptionGroupWrapper,
    TopicStatsTable,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_remoting::Client;
use tokio::time::{Instant, sleep};

use crate::features::cluster::servers::{Failure, Servers};

pub(super) const RESPONSE_WITHIN: Duration = Duration::from_secs(5);
/// RocketMQ 5 scans its whole timer wheel for its runtime info, which takes seconds on a busy host.
/// It does not stop for a request that has timed out, so an early retry is slower still.
const RUNTIME_WITHIN: Duration = Duration::from_secs(40);
/// Most queues of one topic that are looked at.
const QUEUES_MAX: usize = 65_536;

#[derive(Clone, Copy)]
pub(super) struct Broker<'a>(Servers<'a>);

impl<'a> std::ops::Deref for Broker<'a> {
    type Target = Servers<'a>;

    fn deref(&self) -> &Servers<'a> {
        &self.0
    }
}

pub(super) fn about(code: i32, topic: &str, queue_id: impl ToString) -> RemotingCommand {
    let request = RemotingCommand::request(code).with_field("topic", topic);
    request.with_field("queueId", queue_id.to_string())
}

impl<'a> Broker<'a> {
    pub(super) fn new(client: &'a Client, address: &'a String) -> Self {
        Broker(Servers::one(client, address, RESPONSE_WITHIN))
    }

    pub(super) fn address(self) -> &'a String {
        &self.0.addresses[0]
    }

    pub(super) async fn settings(self) -> Result<Settings, String> {
        let response = self
            .call(RemotingCommand::request(request::GET_BROKER_CONFIG))
            .await?;
        Ok(adoption::settings_of(&response.body.to_bytes()))
    }

    pub(super) async fn offset(self, request: RemotingCommand) -> Result<u64, String> {
        let response = self.call(request).await?;
        let offset = response
            .ext_fields
            .get("offset")
            .and_then(|it| it.parse::<i64>().ok());
        Ok(offset
            .ok_or_else(|| Failure::rejected(self.address(), &response))?
            .max(0)
            .cast_unsigned())
    }

    /// The bounds of a topic's queues, of which there are at least `count`.
    pub(super) async fn bounds(self, topic: &str, count: usize) -> Result<Vec<Bounds>, String> {
        if count > QUEUES_MAX {
            return Err(format!(
                "topic {topic} has {count} queues, the limit is {QUEUES_MAX}"
            ));
        }
        let request = about(request::GET_TOPIC_STATS_INFO, topic, 0);
        let stats: TopicStatsTable = self
            .get_unless(request, &[response::TOPIC_NOT_EXIST])
            .await?
            .unwrap_or_default();
        let listed = (0..)
            .zip(stats.offset_table)
            .take_while(|(id, it)| it.0.queue_id == *id);
        let mut all = Vec::from_iter(listed.map(|(_, (_, it))| Bounds {
            min: it.min_offset.max(0).cast_unsigned(),
            max: it.max_offset.max(0).cast_unsigned(),
            last_ms: it.last_update_timestamp,
        }));
        // RocketMQ 4 lists only the write queues.
        for id in all.len()..count {
            let min = self
                .offset(about(request::GET_MIN_OFFSET, topic, id))
                .await?;
            let max = self
                .offset(about(request::GET_MAX_OFFSET, topic, id))
                .await?;
            all.push(Bounds {
                min,
                max,
                last_ms: 0,
            });
        }
        Ok(all)
    }

    async fn pull(self, topic: &str, id: i32, offset: u64, tags: &str) -> Result<Pulled, String> {
        Pulled::of(
            self.ask(adoption::pull_request(topic, id, offset, tags))
                .await?,
        )
    }

    /// Returns once all earlier sends are in their queues, with the time by the source's clock.
    ///
    /// RocketMQ acknowledges a send before it adds the message to its queue. It does that in the
    /// order of its log, so this sends a marker and waits until it can be read. That also proves
    /// that the broker is still the master.
    pub(super) async fn barrier(self) -> Result<i64, String> {
        let topic = name::BENCHMARK_TOPIC;
        let mut marker = about(request::SEND_MESSAGE, topic, 0)
            .with_field("producerGroup", adoption::CLIENT_ID)
            .with_field("defaultTopic", name::AUTO_CREATE_TOPIC)
            .with_field("defaultTopicQueueNums", "1")
            .with_field("properties", "TAGS\u{1}cut\u{2}")
            .with_body(b"RaftMQ adopts this broker".to_vec());
        for field in ["sysFlag", "flag", "bornTimestamp"] {
            marker.ext_fields.insert(field, "0");
        }
        // A master without its slave reports an error, but has stored the marker.
        let (sent, began) = (self.ask(marker).await?, Instant::now());
        let offset = sent
            .ext_fields
            .get("queueOffset")
            .and_then(|it| it.parse().ok());
        let offset = offset.ok_or_else(|| Failure::rejected(self.address(), &sent))?;
        while began.elapsed() < RESPONSE_WITHIN {
            if let Ok(record) = RecordRef::parse(&self.pull(topic, 0, offset, "*").await?.records) {
                return Ok(record.store_timestamp());
            }
            sleep(Duration::from_millis(5)).await;
        }
        Err(format!(
            "{} does not add new messages to its queues",
            self.address()
        ))
    }

    /// Also rejects new consumer groups, which could read until they are disabled.
    pub(super) async fn reject_sends(self, settings: &Settings) -> Result<(), String> {
        let creates_groups = setting(settings, "autoCreateSubscriptionGroup") == "true";
        let seals = [
            (setting(settings, SEAL_KEY) != SEAL_VALUE).then(|| format!("{SEAL_KEY}={SEAL_VALUE}")),
            creates_groups.then(|| "autoCreateSubscriptionGroup=false".to_owned()),
        ];
        for seal in seals.into_iter().flatten() {
            let update = RemotingCommand::request(request::UPDATE_BROKER_CONFIG);
            let updated = self.call(update.with_body(seal.clone().into_bytes())).await;
            updated.map_err(|why| format!("it is not sealed; set {seal}: {why}"))?;
        }
        Ok(())
    }

    /// The consumer groups of applications that the broker serves.
    pub(super) async fn served(self) -> Result<Vec<SubscriptionGroupConfig>, String> {
        let all = self.get::<SubscriptionGroupWrapper>(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG);
        let groups = all.await?.subscription_group_table.into_values();
        Ok(groups
            .filter(|it| it.consume_enable && !name::is_system_group(&it.group_name))
            .collect())
    }

    /// Keeps consumers with an outdated route from reading on at the source.
    pub(super) async fn reject_consumers(
        self,
        groups: Vec<SubscriptionGroupConfig>,
    ) -> Result<(), String> {
        let problem = |why| format!("it still serves consumers: {why}");
        let began = Instant::now();
        for mut group in groups {
            if began.elapsed() > RESPONSE_WITHIN {
                return Err(problem(
                    "more consumer groups are to be disabled".to_owned(),
                ));
            }
            group.consume_enable = false;
            // In a request, attributes are changes.
            group.attributes.clear();
            let update = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
            self.call(update.with_body(group.to_json()))
                .await
                .map_err(|it| problem(it.into()))?;
        }
        Ok(())
    }

    pub(super) async fn pending(self) -> Result<Pending, String> {
        let settings = self.settings().await?;
        let levels = setting(&settings, "messageDelayLevel")
            .split_whitespace()
            .count();
        let revived = name::revive_topic(setting(&settings, "brokerClusterName"));
        let offsets = self.get::<ConsumerOffsetSerializeWrapper>(request::GET_ALL_CONSUMER_OFFSET);
        let slow = Servers {
            within: RUNTIME_WITHIN,
            ..self.0
        };
        let mut pending = Pending {
            settings,
            runtime: slow
                .get::<KvTable>(request::GET_BROKER_RUNTIME_INFO)
                .await?
                .table,
            offsets: offsets.await?.offset_table,
            levels: self.bounds(name::SCHEDULE_TOPIC, levels).await?,
            halves: self.bounds(name::TRANS_HALF_TOPIC, 1).await?[0],
            checkpoints: 0,
        };
        for (id, bounds) in (0..).zip(self.bounds(&revived, 0).await?) {
            // The group's offset never passes the acks that follow the last checkpoint.
            let done = pending.offset(&revived, REVIVE_GROUP, id);
            let mut next = done.map_or(0, |last| last + 1).max(bounds.min);
            while next < bounds.max && pending.checkpoints == 0 {
                let pulled = self.pull(&revived, id, next, "ck").await?;
                if pulled.next <= next {
                    return Err(format!("offset {next} of {revived}/{id} is unreadable"));
                }
                pending.checkpoints += records(&pulled.records).count() as u64;
                next = pulled.next;
            }
        }
        Ok(pending)
    }
}
