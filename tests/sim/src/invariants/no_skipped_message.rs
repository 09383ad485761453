//! No consumer passes a stored message that it is owed.
//!
//! A consumer is not owed a message that precedes the start of a new group, or that an operator had
//! it skip. It may pass one that was removed before it got there, if the broker reports that.

use std::collections::BTreeSet;

use crate::history::Check;
use crate::os::Nanos;
use crate::pulling::CONSUMERS;
use crate::pulling::ledger::{Account, Ledger, Reader};
use crate::pulling::stored::{Message, Stored};
use crate::violation;

/// To be called once all consumers are at the ends of their queues.
pub fn check(ledger: &Ledger, stored: &Stored) -> Check {
    let (seen, counted) = (ledger.passes, ledger.counted_passes.values().sum::<u64>());
    if seen > counted {
        return violation!(
            "no_skipped_message",
            "consumers passed removed messages {seen} times, and {counted} were counted"
        );
    }
    for (reader, account) in &ledger.accounts {
        let (mut longest, mut stale) = (0, BTreeSet::new());
        for queues in stored.deleted.iter().chain([&stored.current]) {
            let messages = queues.get(&reader.queue).map_or(&[][..], Vec::as_slice);
            // A known limit: the broker may not know who has an offset from before a deletion.
            let commits = CONSUMERS[reader.consumer].commits();
            check_queue(
                *reader,
                account,
                messages,
                |offset| stale.contains(&offset) || (!commits && offset < longest),
                ledger,
            )?;
            longest = longest.max(messages.len());
            // A known limit: a member that has missed the deletion serves the old topic's messages.
            let is_stale = |it: &Message| {
                it.removed_at.is_some()
                    && account.last_received.get(&it.number).copied() > it.removed_at
            };
            stale.extend((0..messages.len()).filter(|at| is_stale(&messages[*at])));
        }
    }
    Ok(())
}

fn check_queue(
    reader: Reader,
    account: &Account,
    messages: &[Message],
    is_excused: impl Fn(usize) -> bool,
    ledger: &Ledger,
) -> Check {
    // When the reader first received a later message.
    let mut passed_at = Nanos::MAX;
    for (offset, message) in messages.iter().enumerate().rev() {
        let number = message.number;
        if let Some(time) = account.received.get(&number) {
            passed_at = passed_at.min(*time);
            continue;
        }
        if is_excused(offset) {
            continue;
        }
        let mut waivers = account.waivers.iter();
        let is_waived = waivers.any(|it| (offset as i64) < it.below && number <= it.sent);
        let is_reported = message.is_deleted
            || account
                .passed
                .iter()
                .any(|it| it.contains(&(offset as i64)));
        // A source that takes sends after the cut has delivered them at other offsets, and earlier.
        let is_gone = (message.removed_at).is_some_and(|it| it <= passed_at || ledger.is_cut);
        // The same era has delivered another message here, so it has never committed this one. A
        // takeover has kept it from a member that was cut off.
        let delivered_in = account.eras.get(&(offset as i64));
        let was_overwritten = delivered_in == Some(&message.era);
        // A known limit: a later era has delivered another message here, and has then lost to a
        // takeover by the other region. That region knows only its own fork.
        let kind = CONSUMERS[reader.consumer];
        let has_read_rival = !kind.commits() && delivered_in > Some(&message.era);
        // Another one: it has read from the new primary, and then from the old one again.
        let of_era = messages
            .iter()
            .filter(|it| it.era > 0 && it.era == message.era);
        let came_at = of_era
            .filter_map(|it| account.received.get(&it.number))
            .min();
        let went_back = came_at.is_some() && account.served_at.get(&(offset as i64)) > came_at;
        let is_displaced = ledger.has_forked && (was_overwritten || has_read_rival || went_back);
        // It has read the source's message at this offset, and retention has deleted the group's
        // before it came. The cut went with it, so the broker cannot know that there were two.
        let was_gone_before = delivered_in.is_some()
            && (message.removed_at).is_some_and(|it| Some(it) <= account.left_source);
        if !(is_waived || is_displaced || was_gone_before || (is_gone && is_reported)) {
            return violation!(
                "no_skipped_message",
                "{reader:?} ({kind:?}) has skipped message {number} at offset {offset}"
            );
        }
    }
    Ok(())
}
