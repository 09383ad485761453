//! Changes of subscriptions, and the clients that have them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Buf;
use raftmq_proto::lite::QUOTA_MARGIN;

use super::{ANYONE, Bit, Client, Group};
use crate::cursor::Cursor;
use crate::rows;
use crate::{Result, Txn};

/// Clients of a group. It also bounds the row with a lite topic's subscribers.
const CLIENTS_MAX: usize = 10_000;
/// Evictions that wait for their client. It learns of further ones from its next complete sync.
const EVICTED_MAX: usize = 256;
/// SDKs add a name to their own set only after the response. So a complete sync that was built
/// before a partial one may arrive after it, and does not remove names that are this young.
const ADDED_GRACE_MS: u64 = 10_000;

/// What a sync does with its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Subscribes. In an exclusive group, it takes a lite topic from its owner.
    Add(Start),
    /// Unsubscribes.
    Remove,
    /// Replaces the client's set. It takes nothing from another client.
    Replace,
    /// Drops the client's set.
    Leave,
}

/// Where the group continues when a client subscribes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At its offset.
    Last,
    /// At this offset, or the nearest one within the bounds.
    Offset(u64),
    /// So many messages before its offset.
    Back(u64),
}

/// Why a sync has ended early. The names before the rejected one stay subscribed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// A wildcard group has no named subscriptions.
    Wildcard,
    /// The client has this many subscriptions.
    ClientQuota(u32),
    /// The broker group has too many subscriptions.
    Subscriptions,
    /// The consumer group has this many clients.
    Clients(usize),
}

/// A change of a client's subscriptions, which may take several steps.
#[derive(Debug)]
pub struct Sync {
    client: Arc<str>,
    action: Action,
    adds: BTreeSet<String>,
    removes: BTreeSet<String>,
    is_planned: bool,
}

impl Sync {
    /// `names` are valid.
    pub fn new(client: Arc<str>, action: Action, names: BTreeSet<String>) -> Sync {
        let (adds, removes) = match action {
            Action::Add(_) | Action::Replace => (names, BTreeSet::new()),
            Action::Remove => (BTreeSet::new(), names),
            Action::Leave => Default::default(),
        };
        Sync {
            client,
            action,
            adds,
            removes,
            is_planned: matches!(action, Action::Add(_) | Action::Remove),
        }
    }

    /// Whose subscriptions it changes.
    pub fn client(&self) -> &Arc<str> {
        &self.client
    }

    /// Whether its result depends on the end of a lite topic.
    pub fn needs_index(&self) -> bool {
        matches!(self.action, Action::Add(Start::Offset(1..)))
    }
}

type Outcome = std::result::Result<(), Rejection>;

impl Group {
    pub(super) fn restore_clients(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        // A new leader cannot know when they were last seen.
        let seen = txn.now.steady_ms;
        txn.each(&self.id.clients(), |mut key, mut value| {
            let (number, subscriptions) = (key.try_get_u32().ok()?, value.try_get_u32().ok()?);
            let id = Arc::from(std::str::from_utf8(value).ok()?);
            self.insert_client(id, number, subscriptions, seen);
            Some(())
        })
    }

    /// Notes that a client is alive, and returns the lite topics that it has lost.
    pub(crate) fn touch(&mut self, client: &str, now: i64) -> Option<&mut BTreeSet<String>> {
        let client = self.clients.get_mut(client)?;
        client.seen = now;
        Some(&mut client.evicted)
    }

    /// Continues a sync. `None` if it needs another step. `room` is for new subscriptions.
    pub(crate) fn sync(
        &mut self,
        txn: &mut Txn<'_>,
        sync: &mut Sync,
        room: u64,
    ) -> Result<Option<Outcome>> {
        let limit = self.subscriptions.saturating_add(room);
        if self.settings.is_wildcard {
            if matches!(sync.action, Action::Add(_)) {
                return Ok(Some(Err(Rejection::Wildcard)));
            }
            sync.adds.clear();
        }
        self.touch(&sync.client, txn.now.steady_ms);
        let number = match self.clients.get(&sync.client) {
            Some(client) => client.number,
            None if sync.adds.is_empty() => return Ok(Some(Ok(()))),
            None if self.clients.len() >= CLIENTS_MAX => {
                return Ok(Some(Err(Rejection::Clients(CLIENTS_MAX))));
            }
            None => self.register(&sync.client, txn.now.steady_ms),
        };
        if !std::mem::replace(&mut sync.is_planned, true) {
            self.plan(txn, number, sync)?;
        }
        // At least one name, so that a full step delays a sync but never starves it.
        loop {
            if let Some(name) = sync.removes.pop_first() {
                let rewinds = sync.action == Action::Remove && self.settings.resets_on_unsubscribe;
                self.remove(txn, number, &name, rewinds)?;
            } else if let Some(name) = sync.adds.pop_first()
                && let Err(rejection) = self.add(txn, number, &name, sync.action, limit)?
            {
                return Ok(Some(Err(rejection)));
            }
            if sync.adds.is_empty() && sync.removes.is_empty() {
                break;
            }
            if txn.is_filled(6) {
                return Ok(None);
            }
        }
        if sync.action == Action::Leave && self.count_of(number) == 0 {
            self.clients.remove(&sync.client);
            self.client_ids.remove(&number);
        }
        Ok(Some(Ok(())))
    }

    fn register(&mut self, id: &Arc<str>, seen: i64) -> u32 {
        // Not the lowest free one, which may still be the holder of a batch.
        let mut number = self.last_number;
        while number == ANYONE
            || number == self.last_number
            || self.client_ids.contains_key(&number)
        {
            number = number.wrapping_add(1);
        }
        self.insert_client(id.clone(), number, 0, seen);
        number
    }

    fn insert_client(&mut self, id: Arc<str>, number: u32, subscriptions: u32, seen: i64) {
        let client = Client {
            number,
            subscriptions,
            seen,
            ..Client::default()
        };
        self.subscriptions += u64::from(subscriptions);
        self.last_number = number;
        self.client_ids.insert(number, id.clone());
        self.clients.insert(id, client);
    }

    /// Reduces a complete sync to its differences.
    fn plan(&self, txn: &mut Txn<'_>, client: u32, sync: &mut Sync) -> Result<()> {
        let now_ms = txn.now.wall_ms;
        txn.each(&self.id.subscription(client, ""), |name, added| {
            let (name, added) = (std::str::from_utf8(name).ok()?, rows::number(added)?);
            let is_young = now_ms.abs_diff(added.cast_signed()) < ADDED_GRACE_MS;
            if !sync.adds.remove(name) && (sync.action == Action::Leave || !is_young) {
                sync.removes.insert(name.to_owned());
            }
            Some(())
        })
    }

    fn client_mut(&mut self, number: u32) -> Option<&mut Client> {
        self.clients.get_mut(self.client_ids.get(&number)?)
    }

    fn count_of(&mut self, number: u32) -> u32 {
        self.client_mut(number).map_or(0, |it| it.subscriptions)
    }

    fn add(
        &mut self,
        txn: &mut Txn<'_>,
        client: u32,
        name: &str,
        action: Action,
        limit: u64,
    ) -> Result<Outcome> {
        let mut all = self.subscribers(txn, name)?;
        let is_exclusive = self.settings.is_exclusive;
        // A repeated request must not rewind again.
        if all.last() == Some(&client) || (!is_exclusive && all.contains(&client)) {
            return Ok(Ok(()));
        }
        let is_taken = is_exclusive && !all.is_empty();
        if is_taken && action == Action::Replace {
            self.note_eviction(client, name);
            return Ok(Ok(()));
        }
        let count = self.count_of(client);
        if count >= self.settings.quota.saturating_add(QUOTA_MARGIN) {
            return Ok(Err(Rejection::ClientQuota(count)));
        }
        if self.subscriptions >= limit && !is_taken {
            return Ok(Err(Rejection::Subscriptions));
        }
        let mut it = self.take(txn, name)?;
        for owner in all.extract_if(.., |_| is_exclusive) {
            self.write_subscription(txn, owner, name, None);
            self.note_eviction(owner, name);
        }
        all.push(client);
        self.subscribed.add(Bit::of(name.as_bytes()));
        let (added_ms, start) = match action {
            Action::Add(start) => (txn.now.wall_ms, start),
            _ => (0, Start::Last),
        };
        self.write_subscription(txn, client, name, Some(added_ms));
        self.write_subscribers(txn, name, &all);
        if let Some(client) = self.client_mut(client) {
            client.evicted.remove(name);
        }
        it.receivers = all;
        let offset = match start {
            Start::Offset(offset) => Some(offset),
            Start::Back(count) => Some(it.cursor.offset.saturating_sub(count)),
            Start::Last => (is_taken && self.settings.resets_on_takeover).then_some(0),
        };
        if let Some(offset) = offset {
            self.void_handles(&it.cursor);
            *it.edit() = Cursor::at(offset.clamp(it.head.min, it.head.next));
        } else if is_exclusive && it.cursor.holder != client && it.cursor.is_open(it.cursor.offset)
        {
            it.edit().release(txn.now);
        }
        self.put(txn, it);
        Ok(Ok(()))
    }

    fn remove(&mut self, txn: &mut Txn<'_>, client: u32, name: &str, rewinds: bool) -> Result<()> {
        let mut all = self.subscribers(txn, name)?;
        if all.extract_if(.., |it| *it == client).count() == 0 {
            return Ok(());
        }
        self.write_subscription(txn, client, name, None);
        self.write_subscribers(txn, name, &all);
        let mut it = self.take(txn, name)?;
        it.receivers = self.receivers(txn, name)?;
        if rewinds {
            self.void_handles(&it.cursor);
            *it.edit() = Cursor::at(it.head.min);
        }
        self.put(txn, it);
        Ok(())
    }

    fn note_eviction(&mut self, number: u32, name: &str) {
        if let Some(client) = self.client_mut(number)
            && client.evicted.len() < EVICTED_MAX
        {
            client.evicted.insert(name.to_owned());
            self.loaded.woken.insert(number);
        }
    }

    fn write_subscribers(&self, txn: &mut Txn<'_>, name: &str, all: &[u32]) {
        let value = all.iter().flat_map(|it| it.to_be_bytes());
        let value = (!all.is_empty()).then(|| value.collect());
        txn.set(self.id.subscribers(name), value);
    }

    /// Adds a subscription that the client lacks, or with `None` removes one that it has.
    fn write_subscription(&mut self, txn: &mut Txn<'_>, number: u32, name: &str, at: Option<i64>) {
        let value = at.map(|ms| ms.to_be_bytes().to_vec());
        txn.set(self.id.subscription(number, name), value);
        let Some((id, client)) =
            (self.client_ids.get(&number)).and_then(|id| Some((id, self.clients.get_mut(id)?)))
        else {
            debug_assert!(false, "a subscriber is a client");
            return;
        };
        let change = if at.is_some() { 1 } else { -1 };
        client.subscriptions = client.subscriptions.saturating_add_signed(change);
        self.subscriptions = self.subscriptions.saturating_add_signed(change.into());
        let value = [&client.subscriptions.to_be_bytes(), id.as_bytes()].concat();
        let key = self.id.clients().with(&number.to_be_bytes());
        txn.set(key, (client.subscriptions > 0).then_some(value));
    }
}
