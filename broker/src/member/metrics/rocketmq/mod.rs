//! RocketMQ 5's metrics, with the names, types, units and labels that 5.5.0 shows to Prometheus.
//!
//! Invariant: the sum over a broker group's members is the group's value. Each member exports what
//! it has counted itself, and only the leader exports gauges of the group's state. The exceptions
//! describe a member's own disk and queue.

mod connections;
mod counters;
mod gauges;
mod pending;

use raftmq_proto::message::name;
use raftmq_server::Page;

use super::checks;
use crate::config::rocketmq_metrics::Part;
use crate::dispatch::Dispatch;

type Labels<'a> = Vec<(&'static str, &'a str)>;

/// Marks the series that stands for all beyond the cardinality limit, as in OpenTelemetry.
const OVERFLOW: (&str, &str) = ("otel_metric_overflow", "true");
/// The labels of all metrics of the store.
const STORAGE: [(&str, &str); 2] = [("storage_medium", "disk"), ("storage_type", "local")];

/// Writes nothing unless the metrics are configured. Replaces the page's common labels.
pub(super) fn write(page: &mut Page, dispatch: &Dispatch) {
    let (stats, names) = (&dispatch.cx.stats, &dispatch.cx.names);
    let (Some(counts), Some(latencies)) = (stats.rocketmq(), stats.requests.latencies.get()) else {
        return;
    };
    let config = &counts.config;
    let mut common = vec![
        ("cluster", names.cluster.as_str()),
        ("node_id", names.broker.as_str()),
        ("node_type", "broker"),
        ("otel_scope_name", "broker-meter"),
    ];
    let configured = config.labels.iter();
    common.extend(configured.map(|(name, value)| (name.as_str(), value.as_str())));
    page.set_common(&common);
    if !config.has_units {
        page.set_rename(without_unit);
    }
    let leads = checks::leads(&dispatch.cx.group);
    let state = dispatch.cx.state();
    for part in &config.parts {
        match part {
            Part::Stats => gauges::write_watermark(page, &dispatch.cx.group),
            Part::Requests => {
                counters::write_traffic(page, counts);
                counters::write_creations(page, latencies);
            }
            Part::Connections => {}
            Part::Lag => counters::write_dead_letters(page, counts),
            Part::Transactions => counters::write_transactions(page, counts),
            Part::Remoting => counters::write_rpcs(page, latencies),
            Part::Store => {
                gauges::write_storage(page, &dispatch.cx.group);
                counters::write_timers(page, counts);
            }
        }
    }
    for part in config.parts.iter().filter(|_| leads) {
        match part {
            Part::Stats => gauges::write_metadata(page, dispatch),
            Part::Connections => connections::write(page, dispatch, config.limit),
            Part::Lag => gauges::write_lag(page, dispatch, config.limit),
            Part::Transactions => pending::write_half_messages(page, state, config.limit),
            Part::Store => pending::write_timers(page, &dispatch.cx.group, config.limit),
            Part::Requests | Part::Remoting => {}
        }
    }
}

/// A name as RocketMQ 5.3 has it, whose exporter appends no unit. Two names contain theirs.
fn without_unit(name: &str) -> &str {
    match name.rsplit_once('_') {
        Some((stem, "milliseconds" | "seconds" | "bytes")) if !stem.ends_with("_behind") => stem,
        _ => name,
    }
}

/// The labels of a series; `None` is the key of the overflow series.
fn labels_of<'a, K>(key: &'a Option<K>, labels: impl FnOnce(&'a K) -> Labels<'a>) -> Labels<'a> {
    key.as_ref().map_or_else(|| vec![OVERFLOW], labels)
}

/// The `limit` largest counts, and under `None` the sum of all others.
fn largest<K>(
    counts: impl IntoIterator<Item = (K, u64)>,
    limit: usize,
) -> impl Iterator<Item = (Option<K>, u64)> {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let rest = counts.split_off(counts.len().min(limit));
    let rest = rest.iter().map(|(_, count)| *count).reduce(|a, b| a + b);
    let own = counts.into_iter().map(|(key, count)| (Some(key), count));
    own.chain(rest.map(|sum| (None, sum)))
}

fn flag(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// RocketMQ's metrics know system groups only by their prefix.
fn is_system_group(group: &str) -> bool {
    group.starts_with(name::SYSTEM_GROUP_PREFIX)
}

fn consumption<'a>(group: &'a str, topic: &'a str) -> Labels<'a> {
    let is_system = name::is_system_topic(topic) || is_system_group(group);
    vec![
        ("consumer_group", group),
        ("is_system", flag(is_system)),
        ("topic", topic),
    ]
}

fn stored_topic(topic: &str) -> Labels<'_> {
    vec![STORAGE[0], STORAGE[1], ("topic", topic)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_beyond_the_limit_are_summed() {
        let counts = [("a", 1), ("b", 5), ("c", 2)];
        let limited: Vec<_> = largest(counts, 1).collect();
        assert_eq!(limited, [(Some("b"), 5), (None, 3)]);
        assert_eq!(largest(counts, 3).count(), 3);
    }
}
