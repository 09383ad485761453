//! One parent topic with its consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;
use std::sync::Arc;

use raftmq_pop::{HandleError, Now};
use raftmq_proto::lite::Settings;

use crate::group::{Bit, Group};
use crate::index::Index;
use crate::rows::{self, Head, Id, Key};
use crate::{Place, Pop, Popped, Receipt, Rejection, Result, Sync, Txn};

/// Consumer groups of a parent. A message may change a row of each, and they have to fit in a step.
pub const GROUPS_MAX: usize = 1000;

/// What the driver allows a parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// About how many active lite topics each group keeps in memory. The rest take turns.
    pub loaded: usize,
    /// Subscriptions that may be added.
    pub subscription_room: u64,
}

/// The size of a parent or of one of its groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Lite topics; 0 for a group.
    pub lite_topics: u64,
    /// Clients with named subscriptions.
    pub clients: u64,
    /// Their subscriptions.
    pub subscriptions: u64,
    /// Lite topics in memory, once for each group.
    pub active: u64,
    /// Those of them that wait for their consumer.
    pub in_flight: u64,
    /// Their unconsumed messages.
    pub lag: u64,
    /// Groups that have more active lite topics than fit in memory.
    pub overflowing: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.lite_topics += other.lite_topics;
        self.clients += other.clients;
        self.subscriptions += other.subscriptions;
        self.active += other.active;
        self.in_flight += other.in_flight;
        self.lag += other.lag;
        self.overflowing += other.overflowing;
    }
}

/// Messages of a parent that reach no lite topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Missed {
    /// Those that were removed before the index reached them.
    pub removed: u64,
    /// Those without a valid name.
    pub unnamed: u64,
}

/// See the crate's description. A group must be [opened](Self::open) before it is named.
#[derive(Debug)]
pub struct Parent {
    pub(crate) topic: String,
    pub(crate) id: Id,
    pub(crate) lite_topics: u64,
    pub(crate) index: Index,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    limits: Limits,
    missed: Missed,
}

/// The outcome of a request with a receipt, unless the rows have failed.
type Handled<T> = Result<std::result::Result<T, HandleError>>;

impl Parent {
    /// Restores a parent from its rows, or creates it. `settings` knows its consumer groups.
    ///
    /// # Errors
    /// Here and in all other methods, an [`Error`](crate::Error) means that the parent and the
    /// transaction have to be dropped.
    pub fn restore(
        txn: &mut Txn<'_>,
        topic: &str,
        limits: Limits,
        settings: impl Fn(&str) -> Settings,
    ) -> Result<Parent> {
        let key = Key::id(topic, "");
        let stored = txn.get(&key, |it| Id::of(it).zip(rows::number(it.get(8..)?)))?;
        let (id, lite_topics) = stored.unwrap_or_else(|| (Id(txn.store.random().to_be_bytes()), 0));
        let mut parent = Parent {
            topic: topic.to_owned(),
            id,
            lite_topics,
            index: Index::restore(txn, id)?,
            groups: BTreeMap::new(),
            limits,
            missed: Missed::default(),
        };
        if stored.is_none() {
            parent.write_count(txn);
        }
        let mut groups = Vec::new();
        txn.each(&key, |group, _| {
            groups.push(std::str::from_utf8(group).ok()?.to_owned());
            Some(())
        })?;
        for group in groups.iter().filter(|it| !it.is_empty()) {
            parent.open(txn, group, settings(group))?;
        }
        Ok(parent)
    }

    pub(crate) fn write_count(&self, txn: &mut Txn<'_>) {
        let value = [self.id.0, self.lite_topics.to_be_bytes()].concat();
        txn.set(Key::id(&self.topic, ""), Some(value));
    }

    /// Forgets the groups that were deleted. False if the parent itself was.
    pub fn drop_deleted(&mut self, txn: &mut Txn<'_>) -> Result<bool> {
        for name in self.group_names() {
            if !self.groups[&name].is_current(txn)? {
                self.groups.remove(&name);
            }
        }
        Ok(txn.get(&Key::id(&self.topic, ""), Id::of)? == Some(self.id))
    }

    /// Creates a group if necessary, and applies its settings.
    pub fn open(&mut self, txn: &mut Txn<'_>, group: &str, settings: Settings) -> Result<()> {
        let receivers = |it: &Settings| (it.is_wildcard, it.is_exclusive);
        match self.groups.get_mut(group) {
            Some(known) if receivers(&known.settings) == receivers(&settings) => {
                known.settings = settings;
            }
            _ => {
                let ids = (Key::id(&self.topic, group), self.id);
                let restored = Group::restore(txn, ids, settings, self.limits.loaded)?;
                self.groups.insert(Arc::from(group), restored);
            }
        }
        Ok(())
    }

    /// Whether a group is open, or the parent has fewer than [`GROUPS_MAX`].
    pub fn has_room_for(&self, group: &str) -> bool {
        self.groups.len() < GROUPS_MAX || self.groups.contains_key(group)
    }

    /// The groups that have been opened, under any leader.
    pub fn group_names(&self) -> Vec<Arc<str>> {
        self.groups.keys().cloned().collect()
    }

    /// Changes the limits. Nothing is unloaded at once.
    pub fn limit(&mut self, limits: Limits) {
        self.limits = limits;
        for group in self.groups.values_mut() {
            group.loaded_max = limits.loaded;
        }
    }

    /// Frees the lite topics whose batches have timed out, and indexes new messages.
    pub fn advance(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        (self.groups.values_mut()).try_for_each(|group| group.wake(txn))?;
        let (id, groups, mut created) = (self.id, &mut self.groups, 0);
        let mut unnamed = 0;
        self.index.advance(txn, id, |txn, arrival| {
            let Some(name) = &arrival.name else {
                unnamed += 1;
                return Ok(());
            };
            let key = id.head(name);
            let known = txn.get(&key, Head::decode)?;
            created += u64::from(known.is_none());
            let mut head = known.unwrap_or_default();
            txn.set(id.unit(name, head.next), Some(arrival.place.encode()));
            head.next += 1;
            head.last_ms = head.last_ms.max(arrival.stored_ms);
            txn.set(key, Some(head.encode()));
            let bit = Bit::of(name.as_bytes());
            let mut concerned = groups.values_mut().filter(|it| it.may_follow(name, bit));
            concerned.try_for_each(|group| group.follow(txn, name, head))
        })?;
        let removed = std::mem::take(&mut self.index.missing);
        // A topic that has just become a parent may have lost any number of messages long ago.
        if !self.groups.is_empty() {
            self.missed.removed += removed;
            self.missed.unnamed += unnamed;
        }
        if created > 0 {
            self.lite_topics += created;
            self.write_count(txn);
        }
        Ok(())
    }

    /// The log position below which all messages are indexed.
    pub fn indexed(&self) -> u64 {
        self.index.position
    }

    /// Whether the last [`advance`](Self::advance) has left messages for the next one.
    pub fn is_behind(&self) -> bool {
        !self.index.is_complete
    }

    /// Whether it has stopped at a message that cannot be read now.
    pub fn is_stalled(&self) -> bool {
        self.index.is_stalled
    }

    /// When the next batch times out, on the steady clock; in the past while a restore continues.
    pub fn next_deadline(&self) -> Option<i64> {
        self.groups.values().filter_map(Group::next_deadline).min()
    }

    /// Group and ID of the clients that have got work since the last call. An empty ID stands for
    /// all clients of a wildcard group.
    pub fn take_woken(&mut self) -> Vec<(Arc<str>, Arc<str>)> {
        let woken = self.groups.iter_mut().flat_map(|(name, group)| {
            let clients = group.take_woken().into_iter();
            clients.map(|client| (name.clone(), client))
        });
        woken.collect()
    }

    /// Whether a group may have work that is not in memory.
    pub fn is_searching(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(Group::is_searching)
    }

    /// Loads some more of that work. The driver repeats it while the group is polled.
    pub fn search(&mut self, txn: &mut Txn<'_>, group: &str) -> Result<()> {
        self.with(group, (), |it| it.search(txn))
    }

    fn with<T>(
        &mut self,
        group: &str,
        unknown: T,
        work: impl FnOnce(&mut Group) -> Result<T>,
    ) -> Result<T> {
        self.groups.get_mut(group).map_or(Ok(unknown), work)
    }

    /// Continues a change of subscriptions; `None` if it needs another step. The driver must not
    /// begin another sync of the same client before that.
    pub fn sync(
        &mut self,
        txn: &mut Txn<'_>,
        group: &str,
        sync: &mut Sync,
    ) -> Result<Option<std::result::Result<(), Rejection>>> {
        let (room, before) = (self.limits.subscription_room, self.counts_of(group));
        let outcome = self.with(group, Some(Ok(())), |it| it.sync(txn, sync, room))?;
        let after = self.counts_of(group).subscriptions;
        self.limits.subscription_room =
            (room.saturating_add(before.subscriptions)).saturating_sub(after);
        Ok(outcome)
    }

    /// Notes that a client is alive, and returns whether it has lost lite topics to another.
    pub fn touch(&mut self, group: &str, client: &str, now: Now) -> bool {
        let group = self.groups.get_mut(group);
        let evicted = group.and_then(|it| it.touch(client, now.steady_ms));
        evicted.is_some_and(|it| !it.is_empty())
    }

    /// The lite topics that a client has lost since it was last told.
    pub fn take_evicted(&mut self, group: &str, client: &str, now: Now) -> BTreeSet<String> {
        let group = self.groups.get_mut(group);
        let evicted = group.and_then(|it| it.touch(client, now.steady_ms));
        evicted.map(std::mem::take).unwrap_or_default()
    }

    /// Group and ID of the clients that have made no request since a time on the steady clock.
    pub fn silent_since(&self, time: i64) -> Vec<(Arc<str>, Arc<str>)> {
        let silent = self.groups.iter().flat_map(|(name, group)| {
            let clients = group.clients.iter().filter(|(_, it)| it.seen < time);
            clients.map(|(id, _)| (name.clone(), id.clone()))
        });
        silent.collect()
    }

    /// Whether a pop is likely to find a new batch.
    pub fn has_ready(&self, group: &str, client: &str) -> bool {
        self.groups
            .get(group)
            .is_some_and(|it| it.has_ready(client))
    }

    /// Whether a pop with this ID would get an earlier pop's messages again.
    pub fn knows_attempt(&self, group: &str, client: &str, attempt_id: u64, now: Now) -> bool {
        let group = self.groups.get(group);
        group.is_some_and(|it| it.knows_attempt(client, attempt_id, now))
    }

    /// Delivers batches of a client's lite topics, of those first that have waited longest.
    pub fn pop(
        &mut self,
        txn: &mut Txn<'_>,
        group: &str,
        client: &str,
        pop: &Pop,
    ) -> Result<Popped> {
        self.with(group, Popped::default(), |it| it.pop(txn, client, pop))
    }

    /// Closes a message, once the earlier ones of its batch are closed. Acknowledging a closed one
    /// succeeds.
    pub fn ack(&mut self, txn: &mut Txn<'_>, group: &str, receipt: &Receipt) -> Handled<()> {
        self.with(group, Err(HandleError::Unknown), |it| it.ack(txn, receipt))
    }

    /// Checks a receipt without using it.
    pub fn check(&mut self, txn: &mut Txn<'_>, group: &str, receipt: &Receipt) -> Handled<()> {
        self.with(group, Err(HandleError::Unknown), |it| {
            Ok(it.cursor(txn, &receipt.name)?.check(receipt, txn.now))
        })
    }

    /// Makes a message visible after `invisible_ms`, and returns the time of its new handle. The
    /// old handle stays valid, as the response may be lost. With `suspend`, the next delivery does
    /// not count as an attempt.
    pub fn change(
        &mut self,
        txn: &mut Txn<'_>,
        group: &str,
        receipt: &Receipt,
        (invisible_ms, suspend): (u32, bool),
    ) -> Handled<i64> {
        let now = txn.now;
        self.with(group, Err(HandleError::Unknown), |it| {
            it.update(txn, &receipt.name, |cursor| {
                let outcome = cursor.change(receipt, invisible_ms, suspend, now);
                (outcome, outcome.is_ok())
            })
        })
    }

    /// Restarts the invisible time of a renewable message. Nothing is written: a restored parent
    /// restarts it for all of them.
    pub fn renew(&mut self, txn: &mut Txn<'_>, group: &str, receipt: &Receipt) -> Result<()> {
        let now = txn.now;
        self.with(group, (), |it| {
            it.update(txn, &receipt.name, |it| (it.renew(receipt, now), false))
        })
    }

    /// Writes the row that a cursor has without a message, for the step that stores its dead
    /// letter. False if the message is not open. Memory does not change before
    /// [`closed`](Self::closed), so that step may fail. It takes one message of each cursor.
    pub fn write_without(
        &mut self,
        txn: &mut Txn<'_>,
        group: &str,
        name: &str,
        offset: u64,
    ) -> Result<bool> {
        self.with(group, false, |it| it.write_without(txn, name, offset))
    }

    /// Closes a message in the next step after that of [`write_without`](Self::write_without).
    pub fn closed(
        &mut self,
        txn: &mut Txn<'_>,
        group: &str,
        name: &str,
        offset: u64,
    ) -> Result<()> {
        let now = txn.now;
        self.with(group, (), |it| {
            it.update(txn, name, |cursor| (cursor.give_up(offset, now), true))
        })
    }

    /// Where a message is stored; `None` if it was removed.
    pub fn place(&self, txn: &mut Txn<'_>, name: &str, offset: u64) -> Result<Option<Place>> {
        txn.get(&self.id.unit(name, offset), Place::decode)
    }

    /// The size of one group.
    pub fn counts_of(&self, group: &str) -> Counts {
        self.groups
            .get(group)
            .map(Group::counts)
            .unwrap_or_default()
    }

    /// The size of the parent with all its groups.
    pub fn counts(&self) -> Counts {
        let mut total = Counts {
            lite_topics: self.lite_topics,
            ..Counts::default()
        };
        self.groups.values().for_each(|it| total += it.counts());
        total
    }

    /// For each group, the messages that were removed before it consumed them, since the last call.
    /// They count if it subscribes to their lite topic or has an offset in it.
    pub fn take_skipped(&mut self) -> Vec<(Arc<str>, u64)> {
        let groups = self.groups.iter_mut().filter(|it| it.1.skipped > 0);
        Vec::from_iter(groups.map(|(name, it)| (name.clone(), std::mem::take(&mut it.skipped))))
    }

    /// Messages that the index has passed over while there was a group, since the last call.
    pub fn take_missed(&mut self) -> Missed {
        std::mem::take(&mut self.missed)
    }

    /// When a client made its last request and got its last message, in ms since 1970.
    pub fn client_times(&self, group: &str, client: &str, now: Now) -> Option<(i64, i64)> {
        let client = self.groups.get(group)?.clients.get(client)?;
        Some((
            now.wall_ms - (now.steady_ms - client.seen),
            client.served_ms,
        ))
    }
}
