//! Topics: create, change, list, bounds (requests 17, 18, 21, 202, 305, 351).

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::body::{
    CreateTopicListRequestBody, MessageQueue, TopicConfig, TopicConfigAndQueueMapping,
    TopicConfigSerializeWrapper, TopicFilterType, TopicList, TopicOffset, TopicStatsTable,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CreateTopicRequestHeader, GetAllTopicConfigResponseHeader, GetTopicConfigRequestHeader,
    GetTopicStatsInfoRequestHeader,
};
use raftmq_proto::message::name;
use raftmq_proto::retention::{self, ENFORCED, RESERVE_TIME};
use raftmq_proto::units::Unit;
use raftmq_proto::{dedup, lite, table, trace};
use raftmq_remoting::log_limited;
use raftmq_scaling::layout::{self, Layout};
use raftmq_scaling::resize::Stage;
use raftmq_scaling::retire;

use super::{Admin, wire};
use crate::base::access::{Action, Resource};
use crate::base::limits::check_length;
use crate::base::names::is_of_type;
use crate::base::principal::Sender;
use crate::base::request::{Outcome, PendingRequest, Refusal, header, json_response};
use crate::features::cluster::lifecycle;
use crate::features::cluster::metadata_writer::{self, Change, tombstones};
use crate::features::cluster::system;
use crate::queues;

/// Maximum number of queues of a topic: route answers and tools walk them one by one.
pub(super) const QUEUES_MAX: i32 = 65_536;

/// Maximum length of an attribute value, in bytes.
const ATTRIBUTE_MAX: usize = 255;

/// Attributes a topic may have, with the values allowed (none listed: any).
const ATTRIBUTES: &[(&str, &[&str])] = &[
    ("queue.type", &["SimpleCQ", "BatchCQ"]),
    ("cleanup.policy", &["DELETE", "COMPACTION"]),
    (
        "message.type",
        &[
            "UNSPECIFIED",
            "NORMAL",
            "FIFO",
            "DELAY",
            "TRANSACTION",
            "MIXED",
            "PRIORITY",
            "LITE",
        ],
    ),
    (RESERVE_TIME, &[]),
    (ENFORCED, &["true"]),
    (dedup::WINDOW, &[]),
    (lite::EXPIRATION, &[]),
    (trace::ATTRIBUTE, &["true", "false"]),
];

/// Attribute values that RocketMQ has and this broker does not support.
const UNSUPPORTED: &[(&str, &str)] = &[("queue.type", "BatchCQ"), ("cleanup.policy", "COMPACTION")];

impl Admin {
    /// Answers `UPDATE_AND_CREATE_TOPIC` (17).
    pub(crate) async fn update_topic(&self, request: &RemotingCommand, by: Sender<'_>) -> Outcome {
        let header: CreateTopicRequestHeader = header(request)?;
        let changes = header.attributes.as_deref().unwrap_or_default();
        let changes = changes.split(',').flat_map(explicit);
        let config = TopicConfig {
            attributes: changed_attributes(self.attributes(&header.topic), changes)?,
            order: header.order,
            perm: header.perm,
            read_queue_nums: header.read_queue_nums,
            topic_filter_type: TopicFilterType::from_name(&header.topic_filter_type)
                .unwrap_or_default(),
            topic_name: header.topic,
            topic_sys_flag: header.topic_sys_flag.unwrap_or(0),
            write_queue_nums: header.write_queue_nums,
        };
        self.check_may_expire(request, by, &config)?;
        self.put_topics(vec![config]).await
    }

    /// Answers `UPDATE_AND_CREATE_TOPIC_LIST` (18).
    pub(crate) async fn update_topics(&self, request: &RemotingCommand, by: Sender<'_>) -> Outcome {
        let body = CreateTopicListRequestBody::from_json(&request.body.to_bytes())
            .map_err(|error| Refusal::error(format!("malformed topic list: {error}")))?;
        let mut configs = body.topic_config_list;
        for config in &mut configs {
            let known = self.attributes(&config.topic_name);
            config.attributes = changed_attributes(known, listed_changes(&config.attributes))?;
            self.check_may_expire(request, by, config)?;
        }
        self.put_topics(configs).await
    }

    /// A shorter retention or lite expiration removes messages as a purge does, so it needs the
    /// same permission.
    fn check_may_expire(
        &self,
        request: &RemotingCommand,
        by: Sender<'_>,
        new: &TopicConfig,
    ) -> Result<(), Refusal> {
        let (old, guard) = (self.cx.state().topic(&new.topic_name), &self.clients.guard);
        let archive = raftmq_archive::rows::settings(self.cx.state());
        let archive = archive.map_err(Refusal::error)?;
        let kept = |it: &TopicConfig| match &archive {
            Some(archive) => archive.retention(it),
            None => retention::of(it).unwrap_or(Duration::MAX),
        };
        let idle_minutes = |it: &TopicConfig| match lite::expiration_minutes(it) {
            minutes @ 1.. if lite::is_parent(it) => minutes,
            _ => i32::MAX,
        };
        let keeps_all =
            |old: &TopicConfig| kept(old) <= kept(new) && idle_minutes(old) <= idle_minutes(new);
        if !guard.is_on() || old.as_deref().is_none_or(keeps_all) {
            return Ok(());
        }
        let topic = || vec![Resource::Topic((&new.topic_name).into())];
        guard.enforce(by.principal, request, Action::Delete, topic)
    }

    /// The attributes that a topic has; none if it does not exist.
    fn attributes(&self, topic: &str) -> BTreeMap<String, String> {
        let known = self.cx.state().topic(topic);
        known.map_or_else(BTreeMap::new, |known| known.attributes.clone())
    }

    async fn put_topics(&self, mut configs: Vec<TopicConfig>) -> Outcome {
        let broadcast = self.broadcast_elsewhere(&configs).await;
        let (mut changes, mut added) = (Vec::new(), Vec::new());
        for config in &mut configs {
            self.check_topic(config)?;
            self.check_layout(config)?;
            let hold = self.hold_added_queues(config, &broadcast);
            let known = self.cx.state().topic(&config.topic_name);
            // Storing an unchanged topic voids an opening of its queues that is in flight.
            if hold.is_some() || known.as_deref() != Some(config) {
                changes.extend(hold);
                let before = known.map_or(config.read_queue_nums, |it| it.read_queue_nums);
                added.push((&config.topic_name, before..config.read_queue_nums));
                changes.push(Change::Do(metadata_writer::put_topic(config)));
            }
        }
        if !changes.is_empty() {
            for (topic, queue_ids) in &added {
                self.offsets.prepare_queues(topic, queue_ids).await?;
            }
            self.cx.metadata.apply(changes).await?;
            for (topic, _) in added {
                log_limited!(info, topic, "topic created or updated");
            }
            // A client that gets this answer may ask a nameserver next, and expects to find the
            // change there.
            self.cx.await_routes().await;
        }
        Ok(RemotingCommand::success())
    }

    pub(super) fn check_topic(&self, config: &TopicConfig) -> Result<(), Refusal> {
        let topic = &config.topic_name;
        name::check_topic(topic).map_err(Refusal::invalid)?;
        self.check_unprotected(topic)?;
        for (what, queues) in [
            ("readQueueNums", config.read_queue_nums),
            ("writeQueueNums", config.write_queue_nums),
        ] {
            if !(0..=QUEUES_MAX).contains(&queues) {
                return Err(Refusal::invalid(format!(
                    "{what} = {queues} is not allowed: 0 to {QUEUES_MAX}"
                )));
            }
        }
        if !(0..=7).contains(&config.perm) {
            return Err(Refusal::invalid(format!(
                "perm = {} is not allowed: 2, 4 or 6",
                config.perm
            )));
        }
        if is_of_type(config, "MIXED") && !self.cx.config.topics.get().mixed_message_type {
            return Err(Refusal::invalid(
                "MIXED message type is not supported: enableMixedMessageType = false",
            ));
        }
        if lite::is_parent(config) {
            let state = self.cx.state();
            metadata_writer::require_level(state, table::FEATURE_LEVEL_LITE, "message.type=LITE")?;
        }
        self.check_retention(config)?;
        self.check_dedup(config)
    }

    /// Once a topic was resized, only another resize changes its writable queues.
    fn check_layout(&self, new: &TopicConfig) -> Result<(), Refusal> {
        let (state, topic) = (self.cx.state(), &new.topic_name);
        let shape =
            |it: &TopicConfig| (it.read_queue_nums, it.write_queue_nums, layout::number(it));
        if let Some(resize) = lifecycle::RESIZES.get(state, topic)
            && (resize.stage < Stage::Draining
                || state
                    .topic(topic)
                    .is_some_and(|old| shape(&old) != shape(new)))
        {
            return Err(Refusal::invalid(format!(
                "topic {topic} is being resized: see scalingStatus"
            )));
        }
        match Layout::of(new).map(|it| it.share(&self.cx.names.broker)) {
            Some(share) if share != new.write_queue_nums => Err(Refusal::invalid(format!(
                "writeQueueNums = {} would reorder the keys of topic {topic}, which has {share} \
                 here: use resizeTopic, or remove the attribute {} to allow it",
                new.write_queue_nums,
                layout::ATTRIBUTE
            ))),
            _ => Ok(()),
        }
    }

    /// A retention time that stays as it is must not keep other settings from changing.
    fn check_retention(&self, config: &TopicConfig) -> Result<(), Refusal> {
        let (old, new) = (self.attributes(&config.topic_name), &config.attributes);
        let is_changed = |key| old.get(key) != new.get(key);
        let is_set =
            new.contains_key(ENFORCED) && (is_changed(ENFORCED) || is_changed(RESERVE_TIME));
        match new.get(RESERVE_TIME).filter(|_| is_set) {
            Some(time) => {
                self.check_purgeable(&config.topic_name)?;
                self.expiry.check(time)
            }
            None => Ok(()),
        }
    }

    fn check_dedup(&self, config: &TopicConfig) -> Result<(), Refusal> {
        let (topic, level) = (&config.topic_name, self.cx.state().feature_level());
        let why = match dedup::window(config) {
            Some(_) if name::group_of(topic).is_some() || name::is_system_topic(topic) => {
                "retry, dead-letter and system topics store every message".to_owned()
            }
            Some(_) if level < table::FEATURE_LEVEL_DEDUP => format!(
                "the broker group has feature level {level} until all its members run a version \
                 that supports level {} (see memberStatus)",
                table::FEATURE_LEVEL_DEDUP
            ),
            _ => return Ok(()),
        };
        let text = format!("topic {topic} cannot have {}: {why}", dedup::WINDOW);
        Err(Refusal::invalid(text))
    }

    /// Answers `GET_ALL_TOPIC_CONFIG` (21).
    pub(crate) fn all_topics(&self) -> Outcome {
        let state = self.cx.state();
        let topics = state.topics();
        let total = i32::try_from(topics.len()).unwrap_or(i32::MAX);
        let table = topics
            .iter()
            .map(|topic| (topic.topic_name.clone(), TopicConfig::clone(topic)))
            .collect();
        let body = TopicConfigSerializeWrapper {
            data_version: state.topic_version(),
            topic_config_table: table,
            ..TopicConfigSerializeWrapper::default()
        };
        let header = GetAllTopicConfigResponseHeader {
            total_topic_num: total,
        };
        Ok(json_response(&body)?.with_header(&header))
    }

    /// Answers `GET_TOPIC_CONFIG` (351).
    pub(crate) fn topic(&self, pending: &PendingRequest) -> Outcome {
        let header: GetTopicConfigRequestHeader = pending.header()?;
        let state = self.cx.state();
        // gRPC routes keep an unregistered broker group for as long as it confirms the topic.
        let is_retired =
            lifecycle::retirement(state).is_some_and(|it| it.stage == retire::Stage::Retired);
        let Some(topic) = state.topic(&header.topic).filter(|_| !is_retired) else {
            let text = format!("No topic in this broker. topic: {}", header.topic);
            let missing = Refusal::new(response::TOPIC_NOT_EXIST, text);
            return match tombstones::topic_setting(state, &header.topic) {
                Some(setting) => Ok(missing
                    .into_response()
                    .with_field(tombstones::FIELD, setting)),
                None => Err(missing),
            };
        };
        json_response(&TopicConfigAndQueueMapping {
            topic_config: TopicConfig::clone(&topic),
            mapping_detail: None,
        })
    }

    /// Answers `GET_TOPIC_STATS_INFO` (202).
    pub(crate) fn topic_stats(&self, pending: &PendingRequest) -> Outcome {
        let header: GetTopicStatsInfoRequestHeader = pending.header()?;
        let state = self.cx.state();
        let Some(topic) = state.topic(&header.topic) else {
            let text = format!("topic[{}] not exist", header.topic);
            return Err(Refusal::new(response::TOPIC_NOT_EXIST, text));
        };
        let queues = topic.read_queue_nums.max(topic.write_queue_nums);
        let row = |queue_id| {
            let bounds = queues::bounds(state, &header.topic, queue_id);
            let last = bounds.max.checked_sub(1);
            let stored =
                last.and_then(|last| queues::store_time_at(state, &header.topic, queue_id, last));
            let queue = MessageQueue::new(&header.topic, &self.cx.names.broker, queue_id);
            let offset = TopicOffset {
                last_update_timestamp: stored.unwrap_or(0),
                max_offset: wire(bounds.max),
                min_offset: wire(bounds.min),
            };
            (queue, offset)
        };
        json_response(&TopicStatsTable {
            offset_table: (0..queues).map(row).collect(),
            topic_put_tps: self.cx.stats.topic_put_tps(&header.topic),
        })
    }

    /// Answers `GET_SYSTEM_TOPIC_LIST_FROM_BROKER` (305).
    pub(crate) fn system_topics(&self) -> Outcome {
        json_response(&TopicList {
            broker_addr: None,
            topic_list: system::topic_names(&self.cx.names),
        })
    }
}

/// The changes that a topic of a list asks for. RocketMQ's tools write `+key` or `-key` as the names of attributes; a name without a
/// sign, as in a topic's configuration that a tool has read, sets the attribute too.
fn listed_changes(attributes: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    attributes
        .iter()
        .flat_map(|(name, value)| match name.chars().next() {
            Some('-') => explicit(name),
            Some('+') => explicit(&format!("{name}={value}")),
            _ => vec![format!("+{name}={value}")],
        })
}

/// A change that an operator has written, with what it implies: only that enforces a retention time.
fn explicit(change: &str) -> Vec<String> {
    let key = change.trim().split('=').next().unwrap_or_default();
    let implied = match key.trim_end().strip_suffix(RESERVE_TIME) {
        Some("+") => Some(format!("+{ENFORCED}=true")),
        Some("-") => Some(format!("-{ENFORCED}")),
        _ => None,
    };
    implied.into_iter().chain([change.to_owned()]).collect()
}

/// Applies changes like `+key=value` and `-key` to a topic's attributes.
fn changed_attributes(
    mut attributes: BTreeMap<String, String>,
    changes: impl Iterator<Item = impl AsRef<str>>,
) -> Result<BTreeMap<String, String>, Refusal> {
    for change in changes {
        let change = change.as_ref().trim();
        if change.is_empty() {
            continue;
        }
        if let Some(key) = change.strip_prefix('-') {
            attributes.retain(|it, _| {
                it != key && !(layout::is_attribute(key) && layout::is_attribute(it))
            });
            continue;
        }
        let pair = change
            .strip_prefix('+')
            .and_then(|change| change.split_once('='));
        let Some((key, value)) = pair.map(|it| (it.0.trim_end(), it.1.trim_start())) else {
            return Err(Refusal::error(format!(
                "attribute '{change}' is not allowed: write +key=value or -key"
            )));
        };
        // Tools send back what they have read, also to another cluster.
        if layout::is_attribute(key) {
            continue;
        }
        let Some((_, values)) = ATTRIBUTES.iter().find(|(known, _)| *known == key) else {
            return Err(Refusal::error(format!("unsupported key: {key}")));
        };
        check_length(key, value.len(), ATTRIBUTE_MAX)?;
        if !values.is_empty() && !values.contains(&value) {
            let allowed = values.join(", ");
            return Err(Refusal::error(format!(
                "attribute {key} = '{value}' is not allowed: {allowed}"
            )));
        }
        if UNSUPPORTED.contains(&(key, value)) {
            return Err(Refusal::invalid(format!(
                "attribute {key} = {value} is not supported by this broker"
            )));
        }
        let value = match key {
            dedup::WINDOW => window_seconds(value)?.to_string(),
            lite::EXPIRATION => expiration_minutes(value)?.to_string(),
            _ => value.to_owned(),
        };
        attributes.insert(key.to_owned(), value);
    }
    Ok(attributes)
}

fn expiration_minutes(value: &str) -> Result<i32, Refusal> {
    let (key, max) = (lite::EXPIRATION, lite::EXPIRATION_MAX);
    let minutes = Unit::Minutes.parse(value).and_then(|it| it.try_into().ok());
    minutes.filter(|it| (-1..=max).contains(it)).ok_or_else(|| {
        Refusal::error(format!(
            "value is not in range(-1, {max}): {key} = '{value}' must be whole minutes, or \
             -1 for never"
        ))
    })
}

fn window_seconds(value: &str) -> Result<u32, Refusal> {
    let (key, max) = (dedup::WINDOW, dedup::WINDOW_MAX);
    let seconds = Unit::Seconds
        .parse(value)
        .and_then(|it| it.try_into().ok())
        .filter(|seconds| *seconds <= max);
    seconds.ok_or_else(|| {
        Refusal::invalid(format!(
            "attribute {key} = '{value}' is not allowed: a number of seconds up to {max}, such as \
             120 or 2m, or 0 for none"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    #[test]
    fn attributes_may_have_suffixes_and_whitespace() {
        let changes = "+dedup.window = 2m, +lite.topic.expiration=1d,+reserve.time =2d".split(',');
        let expected = [
            (dedup::WINDOW, "120"),
            (lite::EXPIRATION, "1440"),
            (RESERVE_TIME, "2d"),
            (ENFORCED, "true"),
        ];
        assert_eq!(
            changed_attributes(BTreeMap::new(), changes.flat_map(explicit)),
            Ok(attributes(&expected))
        );
    }

    #[test]
    fn attributes_are_added_changed_removed_and_checked() {
        let changed = |start, changes: &str| changed_attributes(start, changes.split(','));
        let start = attributes(&[("reserve.time", "1")]);
        let fifo = attributes(&[("message.type", "FIFO")]);
        assert_eq!(
            changed(start, "+message.type=FIFO, -reserve.time").unwrap(),
            fifo
        );
        for bad in [
            "message.type=FIFO",
            "+color=red",
            "+message.type=LOUD",
            "+queue.type=BatchCQ",
            "+x",
        ] {
            assert!(changed(BTreeMap::new(), bad).is_err(), "{bad}");
        }
        assert_eq!(changed(BTreeMap::new(), "").unwrap(), BTreeMap::new());
    }

    #[test]
    fn a_list_of_topics_changes_only_the_attributes_that_it_names() {
        let fifo = attributes(&[("message.type", "FIFO")]);
        let changed = |pairs: &[(&str, &str)]| {
            changed_attributes(fifo.clone(), listed_changes(&attributes(pairs)))
        };
        assert_eq!(changed(&[]).unwrap(), fifo);
        let both = attributes(&[("message.type", "FIFO"), ("reserve.time", "1")]);
        assert_eq!(
            changed(&[("+reserve.time", "1")]).unwrap()[ENFORCED],
            "true"
        );
        assert_eq!(changed(&[("reserve.time", "1")]).unwrap(), both);
        assert_eq!(changed(&[("-message.type", "")]).unwrap(), BTreeMap::new());
        assert!(changed(&[("+queue.type", "BatchCQ")]).is_err());
        assert!(changed(&[("color", "red")]).is_err());
    }
}
