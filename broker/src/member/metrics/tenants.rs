//! The metrics of quotas, retention by topic, and traces.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use raftmq_proto::quota::RATE_FIELDS;
use raftmq_server::Page;

use crate::features::messaging::expiry::Expiry;
use crate::features::messaging::quota::Quotas;
use crate::features::messaging::traces::Traces;

pub(super) fn write_quotas(page: &mut Page, quotas: &Quotas) {
    for quota in quotas.statuses() {
        let subject = ("subject", &*quota.subject);
        for (name, rate) in RATE_FIELDS.into_iter().zip(quota.rates.all()) {
            if let Some(rate) = rate {
                page.gauge(
                    "raftmq_quota_limit",
                    "A quota's rate per second.",
                    &[subject, ("rate", name)],
                    rate,
                );
            }
        }
        for (name, help, count) in [
            (
                "raftmq_quota_delayed_sends_total",
                "Sends that a quota has delayed.",
                quota.delayed_sends,
            ),
            (
                "raftmq_quota_rejected_sends_total",
                "Sends that a quota has rejected.",
                quota.rejected_sends,
            ),
            (
                "raftmq_quota_delayed_receives_total",
                "Times that a quota has delayed a pull or pop.",
                quota.delayed_receives,
            ),
        ] {
            page.counter(name, help, &[subject], count);
        }
    }
}

pub(super) fn write_expiry(page: &mut Page, expiry: &Expiry) {
    let help = "Messages that reserve.time has removed.";
    page.counter(
        "raftmq_messages_expired_total",
        help,
        &[],
        expiry.expired.load(Relaxed),
    );
    let help = "Messages that purgeTopic has removed.";
    page.counter(
        "raftmq_messages_purged_total",
        help,
        &[],
        expiry.purged.load(Relaxed),
    );
    let mut by_group = BTreeMap::<_, u64>::new();
    for it in expiry.holders.unread(|_| true) {
        *by_group.entry((it.group.clone(), "expired")).or_default() += it.expired;
        *by_group.entry((it.group, "purged")).or_default() += it.purged;
    }
    let help = "Messages that were removed before a consumer group consumed them; from the leader.";
    for ((group, cause), count) in by_group {
        let labels = [("consumer_group", &*group), ("cause", cause)];
        page.counter("raftmq_consumer_removed_unread_total", help, &labels, count);
    }
}

pub(super) fn write_traces(page: &mut Page, Traces { queue, .. }: &Traces) {
    let help = "Trace events that were stored for gRPC clients.";
    page.counter(
        "raftmq_trace_events_total",
        help,
        &[],
        queue.stored.load(Relaxed),
    );
    let help = "Trace events that were dropped.";
    page.counter(
        "raftmq_trace_events_dropped_total",
        help,
        &[],
        queue.dropped.load(Relaxed),
    );
}
