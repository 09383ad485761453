//! A consumer group's offset and batch in flight in one lite topic.

use bytes::{Buf, BufMut};
use raftmq_pop::{BATCH_MAX, HandleError, Now, restored_deadline};

use crate::{Pop, Receipt};

/// The state of a message that was delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot {
    attempts: u32,
    /// Invariant: exactly the handles of the last delivery have a time in
    /// `delivered_ms..=issued_ms`.
    delivered_ms: i64,
    issued_ms: i64,
    /// On the steady clock.
    deadline: i64,
    invisible_ms: u32,
    is_renewable: bool,
    /// The next delivery is no attempt.
    is_suspended: bool,
    is_acked: bool,
}

impl Slot {
    fn release(&mut self) {
        (self.deadline, self.invisible_ms, self.is_renewable) = (i64::MIN, 0, false);
    }

    fn next_attempt(&self) -> u32 {
        self.attempts.saturating_add(u32::from(!self.is_suspended))
    }

    fn flags(&self) -> u8 {
        u8::from(self.is_renewable)
            | u8::from(self.is_suspended) << 1
            | u8::from(self.is_acked) << 2
    }
}

/// [`crate::rows`] describes its encoding.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The first message that is not acknowledged.
    pub(crate) offset: u64,
    /// The messages from `offset` on. Invariant: the first is not acknowledged.
    slots: Vec<Slot>,
    /// Deliveries that count against the first message. Those that it spent behind a failing one
    /// do not.
    tries: u32,
    /// The client that got the last batch.
    pub(crate) holder: u32,
    pub(crate) attempt_id: u64,
}

impl Cursor {
    pub(crate) fn at(offset: u64) -> Cursor {
        Cursor {
            offset,
            ..Cursor::default()
        }
    }

    /// Until when the batch keeps the lite topic from being delivered.
    pub(crate) fn blocked_until(&self) -> i64 {
        let open = self.slots.iter().filter(|slot| !slot.is_acked);
        open.map(|slot| slot.deadline).max().unwrap_or(i64::MIN)
    }

    /// The time of the newest handle.
    pub(crate) fn issued_ms(&self) -> i64 {
        let times = self.slots.iter().map(|slot| slot.issued_ms);
        times.max().unwrap_or(i64::MIN)
    }

    /// Whether the first message has used up its attempts.
    pub(crate) fn is_exhausted(&self, attempts_max: u32) -> bool {
        let first = self.slots.first();
        first.is_some_and(|it| !it.is_suspended && self.tries >= attempts_max.max(1))
    }

    /// Closes the messages below an offset, and those whose acks have waited for them.
    pub(crate) fn skip_to(&mut self, offset: u64) {
        let Some(count @ 1..) = offset.checked_sub(self.offset) else {
            return;
        };
        let passed = usize::try_from(count).unwrap_or(usize::MAX);
        let later = self.slots.iter().skip(passed);
        let acked = later.take_while(|slot| slot.is_acked).count();
        self.slots.drain(..passed.min(self.slots.len()) + acked);
        self.offset = offset + acked as u64;
        // A slot without an invisible time was not part of the last batch, or was given back.
        self.tries = (self.slots.first()).map_or(0, |it| u32::from(it.invisible_ms > 0));
    }

    /// Makes the batch visible at once. Its handles stay valid until it is delivered again.
    pub(crate) fn release(&mut self, now: Now) {
        for slot in &mut self.slots {
            slot.is_suspended |= slot.deadline > now.steady_ms;
            slot.release();
        }
        self.attempt_id = 0;
    }

    /// Records the delivery of the first `count` messages. Later ones of an earlier batch follow
    /// them again, so their acks and handles are void.
    pub(crate) fn deliver(&mut self, count: usize, holder: u32, pop: &Pop, time: Now) {
        debug_assert!(time.wall_ms > self.issued_ms() && (1..=BATCH_MAX).contains(&count));
        let is_attempt = self.slots.first().is_none_or(|it| !it.is_suspended);
        self.tries = self.tries.saturating_add(is_attempt.into()).max(1);
        (self.holder, self.attempt_id) = (holder, pop.attempt_id);
        let new = Slot {
            attempts: 1,
            delivered_ms: time.wall_ms,
            issued_ms: time.wall_ms,
            deadline: time.steady_ms + i64::from(pop.invisible_ms),
            invisible_ms: pop.invisible_ms,
            is_renewable: pop.is_renewable,
            is_suspended: false,
            is_acked: false,
        };
        for (nth, slot) in self.slots.iter_mut().enumerate() {
            if nth < count {
                let attempts = slot.next_attempt();
                *slot = Slot { attempts, ..new };
            } else {
                slot.release();
                (slot.delivered_ms, slot.issued_ms) = (time.wall_ms, time.wall_ms);
                slot.is_acked = false;
            }
        }
        if count > self.slots.len() {
            self.slots.reserve_exact(count - self.slots.len());
            self.slots.resize(count, new);
        }
    }

    /// How many messages from the first on are still with their consumer.
    pub(crate) fn held(&self, now: Now) -> usize {
        let slots = self.slots.iter();
        slots.take_while(|it| it.deadline > now.steady_ms).count()
    }

    /// Records that a repeated pop got the first `count` messages again. Old handles stay valid.
    pub(crate) fn repeat(&mut self, count: usize, time: Now) {
        for slot in self.slots.iter_mut().take(count) {
            slot.issued_ms = time.wall_ms;
            slot.deadline = time.steady_ms + i64::from(slot.invisible_ms);
        }
    }

    /// The attempts of each delivered message.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = u32> {
        self.slots.iter().map(|slot| slot.attempts)
    }

    fn current(&mut self, receipt: &Receipt, now: Now) -> Result<&mut Slot, HandleError> {
        let nth = receipt.offset.checked_sub(self.offset);
        let nth = usize::try_from(nth.ok_or(HandleError::Closed)?).unwrap_or(usize::MAX);
        let slot = self.slots.get_mut(nth).ok_or(HandleError::Unknown)?;
        if receipt.pop_time > slot.issued_ms {
            Err(HandleError::Unknown)
        } else if receipt.pop_time < slot.delivered_ms {
            Err(HandleError::Outdated)
        } else if slot.is_acked {
            Err(HandleError::Closed)
        } else if receipt.expires && slot.deadline <= now.steady_ms && slot.deadline != i64::MIN {
            Err(HandleError::Expired)
        } else {
            Ok(slot)
        }
    }

    pub(crate) fn check(&mut self, receipt: &Receipt, now: Now) -> Result<(), HandleError> {
        self.current(receipt, now).map(drop)
    }

    /// Whether a message was delivered and not acknowledged.
    pub(crate) fn is_open(&self, offset: u64) -> bool {
        let mut slots = (self.offset..).zip(&self.slots);
        slots.any(|(at, slot)| at == offset && !slot.is_acked)
    }

    /// Closes a message, once the earlier ones are closed.
    pub(crate) fn close(&mut self, offset: u64) {
        let mut slots = (self.offset..).zip(&mut self.slots);
        match slots.find(|(at, _)| *at == offset) {
            Some(_) if offset == self.offset => self.skip_to(offset + 1),
            Some((_, slot)) => slot.is_acked = true,
            None => {}
        }
    }

    /// Closes a dead letter. If its batch has timed out, the next message had no try of its own.
    pub(crate) fn give_up(&mut self, offset: u64, now: Now) {
        let is_first = offset == self.offset;
        self.close(offset);
        if is_first && self.blocked_until() <= now.steady_ms {
            self.tries = 0;
        }
    }

    /// Returns the time of the new handle. See [`Parent::change`](crate::Parent::change).
    pub(crate) fn change(
        &mut self,
        receipt: &Receipt,
        invisible_ms: u32,
        suspend: bool,
        now: Now,
    ) -> Result<i64, HandleError> {
        let slot = self.current(receipt, now)?;
        // A repeated pop may have delivered what the first could not.
        let is_repeated = suspend && invisible_ms == 0 && receipt.pop_time != slot.issued_ms;
        // After a takeover, the former owner must not keep the lite topic from the new one.
        if is_repeated || slot.deadline == i64::MIN {
            return Err(HandleError::Outdated);
        }
        slot.issued_ms = slot.issued_ms.max(now.wall_ms);
        slot.deadline = now.steady_ms + i64::from(invisible_ms);
        (slot.invisible_ms, slot.is_renewable, slot.is_suspended) = (invisible_ms, false, suspend);
        let issued_ms = slot.issued_ms;
        self.attempt_id = 0;
        Ok(issued_ms)
    }

    pub(crate) fn renew(&mut self, receipt: &Receipt, now: Now) {
        if let Ok(slot) = self.current(receipt, now)
            && slot.is_renewable
        {
            slot.deadline = now.steady_ms + i64::from(slot.invisible_ms);
        }
    }

    pub(crate) fn encode(&self, now: Now) -> Vec<u8> {
        let mut out = self.offset.to_be_bytes().to_vec();
        if self.slots.is_empty() {
            return out;
        }
        out.put_u32(self.tries);
        out.put_u32(self.holder);
        out.put_u64(self.attempt_id);
        for run in self.slots.chunk_by(Slot::eq) {
            let slot = &run[0];
            out.put_u8(run.len() as u8);
            out.put_u32(slot.attempts);
            out.put_i64(slot.delivered_ms);
            out.put_i64(slot.issued_ms);
            out.put_i64(match slot.deadline {
                i64::MIN => i64::MIN,
                steady => steady.saturating_add(now.wall_ms - now.steady_ms),
            });
            out.put_u32(slot.invisible_ms);
            out.put_u8(slot.flags());
        }
        out
    }

    /// Whether an encoded cursor has delivered messages.
    pub(crate) fn has_batch(value: &[u8]) -> bool {
        value.len() > size_of::<u64>()
    }

    /// `None` for a value that [`encode`](Self::encode) cannot have written. Without `is_active`,
    /// the batch has timed out, and gets no grace period.
    pub(crate) fn decode(mut value: &[u8], is_active: bool, now: Now) -> Option<Cursor> {
        let mut cursor = Cursor::at(value.try_get_u64().ok().filter(|it| *it < u64::MAX / 2)?);
        if value.is_empty() {
            return Some(cursor);
        }
        cursor.tries = value.try_get_u32().ok()?;
        cursor.holder = value.try_get_u32().ok()?;
        cursor.attempt_id = value.try_get_u64().ok()?;
        while !value.is_empty() && cursor.slots.len() <= BATCH_MAX {
            let count = usize::from(value.try_get_u8().ok()?);
            let (attempts, delivered_ms) = (value.try_get_u32().ok()?, value.try_get_i64().ok()?);
            let (issued_ms, wall_ms) = (value.try_get_i64().ok()?, value.try_get_i64().ok()?);
            let (invisible_ms, flags) = (value.try_get_u32().ok()?, value.try_get_u8().ok()?);
            let slot = Slot {
                attempts,
                delivered_ms,
                issued_ms,
                deadline: match is_active && wall_ms != i64::MIN {
                    true => restored_deadline(wall_ms, invisible_ms, flags & 1 != 0, now),
                    false => i64::MIN,
                },
                invisible_ms,
                is_renewable: flags & 1 != 0,
                is_suspended: flags & 2 != 0,
                is_acked: flags & 4 != 0,
            };
            cursor.slots.extend(std::iter::repeat_n(slot, count));
        }
        let is_open = cursor.slots.first().is_some_and(|it| !it.is_acked);
        (is_open && cursor.slots.len() <= BATCH_MAX).then_some(cursor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Now = Now {
        wall_ms: 1_700_000_000_000,
        steady_ms: 5,
    };

    #[test]
    fn a_batch_survives_its_row() {
        let pop = Pop {
            invisible_ms: 10_000,
            attempt_id: 9,
            ..Pop::default()
        };
        let mut cursor = Cursor::default();
        cursor.deliver(BATCH_MAX, 3, &pop, NOW);
        cursor.close(0);
        cursor.close(7);
        assert_eq!(Cursor::decode(&cursor.encode(NOW), true, NOW), Some(cursor));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_bytes_decode_without_a_panic(value in prop::collection::vec(any::<u8>(), 0..128)) {
            if let Some(cursor) = Cursor::decode(&value, true, NOW) {
                prop_assert!(cursor.slots.len() <= BATCH_MAX);
            }
        }
    }
}
