//! The metrics of POP.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_server::Page;

use crate::features::messaging::pop::Pops;

pub(super) fn write_pop(page: &mut Page, pops: &Pops) {
    let counts = &pops.counts;
    metrics! { page, &[];
        gauge "raftmq_pop_open_messages" = counts.open.load(Relaxed),
            "Messages below the POP cursors that are not acknowledged; 0 on followers.";
        gauge "raftmq_pop_long_polls" = counts.held.load(Relaxed),
            "POP and notification long polls that are waiting on this member.";
        counter "raftmq_pop_redelivered_total" = counts.redelivered.load(Relaxed),
            "Popped messages that had been delivered before.";
        counter "raftmq_pop_dead_letters_total" = counts.dead_letters.load(Relaxed),
            "Popped messages that moved to a dead-letter topic.";
        counter "raftmq_pop_trimmed_total" = counts.trimmed.load(Relaxed),
            "Unacknowledged messages that retention deleted.";
        counter "raftmq_pop_throttled_total" = counts.throttled.load(Relaxed),
            "Pops that got no new messages because too many were unacknowledged.";
        counter "raftmq_pop_rounds_total" = counts.rounds.load(Relaxed),
            "Times that a POP subscription was processed; constant while all are idle.";
    }
}
