//! The metrics of POP.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_server::Page;

use crate::features::messaging::pop::Pops;

pub(super) fn write_pop(page: &mut Page, pops: &Pops) {
    let counts = &pops.counts;
    let help = "Messages below the POP cursors that are not acknowledged; 0 on followers.";
    page.gauge(
        "raftmq_pop_open_messages",
        help,
        &[],
        counts.open.load(Relaxed),
    );
    let help = "POP and notification long polls that are waiting on this member.";
    page.gauge(
        "raftmq_pop_long_polls",
        help,
        &[],
        counts.held.load(Relaxed),
    );
    for (name, help, count) in [
        (
            "raftmq_pop_redelivered_total",
            "Popped messages that had been delivered before.",
            &counts.redelivered,
        ),
        (
            "raftmq_pop_dead_letters_total",
            "Popped messages that moved to a dead-letter topic.",
            &counts.dead_letters,
        ),
        (
            "raftmq_pop_trimmed_total",
            "Unacknowledged messages that retention deleted.",
            &counts.trimmed,
        ),
        (
            "raftmq_pop_throttled_total",
            "Pops that got no new messages because too many were unacknowledged.",
            &counts.throttled,
        ),
        (
            "raftmq_pop_rounds_total",
            "Times that a POP subscription was processed; constant while all are idle.",
            &counts.rounds,
        ),
    ] {
        page.counter(name, help, &[], count.load(Relaxed));
    }
}
