//! Deletes expired lite topics, the units of removed messages, and void rows.

use std::collections::BTreeSet;

use raftmq_proto::command::Write;
use raftmq_proto::table::LITE_IDS;

use crate::rows::{self, Head, Id, Key, TABLES};
use crate::{Parent, Result, Store, Txn};

/// Heads that one step looks at, and void rows that it deletes.
const HEADS_AT_ONCE: usize = 256;
const VOID_AT_ONCE: usize = 1024;

/// One pass over the lite topics of a parent.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The name at which it continues.
    from: Vec<u8>,
    /// Retention has removed nothing since the last pass, so only expiry is looked for.
    only_expires: bool,
    /// Lite topics that it has deleted. The driver may reset it.
    pub expired: u64,
}

impl Sweep {
    /// A pass that reads no units. The default one also finds those of removed messages.
    pub fn of_expired() -> Sweep {
        Sweep {
            only_expires: true,
            ..Sweep::default()
        }
    }
}

impl Parent {
    /// Continues a pass, and returns whether it is complete. It deletes the lite topics whose last
    /// message was stored before `expired_ms`, with their offsets and unconsumed messages.
    ///
    /// # Errors
    /// As [`restore`](Self::restore).
    pub fn sweep(&mut self, txn: &mut Txn<'_>, sweep: &mut Sweep, expired_ms: i64) -> Result<bool> {
        // A message that is not indexed yet may keep its lite topic alive.
        if !self.index.is_complete {
            return Ok(false);
        }
        let prefix = self.id.head("");
        let page = txn.page(&prefix, &sweep.from, HEADS_AT_ONCE)?;
        for (key, value) in page.rows {
            let name = rows::name(&prefix, &key)?;
            let head = Head::decode(&value).ok_or_else(|| prefix.with(&key).error())?;
            let is_expired = head.last_ms < expired_ms;
            if sweep.only_expires && !is_expired {
                continue;
            }
            let (head, is_done) = self.trim(txn, name, head, is_expired)?;
            if !is_done || txn.is_full() {
                sweep.from = key;
                return Ok(false);
            }
            if is_expired {
                debug_assert_eq!(head.min, head.next, "a head outlives its units");
                txn.set(prefix.with(&key), None);
                (self.groups.values_mut()).for_each(|group| group.forget(txn, name));
                self.lite_topics = self.lite_topics.saturating_sub(1);
                self.write_count(txn);
                sweep.expired += 1;
            }
        }
        sweep.from = page.next.clone().unwrap_or_default();
        Ok(page.next.is_none())
    }

    /// Deletes the first units of a lite topic: all, or those of removed messages. Returns its new
    /// bounds, and whether the step had room for that.
    fn trim(
        &mut self,
        txn: &mut Txn<'_>,
        name: &str,
        old: Head,
        all: bool,
    ) -> Result<(Head, bool)> {
        let (mut head, mut is_done, store) = (old, true, txn.store);
        while head.min < head.next {
            if !all && (self.place(txn, name, head.min)?).is_some_and(|it| !store.is_removed(it)) {
                break;
            }
            if txn.is_full() {
                is_done = false;
                break;
            }
            txn.set(self.id.unit(name, head.min), None);
            head.min += 1;
        }
        if head != old {
            txn.set(self.id.head(name), Some(head.encode()));
            for group in self.groups.values_mut() {
                group.follow_removal(txn, name, old.min, head)?;
            }
        }
        Ok((head, is_done))
    }
}

/// Deletions of some rows whose parent or group was deleted; none if there are no such rows. It
/// needs no coordination with a [`Parent`], as an ID is stored before its rows and never returns.
///
/// `from` is the table's index and the key at which the search continues; it begins at the default.
///
/// # Errors
/// When the rows cannot be read.
pub fn void_rows(store: &dyn Store, from: &mut (usize, Vec<u8>)) -> Result<Vec<Write>> {
    let mut live = BTreeSet::new();
    while let Some(&table) = TABLES.get(from.0) {
        let first = store.rows(table, &from.1, 1)?.pop();
        let Some(id) = first.and_then(|(key, _)| Id::of(&key)) else {
            *from = (from.0 + 1, Vec::new());
            continue;
        };
        if !live.contains(&id) {
            // After the row was read, so its ID is among these if it is valid.
            let all = Key {
                table: LITE_IDS,
                bytes: Vec::new(),
            };
            Txn::reading(store).each(&all, |_, value| {
                live.insert(Id::of(value)?);
                Some(())
            })?;
        }
        if !live.contains(&id) {
            let rows = store.rows(table, &from.1, VOID_AT_ONCE)?.into_iter();
            let void = Vec::from_iter(rows.map(|it| it.0).filter(|key| key.starts_with(&id.0)));
            from.1 = void.last().cloned().unwrap_or_else(|| id.0.to_vec());
            return Ok(void
                .into_iter()
                .map(|it| Write::delete(table, it))
                .collect());
        }
        *from = match u64::from_be_bytes(id.0).checked_add(1) {
            Some(next) => (from.0, next.to_be_bytes().to_vec()),
            None => (from.0 + 1, Vec::new()),
        };
    }
    Ok(Vec::new())
}
