//! The settings of the `rocketmq_*` metrics.

use super::items;
use super::values::Values;

/// Labels that the metrics have themselves. Prometheus rejects a scrape that repeats a label.
const RESERVED: &str = "cluster node_id node_type otel_scope_name otel_metric_overflow le topic \
    consumer_group message_type is_system is_retry is_long_polling language version consume_mode \
    protocol_type request_code response_code result invocation_status processor storage_type \
    storage_medium timer_bound_s";

/// A set of metrics that one key turns off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Stats,
    Requests,
    Connections,
    Lag,
    Transactions,
    Remoting,
    Store,
}

const SWITCHES: [(&str, Part); 7] = [
    ("enableStatsMetrics", Part::Stats),
    ("enableRequestMetrics", Part::Requests),
    ("enableConnectionMetrics", Part::Connections),
    ("enableLagAndDlqMetrics", Part::Lag),
    ("enableTransactionMetrics", Part::Transactions),
    ("enableRemotingMetrics", Part::Remoting),
    ("enableMessageStoreMetrics", Part::Store),
];

/// Which of RocketMQ's metrics a member exports, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RocketMqMetrics {
    pub(crate) parts: Vec<Part>,
    /// `metricsLabel`: valid and distinct names, with their values.
    pub(crate) labels: Vec<(String, String)>,
    /// `metricsOtelCardinalityLimit`: most series of one metric, apart from the overflow series.
    pub(crate) limit: usize,
    /// `metricsUnitSuffix`: whether names end with their unit.
    pub(crate) has_units: bool,
}

/// `None` unless the config names the exporter, which is off by default in RocketMQ.
pub(super) fn read(values: &mut Values) -> Option<RocketMqMetrics> {
    if !values.is_given("metricsExporterType") {
        return None;
    }
    let enabled = SWITCHES.into_iter().filter(|(key, _)| values.flag(key));
    Some(RocketMqMetrics {
        parts: enabled.map(|(_, part)| part).collect(),
        labels: labels(values),
        limit: values.count("metricsOtelCardinalityLimit", 1, 1_000_000),
        has_units: values.flag("metricsUnitSuffix"),
    })
}

fn labels(values: &mut Values) -> Vec<(String, String)> {
    let text = values.text("metricsLabel").to_owned();
    let mut labels: Vec<(String, String)> = Vec::new();
    for item in items(&text, ',') {
        match label(item) {
            Ok(label) => {
                labels.retain(|(name, _)| *name != label.0);
                labels.push(label);
            }
            Err(why) => values.warnings.push(format!(
                "configuration key metricsLabel: '{item}' is ignored, because {why}"
            )),
        }
    }
    labels
}

fn label(item: &str) -> Result<(String, String), &'static str> {
    let (name, value) = item
        .split_once(':')
        .ok_or("it does not have the form NAME:VALUE")?;
    // OpenTelemetry turns names such as service.name into Prometheus' form, too.
    let name = name
        .trim()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        return Err("its name does not start with a letter");
    }
    if RESERVED.split(' ').any(|reserved| reserved == name) {
        return Err("the metrics have a label of that name already");
    }
    Ok((name, value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::checked::{self, Environment};

    fn config(text: &str) -> (Option<RocketMqMetrics>, Vec<String>) {
        let text = format!("storePathRootDir=/nonexistent\n{text}");
        let config = checked::read(text.as_bytes(), &[], &Environment::default()).unwrap();
        let mut warnings = config.values.warnings.clone();
        warnings.retain(|warning| warning.contains("metricsLabel"));
        (config.node.metrics.and_then(|it| it.rocketmq), warnings)
    }

    #[test]
    fn only_a_config_that_names_the_exporter_has_them() {
        for text in [
            "",
            "metricsPromExporterPort=5000",
            "metricsExporterType=DISABLE",
        ] {
            assert_eq!(config(text).0, None, "{text}");
        }
        let text = "metricsExporterType = prom\r\nenableRemotingMetrics=false\r\n";
        let metrics = config(text).0.unwrap();
        assert_eq!((metrics.limit, metrics.parts.len()), (50_000, 6));
        assert!(!metrics.parts.contains(&Part::Remoting));
    }

    #[test]
    fn a_label_that_would_break_the_scrape_is_reported() {
        let labels = "a:0, service.name : mq ,,a:1,bare,topic:x,__name__:x,9:x,:x";
        let (metrics, warnings) = config(&format!("metricsExporterType=2\nmetricsLabel={labels}"));
        let expected = [("service_name", "mq"), ("a", "1")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(metrics.unwrap().labels, expected);
        assert_eq!(warnings.len(), 5, "{warnings:?}");
        assert!(warnings[0].contains("'bare'") && warnings[0].contains("NAME:VALUE"));
    }
}
