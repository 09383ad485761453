//! One consumer group on a parent: which lite topics are in memory, and which rows they have.

mod deliver;
mod loaded;
mod subscribe;
mod subscribed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftmq_proto::lite::Settings;

use crate::cursor::Cursor;
use crate::rows::{self, Head, Id, Key};
use crate::{Counts, Now, Result, Txn};
pub use deliver::{Popped, Received};
use loaded::{Active, Loaded};
pub use subscribe::{Action, Rejection, Start, Sync};
pub(crate) use subscribed::Bit;
use subscribed::Subscribed;

/// The client number that stands for all clients of a wildcard group.
const ANYONE: u32 = 0;
/// Rows that a scan reads at a time.
const PAGE: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) subscriptions: u32,
    /// On the steady clock.
    pub(crate) seen: i64,
    /// On the wall clock.
    pub(crate) served_ms: i64,
    /// Lite topics that it has lost, and has not been told of.
    evicted: BTreeSet<String>,
}

/// How far a wildcard group has looked at the lite topics that it found.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Mode {
    Named,
    Scanning(Vec<u8>),
    Wildcard,
}

#[derive(Debug)]
pub(crate) struct Group {
    key: Key,
    pub(crate) id: Id,
    parent: Id,
    pub(crate) settings: Settings,
    mode: Mode,
    pub(crate) clients: BTreeMap<Arc<str>, Client>,
    pub(crate) client_ids: BTreeMap<u32, Arc<str>>,
    /// The number of the newest client.
    last_number: u32,
    subscriptions: u64,
    subscribed: Subscribed,
    loaded: Loaded,
    /// The limit of [`Loaded::weight`].
    pub(crate) loaded_max: usize,
    /// Where the scan of active cursors continues. Invariant: without one, all are loaded.
    scan: Option<Vec<u8>>,
    /// A cursor was left out of memory since the scan began.
    scans_again: bool,
    /// The scan continues in each step, without a poll, until all are loaded or memory is full.
    is_restoring: bool,
    restored_at: Now,
    /// Handles of rewound batches are older than this.
    pop_time_min: i64,
    /// Messages that retention or expiry has removed before they were consumed.
    pub(crate) skipped: u64,
}

impl Group {
    /// Restores a group from its rows, or creates it.
    pub(crate) fn restore(
        txn: &mut Txn<'_>,
        (key, parent): (Key, Id),
        settings: Settings,
        loaded_max: usize,
    ) -> Result<Group> {
        let stored = txn.get(&key, |value| {
            let mode = match value.get(8..)? {
                [0] => Mode::Named,
                [1, from @ ..] => Mode::Scanning(from.to_vec()),
                [2] => Mode::Wildcard,
                _ => return None,
            };
            Some((Id::of(value)?, mode))
        })?;
        let fresh = || (Id(txn.store.random().to_be_bytes()), Mode::Named);
        let (id, mode) = stored.clone().unwrap_or_else(fresh);
        let mut group = Group {
            key,
            id,
            parent,
            settings,
            mode: match mode {
                _ if !settings.is_wildcard => Mode::Named,
                Mode::Named => Mode::Scanning(Vec::new()),
                mode => mode,
            },
            clients: BTreeMap::new(),
            client_ids: BTreeMap::new(),
            last_number: ANYONE,
            subscriptions: 0,
            subscribed: Subscribed::restore(txn, id)?,
            loaded: Loaded::default(),
            loaded_max,
            scan: Some(Vec::new()),
            scans_again: false,
            is_restoring: false,
            restored_at: txn.now,
            pop_time_min: i64::MIN,
            skipped: 0,
        };
        if stored.is_none_or(|(_, mode)| mode != group.mode) {
            group.write_mode(txn);
        }
        group.restore_clients(txn)?;
        group.restore_page(txn)?;
        group.restore_batches(txn)?;
        Ok(group)
    }

    /// A cursor takes several reads, so deliveries begin before all are loaded.
    fn restore_page(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        self.load_page(txn)?;
        self.is_restoring = self.scan.is_some() && self.loaded.weight() < self.loaded_max;
        Ok(())
    }

    /// All at once: a repeated pop has to find its batch, and must not overtake it.
    fn restore_batches(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        let (prefix, mut next, mut seen) = (self.id.active(""), self.scan.clone(), 0);
        while let Some(from) = next.filter(|_| seen < self.loaded_max) {
            let page = txn.page(&prefix, &from, PAGE)?;
            for (key, value) in &page.rows {
                if Cursor::has_batch(value) && self.loaded.weight() < self.loaded_max {
                    let it = self.take(txn, rows::name(&prefix, key)?)?;
                    self.loaded.insert(it, txn.now);
                }
            }
            (next, seen) = (page.next, seen + PAGE);
        }
        Ok(())
    }

    fn write_mode(&self, txn: &mut Txn<'_>) {
        let value = match &self.mode {
            Mode::Named => [&self.id.0[..], &[0]].concat(),
            Mode::Scanning(from) => [&self.id.0[..], &[1], from].concat(),
            Mode::Wildcard => [&self.id.0[..], &[2]].concat(),
        };
        txn.set(self.key.clone(), Some(value));
    }

    /// Whether its rows are still valid.
    pub(crate) fn is_current(&self, txn: &mut Txn<'_>) -> Result<bool> {
        Ok(txn.get(&self.key, Id::of)? == Some(self.id))
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            clients: self.clients.len() as u64,
            subscriptions: self.subscriptions,
            active: self.loaded.len() as u64,
            in_flight: self.loaded.blocked() as u64,
            lag: self.loaded.lag(),
            overflowing: u64::from(self.scan.is_some() && !self.is_restoring),
            ..Counts::default()
        }
    }

    /// The clients that may receive a lite topic.
    pub(crate) fn receivers(&self, txn: &mut Txn<'_>, name: &str) -> Result<Vec<u32>> {
        if self.settings.is_wildcard {
            return Ok(vec![ANYONE]);
        }
        let mut all = self.subscribers(txn, name)?;
        // The group may have been shared before.
        if self.settings.is_exclusive {
            all.drain(..all.len().saturating_sub(1));
        }
        Ok(all)
    }

    fn subscribers(&self, txn: &mut Txn<'_>, name: &str) -> Result<Vec<u32>> {
        let all = match self.subscriptions {
            0 => None,
            _ => txn.get(&self.id.subscribers(name), rows::client_numbers)?,
        };
        Ok(all.unwrap_or_default())
    }

    /// A cursor from its rows, and whether it is active.
    fn read_cursor(&self, txn: &mut Txn<'_>, name: &str) -> Result<(Cursor, bool)> {
        // A batch gets its grace period once, however often it is loaded.
        let now = self.restored_at;
        if self.scan.is_some()
            && let Some(active) =
                txn.get(&self.id.active(name), |it| Cursor::decode(it, true, now))?
        {
            return Ok((active, true));
        }
        let idle = txn.get(&self.id.idle(name), |it| Cursor::decode(it, false, now))?;
        Ok((idle.unwrap_or_default(), false))
    }

    pub(crate) fn cursor(&self, txn: &mut Txn<'_>, name: &str) -> Result<Cursor> {
        match self.loaded.get(name) {
            Some(active) => Ok(active.cursor.clone()),
            None => Ok(self.read_cursor(txn, name)?.0),
        }
    }

    /// Takes a lite topic out of memory or from its rows, for [`put`](Self::put).
    fn take(&mut self, txn: &mut Txn<'_>, name: &str) -> Result<Active> {
        if let Some(active) = self.loaded.remove(name) {
            return Ok(active);
        }
        let receivers = self.receivers(txn, name)?;
        let head = txn.get(&self.parent.head(name), Head::decode)?;
        self.read(txn, name, head.unwrap_or_default(), receivers)
    }

    fn read(
        &self,
        txn: &mut Txn<'_>,
        name: &str,
        head: Head,
        receivers: Vec<u32>,
    ) -> Result<Active> {
        let (mut cursor, has_row) = self.read_cursor(txn, name)?;
        // What an unsubscribed group has lost was counted at its removal.
        if !has_row {
            cursor.skip_to(head.min);
        }
        Ok(Active::new(name, cursor, head, receivers, has_row))
    }

    /// Writes what has changed in a lite topic, and keeps it in memory if it is active.
    fn put(&mut self, txn: &mut Txn<'_>, mut it: Active) {
        let min = it.head.min;
        if it.cursor.offset < min {
            self.skipped += min - it.cursor.offset;
            it.edit().skip_to(min);
        }
        debug_assert!(it.cursor.offset <= it.head.next, "a cursor is in bounds");
        let is_blocked = it.cursor.blocked_until() > txn.now.steady_ms;
        let is_active = is_blocked || (!it.receivers.is_empty() && it.lag() > 0);
        let is_changed = std::mem::take(&mut it.is_dirty) || is_active != it.has_row;
        if !is_active {
            if it.has_row {
                txn.set(self.id.active(&it.name), None);
            }
            // Only expiry deletes a cursor, so one without a head would stay forever.
            if is_changed && it.head.next > 0 {
                txn.set(self.id.idle(&it.name), Some(it.cursor.encode(txn.now)));
            }
            return;
        }
        if is_changed {
            txn.set(self.id.active(&it.name), Some(it.cursor.encode(txn.now)));
        }
        it.has_row = true;
        // A pop begins with a loaded lite topic, so batches in flight are within the limit too.
        if is_blocked || it.was_loaded() || self.loaded.weight() < self.loaded_max {
            self.loaded.insert(it, txn.now);
        } else {
            self.scans_again = self.scan.is_some();
            self.scan.get_or_insert_default();
            // Their polls start the search.
            self.loaded.woken.extend(it.receivers);
        }
    }

    /// False only if [`follow`](Self::follow) would do nothing for this name.
    pub(crate) fn may_follow(&self, name: &str, bit: Bit) -> bool {
        self.settings.is_wildcard
            || self.subscribed.may_contain(bit)
            || self.loaded.get(name).is_some()
    }

    /// Follows a change of a lite topic's bounds.
    pub(crate) fn follow(&mut self, txn: &mut Txn<'_>, name: &str, head: Head) -> Result<()> {
        let it = match self.loaded.remove(name) {
            Some(mut it) => {
                it.head = head;
                it
            }
            None => match self.receivers(txn, name)? {
                none if none.is_empty() => return Ok(()),
                receivers => self.read(txn, name, head, receivers)?,
            },
        };
        self.put(txn, it);
        Ok(())
    }

    /// Follows the removal of a lite topic's messages from offset `from` on.
    pub(crate) fn follow_removal(
        &mut self,
        txn: &mut Txn<'_>,
        name: &str,
        from: u64,
        head: Head,
    ) -> Result<()> {
        // Its consumer may only be offline. `put` counts for one that is subscribed.
        if self.loaded.get(name).is_none()
            && self.receivers(txn, name)?.is_empty()
            && let Some(offset) = txn.get(&self.id.idle(name), rows::number)?
        {
            self.skipped += head.min.saturating_sub(offset.max(from));
        }
        self.follow(txn, name, head)
    }

    /// Deletes the cursor of an expired lite topic. Its subscriptions stay.
    pub(crate) fn forget(&mut self, txn: &mut Txn<'_>, name: &str) {
        if let Some(it) = self.loaded.remove(name) {
            self.void_handles(&it.cursor);
        }
        txn.set(self.id.active(name), None);
        txn.set(self.id.idle(name), None);
    }

    fn void_handles(&mut self, cursor: &Cursor) {
        self.pop_time_min = self.pop_time_min.max(cursor.issued_ms().saturating_add(1));
    }

    fn load_page(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        let (prefix, from) = (self.id.active(""), self.scan.clone().unwrap_or_default());
        let page = txn.page(&prefix, &from, PAGE.min(self.loaded_max.max(1)))?;
        for (key, _) in &page.rows {
            let name = rows::name(&prefix, key)?;
            if self.loaded.get(name).is_some() {
                continue;
            }
            let it = self.take(txn, name)?;
            // A restore must not fill the step, so a cursor that has become idle is written later.
            match self.loaded.weight() < self.loaded_max {
                true => self.loaded.insert(it, txn.now),
                false => {
                    self.scan = Some(key.clone());
                    return Ok(());
                }
            }
        }
        let again = || std::mem::take(&mut self.scans_again).then(Vec::new);
        self.scan = page.next.or_else(again);
        Ok(())
    }

    /// Looks for work that is not in memory.
    pub(crate) fn search(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        if let Mode::Scanning(from) = &self.mode {
            let prefix = self.parent.head("");
            let page = txn.page(&prefix, from, PAGE)?;
            for (key, value) in &page.rows {
                let head = Head::decode(value).ok_or_else(|| prefix.with(key).error())?;
                self.follow(txn, rows::name(&prefix, key)?, head)?;
            }
            self.mode = page.next.map_or(Mode::Wildcard, Mode::Scanning);
            self.write_mode(txn);
        } else if self.scan.is_some() && !self.is_restoring {
            // The loaded ones may all belong to clients that do not poll.
            if self.loaded.weight() >= self.loaded_max {
                self.scans_again |= self.loaded.drop_ready();
            }
            self.load_page(txn)?;
        }
        Ok(())
    }

    pub(crate) fn is_searching(&self) -> bool {
        self.scan.is_some() || matches!(self.mode, Mode::Scanning(_))
    }

    /// Continues a restore, and frees the lite topics whose batches have timed out.
    pub(crate) fn wake(&mut self, txn: &mut Txn<'_>) -> Result<()> {
        if self.is_restoring && !txn.is_filled(4) {
            self.restore_page(txn)?;
        }
        while !txn.is_filled(4)
            && let Some(it) = self.loaded.take_due(txn.now)
        {
            txn.charge(1);
            self.put(txn, it);
        }
        Ok(())
    }

    pub(crate) fn next_deadline(&self) -> Option<i64> {
        match self.is_restoring {
            true => Some(i64::MIN),
            false => self.loaded.next_deadline(),
        }
    }

    /// The clients that have got work since the last call. An empty ID stands for all.
    pub(crate) fn take_woken(&mut self) -> Vec<Arc<str>> {
        let id = |number| match number {
            ANYONE => Some(Arc::from("")),
            number => self.client_ids.get(&number).cloned(),
        };
        let woken = std::mem::take(&mut self.loaded.woken);
        woken.into_iter().filter_map(id).collect()
    }
}
