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
                metrics! { page, &[subject, ("rate", name)];
                    gauge "raftmq_quota_limit" = rate, "A quota's rate per second.";
                }
            }
        }
        metrics! { page, &[subject];
            counter "raftmq_quota_delayed_sends_total" = quota.delayed_sends,
                "Sends that a quota has delayed.";
            counter "raftmq_quota_rejected_sends_total" = quota.rejected_sends,
                "Sends that a quota has rejected.";
            counter "raftmq_quota_delayed_receives_total" = quota.delayed_receives,
                "Times that a quota has delayed a pull or pop.";
        }
    }
}

pub(super) fn write_expiry(page: &mut Page, expiry: &Expiry) {
    metrics! { page, &[];
        counter "raftmq_messages_expired_total" = expiry.expired.load(Relaxed),
            "Messages that reserve.time has removed.";
        counter "raftmq_messages_purged_total" = expiry.purged.load(Relaxed),
            "Messages that purgeTopic has removed.";
    }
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
    metrics! { page, &[];
        counter "raftmq_trace_events_total" = queue.stored.load(Relaxed),
            "Trace events that were stored for gRPC clients.";
        counter "raftmq_trace_events_dropped_total" = queue.dropped.load(Relaxed),
            "Trace events that were dropped.";
    }
}
