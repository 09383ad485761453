//! The metrics of lite topics. Only a leader that has a parent exports them.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;

use raftmq_lite::Counts;
use raftmq_server::Page;

use super::top::{NAMES_TOLD, OTHERS};
use crate::features::messaging::lite::Lites;

pub(super) fn write_lite(page: &mut Page, lites: &Lites) {
    let statuses = lites.statuses();
    if statuses.is_empty() {
        return;
    }
    let parents = statuses.iter().map(|(name, it)| (&**name, it.counts));
    for (topic, counts) in largest(parents.collect(), |it| it.lite_topics, OTHERS) {
        metrics! { page, &[("topic", topic)];
            gauge "raftmq_lite_topics" = counts.lite_topics,
                "Lite topics, by parent: the 50 largest, and all others together.";
        }
    }
    let groups = statuses.iter().flat_map(|(topic, status)| {
        let groups = status.groups.iter();
        groups.map(move |(group, counts)| ((&**group, &**topic), *counts))
    });
    for ((group, topic), counts) in largest(groups.collect(), |it| it.lag, (OTHERS, OTHERS)) {
        write_group(page, &[("consumer_group", group), ("topic", topic)], counts);
    }
    let faulty = statuses.iter().filter(|it| it.1.fault.is_some()).count();
    metrics! { page, &[];
        gauge "raftmq_lite_failing_parents" = faulty,
            "Parent topics whose new messages do not reach their lite topics.";
        gauge "raftmq_lite_topics_limit" = lites.cx.config.lite.topics_max,
            "Maximum number of lite topics across all parent topics.";
        gauge "raftmq_lite_subscriptions_limit" = lites.cx.config.lite.subscriptions_max,
            "maxLiteSubscriptionCount.";
        counter "raftmq_lite_expired_total" = lites.shared.expired.load(Relaxed),
            "Lite topics that have expired.";
        counter "raftmq_lite_skipped_total" = lites.shared.skipped.load(Relaxed),
            "Messages that were removed before a subscribed group consumed them.";
        counter "raftmq_lite_redelivered_total" = lites.shared.redelivered.load(Relaxed),
            "Redelivered messages of lite topics.";
        counter "raftmq_lite_dead_letters_total" = lites.shared.dead_letters.load(Relaxed),
            "Messages of lite topics that moved to a dead-letter topic.";
    }
}

fn write_group(page: &mut Page, labels: &[(&str, &str)], counts: Counts) {
    metrics! { page, labels;
        gauge "raftmq_lite_lag_messages" = counts.lag,
            "Unconsumed messages in a group's active lite topics: the 50 largest, and all others.";
        gauge "raftmq_lite_clients" = counts.clients, "Clients with subscriptions to lite topics.";
        gauge "raftmq_lite_subscriptions" = counts.subscriptions,
            "Client subscriptions to lite topics.";
        gauge "raftmq_lite_active_topics" = counts.active,
            "Subscribed lite topics with unconsumed messages that are in memory.";
        gauge "raftmq_lite_in_flight_topics" = counts.in_flight,
            "Active lite topics that are waiting for an acknowledgement or a retry.";
        gauge "raftmq_lite_overflowing_groups" = counts.overflowing,
            "1 for each group whose active lite topics exceed its share of liteActiveMax.";
    }
}

/// The largest counts, and under `others` the sum of the rest, if there is one.
fn largest<K>(mut all: Vec<(K, Counts)>, size: fn(&Counts) -> u64, others: K) -> Vec<(K, Counts)> {
    all.sort_by_key(|it| Reverse(size(&it.1)));
    if all.len() > NAMES_TOLD {
        let mut rest = Counts::default();
        all.drain(NAMES_TOLD..).for_each(|it| rest += it.1);
        all.push((others, rest));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_beyond_the_limit_are_summed() {
        let counts = |lag| Counts {
            lag,
            ..Counts::default()
        };
        let all = (1..=NAMES_TOLD as u64 + 3).map(|lag| (lag, counts(lag)));
        let shown = largest(all.collect(), |it| it.lag, 0);
        assert_eq!(shown[NAMES_TOLD - 1..], [(4, counts(4)), (0, counts(6))]);
    }
}
