//! Judges messages that come later than they are sent. One function for each promise:
//!
//! | promise | function |
//! |---|---|
//! | what was acknowledged comes, at least once | [`missing`] |
//! | nothing comes before it is due | [`early`] |
//! | the broker delivers nothing twice | [`twice`] |
//! | nothing comes while its half message is open | [`open`] |
//! | nothing comes after an acknowledged rollback or recall | [`taken_back`] |
//! | a transaction without commit or rollback is given up, and not before its producers were asked as often as is set | [`given_up_early`], [`missing`] |
//! | nothing comes that was refused, never sent, or sent elsewhere | [`unknown`] |
//!
//! Each request is made once, so every message stands once at most, whatever became of the answer.

use std::collections::HashMap;
use std::time::Duration;

use super::story::{Arrival, Call, End, Id, Story};
use super::{CHECK_INTERVAL, CHECKS_MAX, TRANSACTIONS};
use crate::clock::Nanos;
use crate::history::Key;
use crate::later::GIVEN_UP_TOPIC;

/// A time is told in whole milliseconds, and the wall clock is corrected now and then.
const TOLERANCE: Duration = Duration::from_millis(10);

/// From when to when.
pub type Span = (Nanos, Nanos);

/// A story in which arrivals and ends are found by their keys.
pub struct Index<'a> {
    story: &'a Story,
    arrivals: HashMap<Id, Vec<&'a Arrival>>,
    ends: HashMap<Key, Vec<&'a End>>,
    /// When each half message was sent.
    begun: HashMap<Key, Nanos>,
}

impl<'a> Index<'a> {
    /// Sorts a story by keys.
    pub fn new(story: &'a Story) -> Index<'a> {
        let (mut arrivals, mut ends) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
        for arrival in &story.arrivals {
            if let Ok(key) = arrival.key {
                let tries = arrival.tries;
                arrivals.entry(Id { key, tries }).or_default().push(arrival);
            }
        }
        for end in &story.ends {
            ends.entry(end.key).or_default().push(end);
        }
        let begun = story.transactions.iter();
        Index {
            begun: begun.map(|one| (one.key, one.half.called)).collect(),
            story,
            arrivals,
            ends,
        }
    }

    fn arrivals(&self, id: Id) -> &[&'a Arrival] {
        self.arrivals.get(&id).map_or(&[], Vec::as_slice)
    }

    /// The message of a transaction in `topic`: its own topic, or the one of transactions that were given up.
    fn of_transaction(&self, key: Key, topic: &str) -> Option<&'a Arrival> {
        let arrivals = self.arrivals(Id { key, tries: 0 }).iter();
        arrivals.copied().find(|arrival| arrival.topic == topic)
    }

    /// The places of a message, without the copy of a transaction that was given up before its end.
    fn deliveries(&self, id: Id) -> Vec<&'a Arrival> {
        let mut arrivals = self.arrivals(id).to_vec();
        let copy = arrivals.iter().position(|one| one.topic == GIVEN_UP_TOPIC);
        if let Some(copy) = copy.filter(|_| self.may_have_ended_late(id.key)) {
            arrivals.remove(copy);
        }
        arrivals
    }

    /// False if an end was acknowledged before the transaction can have been given up.
    fn may_have_ended_late(&self, key: Key) -> bool {
        let mut ends = self.ends(key, true).chain(self.ends(key, false));
        let is_early = |end: &Call| {
            let is_soon = |half: &Nanos| end.answered.since(*half) < CHECK_INTERVAL * CHECKS_MAX;
            end.is_done() && self.begun.get(&key).is_some_and(is_soon)
        };
        // When group time jumps, a transaction may exceed `fileReservedTime` at once.
        self.story.trims || !ends.any(is_early)
    }

    fn ends(&self, key: Key, commits: bool) -> impl Iterator<Item = &'a Call> {
        let ends = self.ends.get(&key).into_iter().flatten();
        let ends = ends.filter(move |end| end.commits == commits);
        ends.map(|end| &end.call)
    }
}

/// Everything that is wrong. `clocks_off`: when group time was allowed to be wrong.
pub fn check(story: &Story, clocks_off: &[Span]) -> Vec<String> {
    let index = Index::new(story);
    let missing = missing(&index);
    let mut findings: Vec<String> = story.complaints.clone();
    // A message that was trimmed unread cannot be told from a missing one.
    if missing.len() > story.skipped {
        findings.extend(missing);
    }
    findings.extend(early(&index, clocks_off));
    findings.extend(twice(&index));
    findings.extend(open(&index));
    findings.extend(taken_back(&index));
    findings.extend(given_up_early(&index, clocks_off));
    findings.extend(unknown(&index));
    findings
}

/// Whether one of the spans has a moment in common with another one.
fn overlaps(spans: &[Span], (from, to): Span) -> bool {
    spans
        .iter()
        .any(|(begin, end)| *begin <= to && from <= *end)
}

/// Messages that were acknowledged and have not come to any consumer.
pub fn missing(index: &Index<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for delayed in &index.story.delayed {
        let recalled = delayed.recall.as_ref();
        let has_to_come = recalled.is_none_or(Call::is_refused);
        if delayed.call.is_done() && has_to_come && index.arrivals(delayed.id).is_empty() {
            let recall = recalled
                .map(|recall| format!("; the answer to its recall was {:?}", recall.answer));
            found.push(format!(
                "missing: {} was acknowledged and is not in {}{}",
                delayed.id,
                delayed.topic,
                recall.unwrap_or_default()
            ));
        }
    }
    for transaction in &index.story.transactions {
        let key = transaction.key;
        let committed = index.ends(key, true).find(|call| call.is_done());
        let detail = match committed {
            Some(_) if index.of_transaction(key, TRANSACTIONS).is_none() => {
                format!("missing: the commit of {key} was acknowledged, and it does not come")
            }
            Some(_) => continue,
            None => {
                let ended = index.ends(key, false).next().is_some();
                let came = !index.arrivals(Id { key, tries: 0 }).is_empty();
                if !transaction.half.is_done() || ended || came {
                    continue;
                }
                format!("missing: {key} was neither rolled back nor delivered nor given up")
            }
        };
        found.push(detail);
    }
    found
}

/// Messages that came before they were due, unless group time was wrong meanwhile.
pub fn early(index: &Index<'_>, clocks_off: &[Span]) -> Vec<String> {
    let of_delayed = index.story.delayed.iter().flat_map(|delayed| {
        let arrivals = index.arrivals(delayed.id).iter();
        arrivals.map(|arrival| (delayed.call.called, delayed.delay, *arrival))
    });
    let of_transactions = index.story.transactions.iter().filter_map(|transaction| {
        let key = transaction.key;
        let committed = index.ends(key, true).map(|call| call.called).min()?;
        let arrival = index.of_transaction(key, TRANSACTIONS)?;
        Some((committed, transaction.delay, arrival))
    });
    let mut found = Vec::new();
    for (from, delay, arrival) in of_delayed.chain(of_transactions) {
        let after = arrival.seen.since(from);
        if after + TOLERANCE < delay && !overlaps(clocks_off, (from, arrival.seen)) {
            found.push(format!(
                "early: {} came after {after:?}, where {delay:?} were asked for",
                place(arrival)
            ));
        }
    }
    found
}

/// Messages that stand in more than one place.
pub fn twice(index: &Index<'_>) -> Vec<String> {
    let repeated = index.arrivals.iter().filter(|(_, places)| places.len() > 1);
    // A late commit delivers a message that has a given-up copy, but nothing else may repeat.
    let is_late_commit =
        |id: Id| matches!(index.deliveries(id)[..], [only] if only.topic == TRANSACTIONS);
    let several = repeated
        .filter(|(id, _)| !is_late_commit(**id))
        .map(|(_, places)| places);
    let places = several.map(|arrivals| arrivals.iter().map(|one| place(one)).collect::<Vec<_>>());
    places
        .map(|places| format!("twice: {}", places.join(" and ")))
        .collect()
}

/// Messages of transactions that came before any producer began to commit them.
pub fn open(index: &Index<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for transaction in &index.story.transactions {
        let key = transaction.key;
        let Some(arrival) = index.of_transaction(key, TRANSACTIONS) else {
            continue;
        };
        let committed = index.ends(key, true).map(|call| call.called).min();
        if committed.is_none_or(|committed| arrival.seen < committed) {
            found.push(format!(
                "open: {} came before it was committed",
                place(arrival)
            ));
        }
    }
    found
}

/// Messages that came although their rollback or recall was acknowledged.
pub fn taken_back(index: &Index<'_>) -> Vec<String> {
    let rolled_back = index.story.ends.iter();
    let rolled_back = rolled_back.filter(|end| !end.commits && end.call.is_done());
    let rolled_back = rolled_back.map(|end| Id {
        key: end.key,
        tries: 0,
    });
    let recalled = index.story.delayed.iter().filter_map(|delayed| {
        let recall = delayed.recall.as_ref()?;
        recall.is_done().then_some(delayed.id)
    });
    let arrivals = rolled_back
        .chain(recalled)
        .flat_map(|id| index.deliveries(id));
    arrivals
        .map(|arrival| format!("taken back: {} came all the same", place(arrival)))
        .collect()
}

/// Transactions that were given up before the broker can have asked their producers as often as is set.
pub fn given_up_early(index: &Index<'_>, clocks_off: &[Span]) -> Vec<String> {
    let least = CHECK_INTERVAL * CHECKS_MAX;
    let mut found = Vec::new();
    for transaction in &index.story.transactions {
        let arrival = index.of_transaction(transaction.key, GIVEN_UP_TOPIC);
        // When group time jumps, a transaction may exceed `fileReservedTime` at once.
        let arrival = arrival.filter(|arrival| {
            !(index.story.trims && overlaps(clocks_off, (transaction.half.called, arrival.seen)))
        });
        let after = arrival.map(|arrival| arrival.seen.since(transaction.half.called));
        if let Some(after) = after.filter(|after| *after + TOLERANCE < least) {
            found.push(format!(
                "given up early: {} after {after:?}, where {CHECKS_MAX} check-backs take {least:?}",
                transaction.key
            ));
        }
    }
    found
}

/// Messages that came although they were refused or never sent, and those that are damaged or in the wrong topic.
pub fn unknown(index: &Index<'_>) -> Vec<String> {
    let mut sent: HashMap<Id, (&Call, &str)> = HashMap::new();
    for delayed in &index.story.delayed {
        sent.insert(delayed.id, (&delayed.call, &delayed.topic));
    }
    for transaction in &index.story.transactions {
        let id = Id {
            key: transaction.key,
            tries: 0,
        };
        sent.insert(id, (&transaction.half, TRANSACTIONS));
    }
    let wrong = |arrival: &Arrival| {
        let Ok(key) = arrival.key else {
            // The liveness checks have transactions of their own, which a clock jump may expire.
            let is_foreign = index.story.trims && arrival.topic == GIVEN_UP_TOPIC;
            return (!is_foreign).then(|| "it was not sent".to_owned());
        };
        let tries = arrival.tries;
        let Some((call, topic)) = sent.get(&Id { key, tries }) else {
            return Some("it was not sent".to_owned());
        };
        let given_up = *topic == TRANSACTIONS && arrival.topic == GIVEN_UP_TOPIC;
        if call.is_refused() {
            Some(format!("the answer was {:?}", call.answer))
        } else if arrival.topic != *topic && !given_up {
            Some(format!("it belongs to {topic}"))
        } else {
            (!arrival.intact).then(|| "its body is damaged".to_owned())
        }
    };
    let arrivals = index.story.arrivals.iter();
    let wrong = arrivals.filter_map(|arrival| Some((arrival, wrong(arrival)?)));
    wrong
        .map(|(arrival, why)| format!("unknown: {}: {why}", place(arrival)))
        .collect()
}

fn place(arrival: &Arrival) -> String {
    let Arrival {
        topic,
        queue,
        offset,
        tries,
        ..
    } = arrival;
    let name = match arrival.key {
        Ok(key) => Id { key, tries: *tries }.to_string(),
        Err(ref text) => format!("'{text}'"),
    };
    format!("{name} in {topic} queue {queue} at offset {offset}")
}

#[cfg(test)]
mod tests;
