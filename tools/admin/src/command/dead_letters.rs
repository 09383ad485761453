//! `resendDeadLetters`: redelivers dead letters to their consumer group, and to no other.
//!
//! Invariant: the broker marks a dead letter in the entry that resends it, and resends no marked
//! one. So any request here may be repeated, and any run be interrupted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{SubscriptionGroupConfig, TopicStatsTable, from_json, to_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::diagnosis::ONCE_FIELD;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{ConsumerSendMsgBackRequestHeader, PullMessageRequestHeader};
use raftmq_proto::lite::bound_topic;
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::message::{name, properties};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::message_filter::Filter;
use super::message_text::visible;
use super::rollout::naming;
use super::scaling::Group;
use super::{Call, Command, clusters};

const READ_AT_ONCE: i32 = 32;
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) const COMMAND: Command = command! {
    "resendDeadLetters" as "ResendDeadLettersCommand" => run,
    "Deliver a consumer group's dead letters to it again, except those that were resent before.",
    "g" "consumerGroup" Required "consumer group name",
    "t" "topic" Optional "only those that were sent to this topic",
    "" "tag" Optional "only those with one of these tags, such as 'A || B'",
    "k" "msgKey" Optional "only those with this key or message ID",
    "" "body" Optional "only those whose body contains this text",
    "b" "beginTimestamp" Optional "only those that died at or after this time",
    "e" "endTimestamp" Optional "only those that died at or before this time",
    "" "rate" Optional "messages per second; default: 100",
    "" "dry-run" Flag "list them, and resend none",
};

/// The dead letters of one queue that a run has yet to look at.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    broker: String,
    /// Of the dead-letter topic.
    queue: i32,
    next: u64,
    end: u64,
}

/// One run over the dead letters of a consumer group.
pub struct Resend<'a> {
    group: &'a str,
    brokers: Vec<Group<'a>>,
    /// Their ends are fixed at the start, so a message that fails again is not resent in a loop.
    pub parts: Vec<Part>,
    /// Dead letters that this run has resent.
    pub resent: u64,
    /// Those that match, and were resent before.
    pub skipped: u64,
}

/// Why a group's dead letters cannot be resent. Brokers would report success, and drop them.
pub fn obstacle(config: &SubscriptionGroupConfig) -> Option<String> {
    match bound_topic(config) {
        Some(parent) => Some(format!(
            "a lite group's dead letter cannot be resent to that group alone; send it to its lite \
             topic in {parent} again"
        )),
        None => {
            (config.retry_queue_nums <= 0).then(|| "the group's retryQueueNums is 0".to_owned())
        }
    }
}

/// The broker copies the message to the group's retry topic, as for a consumer that asks for a
/// retry. A plain send there would become a dead letter again if the group consumes in order.
pub fn request(group: &str, position: u64) -> RemotingCommand {
    let header = ConsumerSendMsgBackRequestHeader {
        offset: position.cast_signed(),
        group: group.to_owned(),
        delay_level: 1,
        max_reconsume_times: Some(i32::MAX),
        ..ConsumerSendMsgBackRequestHeader::default()
    };
    RemotingCommand::request(request::CONSUMER_SEND_MSG_BACK).with_header(&header)
}

/// `None` if the broker group lacks the topic or the consumer group.
async fn fetch(broker: &Group<'_>, request: RemotingCommand) -> anyhow::Result<Option<Vec<u8>>> {
    let lacks = [
        response::TOPIC_NOT_EXIST,
        response::SUBSCRIPTION_GROUP_NOT_EXIST,
    ]
    .map(Some);
    match broker.call(request).await {
        Err(error) if lacks.contains(&error.downcast_ref().and_then(Error::code)) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl<'a> Resend<'a> {
    /// Begins a run, or continues one with its remaining [`parts`](Self::parts).
    ///
    /// # Errors
    /// If a broker group is unavailable, or there is an [`obstacle`].
    pub async fn begin(
        admin: &'a Admin,
        group: &'a str,
        parts: Option<Vec<Part>>,
    ) -> anyhow::Result<Self> {
        clusters::require_all(admin, None).await?;
        let (mut brokers, mut all) = (Vec::new(), Vec::new());
        for data in admin.cluster_info().await?.broker_addr_table.values() {
            let broker = Group::new(admin, data);
            let config = naming(request::GET_SUBSCRIPTIONGROUP_CONFIG, "group", group);
            let Some(config) = fetch(&broker, config).await? else {
                continue;
            };
            if let Some(why) = obstacle(&from_json(&config)?) {
                bail!(Error::Invalid(why));
            }
            let stats = naming(
                request::GET_TOPIC_STATS_INFO,
                "topic",
                &name::dlq_topic(group),
            );
            if let Some(stats) = fetch(&broker, stats).await? {
                let queues = TopicStatsTable::from_json(&stats)?.offset_table.into_iter();
                all.extend(queues.map(|(queue, offsets)| Part {
                    broker: data.broker_name.clone(),
                    queue: queue.queue_id,
                    next: offsets.min_offset.unsigned_abs(),
                    end: offsets.max_offset.unsigned_abs(),
                }));
            }
            brokers.push(broker);
        }
        ensure!(
            !brokers.is_empty(),
            Error::Invalid(format!("consumer group {group} does not exist"))
        );
        let mut parts = parts.unwrap_or(all);
        parts.retain(|it| it.next < it.end);
        Ok(Resend {
            group,
            brokers,
            parts,
            resent: 0,
            skipped: 0,
        })
    }

    /// Dead letters that are still to be looked at.
    pub fn remaining(&self) -> u64 {
        self.parts
            .iter()
            .map(|it| it.end.saturating_sub(it.next))
            .sum()
    }

    /// Looks at the next few dead letters, oldest first. `approve` is called before each resend,
    /// and returns when it is to happen, or `None` if not at all.
    ///
    /// # Errors
    /// If a broker group rejects a request, or stays unavailable.
    pub async fn advance(
        &mut self,
        filter: Filter<'_>,
        mut approve: impl FnMut(&RecordRef<'_>) -> Option<Instant>,
    ) -> anyhow::Result<()> {
        let Some(part) = self.parts.first_mut() else {
            return Ok(());
        };
        let broker = self.brokers.iter().find(|it| it.name == part.broker);
        let broker = broker.with_context(|| format!("broker group {} is missing", part.broker))?;
        let header = PullMessageRequestHeader {
            topic: name::dlq_topic(self.group),
            queue_id: part.queue,
            queue_offset: part.next.cast_signed(),
            max_msg_nums: READ_AT_ONCE,
            ..PullMessageRequestHeader::default()
        };
        let read = RemotingCommand::request(request::RAFT_READ_QUEUE).with_header(&header);
        let body = broker.call(read).await?;
        let mut letters = records(&body).collect::<Result<Vec<_>, _>>()?;
        let next = letters.last().map_or(part.end, |it| it.queue_offset() + 1);
        letters.retain(|it| it.queue_offset() < part.end && filter.matches(it));
        let positions = Vec::from_iter(letters.iter().map(RecordRef::physical_offset));
        let marks =
            naming(request::RAFT_RESENT, "topic", &header.topic).with_body(to_json(&positions));
        let marked: Vec<u64> = from_json(&broker.call(marks).await?)?;
        self.skipped += marked.len() as u64;
        for letter in letters
            .iter()
            .filter(|it| !marked.contains(&it.physical_offset()))
        {
            let Some(due) = approve(letter) else { continue };
            tokio::time::sleep_until(due.into()).await;
            let once = request(self.group, letter.physical_offset()).with_field(ONCE_FIELD, "true");
            let is_new = broker.call(once).await?.is_empty();
            match is_new {
                true => self.resent += 1,
                false => self.skipped += 1,
            }
        }
        part.next = next;
        self.parts.retain(|it| it.next < it.end);
        Ok(())
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (given, group) = (call.given, call.given.required("g").trim());
    let text = |name| match given.value(name) {
        // Such as an unset shell variable, which would otherwise select all dead letters.
        Some(value) if value.trim().is_empty() => {
            bail!("the filter {name} is empty; omit it to match all")
        }
        value => Ok(value.unwrap_or_default()),
    };
    let filter = Filter {
        tag: text("tag")?,
        body: text("body")?,
        key: text("k")?,
        origin: text("t")?,
        stored: Some((given.time("b", i64::MIN)?, given.time("e", i64::MAX)?)),
    };
    let pause = Duration::from_secs(1) / given.count("rate", 100, 100_000)? as u32;
    let (is_dry, mut resend) = (
        given.has("dry-run"),
        Resend::begin(call.admin, group, None).await?,
    );
    let (mut due, mut shown, mut matching) = (Instant::now(), Instant::now(), 0_u64);
    let mut outcome = Ok(());
    while outcome.is_ok() && resend.remaining() > 0 {
        let (remaining, mut listed) = (resend.remaining(), String::new());
        let approve = |letter: &RecordRef<'_>| {
            if shown.elapsed() >= PROGRESS_EVERY {
                eprintln!("{matching} done; at most {remaining} are left to look at");
                shown = Instant::now();
            }
            matching += 1;
            if is_dry && !given.has("json") {
                let names = [
                    properties::UNIQ_KEY,
                    properties::RETRY_TOPIC,
                    properties::TAGS,
                    properties::KEYS,
                ];
                listed += &(names
                    .map(|it| visible(letter.property(it).unwrap_or("-")))
                    .join("  ")
                    + "\n");
            }
            // After a delay, such as a failover, it does not catch up with a burst.
            due = Instant::now().max(due + pause);
            (!is_dry).then_some(due)
        };
        outcome = resend.advance(filter, approve).await;
        write!(call.out, "{listed}")?;
    }
    let (resent, skipped) = (resend.resent, resend.skipped);
    if !call.json(|| json!({"matching": matching, "resent": resent, "resentBefore": skipped}))? {
        let (verb, count) = if is_dry {
            ("would resend", matching)
        } else {
            ("resent", resent)
        };
        writeln!(
            call.out,
            "{verb} {count} dead letter(s) to {group}; {skipped} were resent before"
        )?;
    }
    outcome.context("the run is incomplete; repeat the command to continue")
}
