//! The figures of one scrape.

use std::collections::HashMap;

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// The figures of one scrape, by name. A figure may be written several times, with different labels.
#[derive(Debug, Default)]
pub struct Page {
    /// The text of each metric. Samples are encoded at once, as that takes far less memory.
    families: Vec<String>,
    places: HashMap<&'static str, usize>,
    common: Vec<LabelPair>,
    rename: Option<fn(&str) -> &str>,
}

/// The data of a histogram.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Distribution {
    /// Upper bounds, ascending, each with the number of all values that are not above it (cumulative).
    pub buckets: Vec<(f64, u64)>,
    /// Number of all values.
    pub count: u64,
    /// Sum of all values.
    pub sum: f64,
}

/// A type that the value of a figure can have.
pub trait Number {
    /// The value as a float, the type of all values in Prometheus.
    fn to_f64(self) -> f64;
}

macro_rules! numbers {
    ($($type:ty)*) => {
        $(impl Number for $type {
            fn to_f64(self) -> f64 {
                self as f64
            }
        })*
    };
}
numbers!(u32 i32 u64 i64 usize f64);

impl Number for bool {
    fn to_f64(self) -> f64 {
        f64::from(u8::from(self))
    }
}

impl Page {
    /// Sets the labels that all figures written from now on have in addition to their own.
    pub fn set_common(&mut self, labels: &[(&str, &str)]) {
        self.common = pairs(labels).collect();
    }

    /// Changes the names of all metrics that are written from now on.
    pub fn set_rename(&mut self, rename: fn(&str) -> &str) {
        self.rename = Some(rename);
    }

    /// Writes a figure that goes up and down.
    pub fn gauge(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        value: impl Number,
    ) {
        let mut gauge = Gauge::default();
        gauge.set_value(value.to_f64());
        self.add(name, help, MetricType::GAUGE, labels, |metric| {
            metric.set_gauge(gauge);
        });
    }

    /// Writes a figure that only grows for as long as the process lives; its name ends with `_total`.
    pub fn counter(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        value: impl Number,
    ) {
        let mut counter = Counter::default();
        counter.set_value(value.to_f64());
        self.add(name, help, MetricType::COUNTER, labels, |metric| {
            metric.set_counter(counter);
        });
    }

    /// Writes how values are distributed.
    pub fn histogram(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        values: &Distribution,
    ) {
        let bucket = |(bound, count): &(f64, u64)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(*count);
            bucket
        };
        let mut histogram = Histogram::default();
        histogram.set_bucket(values.buckets.iter().map(bucket).collect());
        histogram.set_sample_count(values.count);
        histogram.set_sample_sum(values.sum);
        self.add(name, help, MetricType::HISTOGRAM, labels, |metric| {
            metric.set_histogram(histogram);
        });
    }

    /// As [`histogram`](Self::histogram), with whole bounds written as Java's exporters do:
    /// `le="1.0"`. Before Prometheus 3, a query has to match that spelling.
    pub fn decimal_histogram(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        values: &Distribution,
    ) {
        let start = self.family(name).len();
        self.histogram(name, help, labels, values);
        let family = self.family(name);
        let mut samples = family.split_off(start);
        for (bound, _) in &values.buckets {
            // Quotes within label values are escaped, so this matches only a last label.
            let plain = format!("le=\"{bound}\"}}");
            let decimal = format!("le=\"{bound:?}\"}}");
            samples = samples.replace(&plain, &decimal);
        }
        family.push_str(&samples);
    }

    fn family(&mut self, name: &'static str) -> &mut String {
        let place = *self.places.entry(name).or_insert_with(|| {
            self.families.push(String::new());
            self.families.len() - 1
        });
        &mut self.families[place]
    }

    fn add(
        &mut self,
        name: &'static str,
        help: &str,
        kind: MetricType,
        labels: &[(&str, &str)],
        fill: impl FnOnce(&mut Metric),
    ) {
        let mut metric =
            Metric::from_label(self.common.iter().cloned().chain(pairs(labels)).collect());
        fill(&mut metric);
        let mut family = MetricFamily::default();
        family.set_name(self.rename.map_or(name, |it| it(name)).to_owned());
        family.set_field_type(kind);
        family.mut_metric().push(metric);
        let text = self.family(name);
        let is_first = text.is_empty();
        if is_first {
            family.set_help(help.to_owned());
        }
        match TextEncoder::new().encode_to_string(&[family]) {
            Ok(encoded) => {
                let lines = encoded.split_inclusive('\n');
                text.extend(lines.filter(|line| is_first || !line.starts_with('#')));
            }
            // This is a bug in this process: the page still has all other metrics.
            Err(error) => tracing::error!(name, %error, "cannot encode a metric"),
        }
    }

    /// The page in Prometheus' text format 0.0.4.
    pub fn into_text(self) -> Vec<u8> {
        self.families.concat().into_bytes()
    }
}

fn pairs<'a>(labels: &'a [(&'a str, &'a str)]) -> impl Iterator<Item = LabelPair> + 'a {
    labels.iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_one_name_stand_together_and_names_of_users_stay_text() {
        let mut page = Page::default();
        for group in ["a", "b\"\n# TYPE x counter"] {
            page.set_common(&[("group", group)]);
            page.counter("raftmq_x_total", "Of x.", &[], 7_u64);
            page.gauge("raftmq_y", "Of y.", &[("kind", "z")], true);
        }
        let times = Distribution {
            buckets: vec![(0.5, 1), (1.0, 3)],
            count: 4,
            sum: 9.5,
        };
        page.set_common(&[]);
        page.histogram("raftmq_z_seconds", "Of z.", &[], &times);
        let expected = r#"# HELP raftmq_x_total Of x.
# TYPE raftmq_x_total counter
raftmq_x_total{group="a"} 7
raftmq_x_total{group="b\"\n# TYPE x counter"} 7
# HELP raftmq_y Of y.
# TYPE raftmq_y gauge
raftmq_y{group="a",kind="z"} 1
raftmq_y{group="b\"\n# TYPE x counter",kind="z"} 1
# HELP raftmq_z_seconds Of z.
# TYPE raftmq_z_seconds histogram
raftmq_z_seconds_bucket{le="0.5"} 1
raftmq_z_seconds_bucket{le="1"} 3
raftmq_z_seconds_bucket{le="+Inf"} 4
raftmq_z_seconds_sum 9.5
raftmq_z_seconds_count 4
"#;
        assert_eq!(String::from_utf8(page.into_text()).unwrap(), expected);
    }

    #[test]
    fn decimal_bounds_leave_other_labels_alone() {
        let mut page = Page::default();
        let times = Distribution {
            buckets: vec![(0.5, 1), (4_194_304.0, 3)],
            count: 3,
            sum: 9.0,
        };
        for name in ["a", "le=\"4194304\"}"] {
            page.decimal_histogram("x", "Of x.", &[("name", name)], &times);
        }
        let text = String::from_utf8(page.into_text()).unwrap();
        for line in [
            r#"x_bucket{name="a",le="0.5"} 1"#,
            r#"x_bucket{name="a",le="4194304.0"} 3"#,
            r#"x_bucket{name="le=\"4194304\"}",le="4194304.0"} 3"#,
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }
}
