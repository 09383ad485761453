//! The part of the state that is in memory: everything but the bulk of the consume queues and of
//! the replicated tables, which is in the database.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use raftmq_proto::body::{DataVersion, SubscriptionGroupConfig, TopicConfig};

use super::queue::{BLOCK_UNITS, Queue, QueueBounds};
use super::rows::{Meta, TermEnd};
use super::table::Rows;
use super::{State, archive, dedup};

pub(crate) type Offsets = BTreeMap<i32, i64>;
pub(crate) type Namespace = BTreeMap<Arc<str>, Arc<[u8]>>;

/// Length of the topic journal. A reader that is further behind reads all topics.
const TOPIC_JOURNAL_MAX: usize = 2048;

#[derive(Default)]
pub(crate) struct Tables {
    pub(crate) meta: Meta,
    pub(crate) topics: HashMap<Arc<str>, Arc<TopicConfig>>,
    /// The most recently changed topics, oldest first: one name per increment of the topic
    /// version's counter. Not persisted.
    pub(crate) topic_journal: VecDeque<Arc<str>>,
    pub(crate) groups: HashMap<Arc<str>, Arc<SubscriptionGroupConfig>>,
    /// By group, then topic.
    pub(crate) offsets: HashMap<Arc<str>, HashMap<Arc<str>, Offsets>>,
    /// Reverse index of `offsets`: by topic, exactly the groups that have an entry for it.
    pub(crate) groups_by_topic: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// By namespace, then key.
    pub(crate) kv: HashMap<Arc<str>, Namespace>,
    pub(crate) queues: HashMap<Arc<str>, TopicQueues>,
    /// Units in memory that the database does not have.
    pub(crate) unpersisted_units: u64,
    /// Rows of the replicated tables.
    pub(super) rows: Rows,
    pub(super) dedup: dedup::Index,
    pub(super) archive: archive::Resident,
    /// The group's feature level, which says what the log may contain. A copy of its row in
    /// [`table::GROUP`](raftmq_proto::table::GROUP).
    pub(crate) feature_level: u32,
    /// A copy of the row [`TIMER_TIME`](raftmq_proto::table::TIMER_TIME).
    pub(crate) timer_time_ms: i64,
    pub(crate) dirty: Dirty,
}

impl State {
    /// The current topic version, and the existing topics that were created or updated after
    /// `since`; a topic may be listed twice. `None` if the journal does not reach back that far.
    pub fn topics_since(&self, since: DataVersion) -> Option<(DataVersion, Vec<Arc<TopicConfig>>)> {
        let tables = self.tables();
        let version = tables.meta.topic_version;
        let behind = usize::try_from(version.counter.checked_sub(since.counter)?).ok()?;
        let first = tables.topic_journal.len().checked_sub(behind)?;
        let names = tables.topic_journal.range(first..);
        let topics = names.filter_map(|name| tables.topics.get(name).cloned());
        Some((version, topics.collect()))
    }
}

impl Tables {
    /// Records that a topic was created, updated or deleted. Nothing else may advance the topic
    /// version, or the journal no longer lines up with it.
    pub(crate) fn topic_changed(&mut self, name: Arc<str>, term: i64, time_ms: i64) {
        if self.topic_journal.len() == TOPIC_JOURNAL_MAX {
            self.topic_journal.pop_front();
        }
        self.topic_journal.push_back(name.clone());
        self.dirty.topics.insert(name);
        self.meta.topic_version.advance(term, time_ms);
    }

    /// Called before an entry of the term `next` is applied: notes where the last term ended, if
    /// that is another one.
    pub(crate) fn note_term(&mut self, next: u64) {
        let end = self.meta.applied_end;
        if let Some(last) = self.meta.applied
            && last.term < next
        {
            self.meta.term_ends.push(TermEnd { last, end });
        }
    }

    /// Lets the log begin at `position` for readers, unless it begins later already.
    pub(crate) fn trim_to(&mut self, position: u64) {
        self.meta.log_start = self.meta.log_start.max(position);
        let ends = &mut self.meta.term_ends;
        let gone = ends.partition_point(|term| term.end <= self.meta.log_start);
        ends.drain(..gone);
    }
}

/// The queues of a topic.
pub(crate) struct TopicQueues {
    pub(crate) topic: Arc<str>,
    /// By queue id. Ids are mostly 0, 1, 2, …, so that an id is mostly the index, too.
    queues: Vec<(i32, Queue)>,
}

impl TopicQueues {
    pub(crate) fn new(topic: Arc<str>) -> Self {
        TopicQueues {
            topic,
            queues: Vec::new(),
        }
    }

    fn find(&self, queue_id: i32) -> Result<usize, usize> {
        let guess = usize::try_from(queue_id).unwrap_or(usize::MAX);
        if self
            .queues
            .get(guess)
            .is_some_and(|(id, _)| *id == queue_id)
        {
            return Ok(guess);
        }
        self.queues.binary_search_by_key(&queue_id, |(id, _)| *id)
    }

    pub(crate) fn get(&self, queue_id: i32) -> Option<&Queue> {
        self.find(queue_id)
            .ok()
            .and_then(|nth| self.queues.get(nth))
            .map(|(_, queue)| queue)
    }

    pub(crate) fn get_mut(&mut self, queue_id: i32) -> Option<&mut Queue> {
        self.find(queue_id)
            .ok()
            .and_then(|nth| self.queues.get_mut(nth))
            .map(|(_, queue)| queue)
    }

    /// A queue, and the topic's name.
    pub(crate) fn named(&mut self, queue_id: i32) -> Option<(&Arc<str>, &mut Queue)> {
        let nth = self.find(queue_id).ok()?;
        let (_, queue) = self.queues.get_mut(nth)?;
        Some((&self.topic, queue))
    }

    /// Adds a queue that is not there yet.
    pub(crate) fn insert(&mut self, queue_id: i32, queue: Queue) {
        if let Err(nth) = self.find(queue_id) {
            self.queues.insert(nth, (queue_id, queue));
        }
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Queue> {
        self.queues.iter_mut().map(|(_, queue)| queue)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (i32, &Queue)> {
        self.queues.iter().map(|(id, queue)| (*id, queue))
    }
}

/// Names of what changed since the last cut. The values are looked up when the next cut is made: a
/// name without a value was deleted.
#[derive(Default)]
pub(crate) struct Dirty {
    /// Anything changed at all.
    pub(crate) any: bool,
    pub(crate) topics: HashSet<Arc<str>>,
    pub(crate) groups: HashSet<Arc<str>>,
    /// Group, topic.
    pub(crate) offsets: HashSet<(Arc<str>, Arc<str>)>,
    pub(crate) kv: HashSet<(Arc<str>, Arc<str>)>,
    /// Queues with their `dirty` mark set.
    pub(crate) queues: Vec<(Arc<str>, i32)>,
    /// Deleted queues: topic, queue id, and [`Queue::storage_id`].
    pub(crate) dropped: Vec<(Arc<str>, i32, u32)>,
    /// Blocks that are below their queue's minimum now: [`Queue::storage_id`], and the numbers of the
    /// blocks.
    pub(crate) trimmed: Vec<(u32, Range<u64>)>,
}

impl Tables {
    pub(crate) fn queue(&self, topic: &str, queue_id: i32) -> Option<&Queue> {
        self.queues.get(topic)?.get(queue_id)
    }

    pub(crate) fn queue_mut(&mut self, topic: &str, queue_id: i32) -> Option<&mut Queue> {
        self.queues.get_mut(topic)?.get_mut(queue_id)
    }

    /// A queue, which is created if it is missing: a new one has no message and begins at `first`.
    pub(crate) fn queue_or_new(&mut self, topic: &str, queue_id: i32, first: u64) -> &mut Queue {
        if !self.queues.contains_key(topic) {
            let topic: Arc<str> = match self.topics.get_key_value(topic) {
                Some((topic, _)) => topic.clone(),
                None => Arc::from(topic),
            };
            self.queues.insert(topic.clone(), TopicQueues::new(topic));
        }
        let queues = self.queues.get_mut(topic).expect("just inserted");
        if queues.get(queue_id).is_none() {
            let (min, max) = (first, first);
            let queue = Queue::new(
                self.meta.next_queue,
                QueueBounds { min, max },
                self.meta.log_start,
            );
            queues.insert(queue_id, queue);
            self.meta.next_queue += 1;
        }
        queues.get_mut(queue_id).expect("just inserted")
    }

    /// Lets a queue without messages begin at an offset, and makes it if it is missing; false when
    /// it ever had a message.
    pub(crate) fn start_queue(&mut self, topic: &str, queue_id: i32, offset: u64) -> bool {
        let storage_id = self.meta.next_queue;
        let queue = self.queue_or_new(topic, queue_id, offset);
        if queue.storage_id != storage_id && !queue.unused {
            return false;
        }
        queue.begin(offset);
        if !std::mem::replace(&mut queue.dirty, true)
            && let Some((topic, _)) = self.queues.get_key_value(topic)
        {
            self.dirty.queues.push((topic.clone(), queue_id));
        }
        true
    }

    /// Sets a queue's minimum offset, which was looked up for `log_start`. Does nothing when the
    /// queue has been deleted since, even if there is a new one of the same name.
    pub(crate) fn set_min(
        &mut self,
        topic: &Arc<str>,
        queue_id: i32,
        storage_id: u32,
        min: u64,
        log_start: u64,
    ) {
        let Some(queue) = self.queues.get_mut(topic).and_then(|q| q.get_mut(queue_id)) else {
            return;
        };
        if queue.storage_id != storage_id || queue.trimmed >= log_start {
            return;
        }
        queue.trimmed = log_start;
        self.raise_min(topic, queue_id, min);
    }

    /// Drops a queue's units below an offset, unless that is outside its bounds.
    pub(crate) fn raise_min(&mut self, topic: &Arc<str>, queue_id: i32, min: u64) {
        let Some(queue) = self.queues.get_mut(topic).and_then(|q| q.get_mut(queue_id)) else {
            return;
        };
        if min <= queue.bounds.min || min > queue.bounds.max {
            return;
        }
        let blocks = queue.bounds.min / BLOCK_UNITS..min / BLOCK_UNITS;
        queue.bounds.min = min;
        self.dirty.any = true;
        if !blocks.is_empty() {
            self.dirty.trimmed.push((queue.storage_id, blocks));
        }
        if !queue.dirty {
            queue.dirty = true;
            self.dirty.queues.push((topic.clone(), queue_id));
        }
    }

    /// Whether consumer offsets of the topic may be saved: it exists, or has queues.
    pub(crate) fn knows_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic) || self.queues.contains_key(topic)
    }

    /// Drops a topic's queues and all offsets saved for it.
    pub(crate) fn drop_messages(&mut self, topic: &str) {
        self.dedup.clear(topic);
        if let Some(queues) = self.queues.remove(topic) {
            for (queue_id, queue) in queues.queues {
                self.dirty
                    .dropped
                    .push((queues.topic.clone(), queue_id, queue.storage_id));
                self.unpersisted_units -= queue.uncut();
            }
        }
        for group in self.groups_by_topic.remove(topic).unwrap_or_default() {
            let Some(topics) = self.offsets.get_mut(&group) else {
                continue;
            };
            if let Some((topic, _)) = topics.remove_entry(topic) {
                self.dirty.offsets.insert((group.clone(), topic));
            }
            if topics.is_empty() {
                self.offsets.remove(&group);
            }
        }
    }

    /// Drops all offsets of a group.
    pub(crate) fn drop_offsets(&mut self, group: &str) {
        let Some((group, topics)) = self.offsets.remove_entry(group) else {
            return;
        };
        for topic in topics.into_keys() {
            if let Some(groups) = self.groups_by_topic.get_mut(&topic) {
                groups.remove(&group);
                if groups.is_empty() {
                    self.groups_by_topic.remove(&topic);
                }
            }
            self.dirty.offsets.insert((group.clone(), topic));
        }
    }

    /// A group's offsets in a topic, created and indexed if missing.
    pub(crate) fn offsets_mut(&mut self, group: &str, topic: &str) -> &mut Offsets {
        let rows = entry(entry(&mut self.offsets, group), topic);
        if rows.is_empty() {
            entry(&mut self.groups_by_topic, topic).insert(group.into());
        }
        rows
    }

    /// Saves an offset. It never goes back, unless it is `reset`.
    pub(crate) fn save_offset(
        &mut self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
        reset: bool,
    ) {
        let rows = self.offsets_mut(group, topic);
        let saved = rows.entry(queue_id).or_insert(offset);
        *saved = if reset { offset } else { offset.max(*saved) };
        let (group, topics) = self.offsets.get_key_value(group).expect("just inserted");
        let (topic, _) = topics.get_key_value(topic).expect("just inserted");
        if !self.dirty.offsets.contains(&(group.clone(), topic.clone())) {
            self.dirty.offsets.insert((group.clone(), topic.clone()));
        }
    }
}

/// The value of a name, made if missing; allocates only then.
pub(crate) fn entry<'a, V: Default>(map: &'a mut HashMap<Arc<str>, V>, name: &str) -> &'a mut V {
    if !map.contains_key(name) {
        map.insert(Arc::from(name), V::default());
    }
    map.get_mut(name).expect("just inserted")
}
