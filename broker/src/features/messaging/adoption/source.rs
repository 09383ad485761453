//! Requests to one broker of the source.

use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_link::Pulled;
use raftmq_link::adoption::content::{Found, Server, Topic, marker};
use raftmq_link::adoption::{
    self, Pending, REVIVE_GROUP, SEAL_KEY, SEAL_VALUE, Settings, Timers, setting,
};
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, KvTable, SubscriptionGroupConfig, SubscriptionGroupWrapper,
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
/// For how long one attempt to finish reads timers. Copying waits meanwhile.
const TIMERS_SLICE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, derive_more::Deref)]
pub(super) struct Broker<'a>(Servers<'a>);

impl Server for Broker<'_> {
    fn exchange(&self, request: RemotingCommand) -> BoxFuture<'_, Result<RemotingCommand, String>> {
        Box::pin(async move { Ok(self.ask(request).await?) })
    }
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
        let (topic, marker) = (name::BENCHMARK_TOPIC, marker("RaftMQ adopts this broker"));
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

    /// Whether this is the store that was cut. A new store, or a replica that was behind, lacks the
    /// marker of the [`barrier`](Self::barrier), and with it pending messages.
    pub(super) async fn has_marker(self, cut_ms: i64) -> Result<bool, String> {
        let topic = Topic(&self, name::BENCHMARK_TOPIC);
        let Some(last) = topic.end(0).await?.checked_sub(1) else {
            return Ok(false);
        };
        match topic.read(0, last).await? {
            Found::Record(it) => {
                Ok(RecordRef::parse(&it).is_ok_and(|it| it.store_timestamp() >= cut_ms))
            }
            Found::Expired => Ok(true),
            Found::Unknown(why) => Err(format!("the marker of the cut is unreadable: {why}")),
        }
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

    /// Reads on in the timer topic. Returns the number of pending timers once it has read all.
    async fn read_timers(self, all: &mut Timers, of: &Pending) -> Result<Option<u64>, String> {
        let (topic, began) = (name::TIMER_TOPIC, Instant::now());
        let (Some(sum @ ..=0), Some(done_ms)) = (of.timer_sum(), of.timers_done_ms()) else {
            return Ok(None);
        };
        let bounds = Topic(&self, topic).bounds(1).await?[0];
        if all.next > bounds.max {
            *all = Timers::default();
        }
        all.next = all.next.max(bounds.min);
        let mut has_room = all.add(&[], done_ms);
        while all.next < bounds.max && has_room && began.elapsed() < TIMERS_SLICE {
            let pull = adoption::pull_request(topic, 0, all.next, "*");
            let response = self.ask(pull).await?;
            // The first versions of RocketMQ 5 do not serve this topic, and have no recall API.
            if response.code == response::TOPIC_NOT_EXIST {
                return Ok(Some(sum.unsigned_abs()));
            }
            let pulled = Pulled::of(response)?;
            has_room = all.add(&pulled.records, done_ms);
            all.next = pulled.next;
        }
        Ok((all.next >= bounds.max).then(|| all.pending()))
    }

    pub(super) async fn pending(self, timers: &mut Timers) -> Result<Pending, String> {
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
            levels: Topic(&self, name::SCHEDULE_TOPIC).bounds(levels).await?,
            halves: Topic(&self, name::TRANS_HALF_TOPIC).bounds(1).await?[0],
            ..Pending::default()
        };
        pending.timers = self.read_timers(timers, &pending).await?;
        for (id, bounds) in (0..).zip(Topic(&self, &revived).bounds(0).await?) {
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
