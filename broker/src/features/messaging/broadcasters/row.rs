//! What a broker group knows about one broadcasting consumer of a topic, and what follows from it.

use super::lookups::Origin;

/// How long a consumer may take to store its first offset in a queue. Clients do so every 5 s.
/// Without a limit, one whose offset file does not outlast it would repeat the queue at each start.
const STORED_WITHIN_MS: u64 = 300_000;
/// The pause between two attempts to ask the other broker groups.
const ASK_PERIOD_MS: i64 = 30_000;
/// A message that is further in the future was stored by a wrong clock, and has no known age.
const AHEAD_MAX_MS: i64 = 60_000;

const UNSEEN: u8 = 0;
/// The consumer began the queue after its first message. Other broker groups may know that it
/// should not have.
const DOUBTFUL: u8 = 1;
const SETTLED: u8 = 2;
/// The consumer has pulled at the queue's first offset, and not beyond it.
const BEGUN: u8 = 3;
/// The consumer has continued from there, but may not have stored an offset yet.
const READING: u8 = 4;

/// Stored as its four times in big-endian order, and then one byte for each queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    /// Its first pull at this broker group.
    since_ms: i64,
    /// Roughly its last pull, and not before the last one that made a queue [`READING`].
    pub(super) seen_ms: i64,
    /// Its first pull at any other broker group that has responded, by this group's clock.
    elsewhere_ms: i64,
    /// The last time that some other broker group did not respond; `i64::MAX` once all have.
    asked_ms: i64,
    queues: Vec<u8>,
}

/// The first of the stored messages that a pull leaves behind.
#[derive(Debug, Clone, Copy)]
pub(super) struct Passed {
    pub(super) offset: u64,
    /// `None` if it cannot be read.
    pub(super) stored_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Serve,
    /// The consumer has to continue at this offset.
    MoveBack(u64),
    /// The other broker groups have to be asked first.
    Ask,
    /// The pull is served, although the consumer may have missed messages.
    Report,
}

impl Row {
    pub(super) fn new(now_ms: i64) -> Row {
        Row {
            since_ms: now_ms,
            seen_ms: now_ms,
            elsewhere_ms: i64::MAX,
            asked_ms: i64::MIN,
            queues: Vec::new(),
        }
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Row> {
        let mut time = || {
            let (time, rest) = bytes.split_first_chunk()?;
            bytes = rest;
            Some(i64::from_be_bytes(*time))
        };
        Some(Row {
            since_ms: time()?,
            seen_ms: time()?,
            elsewhere_ms: time()?,
            asked_ms: time()?,
            queues: bytes.to_vec(),
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let times = [
            self.since_ms,
            self.seen_ms,
            self.elsewhere_ms,
            self.asked_ms,
        ];
        [times.map(i64::to_be_bytes).as_flattened(), &self.queues].concat()
    }

    /// Its first known pull at any broker group, including one that was retired since.
    pub(super) fn first_ms(&self) -> i64 {
        self.since_ms.min(self.elsewhere_ms)
    }

    /// Decides a pull if the queue's messages do not matter. Otherwise [`Row::judge`] has to.
    pub(super) fn resume(&mut self, queue: u16, origin: Origin, now_ms: i64) -> Option<Verdict> {
        let state = self.queues.get_mut(usize::from(queue))?;
        let has_stored = now_ms.abs_diff(self.seen_ms) >= STORED_WITHIN_MS;
        let (after, verdict) = match (*state, origin) {
            (BEGUN | READING, Origin::LookedUp) | (BEGUN, Origin::Unknown) => (UNSEEN, None),
            (SETTLED, Origin::LookedUp) | (READING, Origin::Unknown) => {
                (*state, Some(Verdict::Report))
            }
            (READING, _) if has_stored => (SETTLED, Some(Verdict::Serve)),
            (READING | SETTLED, _) => (*state, Some(Verdict::Serve)),
            _ => (*state, None),
        };
        *state = after;
        verdict
    }

    /// Records for how long other broker groups have known the consumer.
    pub(super) fn learn(&mut self, age_ms: Option<i64>, is_complete: bool, now_ms: i64) {
        let since_ms = age_ms.map_or(i64::MAX, |age| now_ms.saturating_sub(age));
        self.elsewhere_ms = self.elsewhere_ms.min(since_ms);
        if self.asked_ms != i64::MAX {
            self.asked_ms = if is_complete { i64::MAX } else { now_ms };
        }
    }

    /// Decides a pull. A redirect is repeated until the consumer has followed it.
    pub(super) fn judge(&mut self, queue: u16, passed: Option<Passed>, now_ms: i64) -> Verdict {
        let queue = usize::from(queue);
        self.queues.resize(self.queues.len().max(queue + 1), UNSEEN);
        let before = self.queues[queue];
        let Some(Passed { offset, stored_ms }) = passed else {
            self.queues[queue] = BEGUN;
            return Verdict::Serve;
        };
        if !matches!(before, UNSEEN | DOUBTFUL) {
            (self.queues[queue], self.seen_ms) = (READING, now_ms);
            return Verdict::Serve;
        }
        let is_due = now_ms.abs_diff(self.asked_ms) >= ASK_PERIOD_MS.unsigned_abs();
        let (after, verdict) = match stored_ms.filter(|at| *at < now_ms + AHEAD_MAX_MS) {
            None => (SETTLED, Verdict::Report),
            Some(at) if before == UNSEEN && at > self.since_ms => {
                (before, Verdict::MoveBack(offset))
            }
            Some(at) if offset == 0 && at > self.elsewhere_ms => {
                (before, Verdict::MoveBack(offset))
            }
            // The queue may be an old one, which the consumer read before this broker group was
            // upgraded or adopted. Moving it back would repeat the whole retention time.
            Some(at) if at > self.elsewhere_ms => (SETTLED, Verdict::Report),
            Some(_) if self.asked_ms == i64::MAX => (SETTLED, Verdict::Serve),
            Some(_) if is_due => (DOUBTFUL, Verdict::Ask),
            Some(_) => (DOUBTFUL, Verdict::Serve),
        };
        self.queues[queue] = after;
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Ask, MoveBack, Report, Serve};
    use super::*;

    const NOW: i64 = 1_000_000;

    fn pull(row: &mut Row, offset: u64, stored_ms: i64, now_ms: i64) -> Verdict {
        *row = Row::decode(&row.encode()).unwrap();
        let stored_ms = Some(stored_ms);
        row.judge(3, Some(Passed { offset, stored_ms }), now_ms)
    }

    #[test]
    fn a_younger_queue_is_read_from_its_first_stored_message_once() {
        let row = &mut Row::new(0);
        assert_eq!(pull(row, 7, 10, NOW), MoveBack(7));
        assert_eq!(pull(row, 7, 10, NOW), MoveBack(7));
        assert_eq!(row.judge(3, None, NOW), Serve);
        assert_eq!(pull(row, 7, 10, NOW), Serve);
    }

    #[test]
    fn a_consumer_that_stops_before_it_stores_an_offset_is_moved_back_again() {
        let later = NOW + STORED_WITHIN_MS.cast_signed();
        let arrive = |row: &mut Row, origin, at| {
            let resumed = row.resume(3, origin, at);
            resumed.unwrap_or_else(|| pull(row, 7, 10, at))
        };
        for (pulls, looked_up, unknown) in [
            (vec![], MoveBack(7), MoveBack(7)),
            (vec![NOW, later - 1], MoveBack(7), Report),
            (vec![NOW, later], Report, Serve),
        ] {
            let row = &mut Row::new(0);
            assert_eq!(row.judge(3, None, 0), Serve);
            for at in pulls {
                assert_eq!(arrive(row, Origin::Own, at), Serve);
            }
            let origins = [Origin::Own, Origin::LookedUp, Origin::Unknown];
            let verdicts = origins.map(|it| arrive(&mut row.clone(), it, 10 * later));
            assert_eq!(verdicts, [Serve, looked_up, unknown]);
        }
    }

    #[test]
    fn a_message_from_the_future_moves_no_new_consumer_back() {
        assert_eq!(pull(&mut Row::new(NOW), 0, 2 * NOW, NOW), Report);
    }

    #[test]
    fn other_broker_groups_tell_a_returning_consumer_from_a_new_one() {
        for (age, offset, verdict) in [
            (None, 0, Serve),
            (Some(50), 0, Serve),
            (Some(500), 0, MoveBack(0)),
            (Some(500), 7, Report),
        ] {
            let row = &mut Row::new(NOW);
            assert_eq!(pull(row, offset, NOW - 100, NOW), Ask);
            row.learn(age, true, NOW);
            assert_eq!(pull(row, offset, NOW - 100, NOW), verdict);
            assert_eq!(row.queues[3] == SETTLED, verdict != MoveBack(0));
        }
    }

    #[test]
    fn a_broker_group_that_is_down_is_asked_again() {
        let (row, later) = (&mut Row::new(NOW), NOW + ASK_PERIOD_MS);
        assert_eq!(pull(row, 0, 10, NOW), Ask);
        row.learn(None, false, NOW);
        assert_eq!(pull(row, 0, 10, NOW), Serve);
        // Retention has left only messages that the consumer has read.
        assert_eq!(pull(&mut row.clone(), 7, NOW + 1, NOW + 2), Serve);
        assert_eq!(pull(row, 0, 10, later), Ask);
        row.learn(Some(later), true, later);
        assert_eq!(pull(row, 0, 10, later), MoveBack(0));
    }
}
