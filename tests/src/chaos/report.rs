//! The result of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::kind::Kind;
use crate::figures::{Series, ms};

/// What rounds with a kind of fault cost.
#[derive(Debug, Clone, Default)]
pub(super) struct Cost {
    /// Longest time without an acknowledged send.
    pub(super) silent: Series,
    /// From the end of the faults until every member takes part.
    pub(super) members: Series,
    /// From the end of the faults until every producer had a send acknowledged.
    pub(super) producers: Series,
}

/// What came of a run.
#[derive(Debug, Default)]
pub struct Report {
    pub(super) rounds: usize,
    pub(super) acked: usize,
    pub(super) unknown: usize,
    pub(super) refused: usize,
    /// The longest time without an acknowledged send.
    pub(super) silent: Duration,
    pub(super) costs: BTreeMap<Kind, Cost>,
    /// What is wrong.
    pub findings: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} rounds; sends: {} acknowledged, {} unknown, {} refused; {} without an acknowledged send at most",
            self.rounds,
            self.acked,
            self.unknown,
            self.refused,
            ms(self.silent)
        )?;
        writeln!(
            f,
            "p50 / p99 / max in ms\n| fault | rounds | no acknowledged send | all members back | all producers on |\n|---|---|---|---|---|"
        )?;
        for (kind, cost) in &self.costs {
            let count = cost.silent.len();
            let [silent, members, producers] =
                [&cost.silent, &cost.members, &cost.producers].map(cell);
            writeln!(
                f,
                "| {kind} | {count} | {silent} | {members} | {producers} |"
            )?;
        }
        for finding in &self.findings {
            writeln!(f, "FINDING {finding}")?;
        }
        Ok(())
    }
}

fn cell(series: &Series) -> String {
    let of = |percent| {
        series
            .percentile(percent)
            .map_or(0, |time| time.as_millis())
    };
    format!("{} / {} / {}", of(50), of(99), of(100))
}
