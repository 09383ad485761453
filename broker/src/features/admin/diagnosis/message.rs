//! Finds a message and its copies in the key index, and tells its state in each consumer group.
//!
//! Invariant: a state claims only what is recorded. An offset beyond a message does not prove that a
//! listener has seen it, so the last state is "passed", never "consumed".

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raftmq_pop::rows::RETRY_QUEUES;
use raftmq_proto::body::SubscriptionData;
use raftmq_proto::code::request::{QUERY_MESSAGE, RAFT_DIAGNOSE_MESSAGE};
use raftmq_proto::diagnosis::{Message, Verdict};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::QueryMessageRequestHeader;
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::message::{id, name, properties};

use super::evidence::Round;
use super::{Diagnosis, GROUP_FIELD, encode};
use crate::base::access::Resource;
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, field};
use crate::features::admin::messages::PARTIAL;
use crate::features::admin::overview::respond;
use crate::features::cluster::peers::Peers;
use crate::features::messaging::offsets::pending_offsets::OffsetKey;
use crate::features::messaging::subscriptions::rules::filter_of;
use crate::features::messaging::timers::due::due_of;
use crate::queues;

/// Matches that are read in each topic, and consumer groups that one request covers.
const MATCHES_MAX: i32 = 32;
const GROUPS_MAX: usize = 128;

/// A stored record, without its body.
struct Copy {
    id: String,
    topic: String,
    queue: i32,
    offset: u64,
    position: u64,
    stored_ms: i64,
    /// The number of the delivery for which it was stored.
    attempt: i32,
    properties: String,
}

impl Copy {
    fn of(record: &RecordRef<'_>) -> Copy {
        Copy {
            id: id_of(record),
            topic: record.topic().to_owned(),
            queue: record.queue_id(),
            offset: record.queue_offset(),
            position: record.physical_offset(),
            stored_ms: record.store_timestamp(),
            attempt: record.reconsume_times().saturating_add(1),
            properties: record.properties().to_owned(),
        }
    }

    fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    fn is_pending(&self) -> bool {
        name::PENDING_TOPICS.contains(&&*self.topic)
    }

    /// The topic in which it is, or to which it will be delivered.
    fn target(&self) -> &str {
        let real = self.property(properties::REAL_TOPIC);
        real.filter(|_| self.is_pending()).unwrap_or(&self.topic)
    }
}

/// The ID that a message keeps through its retries.
pub(super) fn id_of(record: &RecordRef<'_>) -> String {
    let given = [properties::UNIQ_KEY, properties::ORIGIN_MESSAGE_ID].map(|it| record.property(it));
    let by_offset = || id::offset_message_id(record.store_host(), record.physical_offset());
    given[0]
        .or(given[1])
        .map_or_else(by_offset, |it| it.chars().take(128).collect())
}

impl Diagnosis {
    /// Handles `RAFT_DIAGNOSE_MESSAGE` (41043).
    pub(crate) async fn message(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let (topic, key) = (field(request, "topic").to_owned(), field(request, "key"));
        let only = request.ext_fields.get(GROUP_FIELD);
        self.cx.existing_topic(&topic)?;
        if let Some(group) = only.filter(|it| self.cx.state().group(it).is_none()) {
            return Err(Refusal::no_group(group));
        }
        let is_visible = self.admin.visibility(by, RAFT_DIAGNOSE_MESSAGE);
        let mut round = self.round(only).await;
        let known = self.admin.holders.consumers(&topic);
        let all = match only {
            Some(group) => vec![group.to_owned()],
            None => {
                let direct = known.clustering.into_iter().chain(known.broadcasting);
                direct.chain(known.remembered).chain(known.lite).collect()
            }
        };
        let permitted = all
            .iter()
            .filter(|it| is_visible(Resource::Group((*it).into())));
        let mut groups = Vec::new();
        for group in permitted.take(GROUPS_MAX) {
            let subscription = self.subscription(&round, group, &topic).await;
            groups.push((group.clone(), subscription));
        }
        if groups.len() < all.len() {
            let text =
                format!("consumer groups without the permission Get, or beyond {GROUPS_MAX}");
            round.unchecked(text);
        }
        let mut copies = round.search(&topic, key).await;
        let by_offset = match copies.is_empty() {
            true => self.at_offset(&topic, key).await,
            false => None,
        };
        let record = by_offset
            .as_deref()
            .and_then(|it| RecordRef::parse(it).ok());
        let key = record.map_or(key, |it| it.keys().next().unwrap_or_default());
        copies.extend(record.as_ref().map(Copy::of));
        let of_groups = groups
            .iter()
            .flat_map(|it| [name::retry_topic(&it.0), name::dlq_topic(&it.0)]);
        let pending = name::PENDING_TOPICS.map(str::to_owned);
        for other in pending.into_iter().chain(of_groups) {
            let mut found = round.search(&other, key).await;
            found.retain(|it| {
                let group = name::group_of(it.target());
                let is_retry = groups.iter().any(|it| Some(&*it.0) == group);
                let is_wanted = record.is_none_or(|record| id_of(&record) == it.id);
                let is_own = is_retry && it.property(properties::RETRY_TOPIC) == Some(&topic);
                is_wanted && other != topic && (it.target() == topic || is_own)
            });
            copies.extend(found);
        }
        copies.sort_by_key(|it| it.position);
        respond(move || {
            round.trace(&topic, &groups, &copies);
            Ok(encode(round.report, is_visible))
        })
        .await
    }

    /// The record that an offset message ID names, if that is of this broker group and topic.
    async fn at_offset(&self, topic: &str, key: &str) -> Option<Bytes> {
        let (host, position) = id::parse_offset_message_id(key).ok()?;
        self.cx.history.load(position).await.ok()?;
        let bytes = self.cx.history.view(position)?;
        let (record, own) = (RecordRef::parse(&bytes).ok()?, &self.cx.addresses);
        let is_here = [record.store_host(), own.own(), own.leader()].contains(&host);
        (is_here && Copy::of(&record).target() == topic).then_some(bytes)
    }

    /// Only a connected consumer tells what its group subscribes to.
    async fn subscription(
        &self,
        round: &Round,
        group: &str,
        topic: &str,
    ) -> Option<SubscriptionData> {
        match self.admin.clients.registered(group, topic) {
            None if round.pops_elsewhere(group) => {
                let mut known = Peers(&self.cx.group).any_consumers(group).await?;
                known.subscription_table.remove(topic)
            }
            registered => registered?.subscription,
        }
    }
}

impl Round {
    /// The newest records of a topic that have a key.
    async fn search(&mut self, topic: &str, key: &str) -> Vec<Copy> {
        if self.of.cx.state().last_queue_id(topic).is_none() {
            return Vec::new();
        }
        let header = QueryMessageRequestHeader {
            topic: topic.to_owned(),
            key: key.to_owned(),
            max_num: MATCHES_MAX,
            begin_timestamp: 0,
            end_timestamp: i64::MAX,
        };
        let request = RemotingCommand::request(QUERY_MESSAGE).with_header(&header);
        let response = self.of.admin.query_messages(&request).await;
        let body = response
            .as_ref()
            .map(|it| it.body.to_bytes())
            .unwrap_or_default();
        let found = Vec::from_iter(records(&body).flatten().map(|it| Copy::of(&it)));
        let config = &self.of.cx.config;
        let reason = match &response {
            Err(refusal) => &refusal.remark,
            _ if !config.store.key_index => "messageIndexEnable is false",
            _ if key.is_empty() => "the message has no key",
            _ if found.len() >= config.query.get().max.min(MATCHES_MAX as usize) => {
                "only the newest records with this key were read"
            }
            Ok(it) if it.remark.as_deref() == Some(PARTIAL) => "the archive is too large",
            Ok(_) => return found,
        };
        self.unchecked(format!("a part of {topic}: {reason}"));
        found
    }

    /// Adds each message among the copies to the report, and the findings of its consumer groups.
    fn trace(
        &mut self,
        topic: &str,
        groups: &[(String, Option<SubscriptionData>)],
        copies: &[Copy],
    ) {
        let mut seen = BTreeSet::new();
        let configs = groups
            .iter()
            .filter_map(|it| self.of.cx.state().group(&it.0));
        for config in Vec::from_iter(configs.filter(|_| !copies.is_empty())) {
            self.evaluate(&config, true);
        }
        self.report
            .findings
            .retain(|it| it.values.get("topic").is_none_or(|it| it == topic));
        for first in copies.iter().filter(|it| seen.insert(&it.id)) {
            let same = Vec::from_iter(copies.iter().filter(|it| it.id == first.id));
            let mut originals =
                Vec::from_iter(same.iter().filter(|it| it.topic == topic).map(Some));
            originals.resize(originals.len().max(1), None);
            for original in originals {
                let state = |(group, subscription): &(String, Option<SubscriptionData>)| {
                    let is_own = |it: &&&Copy| {
                        it.target() != topic && name::group_of(it.target()) == Some(group)
                    };
                    let newest = same.iter().rfind(is_own).or(original)?;
                    let state = self.state(group, topic, newest, subscription.as_ref());
                    Some(state.with("consumer_group", group).with("topic", &topic))
                };
                let mut states = Vec::from_iter(groups.iter().filter_map(state));
                let waiting = same.iter().rfind(|it| it.target() == topic);
                if let (None, Some(waiting)) = (original, waiting) {
                    states.push(self.pending(waiting));
                }
                self.report.messages.push(Message {
                    msg_id: first.id.clone(),
                    place: original.map(|it| (it.queue, it.offset, it.position)),
                    states,
                    events: events(topic, &same),
                });
            }
        }
        if copies.is_empty() {
            let (state, cx) = (self.of.cx.state(), &self.of.cx);
            let ids = 0..=state.last_queue_id(topic).unwrap_or(-1);
            let trimmed = ids
                .map(|id| (id, queues::bounds(state, topic, id).min))
                .filter(|it| it.1 > 0);
            let times = trimmed.map(|(id, min)| queues::store_time_at(state, topic, id, min));
            if let Some(age_ms) = times.map(|it| it.map_or(0, |it| cx.now_ms() - it)).max() {
                let text = format!("messages older than {} s, which are deleted", age_ms / 1000);
                self.unchecked(text);
            }
        }
    }

    /// The state of a record that waits for its time or its transaction's end, or has waited.
    fn pending(&self, copy: &Copy) -> Verdict {
        let (state, at) = (self.of.cx.state(), copy.position);
        let rows = state.pending_rows(at..at + 1, 1).ok();
        let row = rows.and_then(|mut it| it.next()?.ok());
        let is_half = copy.topic == name::TRANS_HALF_TOPIC;
        match row {
            Some(_) if is_half => plain("message_uncommitted"),
            Some(row) => {
                let wait_ms = due_of(&row.key).map_or(0, |due| due - self.of.cx.now_ms());
                plain("message_scheduled").with("seconds", &(wait_ms.max(0) / 1000))
            }
            None if matches!(state.given_up_transaction(at), Ok(Some(_))) => {
                plain("message_given_up")
            }
            None => plain("message_withdrawn"),
        }
    }

    /// The state of a message in a consumer group, given the newest record that the group is to get.
    fn state(
        &self,
        group: &str,
        topic: &str,
        copy: &Copy,
        wants: Option<&SubscriptionData>,
    ) -> Verdict {
        let (of, offset) = (&self.of, copy.offset.cast_signed());
        let retry = |seconds: &dyn std::fmt::Display, attempt: i64| {
            Verdict::new("message_retrying", &[("seconds", seconds)]).with("attempt", &attempt)
        };
        let is_retry = copy.topic != topic;
        if is_retry && name::is_dlq_topic(&copy.topic) {
            return plain("message_dead_letter").with("message", &copy.id);
        } else if is_retry && copy.is_pending() {
            let due = self.pending(copy);
            let seconds = due.values.get("seconds").map_or("0", |it| it);
            return retry(&seconds, copy.attempt.into());
        }
        let queue = copy.queue + if is_retry { RETRY_QUEUES } else { 0 };
        let cursor = self.cursor(group, topic, queue);
        let open = cursor.and_then(|_| self.delivery(group, topic, queue, copy.offset));
        match open.filter(|it| it.attempts > 0) {
            Some(it) if it.is_held => return plain("message_in_flight"),
            Some(it) => return retry(&(it.invisible_ms / 1000), i64::from(it.attempts) + 1),
            None => {}
        }
        let rules = &of.admin.pulls.subscriptions.rules;
        if let Some(wants) = wants.filter(|_| !is_retry)
            && let Ok((tags, sql)) =
                filter_of(rules, Some(&wants.expression_type), &wants.sub_string)
            && (!tags.matches_tag(copy.property(properties::TAGS).unwrap_or_default())
                || sql.is_some_and(|it| !it.matches(&copy.properties)))
        {
            return plain("message_filtered").with("filter", &wants.sub_string);
        }
        let key = OffsetKey::new(group, &copy.topic, copy.queue);
        let known = of.admin.offsets.known(group, &copy.topic, copy.queue);
        let is_passed = open.is_none() && (known > Some(offset) || cursor > Some(copy.offset));
        let skip = of.admin.offsets.skip_of(&key, offset, copy.stored_ms);
        let pulled = of.admin.offsets.pulled(group, &copy.topic, copy.queue);
        let is_connected = self.report.connected.contains(group);
        let config = of.cx.state().topic(topic);
        let is_lite = config.is_some_and(|it| raftmq_proto::lite::is_parent(&it));
        if is_lite || of.admin.clients.registry().is_broadcasting(group) {
            plain("message_unknown")
        } else if let Some(skip) = skip.filter(|_| is_passed || known.is_none()) {
            let id = match skip.is_start {
                true => "message_before_start",
                false => "message_reset_past",
            };
            plain(id).with("stored", &copy.stored_ms)
        } else if is_passed && wants.is_some() {
            plain("message_passed")
        } else if is_passed {
            plain("message_passed_offline")
        } else if cursor.is_none() && is_connected && pulled > Some(offset) {
            plain("message_in_flight")
        } else if is_retry {
            retry(&0, copy.attempt.into())
        } else if let Some(known) = known {
            let bounds = queues::bounds(of.cx.state(), topic, copy.queue);
            let ahead = offset - known.max(bounds.min.cast_signed());
            plain("message_queued").with("count", &ahead.max(0))
        } else {
            plain("message_unknown")
        }
    }
}

/// A state without evidence.
fn plain(id: &str) -> Verdict {
    Verdict::new(id, &[])
}

fn events(topic: &str, copies: &[&Copy]) -> Vec<(i64, String, Option<String>)> {
    let mut dead = BTreeSet::new();
    let event = |copy: &&Copy| {
        let group = name::group_of(copy.target()).filter(|_| copy.target() != topic);
        let group = group.map(str::to_owned);
        let kind = match &group {
            None if copy.topic == name::TRANS_HALF_TOPIC => "prepared",
            None if copy.is_pending() => "scheduled",
            None => "stored",
            Some(group) if name::is_dlq_topic(&copy.topic) => {
                dead.insert(group.clone());
                "dead_letter"
            }
            Some(group) if dead.remove(group) => "resent",
            Some(_) if copy.is_pending() => "failed",
            Some(_) => "retried",
        };
        (copy.stored_ms, kind.to_owned(), group)
    };
    copies.iter().map(event).collect()
}
