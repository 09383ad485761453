//! Deletes a topic or a consumer group in the same entry as the offset resets that this implies.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftmq_lite::rows::parse_id_key;
use raftmq_proto::command::{DeleteTopic, Op, Step, Write};
use raftmq_proto::message::name;
use raftmq_proto::table;

use super::pending_offsets::OffsetKey;
use super::reset::DELETES_PER_ENTRY;
use super::{Offsets, rows_with_prefix};
use crate::base::request::Refusal;
use crate::features::cluster::lifecycle::RESIZES;
use crate::features::cluster::metadata_writer::Change;

impl Offsets {
    /// Deletes a topic and resets its consumer groups to offset 0, so that they skip nothing if
    /// the topic is created again, whatever offsets their consumers remember.
    ///
    /// This must be one entry: the deletion drops the offsets, and after that no other leader
    /// could tell which groups consumed the topic.
    pub(crate) async fn delete_topic(self: &Arc<Self>, topic: String) -> Result<(), Refusal> {
        self.exclusively(move |this, term| async move {
            let consumers = this.consumers_of(&topic);
            if consumers.is_empty() && this.cx.state().topic(&topic).is_none() {
                return Ok(());
            }
            let to_start = |key: &OffsetKey| (key.clone(), 0);
            let resets: Vec<_> = consumers.iter().map(to_start).collect();
            let delete = Op::DeleteTopic(DeleteTopic {
                topic: topic.clone(),
            });
            let mut ops = Vec::from_iter(std::iter::once(delete).chain(this.put_rows(&resets)?));
            for table in [table::POP_CURSORS, table::POP_MODES, table::SKIPS] {
                let is_hit =
                    |_: &str, of: &str, (source, _): (String, i32)| of == topic || source == topic;
                ops.extend(this.delete_pop_rows(table, &[], is_hit)?);
            }
            ops.extend(this.delete_lite_ids(|parent, _| parent == topic)?);
            ops.push(RESIZES.delete(&topic));
            let changes = ops.into_iter().map(Change::Do).collect();
            this.cx.metadata.apply_in_term(term, changes).await?;
            tracing::info!(topic, resets = resets.len(), "topic deleted");
            this.announce(resets.into_iter().map(|(key, to)| (key, to, None)));
            // A group may have pulled for the first time while the entry was in flight.
            let now = this.consumers_of(&topic);
            let late: Vec<_> = now.difference(&consumers).map(to_start).collect();
            this.forget(|key| *key.topic == *topic);
            this.open_resets(term, late).await?;
            this.pulled.lock().remove_topic(&topic);
            this.lookups.lock().retain(|(_, of, _), _| *of != topic);
            Ok(())
        })
        .await
    }

    /// The groups and queues with a committed offset, a pending one, or a pull in a topic. Tools
    /// are left out, because they name their offsets on purpose.
    fn consumers_of(&self, topic: &str) -> BTreeSet<OffsetKey> {
        let state = self.cx.state();
        let mut keys: BTreeSet<_> = self.pulled.lock().of_topic(topic).collect();
        let of_topic = |key: &&OffsetKey| *key.topic == *topic;
        keys.extend(self.pending_offsets.lock().keys().filter(of_topic).cloned());
        for group in state.groups_of_topic(topic) {
            let of_group = state.offsets_of_group(&group).into_iter();
            let of_topic = of_group.filter(|(name, ..)| **name == *topic);
            keys.extend(of_topic.map(|(_, queue_id, _)| OffsetKey::new(&group, topic, queue_id)));
        }
        keys.retain(|key| !name::is_system_group(&key.group));
        keys
    }

    /// Applies `changes`, which delete a group with its offsets, and drops its open resets and the
    /// rows of POP.
    ///
    /// Deleting groups is the remedy for full tables, so it must never be too large for an entry.
    /// Rows beyond [`DELETES_PER_ENTRY`] therefore follow in further entries. They are read from
    /// the replicated table, so a repeated request finishes the job on any leader.
    pub(crate) async fn delete_group(
        self: &Arc<Self>,
        group: String,
        mut changes: Vec<Change>,
    ) -> Result<(), Refusal> {
        self.exclusively(move |this, term| async move {
            let is_own = |_: &str, of: &str| !of.is_empty() && of == group;
            changes.extend(this.delete_lite_ids(is_own)?.map(Change::Do));
            changes.extend(this.delete_next_rows(&group)?.map(Change::Do));
            this.cx.metadata.apply_in_term(term, changes).await?;
            this.forget(|key| *key.group == *group);
            this.pulled.lock().remove_group(&group);
            this.resets.remove_group(&group);
            while let Some(op) = this.delete_next_rows(&group)? {
                this.propose(term, vec![op]).await?;
            }
            Ok(())
        })
        .await
    }

    /// Voids the rows of lite topics for which `is_hit` holds, given their parent and group.
    fn delete_lite_ids(&self, is_hit: impl Fn(&str, &str) -> bool) -> Result<Option<Op>, Refusal> {
        let is_wanted = |key: &[u8]| parse_id_key(key).is_some_and(|(a, b)| is_hit(a, b));
        let rows = rows_with_prefix(self.cx.state(), table::LITE_IDS, &[], is_wanted)?;
        let delete = |(key, _)| Write::delete(table::LITE_IDS, key);
        let writes: Vec<_> = rows.into_iter().map(delete).collect();
        Ok((!writes.is_empty()).then_some(Op::Step(Step { records: 0, writes })))
    }

    fn delete_next_rows(&self, group: &str) -> Result<Option<Op>, Refusal> {
        let prefix = [group.as_bytes(), &[0]].concat();
        let state = self.cx.state();
        let mut writes = Vec::new();
        for table in [
            table::POP_CURSORS,
            table::RESETS,
            table::POP_MODES,
            table::SKIPS,
        ] {
            let rows = state.rows(table, &prefix, DELETES_PER_ENTRY - writes.len())?;
            let own = rows
                .into_iter()
                .take_while(|(key, _)| key.starts_with(&prefix));
            writes.extend(own.map(|(key, _)| Write::delete(table, key)));
            if writes.len() >= DELETES_PER_ENTRY {
                break;
            }
        }
        Ok((!writes.is_empty()).then_some(Op::Step(Step { records: 0, writes })))
    }
}
