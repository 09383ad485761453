//! Counters and histograms, which every member exports.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_proto::message::name;
use raftmq_server::Page;

use super::{OVERFLOW, consumption, flag, labels_of, stored_topic};
use crate::base::latencies::{CREATION_BOUNDS_MS, Latencies, RPC_BOUNDS_MS};
use crate::features::cluster::stats::rocketmq::{
    COMMIT_BOUNDS_S, DELAY_BOUNDS_S, RocketMqCounters, SIZE_BOUNDS,
};

pub(super) fn write_traffic(page: &mut Page, counts: &RocketMqCounters) {
    for (key, incoming) in counts.incoming.all() {
        let labels = labels_of(&key, |(topic, kind)| {
            vec![
                ("is_system", flag(name::is_system_topic(topic))),
                ("message_type", *kind),
                ("topic", &**topic),
            ]
        });
        let traffic = &incoming.traffic;
        let (messages, bytes) = (traffic.messages.load(Relaxed), traffic.bytes.load(Relaxed));
        let help = "Messages that this member accepted as the leader.";
        page.counter("rocketmq_messages_in_total", help, &labels, messages);
        let help = "Stored bytes of the accepted messages.";
        page.counter("rocketmq_throughput_in_total", help, &labels, bytes);
        let help = "Stored bytes per message; a batch counts once.";
        let sizes = incoming.sizes.distribution(SIZE_BOUNDS);
        page.decimal_histogram("rocketmq_message_size", help, &labels, &sizes);
    }
    for (key, traffic) in counts.outgoing.all() {
        let labels = labels_of(&key, |((group, topic), is_retry)| {
            let mut labels = consumption(group, topic);
            labels.extend(is_retry.map(|is_retry| ("is_retry", flag(is_retry))));
            labels
        });
        let (messages, bytes) = (traffic.messages.load(Relaxed), traffic.bytes.load(Relaxed));
        let help = "Messages that this member read for consumers.";
        page.counter("rocketmq_messages_out_total", help, &labels, messages);
        let help = "Bytes of the messages that this member read for consumers.";
        page.counter("rocketmq_throughput_out_total", help, &labels, bytes);
    }
}

pub(super) fn write_dead_letters(page: &mut Page, counts: &RocketMqCounters) {
    for (key, count) in counts.dead_letters.all() {
        let labels = labels_of(&key, |(group, topic)| consumption(group, topic));
        let name = "rocketmq_send_to_dlq_messages_total";
        let help = "Messages that became dead letters.";
        page.counter(name, help, &labels, count.load(Relaxed));
    }
}

pub(super) fn write_transactions(page: &mut Page, counts: &RocketMqCounters) {
    for (key, ages) in counts.commits.all() {
        let labels = labels_of(&key, |topic| vec![("topic", &**topic)]);
        let ages = ages.distribution(COMMIT_BOUNDS_S);
        let help = "Committed transactions.";
        page.counter("rocketmq_commit_messages_total", help, &labels, ages.count);
        let name = "rocketmq_finish_message_latency_milliseconds";
        let help = "Age of transactions at their commit: in seconds, as in RocketMQ.";
        page.decimal_histogram(name, help, &labels, &ages);
    }
    for (key, count) in counts.rollbacks.all() {
        let labels = labels_of(&key, |topic| vec![("topic", &**topic)]);
        let name = "rocketmq_rollback_messages_total";
        let help = "Transactions that were rolled back.";
        page.counter(name, help, &labels, count.load(Relaxed));
    }
}

pub(super) fn write_timers(page: &mut Page, counts: &RocketMqCounters) {
    for (key, delays) in counts.timers_set.all() {
        let labels = labels_of(&key, |topic| stored_topic(topic));
        let delays = delays.distribution(DELAY_BOUNDS_S);
        let help = "Accepted messages with a delivery time.";
        page.counter("rocketmq_timer_enqueue_total", help, &labels, delays.count);
        let name = "rocketmq_delay_message_latency_seconds";
        let help = "Requested delay of messages with a delivery time.";
        page.decimal_histogram(name, help, &labels, &delays);
    }
    for (key, count) in counts.timers_fired.all() {
        let labels = labels_of(&key, |topic| stored_topic(topic));
        let name = "rocketmq_timer_dequeue_total";
        let help = "Messages that reached their topic at their delivery time.";
        page.counter(name, help, &labels, count.load(Relaxed));
    }
}

pub(super) fn write_rpcs(page: &mut Page, latencies: &Latencies) {
    for (key, times) in latencies.rpcs.all() {
        let code = |name: Option<&str>| name.unwrap_or("other").to_ascii_lowercase();
        let request = code(key.and_then(|rpc| rpc.request));
        let response = code(key.and_then(|rpc| rpc.response));
        let labels = match key {
            Some(rpc) => vec![
                ("is_long_polling", flag(rpc.is_long_poll)),
                ("protocol_type", "remoting"),
                ("request_code", request.as_str()),
                ("response_code", response.as_str()),
                ("result", if rpc.is_oneway { "oneway" } else { "success" }),
            ],
            None => vec![OVERFLOW],
        };
        let help = "Latency of the requests of this member's clients, including forwarding.";
        let times = times.distribution(RPC_BOUNDS_MS);
        page.decimal_histogram("rocketmq_rpc_latency_milliseconds", help, &labels, &times);
    }
}

pub(super) fn write_creations(page: &mut Page, latencies: &Latencies) {
    let status = |succeeded: bool| {
        let status = if succeeded { "success" } else { "failure" };
        ("invocation_status", status)
    };
    for (key, times) in latencies.topic_creations.all() {
        let labels = labels_of(&key, |(succeeded, is_system)| {
            vec![status(*succeeded), ("is_system", flag(*is_system))]
        });
        let name = "rocketmq_topic_create_execution_time_milliseconds";
        let help = "Latency of requests that create or update topics.";
        page.decimal_histogram(name, help, &labels, &times.distribution(CREATION_BOUNDS_MS));
    }
    for (key, times) in latencies.group_creations.all() {
        let labels = labels_of(&key, |succeeded| vec![status(*succeeded)]);
        let name = "rocketmq_consumer_group_create_execution_time_milliseconds";
        let help = "Latency of requests that create or update consumer groups.";
        page.decimal_histogram(name, help, &labels, &times.distribution(CREATION_BOUNDS_MS));
    }
}
