//! Copies the source's topics, consumer groups and consumer offsets until the cut.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_link::adoption::{Bounds, Issue, Row, check, is_carried};
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, MessageRequestModeSerializeWrapper, SubscriptionGroupWrapper,
    TopicConfig, TopicConfigSerializeWrapper,
};
use raftmq_proto::code::request;
use raftmq_proto::command::{OffsetRow, Op, SaveOffsets, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table::POP_MODES;

use super::Term;
use super::source::Broker;
use crate::base::request::wire;
use crate::features::cluster::metadata_writer::{FORBIDDEN, ban_key, put_group, put_topic};
use crate::features::messaging::pop::mode_key;

/// Changes in one entry.
pub(super) const BATCH: usize = 512;
/// The bit of a group's forbidden flags that bans reading.
const READ_BAN: i32 = 1 << 2;

/// The part of the source's metadata that is copied.
pub(super) struct Metadata {
    pub(super) topics: BTreeMap<String, TopicConfig>,
    pub(super) offsets: Vec<OffsetRow>,
    /// The topics that cannot be copied.
    pub(super) issues: Vec<Issue>,
    /// Whether it is RocketMQ 5. Up to 4.9.0, an unknown request gets no response at all.
    has_modes: bool,
}

pub(super) fn rows(writes: Vec<Write>) -> Op {
    Op::Step(Step { records: 0, writes })
}

impl Metadata {
    pub(super) async fn of(term: &Term, master: Broker<'_>, row: &Row) -> Result<Metadata, String> {
        let (all, consumed) = tokio::try_join!(
            master.get::<TopicConfigSerializeWrapper>(request::GET_ALL_TOPIC_CONFIG),
            master.get::<ConsumerOffsetSerializeWrapper>(request::GET_ALL_CONSUMER_OFFSET),
        )?;
        let (names, mut issues) = (&term.adoption.cx.names, Vec::new());
        let has_modes = all.topic_queue_mapping_detail_map.is_some();
        let statics = all.topic_queue_mapping_detail_map.unwrap_or_default();
        let mut topics = all.topic_config_table;
        topics.retain(|topic, config| {
            if !is_carried(topic, &names.cluster, &names.broker)
                || row.abandoned_topics.contains(topic)
            {
                return false;
            }
            config.topic_name.clone_from(topic);
            let obstacle = check::unsupported(config, statics.contains_key(topic));
            issues.extend(obstacle.map(|why| Issue::of_topic(topic, why)));
            obstacle.is_none()
        });
        let mut offsets = Vec::new();
        for (key, queues) in consumed.offset_table {
            let (topic, group) = key.split_once('@').unwrap_or_default();
            let is_known = topics.contains_key(topic) && !group.is_empty();
            for (queue_id, offset) in queues.into_iter().filter(|it| is_known && it.1 >= 0) {
                let (topic, group) = (topic.to_owned(), group.to_owned());
                offsets.push(OffsetRow {
                    group,
                    topic,
                    queue_id,
                    offset,
                    reset: true,
                });
            }
        }
        Ok(Metadata {
            has_modes,
            topics,
            offsets,
            issues,
        })
    }

    /// Stores the topics, consumer groups, read bans and request modes that differ.
    pub(super) async fn store_settings(
        &self,
        term: &Term,
        master: Broker<'_>,
    ) -> Result<(), String> {
        let groups: SubscriptionGroupWrapper = master
            .get(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG)
            .await?;
        let modes = match self.has_modes {
            true => master.get(request::GET_ALL_MESSAGE_REQUEST_MODE).await?,
            false => MessageRequestModeSerializeWrapper::default(),
        };
        let (state, mut ops) = (term.adoption.cx.state(), Vec::new());
        for group in groups.subscription_group_table.values() {
            if !group.group_name.is_empty()
                && state.group(&group.group_name).as_deref() != Some(group)
            {
                ops.push(put_group(group));
            }
        }
        let mut bans = BTreeSet::new();
        for (group, topics) in &groups.forbidden_table {
            let banned = topics.iter().filter(|it| it.1 & READ_BAN != 0);
            bans.extend(banned.map(|it| ban_key(group, it.0)));
        }
        let own = BTreeSet::from_iter(FORBIDDEN.keys(state).iter().map(ToString::to_string));
        for key in bans.symmetric_difference(&own) {
            ops.push(FORBIDDEN.write(key, bans.contains(key).then_some(&())));
        }
        for mode in modes
            .message_request_mode_map
            .values()
            .flat_map(BTreeMap::values)
        {
            let (key, value) = (mode_key(&mode.consumer_group, &mode.topic), mode.to_json());
            if state.row(POP_MODES, &key).ok().flatten().as_ref() != Some(&value) {
                ops.push(rows(vec![Write::put(POP_MODES, key, value)]));
            }
        }
        let differs = |it: &&TopicConfig| state.topic(&it.topic_name).as_deref() != Some(it);
        ops.extend(self.topics.values().filter(differs).map(put_topic));
        for ops in ops.chunks(BATCH) {
            term.apply(ops.to_vec()).await.map_err(|it| it.remark)?;
        }
        Ok(())
    }

    /// Moves the offsets that are beyond their queue's end as the source would at the next pull.
    /// The `bounds` are as it has reported them, after the offsets.
    pub(super) async fn correct_offsets(
        &mut self,
        master: Broker<'_>,
        bounds: &BTreeMap<String, Vec<Bounds>>,
    ) -> Result<(), String> {
        let of = |it: &OffsetRow| {
            let queue = bounds
                .get(&it.topic)?
                .get(usize::try_from(it.queue_id).ok()?);
            queue.filter(|queue| it.offset > wire(queue.max))
        };
        if self.offsets.iter().any(|it| of(it).is_some()) {
            let any = RemotingCommand::request(request::GET_BROKER_CONFIG);
            let version = master.call(any).await?.version;
            for row in &mut self.offsets {
                row.offset = of(row).map_or(row.offset, |it| wire(it.corrected_offset(version)));
            }
        }
        Ok(())
    }

    /// Stores the offsets that differ. None is beyond the copies, where it could skip messages.
    pub(super) async fn store_offsets(mut self, term: &Term) -> Result<(), String> {
        let state = term.adoption.cx.state();
        self.offsets.retain_mut(|it| {
            it.offset = it
                .offset
                .min(wire(state.next_offset(&it.topic, it.queue_id)));
            state.consumer_offset(&it.group, &it.topic, it.queue_id) != Some(it.offset)
        });
        for rows in self.offsets.chunks(BATCH).map(<[_]>::to_vec) {
            term.apply([Op::SaveOffsets(SaveOffsets { rows })])
                .await
                .map_err(|it| it.remark)?;
        }
        Ok(())
    }
}
