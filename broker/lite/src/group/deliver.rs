//! Pops, and the requests that use their receipts.

use std::sync::Arc;

use bytes::Bytes;
use raftmq_pop::{BATCH_MAX, HandleError, Now};

use super::loaded::Active;
use super::{ANYONE, Group};
use crate::cursor::Cursor;
use crate::{Place, Pop, Read, Receipt, Result, Txn};

/// Bytes of records in one pop. The first message always passes.
const BYTES_MAX: usize = 1024 * 1024;
/// Lite topics that one pop looks at, and removed messages of each that it passes over.
const VISITS_MAX: usize = 256;
/// A message that cannot be read now is tried again after this long.
const UNREADABLE_AGAIN_MS: i64 = 100;
/// An exhausted message is reported again after this long, unless it was closed.
const EXHAUSTED_AGAIN_MS: i64 = 5000;

/// A delivered message.
#[derive(Debug)]
pub struct Received {
    /// Its lite topic.
    pub name: Arc<str>,
    /// Its offset there.
    pub offset: u64,
    /// Where it is stored.
    pub place: Place,
    /// 1 for the first delivery.
    pub attempts: u32,
    /// As stored.
    pub record: Bytes,
}

/// A result of [`Parent::pop`](crate::Parent::pop).
#[derive(Debug, Default)]
pub struct Popped {
    /// The time in the messages' receipt handles.
    pub pop_time: i64,
    /// Grouped by lite topic, in ascending order.
    pub messages: Vec<Received>,
    /// Name and offset of messages whose attempts are used up. They block their lite topics until
    /// the driver has stored them as dead letters.
    pub exhausted: Vec<(Arc<str>, u64)>,
    /// An earlier pop with the same attempt ID got these messages, so a consumer may have them.
    pub is_repeated: bool,
}

/// The messages of a pop, before its time is known.
#[derive(Default)]
struct Choice {
    popped: Popped,
    /// Each with its number of messages.
    batches: Vec<(Active, usize)>,
    bytes: usize,
}

impl Group {
    /// The number under which a client receives.
    fn receiver(&self, client: &str) -> Option<u32> {
        match self.settings.is_wildcard {
            true => Some(ANYONE),
            false => self.clients.get(client).map(|it| it.number),
        }
    }

    /// The lite topics of which a client still holds what a pop with this ID has delivered.
    fn repeatable(&self, receiver: u32, attempt_id: u64, now: Now) -> Vec<Arc<str>> {
        let mut names = self.loaded.of_attempt(attempt_id);
        names.retain(|name| {
            self.loaded.get(name).is_some_and(|it| {
                let is_own = it.cursor.holder == receiver && it.receivers.contains(&receiver);
                is_own && it.cursor.held(now) > 0
            })
        });
        names
    }

    pub(crate) fn knows_attempt(&self, client: &str, attempt_id: u64, now: Now) -> bool {
        let receiver = self.receiver(client);
        receiver.is_some_and(|it| !self.repeatable(it, attempt_id, now).is_empty())
    }

    pub(crate) fn has_ready(&self, client: &str) -> bool {
        let receiver = self.receiver(client);
        receiver.is_some_and(|it| self.loaded.first_ready(it).is_some())
    }

    pub(crate) fn pop(&mut self, txn: &mut Txn<'_>, client: &str, pop: &Pop) -> Result<Popped> {
        let Some(receiver) = self.receiver(client) else {
            return Ok(Popped::default());
        };
        let (mut choice, now) = (Choice::default(), txn.now);
        let count = pop.count.clamp(1, BATCH_MAX);
        let mut again = self.repeatable(receiver, pop.attempt_id, now);
        choice.popped.is_repeated = !again.is_empty();
        for _ in 0..VISITS_MAX {
            // A batch that cannot be read again must not keep the client from the others.
            choice.popped.is_repeated &= !again.is_empty() || !choice.batches.is_empty();
            let left = count - choice.popped.messages.len();
            let name = match choice.popped.is_repeated {
                _ if left == 0 || choice.bytes >= BYTES_MAX => None,
                true => again.pop(),
                false if txn.is_full() && !choice.batches.is_empty() => None,
                false => self.loaded.first_ready(receiver),
            };
            let Some(mut it) = name.and_then(|name| self.loaded.remove(&name)) else {
                break;
            };
            let most = match choice.popped.is_repeated {
                true => left.min(it.cursor.held(now)),
                false => left,
            };
            match self.choose(txn, &mut it, most, pop, &mut choice)? {
                0 => self.put(txn, it),
                taken => choice.batches.push((it, taken)),
            }
        }
        // Later than every handle of these messages, even if the clock has stepped back.
        let issued = choice.batches.iter().map(|(it, _)| it.cursor.issued_ms());
        let later = issued.map(|ms| ms.saturating_add(1));
        let wall_ms = later.fold(now.wall_ms.max(self.pop_time_min), i64::max);
        let mut messages = choice.popped.messages.iter_mut();
        for (mut it, taken) in choice.batches {
            match choice.popped.is_repeated {
                true => it.edit().repeat(taken, Now { wall_ms, ..now }),
                false => it
                    .edit()
                    .deliver(taken, receiver, pop, Now { wall_ms, ..now }),
            }
            for (attempts, message) in it.cursor.attempts().take(taken).zip(&mut messages) {
                message.attempts = attempts;
            }
            self.put(txn, it);
        }
        if let Some(client) = self.clients.get_mut(client).filter(|_| choice.bytes > 0) {
            client.served_ms = now.wall_ms;
        }
        choice.popped.pop_time = wall_ms;
        Ok(choice.popped)
    }

    /// Adds up to `most` messages from a cursor on, and returns their number.
    fn choose(
        &mut self,
        txn: &mut Txn<'_>,
        it: &mut Active,
        most: usize,
        pop: &Pop,
        choice: &mut Choice,
    ) -> Result<usize> {
        let (now, is_new, mut taken) = (txn.now.steady_ms, !choice.popped.is_repeated, 0);
        for _ in 0..VISITS_MAX {
            let offset = it.cursor.offset + taken as u64;
            if taken == most || offset >= it.head.next || choice.bytes >= BYTES_MAX {
                break;
            }
            let place = txn.get(&self.parent.unit(&it.name, offset), Place::decode)?;
            match place.map(|place| (place, txn.store.read(place))) {
                None if offset >= it.head.min => {
                    return Err(self.parent.unit(&it.name, offset).error());
                }
                None | Some((_, Read::Removed)) if taken == 0 && is_new => {
                    self.skipped += 1;
                    it.edit().skip_to(offset + 1);
                }
                Some((_, Read::Found(_)))
                    if taken == 0 && is_new && it.cursor.is_exhausted(pop.attempts_max) =>
                {
                    choice.popped.exhausted.push((it.name.clone(), offset));
                    it.paused_until = now + EXHAUSTED_AGAIN_MS;
                    break;
                }
                Some((_, Read::Found(record)))
                    if choice.bytes > 0 && choice.bytes + record.len() > BYTES_MAX =>
                {
                    choice.bytes = BYTES_MAX;
                }
                Some((place, Read::Found(record))) => {
                    choice.bytes += record.len();
                    choice.popped.messages.push(Received {
                        name: it.name.clone(),
                        offset,
                        place,
                        attempts: 0,
                        record,
                    });
                    taken += 1;
                }
                _ if taken > 0 => break,
                _ => {
                    it.paused_until = now + UNREADABLE_AGAIN_MS;
                    break;
                }
            }
        }
        Ok(taken)
    }

    /// Changes a cursor. `change` says whether its row has to follow.
    pub(crate) fn update<T>(
        &mut self,
        txn: &mut Txn<'_>,
        name: &str,
        change: impl FnOnce(&mut Cursor) -> (T, bool),
    ) -> Result<T> {
        let mut it = self.take(txn, name)?;
        let (outcome, is_changed) = change(&mut it.cursor);
        if is_changed {
            (it.is_dirty, it.paused_until) = (true, i64::MIN);
        }
        self.put(txn, it);
        Ok(outcome)
    }

    pub(crate) fn ack(
        &mut self,
        txn: &mut Txn<'_>,
        receipt: &Receipt,
    ) -> Result<std::result::Result<(), HandleError>> {
        let now = txn.now;
        self.update(txn, &receipt.name, |cursor| {
            match cursor.check(receipt, now) {
                Ok(()) => {
                    cursor.close(receipt.offset);
                    (Ok(()), true)
                }
                Err(HandleError::Closed) => (Ok(()), false),
                rejected => (rejected, false),
            }
        })
    }

    /// Writes the row that a cursor would have without a message. False if that is not open.
    pub(crate) fn write_without(&self, txn: &mut Txn<'_>, name: &str, offset: u64) -> Result<bool> {
        let (mut cursor, is_active) = match self.loaded.get(name) {
            Some(it) => (it.cursor.clone(), true),
            None => self.read_cursor(txn, name)?,
        };
        if !cursor.is_open(offset) {
            return Ok(false);
        }
        cursor.give_up(offset, txn.now);
        let key = match is_active {
            true => self.id.active(name),
            false => self.id.idle(name),
        };
        txn.set(key, Some(cursor.encode(txn.now)));
        Ok(true)
    }
}
