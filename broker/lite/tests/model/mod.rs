//! What the five promises allow, without rows, limits or restores. It panics at anything else.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftmq_lite::report::View;
use raftmq_lite::{
    Action, HandleError, Now, Parent, Place, Pop, Popped, Read, Receipt, Result, Start, Store, Txn,
};
use raftmq_proto::lite::Settings;

use crate::store::{Memory, TOPIC};

pub(crate) type Name = &'static str;

#[derive(Debug, Clone)]
pub(crate) struct Sent {
    pub(crate) name: Name,
    pub(crate) position: u64,
    pub(crate) place: Place,
    pub(crate) stored_ms: i64,
}

#[derive(Debug, Clone, Default)]
struct Topic {
    /// By offset.
    places: Vec<Place>,
    min: u64,
    last_ms: i64,
}

/// A message that was delivered.
#[derive(Debug, Clone, Copy)]
struct Slot {
    /// Identifies its last delivery.
    delivery: u64,
    /// It is invisible at least until then, on the steady clock.
    until: i64,
    invisible_ms: u32,
    is_renewable: bool,
    attempts: u32,
    is_acked: bool,
}

#[derive(Debug, Clone, Default)]
struct Cursor {
    offset: u64,
    slots: BTreeMap<u64, Slot>,
    /// The first delivery since the last rewind or expiry.
    since: u64,
    /// The pop that got the batch, and whether a repetition is sure to get it again.
    attempt_id: u64,
    is_repeatable: bool,
}

impl Cursor {
    fn skip_to(&mut self, offset: u64) {
        self.offset = self.offset.max(offset);
        while self.slots.get(&self.offset).is_some_and(|it| it.is_acked) {
            self.offset += 1;
        }
        self.slots = self.slots.split_off(&self.offset);
    }

    fn close(&mut self, offset: u64) {
        if let Some(slot) = self.slots.get_mut(&offset) {
            slot.is_acked = true;
        }
        self.skip_to(0);
    }

    fn release(&mut self) {
        self.slots.values_mut().for_each(|it| it.until = i64::MIN);
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Handle {
    pub(crate) group: Name,
    name: Name,
    pub(crate) receipt: Receipt,
    delivery: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    /// Messages that are not indexed, in the order of the log.
    pub(crate) pending: VecDeque<Sent>,
    topics: BTreeMap<Name, Topic>,
    /// By group and lite topic, oldest first, with the time of a partial sync.
    subscribers: BTreeMap<(Name, Name), Vec<(Name, i64)>>,
    cursors: BTreeMap<(Name, Name), Cursor>,
    pub(crate) handles: Vec<Handle>,
    deliveries: u64,
    /// What has happened, so that a test can tell whether it has shown anything.
    pub(crate) seen: BTreeSet<&'static str>,
}

impl Model {
    fn cursor(&mut self, group: Name, name: Name) -> &mut Cursor {
        let min = self.topics.get(name).map_or(0, |it| it.min);
        let cursor = self.cursors.entry((group, name)).or_default();
        cursor.skip_to(min);
        cursor
    }

    fn rewind(&mut self, group: Name, name: Name, offset: u64) {
        let end = self.topics.get(name).map_or(0, |it| it.places.len());
        *self.cursor(group, name) = Cursor {
            offset: offset.min(end as u64),
            ..Cursor::default()
        };
    }

    fn may_receive(&self, (group, settings): (Name, Settings), name: Name, client: Name) -> bool {
        let all = self.subscribers.get(&(group, name));
        let newest_first = all.into_iter().flatten().rev();
        let mut receivers = newest_first.take(if settings.is_exclusive { 1 } else { usize::MAX });
        settings.is_wildcard || receivers.any(|it| it.0 == client)
    }

    /// Deadlines in rows are on the wall clock, so they may have passed.
    pub(crate) fn clock_jumped_ahead(&mut self) {
        self.cursors.values_mut().for_each(Cursor::release);
    }

    pub(crate) fn reconfigured(&mut self) {
        (self.cursors.values_mut()).for_each(|it| it.is_repeatable = false);
    }

    pub(crate) fn delete_group(&mut self, group: Name) {
        self.subscribers.retain(|key, _| key.0 != group);
        self.cursors.retain(|key, _| key.0 != group);
    }

    pub(crate) fn delete_topic(&mut self) {
        (self.pending, self.topics, self.subscribers, self.cursors) = Default::default();
    }

    /// Promise 1: the index has taken messages in the order of the log, and left out only removed
    /// ones.
    pub(crate) fn indexed(
        &mut self,
        parent: &Parent,
        txn: &mut Txn<'_>,
        store: &Memory,
    ) -> Result<()> {
        let mut done = 0;
        for (nth, sent) in self.pending.iter().enumerate() {
            let next = self.topics.get(sent.name).map_or(0, |it| it.places.len());
            if parent.place(txn, sent.name, next as u64)? == Some(sent.place) {
                let topic = self.topics.entry(sent.name).or_default();
                topic.places.push(sent.place);
                topic.last_ms = topic.last_ms.max(sent.stored_ms);
                let mut passed = self.pending.range(done..nth);
                let overtaken = passed.find(|it| !store.is_removed(it.place));
                assert!(overtaken.is_none(), "{sent:?} is before {overtaken:?}");
                done = nth + 1;
            } else if sent.position < parent.indexed() {
                assert!(store.is_removed(sent.place), "{sent:?} is not indexed");
            }
        }
        self.pending.drain(..done);
        Ok(())
    }

    /// Promise 5: a group's offset has passed only closed and removed messages.
    pub(crate) fn follow_offsets(
        &mut self,
        parent: &mut Parent,
        txn: &mut Txn<'_>,
        store: &Memory,
        group: Name,
    ) -> Result<()> {
        for name in Vec::from_iter(self.topics.keys().copied()) {
            loop {
                let offset = self.cursor(group, name).offset;
                let probe = Receipt {
                    name: name.to_owned(),
                    offset,
                    pop_time: i64::MAX,
                    expires: false,
                };
                if parent.check(txn, group, &probe)? != Err(HandleError::Closed) {
                    break;
                }
                self.skip(store, group, name, offset + 1);
            }
        }
        Ok(())
    }

    fn skip(&mut self, store: &Memory, group: Name, name: Name, to: u64) {
        while let offset = self.cursor(group, name).offset
            && offset < to
        {
            let place = self.topics[name].places[offset as usize];
            assert!(store.is_removed(place), "{group} skips {name}:{offset}");
            self.cursor(group, name).skip_to(offset + 1);
            self.seen.insert("a skip");
        }
    }

    /// Compares heads and units with the model, after a step that may have swept.
    pub(crate) fn swept(&mut self, store: &Memory, expired_ms: i64) -> Result<()> {
        let mut view = View::of(store, TOPIC)?.expect("a parent");
        for (name, mut topic) in std::mem::take(&mut self.topics) {
            let mut waiting = self.pending.iter().filter(|it| it.name == name);
            let is_alive =
                waiting.any(|it| it.position < store.applied && !store.is_removed(it.place));
            let is_expired = topic.last_ms < expired_ms && !is_alive;
            let Some(head) = view.head(name)? else {
                assert!(is_expired, "{name} was deleted");
                self.cursors.retain(|key, _| key.1 != name);
                self.seen.insert("an expiry");
                continue;
            };
            assert_eq!(head.next, topic.places.len() as u64, "the end of {name}");
            assert!(head.min >= topic.min, "the minimum of {name} went back");
            for (offset, place) in (0..).zip(&topic.places).skip(topic.min as usize) {
                let is_kept = offset >= head.min;
                assert!(is_kept || is_expired || store.is_removed(*place));
                assert_eq!(view.place(name, offset)?, is_kept.then_some(*place));
            }
            topic.min = head.min;
            self.topics.insert(name, topic);
        }
        assert_eq!(view.lite_topics(), self.topics.len() as u64);
        Ok(())
    }

    pub(crate) fn sync(
        &mut self,
        (group, settings): (Name, Settings),
        client: Name,
        (action, names): (Action, &BTreeSet<Name>),
        now: Now,
    ) {
        let is_wanted = |name| names.contains(name) && !settings.is_wildcard;
        let mut removed = Vec::new();
        for ((_, name), all) in self.subscribers.iter_mut().filter(|it| it.0.0 == group) {
            let goes = |added_ms: i64| match action {
                Action::Add(_) => false,
                Action::Remove => names.contains(name),
                Action::Replace => !is_wanted(*name) && now.wall_ms.abs_diff(added_ms) >= 10_000,
                Action::Leave => true,
            };
            let gone = all.extract_if(.., |it| it.0 == client && goes(it.1));
            removed.extend(gone.map(|_| *name));
        }
        for name in removed {
            self.cursor(group, name).is_repeatable = false;
            if action == Action::Remove && settings.resets_on_unsubscribe {
                self.rewind(group, name, 0);
            }
        }
        let (start, added_ms) = match action {
            Action::Add(start) => (start, now.wall_ms),
            Action::Replace => (Start::Last, 0),
            Action::Remove | Action::Leave => return,
        };
        for name in names.iter().copied().filter(|it| is_wanted(*it)) {
            let is_subscribed = self.may_receive((group, settings), name, client);
            let all = self.subscribers.entry((group, name)).or_default();
            let is_taken = settings.is_exclusive && !all.is_empty();
            if is_subscribed || (is_taken && action == Action::Replace) {
                continue;
            }
            all.retain(|_| !is_taken);
            all.push((client, added_ms));
            self.seen.extend(is_taken.then_some("a takeover"));
            let cursor = self.cursor(group, name);
            let offset = cursor.offset;
            match start {
                Start::Offset(offset) => self.rewind(group, name, offset),
                Start::Back(count) => self.rewind(group, name, offset.saturating_sub(count)),
                Start::Last if is_taken && settings.resets_on_takeover => {
                    self.rewind(group, name, 0);
                }
                Start::Last if settings.is_exclusive => cursor.release(),
                Start::Last => {}
            }
        }
    }

    /// Whether a pop has to get an earlier pop's batch again, if that is in memory and readable.
    pub(crate) fn must_repeat(
        &self,
        store: &Memory,
        group: (Name, Settings),
        client: Name,
        pop: &Pop,
        now: Now,
    ) -> bool {
        self.cursors.iter().any(|(&(of, name), it)| {
            let is_held = |(offset, slot): (&u64, &Slot)| {
                let (topic, is_invisible) = (&self.topics[name], slot.until > now.steady_ms);
                let read = store.read(topic.places[*offset as usize]);
                is_invisible && *offset >= topic.min && matches!(read, Read::Found(_))
            };
            (of, it.attempt_id, it.is_repeatable) == (group.0, pop.attempt_id, true)
                && it.slots.first_key_value().is_some_and(is_held)
                && self.may_receive(group, name, client)
        })
    }

    /// Promises 2 to 4.
    pub(crate) fn popped(
        &mut self,
        store: &Memory,
        (group, settings): (Name, Settings),
        (client, pop, popped): (Name, &Pop, &Popped),
        now: Now,
    ) {
        assert!(popped.messages.len() <= pop.count);
        for batch in popped.messages.chunk_by(|a, b| a.name == b.name) {
            let (&name, _) = (self.topics.get_key_value(&*batch[0].name)).expect("a known name");
            let is_receiver = self.may_receive((group, settings), name, client);
            assert!(is_receiver, "{client} of {group} gets {name}");
            self.skip(store, group, name, batch[0].offset);
            self.deliveries += 1;
            let delivery = self.deliveries;
            let cursor = self.cursor(group, name);
            let offsets = batch.iter().map(|it| it.offset);
            let are_next = offsets.eq((cursor.offset..).take(batch.len()));
            assert!(are_next, "{group} gets {batch:?} at {cursor:?}");
            if popped.is_repeated {
                assert_eq!(cursor.attempt_id, pop.attempt_id, "another pop's batch");
            } else {
                let is_free = |it: &Slot| it.is_acked || it.until <= now.steady_ms;
                assert!(cursor.slots.values().all(is_free), "{name} is in flight");
                for slot in cursor.slots.values_mut() {
                    (slot.delivery, slot.until, slot.is_acked) = (0, i64::MIN, false);
                }
                (cursor.attempt_id, cursor.is_repeatable) = (pop.attempt_id, pop.attempt_id != 0);
            }
            if cursor.since == 0 {
                cursor.since = delivery;
            }
            for message in batch {
                let place = self.topics[name].places[message.offset as usize];
                assert!(message.place == place && message.record == store.record(place).1);
                let slots = &mut self.cursor(group, name).slots;
                let old = slots.get(&message.offset).copied();
                let before = old.map_or(0, |it| it.attempts);
                let most = before + u32::from(!popped.is_repeated);
                assert!((before.max(1)..=most).contains(&message.attempts));
                let mut slot = old.filter(|_| popped.is_repeated).unwrap_or(Slot {
                    delivery,
                    until: 0,
                    invisible_ms: pop.invisible_ms,
                    is_renewable: pop.is_renewable,
                    attempts: message.attempts,
                    is_acked: false,
                });
                slot.until = now.steady_ms + i64::from(slot.invisible_ms);
                slots.insert(message.offset, slot);
                self.seen.insert(match old {
                    _ if popped.is_repeated => "a repeated pop",
                    Some(_) => "a redelivery",
                    None => "a delivery",
                });
                self.handles.push(Handle {
                    group,
                    name,
                    receipt: Receipt {
                        name: name.to_owned(),
                        offset: message.offset,
                        pop_time: popped.pop_time,
                        expires: pop.is_renewable,
                    },
                    delivery: slot.delivery,
                });
            }
        }
        for (name, offset) in &popped.exhausted {
            let (&name, _) = self.topics.get_key_value(&**name).expect("a known name");
            self.skip(store, group, name, *offset);
            let first = self.cursor(group, name).slots.first_key_value();
            let is_due = |(at, it): (&u64, &Slot)| at == offset && it.attempts >= pop.attempts_max;
            assert!(
                first.is_some_and(is_due),
                "{name}:{offset} has attempts left"
            );
        }
    }

    /// A recent handle. Only its time tells one from before a rewind, so none of those if the
    /// clock has not advanced since.
    pub(crate) fn handle(&mut self, age: usize) -> Option<Handle> {
        let handle = self.handles.iter().rev().nth(age)?.clone();
        let since = self.cursor(handle.group, handle.name).since;
        let is_like = |new: &Handle| {
            (handle.delivery + 1..=new.delivery).contains(&since)
                && (new.group, new.name) == (handle.group, handle.name)
                && new.receipt.pop_time <= handle.receipt.pop_time
        };
        (!self.handles.iter().any(is_like)).then_some(handle)
    }

    /// The open message of a handle from its last delivery.
    fn slot(&mut self, handle: &Handle) -> Option<&mut Slot> {
        let cursor = self.cursor(handle.group, handle.name);
        let slot = cursor.slots.get_mut(&handle.receipt.offset);
        slot.filter(|it| it.delivery == handle.delivery && !it.is_acked)
    }

    /// Whether nothing is left of a handle's message to protect.
    fn is_closed(&mut self, handle: &Handle) -> bool {
        let (cursor, offset) = (
            self.cursor(handle.group, handle.name),
            handle.receipt.offset,
        );
        offset < cursor.offset || cursor.slots.get(&offset).is_some_and(|it| it.is_acked)
    }

    pub(crate) fn acked(&mut self, handle: &Handle, is_accepted: bool, now: Now) {
        match self.slot(handle).copied() {
            Some(_) if is_accepted => {
                let cursor = self.cursor(handle.group, handle.name);
                cursor.close(handle.receipt.offset);
            }
            Some(slot) => {
                let has_expired = handle.receipt.expires && slot.until <= now.steady_ms;
                assert!(has_expired, "{handle:?} was rejected");
            }
            None if is_accepted => assert!(self.is_closed(handle), "{handle:?} was accepted"),
            None => drop(self.seen.insert("an outdated handle")),
        }
    }

    /// `pop_time` is that of the new handle.
    pub(crate) fn changed(&mut self, handle: &Handle, ms: u32, pop_time: Option<i64>, now: Now) {
        match (self.slot(handle), pop_time) {
            (Some(slot), Some(pop_time)) => {
                slot.until = now.steady_ms + i64::from(ms);
                (slot.invisible_ms, slot.is_renewable) = (ms, false);
                self.cursor(handle.group, handle.name).is_repeatable = false;
                let mut new = handle.clone();
                new.receipt.pop_time = pop_time;
                self.handles.push(new);
            }
            (Some(slot), None) => assert!(ms == 0 || slot.until <= now.steady_ms, "{handle:?}"),
            (None, Some(_)) => assert!(self.is_closed(handle), "{handle:?} was accepted"),
            (None, None) => {}
        }
    }

    pub(crate) fn renewed(&mut self, handle: &Handle, now: Now) {
        let slot = self.slot(handle);
        if let Some(slot) = slot.filter(|it| it.is_renewable && it.until > now.steady_ms) {
            slot.until = now.steady_ms + i64::from(slot.invisible_ms);
        }
    }

    pub(crate) fn buried(&mut self, group: Name, name: &str, offset: u64) {
        let (&name, _) = self.topics.get_key_value(name).expect("a known name");
        self.cursor(group, name).close(offset);
        self.seen.insert("a dead letter");
    }

    /// The lite topics in which a client has stored messages left to receive.
    pub(crate) fn backlog(
        &mut self,
        store: &Memory,
        group: (Name, Settings),
        client: Name,
    ) -> Vec<Name> {
        let mut names = Vec::from_iter(self.topics.keys().copied());
        names.retain(|name| {
            let offset = self.cursor(group.0, name).offset as usize;
            let mut left = self.topics[name].places[offset..].iter();
            left.any(|it| !store.is_removed(*it)) && self.may_receive(group, name, client)
        });
        names
    }
}
