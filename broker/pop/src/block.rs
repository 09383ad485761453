//! The open messages among 32 consecutive offsets: one row.
//!
//! Messages with the same state form a run. The row's value is a byte that says whether keys
//! follow, the 32 key hashes if so, and the runs. All integers are big-endian.
//!
//! | bytes | field of a run |
//! |---|---|
//! | 4 | bit `i`: offset `i` of the block belongs to the run |
//! | 4 | attempts |
//! | 8, 8, 8 | time of delivery, of the newest handle, and deadline; ms since 1970 |
//! | 4 | invisible time in ms |
//! | 8 | hash of the attempt ID |
//! | 1 | flags: 1 renewable, 2 the next delivery is no attempt, 4 orderly, 8 acked, 16 excused |
//!
//! Earlier versions ignore the last three flags, and so at worst repeat a message.

use bytes::{Buf, BufMut};

use crate::Now;

/// Offsets in a block.
pub(crate) const SPAN: u64 = 32;
/// A new leader leaves this much time for acks that are being repeated.
const GRACE_MS: i64 = 3000;
/// No ack is being repeated this long after its deadline.
const GRACE_WITHIN_MS: i64 = 10_000;

/// The state of an open message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct State {
    /// 0 for a message that waits behind others of its key.
    pub(crate) attempts: u32,
    /// Invariant: exactly the handles of the last delivery have a time in
    /// `delivered_ms..=issued_ms`.
    pub(crate) delivered_ms: i64,
    pub(crate) issued_ms: i64,
    /// On the steady clock.
    pub(crate) deadline: i64,
    pub(crate) invisible_ms: u32,
    /// 0 for none.
    pub(crate) attempt_id: u64,
    pub(crate) is_renewable: bool,
    pub(crate) is_suspended: bool,
    /// Its last delivery was by an orderly pop.
    pub(crate) is_orderly: bool,
    /// It is acknowledged, but an earlier message of its key is still open.
    pub(crate) is_acked: bool,
    /// Attempts that were lost behind a failing message of its key, and do not exhaust it. A row
    /// only says whether there are any, so a new leader then excuses all.
    pub(crate) excused: u32,
}

impl State {
    pub(crate) const WAITING: State = State {
        attempts: 0,
        delivered_ms: 0,
        issued_ms: 0,
        deadline: i64::MIN,
        invisible_ms: 0,
        attempt_id: 0,
        is_renewable: false,
        is_suspended: false,
        is_orderly: false,
        is_acked: false,
        excused: 0,
    };

    /// Until when it keeps other consumers from its key.
    pub(crate) fn blocks_until(&self) -> i64 {
        match self.is_acked {
            true => i64::MIN,
            false => self.deadline,
        }
    }

    /// Without its ack and its consumer. Its handles, and any before `since_ms`, are outdated.
    pub(crate) fn voided(self, since_ms: i64) -> State {
        let time = self.issued_ms.saturating_add(1).max(since_ms);
        State {
            delivered_ms: time,
            issued_ms: time,
            deadline: i64::MIN,
            invisible_ms: 0,
            attempt_id: 0,
            is_renewable: false,
            is_acked: false,
            ..self
        }
    }

    fn flags(&self) -> u8 {
        u8::from(self.is_renewable)
            | u8::from(self.is_suspended) << 1
            | u8::from(self.is_orderly) << 2
            | u8::from(self.is_acked) << 3
            | u8::from(self.excused > 0) << 4
    }

    /// The deadline under a new leader, whose clock may differ from that of the row's writer.
    fn restored_deadline(&self, wall_deadline: i64, now: Now) -> i64 {
        match self.attempts {
            0 => i64::MIN,
            _ => restored_deadline(wall_deadline, self.invisible_ms, self.is_renewable, now),
        }
    }
}

/// A delivery's deadline on the steady clock of a leader that has read it from a row.
pub fn restored_deadline(wall_ms: i64, invisible_ms: u32, is_renewable: bool, now: Now) -> i64 {
    let (left, full) = (wall_ms.saturating_sub(now.wall_ms), i64::from(invisible_ms));
    let wait = match left {
        // Renewals are not written.
        _ if is_renewable => full.max(GRACE_MS),
        _ if left < -GRACE_WITHIN_MS || full == 0 => 0,
        _ => left.min(full).max(GRACE_MS),
    };
    now.steady_ms + wait
}

/// What a row says about an open message.
#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    /// 0 if it waits behind others of its key.
    pub attempts: u32,
    /// For how much longer it is invisible. This is 0 only some seconds after its deadline.
    pub invisible_ms: i64,
    /// It is with a consumer, which has not set a time for its next attempt.
    pub is_held: bool,
    /// Later messages of its key wait for it.
    pub is_orderly: bool,
}

impl Delivery {
    /// Reads the row of [`open_key`](crate::rows::open_key); `None` unless the message is open.
    pub fn of(row: &[u8], offset: u64, wall_ms: i64) -> Option<Delivery> {
        let steady_ms = 0;
        let state = Block::decode(row, Now { wall_ms, steady_ms })?.get(offset)?;
        let is_unchanged = state.is_renewable || state.issued_ms == state.delivered_ms;
        (!state.is_acked).then_some(Delivery {
            attempts: state.attempts,
            invisible_ms: state.deadline.max(0),
            is_held: is_unchanged && state.deadline > 0,
            is_orderly: state.is_orderly,
        })
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Block {
    /// Invariant: the masks are disjoint and not empty.
    runs: Vec<(u32, State)>,
    /// `None` if all keys are 0.
    keys: Option<Box<[u32; SPAN as usize]>>,
}

fn bit(offset: u64) -> u32 {
    1 << (offset % SPAN)
}

impl Block {
    pub(crate) fn get(&self, offset: u64) -> Option<State> {
        let run = self.runs.iter().find(|(mask, _)| mask & bit(offset) != 0);
        run.map(|(_, state)| *state)
    }

    /// Sets or removes a message's state, and returns the former one.
    pub(crate) fn set(&mut self, offset: u64, new: Option<State>) -> Option<State> {
        let old = self.get(offset);
        self.runs.retain_mut(|(mask, _)| {
            *mask &= !bit(offset);
            *mask != 0
        });
        if let Some(new) = new {
            match self.runs.iter_mut().find(|(_, state)| *state == new) {
                Some((mask, _)) => *mask |= bit(offset),
                None => {
                    // Most blocks have one run, and there may be many blocks.
                    self.runs.reserve_exact(1);
                    self.runs.push((bit(offset), new));
                }
            }
        }
        old
    }

    pub(crate) fn key(&self, offset: u64) -> u32 {
        let keys = self.keys.as_ref();
        keys.map_or(0, |keys| keys[(offset % SPAN) as usize])
    }

    pub(crate) fn set_key(&mut self, offset: u64, key: u32) {
        if key != self.key(offset) {
            self.keys.get_or_insert_default()[(offset % SPAN) as usize] = key;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Each distinct state, with its number of messages.
    pub(crate) fn states(&self) -> impl Iterator<Item = (usize, &State)> {
        let runs = self.runs.iter();
        runs.map(|(mask, state)| (mask.count_ones() as usize, state))
    }

    pub(crate) fn earliest_deadline(&self) -> Option<i64> {
        self.states().map(|(_, state)| state.deadline).min()
    }

    /// The offsets of block `number` whose state is wanted, in ascending order.
    pub(crate) fn offsets<F: Fn(&State) -> bool>(
        &self,
        number: u64,
        wanted: F,
    ) -> impl DoubleEndedIterator<Item = u64> + use<F> {
        let runs = self.runs.iter().filter(|(_, state)| wanted(state));
        let mask = runs.fold(0, |all, (mask, _)| all | mask);
        (number * SPAN..(number + 1) * SPAN).filter(move |offset| mask & bit(*offset) != 0)
    }

    pub(crate) fn encode(&self, now: Now) -> Vec<u8> {
        let mut out = vec![u8::from(self.keys.is_some())];
        for key in self.keys.iter().flat_map(|keys| keys.iter()) {
            out.put_u32(*key);
        }
        for (mask, state) in &self.runs {
            out.put_u32(*mask);
            out.put_u32(state.attempts);
            out.put_i64(state.delivered_ms);
            out.put_i64(state.issued_ms);
            out.put_i64(state.deadline.saturating_add(now.wall_ms - now.steady_ms));
            out.put_u32(state.invisible_ms);
            out.put_u64(state.attempt_id);
            out.put_u8(state.flags());
        }
        out
    }

    /// `None` for a value that [`encode`](Self::encode) cannot have written.
    pub(crate) fn decode(mut value: &[u8], now: Now) -> Option<Block> {
        let mut block = Block::default();
        if value.try_get_u8().ok()? != 0 {
            for key in block.keys.get_or_insert_default().iter_mut() {
                *key = value.try_get_u32().ok()?;
            }
        }
        let mut seen = 0;
        while !value.is_empty() {
            let mask = value.try_get_u32().ok()?;
            let mut state = State {
                attempts: value.try_get_u32().ok()?,
                delivered_ms: value.try_get_i64().ok()?,
                issued_ms: value.try_get_i64().ok()?,
                deadline: value.try_get_i64().ok()?,
                invisible_ms: value.try_get_u32().ok()?,
                attempt_id: value.try_get_u64().ok()?,
                ..State::WAITING
            };
            let flags = value.try_get_u8().ok()?;
            (state.is_renewable, state.is_suspended) = (flags & 1 != 0, flags & 2 != 0);
            (state.is_orderly, state.is_acked) = (flags & 4 != 0, flags & 8 != 0);
            state.excused = if flags & 16 != 0 { state.attempts } else { 0 };
            state.deadline = state.restored_deadline(state.deadline, now);
            if mask == 0 || mask & seen != 0 {
                return None;
            }
            seen |= mask;
            block.runs.push((mask, state));
        }
        block.runs.shrink_to_fit();
        (seen != 0).then_some(block)
    }
}
