//! Counts of the last minute, hour and day. Pure: the time is an argument.
//!
//! Time is cut into slots by the wall clock, 10 s, 10 min and 1 h long, so that members can compare what they counted. Only slots in
//! which something happened take memory.

use std::collections::VecDeque;

/// A number of messages, with their bytes and calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Count {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Number of requests; in counters of applied messages, the number of messages.
    pub(crate) calls: u64,
}

impl std::ops::AddAssign for Count {
    fn add_assign(&mut self, other: Count) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.calls += other.calls;
    }
}

/// A span of time that ends now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    Minute = 0,
    Hour = 1,
    Day = 2,
}

impl Span {
    pub(crate) const ALL: [Span; 3] = [Span::Minute, Span::Hour, Span::Day];

    /// Length of a slot.
    fn slot_ms(self) -> i64 {
        match self {
            Span::Minute => 10_000,
            Span::Hour => 600_000,
            Span::Day => HOUR_MS,
        }
    }

    /// Number of slots in a span, including the current one.
    fn slots(self) -> i64 {
        match self {
            Span::Minute | Span::Hour => 6,
            Span::Day => 24,
        }
    }

    fn slot(self, now_ms: i64) -> i64 {
        now_ms.div_euclid(self.slot_ms())
    }

    /// How much time the span covers so far, in s. The current slot is not over, so this is up to a slot less than the span's length.
    pub(crate) fn seconds(self, now_ms: i64) -> f64 {
        let begin_ms = (self.slot(now_ms) - self.slots() + 1) * self.slot_ms();
        (now_ms - begin_ms).max(1) as f64 / 1000.0
    }
}

const HOUR_MS: i64 = 3_600_000;
/// Number of one-hour slots that are kept: those of today and yesterday, and one for clocks that are set back.
const HOURS_KEPT: i64 = 49;

/// Counts by slot, oldest first.
pub(crate) type Slots = VecDeque<(i64, Count)>;

/// The counts of one counter in the last two days.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct History {
    spans: [Slots; 3],
}

impl History {
    /// Adds a count to the current slots.
    pub(crate) fn add(&mut self, now_ms: i64, count: Count) {
        for span in Span::ALL {
            let (now, mut count) = (span.slot(now_ms), count);
            // If the clock was set back, what was counted before lies in the future, and the counts of today would be taken for old ones.
            // So it counts as of now.
            let slots = &mut self.spans[span as usize];
            while slots.back().is_some_and(|(slot, _)| *slot > now)
                && let Some((_, later)) = slots.pop_back()
            {
                count += later;
            }
            self.add_to(span, now, count);
        }
    }

    fn add_to(&mut self, span: Span, slot: i64, count: Count) {
        let slots = &mut self.spans[span as usize];
        match slots.binary_search_by_key(&slot, |(slot, _)| *slot) {
            Ok(at) => slots[at].1 += count,
            Err(at) => slots.insert(at, (slot, count)),
        }
        let kept = match span {
            Span::Day => HOURS_KEPT,
            Span::Minute | Span::Hour => span.slots(),
        };
        let newest = slots.back().map_or(slot, |(slot, _)| *slot);
        while slots
            .front()
            .is_some_and(|(slot, _)| *slot <= newest - kept)
        {
            slots.pop_front();
        }
    }

    /// The sum of a span that ends at `now_ms`.
    pub(crate) fn within(&self, span: Span, now_ms: i64) -> Count {
        let newest = span.slot(now_ms);
        self.between(span, newest - span.slots() + 1, newest + 1)
    }

    /// The sum of the one-hour slots from `from` to `to` hours ago: `hours_ago(now, 1, 0)` is the current one.
    pub(crate) fn hours_ago(&self, now_ms: i64, from: i64, to: i64) -> Count {
        let newest = Span::Day.slot(now_ms) + 1;
        self.between(Span::Day, newest - from, newest - to)
    }

    fn between(&self, span: Span, from: i64, to: i64) -> Count {
        let mut sum = Count::default();
        for (slot, count) in &self.spans[span as usize] {
            if (from..to).contains(slot) {
                sum += *count;
            }
        }
        sum
    }

    /// The slots of each span that were not over at a time. A copy of the history from that time lacks only these.
    pub(crate) fn since(&self, ms: i64) -> [Vec<(i64, Count)>; 3] {
        Span::ALL.map(|span| {
            let slots = self.spans[span as usize].iter();
            let newer = slots.filter(|(slot, _)| *slot >= span.slot(ms));
            newer.copied().collect()
        })
    }

    /// Takes over the newer slots; they replace those of the same time.
    pub(crate) fn replace(&mut self, newer: &[Vec<(i64, Count)>; 3]) {
        for (span, newer) in Span::ALL.into_iter().zip(newer) {
            if let Some((newest, _)) = newer.last() {
                // Later ones are from before the clock was set back.
                self.spans[span as usize].retain(|(known, _)| known <= newest);
            }
            for (slot, count) in newer {
                self.spans[span as usize].retain(|(known, _)| known != slot);
                self.add_to(span, *slot, *count);
            }
        }
    }

    /// Adds the counts of other slots to those of the same time.
    pub(crate) fn merge(&mut self, more: &[Vec<(i64, Count)>; 3]) {
        for (span, more) in Span::ALL.into_iter().zip(more) {
            for (slot, count) in more {
                self.add_to(span, *slot, *count);
            }
        }
    }

    /// Whether all counts are so old that they are not kept.
    pub(crate) fn is_over(&self, now_ms: i64) -> bool {
        let oldest = Span::Day.slot(now_ms) - HOURS_KEPT;
        let hours = &self.spans[Span::Day as usize];
        hours.back().is_none_or(|(slot, _)| *slot <= oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(messages: u64) -> Count {
        Count {
            messages,
            bytes: 10 * messages,
            calls: 1,
        }
    }

    #[test]
    fn each_span_forgets_what_lies_before_it() {
        let mut history = History::default();
        let start = 1000 * HOUR_MS;
        for hour in 0..100 {
            history.add(start + hour * HOUR_MS, one(1));
        }
        let now = start + 99 * HOUR_MS + 5_000;
        history.add(now, one(5));
        let sums = |at| Span::ALL.map(|span| history.within(span, at).messages);
        assert_eq!(sums(now), [6, 6, 29]);
        assert_eq!(sums(now + 60_000), [0, 6, 29]);
        assert_eq!(sums(now + 3 * HOUR_MS), [0, 0, 26]);
        assert_eq!(
            history.within(Span::Hour, now),
            Count {
                messages: 6,
                bytes: 60,
                calls: 2
            }
        );
        assert_eq!(history.hours_ago(now, 48, 24).messages, 24);
        assert_eq!(history.spans[Span::Day as usize].len(), 49);
        assert!((Span::Minute.seconds(now) - 55.0).abs() < 0.01);
        assert!(!history.is_over(now) && history.is_over(now + 50 * HOUR_MS));
    }

    /// A clock that ran ahead is corrected: what is counted from then on counts at once, here and where the counts are told.
    #[test]
    fn counts_go_on_after_the_clock_was_set_back() {
        let (mut ours, mut told) = (History::default(), History::default());
        let (ahead, now) = (1000 * HOUR_MS, 900 * HOUR_MS);
        ours.add(ahead, one(3));
        told.replace(&ours.since(0));
        for second in 0..120 {
            ours.add(now + second * 1000, one(1));
        }
        let end = now + 119_000;
        told.replace(&ours.since(now));
        for history in [&ours, &told] {
            assert_eq!(history.within(Span::Minute, end).messages, 60);
            assert_eq!(history.within(Span::Day, end).messages, 123);
        }
    }

    #[test]
    fn who_asks_now_and_then_knows_the_same() {
        let (mut theirs, mut ours) = (History::default(), History::default());
        let (mut asked, mut now) = (0, 1_000_000);
        for step in 0..500_i64 {
            now += step * 777 % 90_000;
            theirs.add(now, one(1));
            if step % 7 == 0 {
                ours.replace(&theirs.since(asked));
                asked = now;
            }
        }
        ours.replace(&theirs.since(asked));
        for span in Span::ALL {
            assert_eq!(ours.within(span, now), theirs.within(span, now));
        }
    }
}
