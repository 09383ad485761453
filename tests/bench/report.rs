//! Figures, and the table that shows them.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use anyhow::Result;

use crate::cost::Cost;
use crate::samples::record;
use crate::serial::Serial;
use crate::side::Kind;
use crate::work::{Outcome, Work};

/// What one side made of one piece of work.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Figures {
    /// Messages a second.
    pub(crate) rate: f64,
    /// Milliseconds: p50, p99, p99.9.
    latency: Option<[f64; 3]>,
    /// CPU microseconds a message.
    pub(crate) servers: f64,
    client: f64,
    /// Memory of all servers without mapped files, in MiB.
    memory: f64,
    /// Bytes that all servers wrote for each byte of a body, divided by the number of members.
    written: f64,
    /// KiB that all servers read for each message: with system calls, and from the device.
    read: [f64; 2],
    /// The two times of [`Serial`], in microseconds a message.
    serial: Option<[f64; 2]>,
}

const MEMBERS: f64 = 3.0;

impl Figures {
    pub(crate) fn new(work: Work, mut outcome: Outcome, cost: Cost) -> Figures {
        let messages = outcome.messages.max(1) as f64;
        let latencies = &mut outcome.latencies;
        latencies.sort_unstable();
        let at = |share: f64| {
            let nth = (latencies.len() as f64 * share) as usize;
            let micros = latencies.get(nth.min(latencies.len().saturating_sub(1)));
            micros
                .copied()
                .map_or(0.0, |micros| f64::from(micros) / 1000.0)
        };
        Figures {
            rate: messages / outcome.time.as_secs_f64().max(1e-9),
            latency: (!latencies.is_empty()).then(|| [at(0.5), at(0.99), at(0.999)]),
            servers: cost.servers.as_secs_f64() * 1e6 / messages,
            client: cost.client.as_secs_f64() * 1e6 / messages,
            memory: cost.memory as f64 / f64::from(1 << 20),
            written: cost.written as f64 / messages / work.bytes() as f64 / MEMBERS,
            read: [cost.reads.requested, cost.reads.from_device]
                .map(|bytes| bytes as f64 / 1024.0 / messages),
            serial: None,
        }
    }

    pub(crate) fn with_serial(self, serial: Option<Serial>, messages: u64) -> Figures {
        let each = |time: std::time::Duration| time.as_secs_f64() * 1e6 / messages.max(1) as f64;
        let serial = serial.map(|it| [it.busiest, it.handed_over].map(each));
        Figures { serial, ..self }
    }

    pub(crate) fn record(&self, work: Work, kind: Kind) -> Result<()> {
        let name = |what| format!("{}/{}/{what}", work.key(), kind.name());
        if let Some([p50, p99, _]) = self.latency {
            record(&name("p50"), p50)?;
            record(&name("p99"), p99)?;
        }
        record(&name("rate"), self.rate)?;
        record(&name("cpu"), self.servers)
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} a second", self.rate)?;
        if let Some([half, most, nearly_all]) = self.latency {
            write!(
                f,
                ", p50 {half:.2}, p99 {most:.1}, p99.9 {nearly_all:.1} ms"
            )?;
        }
        write!(
            f,
            ", CPU {:.0} + {:.0} us, {:.0} MiB, {:.1} B/B",
            self.servers, self.client, self.memory, self.written
        )
    }
}

/// The middle round by throughput, or by latency where the rate is given, and the range of all.
pub(crate) fn median_and_spread(work: Work, rounds: &mut [Figures]) -> (Figures, String) {
    rounds.sort_by(|one, other| one.value(work).total_cmp(&other.value(work)));
    let value = |round: Option<&Figures>| round.map_or(0.0, |round| round.value(work));
    let (low, high) = (value(rounds.first()), value(rounds.last()));
    let digits = if high < 100.0 { 2 } else { 0 };
    let median = rounds.get(rounds.len() / 2).copied().unwrap_or_default();
    (
        median,
        format!("{low:.digits$} to {high:.digits$}{}", work.unit()),
    )
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    Some(values[last / 2].midpoint(values[last.div_ceil(2)]))
}

fn ratio_table(heading: &str, rows: impl Iterator<Item = String>) -> String {
    match String::from_iter(rows) {
        rows if rows.is_empty() => rows,
        rows => {
            let rule = "---|".repeat(heading.split('|').count());
            format!("\n| work | side | {heading} |\n|---|---|{rule}\n{rows}")
        }
    }
}

/// All figures of a run.
#[derive(Default)]
pub(crate) struct Report {
    rounds: BTreeMap<(Work, Kind), Vec<Figures>>,
}

impl Report {
    pub(crate) fn add(&mut self, work: Work, kind: Kind, figures: Figures) {
        self.rounds.entry((work, kind)).or_default().push(figures);
    }

    fn median(&self, work: Work, kind: Kind) -> Option<(Figures, String)> {
        let mut rounds = self.rounds.get(&(work, kind))?.clone();
        Some(median_and_spread(work, &mut rounds))
    }

    fn works(&self) -> Vec<Work> {
        let mut works: Vec<Work> = self.rounds.keys().map(|(work, _)| *work).collect();
        works.dedup();
        works
    }

    /// What concurrency adds to the latency of a send: the median of the rounds' ratios.
    pub(crate) fn latency_ratios(&self) -> String {
        let lone = Work::Send {
            callers: 1,
            bytes: 1024,
        };
        let rows = self.rounds.iter().filter_map(|((work, kind), rounds)| {
            let pairs = rounds.iter().zip(self.rounds.get(&(lone, *kind))?);
            let ratios = pairs.filter_map(|(it, lone)| Some(it.latency?[0] / lone.latency?[0]));
            let median = median(ratios)?;
            matches!(
                work,
                Work::Steady
                    | Work::Send {
                        callers: 2..,
                        bytes: 1024
                    }
            )
            .then(|| format!("| {} | {} | {median:.2} |\n", work.name(), kind.name()))
        });
        ratio_table("p50 ÷ that of 1 caller", rows)
    }

    /// The rate of sends compared with each other side's: the median of the rounds' ratios. A
    /// machine's speed changes less within a round than between rounds.
    pub(crate) fn rate_ratios(&self) -> String {
        let rows = self.rounds.iter().filter_map(|((work, kind), rounds)| {
            let ours = self.rounds.get(&(*work, Kind::Ours))?;
            let pairs = ours.iter().zip(rounds);
            let median = median(pairs.map(|(ours, other)| ours.rate / other.rate))?;
            let cell = match ours.len() == rounds.len() {
                true => format!("{median:.2}"),
                false => "a round is missing".to_owned(),
            };
            (matches!(work, Work::Send { .. }) && *kind != Kind::Ours)
                .then(|| format!("| {} | {} | {cell} |\n", work.name(), kind.name()))
        });
        ratio_table("our rate ÷ its rate", rows)
    }

    /// The serial cost of a send, and how it compares with the earlier version's in the same round.
    pub(crate) fn serial_costs(&self) -> String {
        let rows = self.rounds.iter().filter_map(|((work, kind), rounds)| {
            let of = |nth: usize| median(rounds.iter().filter_map(|it| Some(it.serial?[nth])));
            let (busiest, handed_over) = (of(0)?, of(1)?);
            let earlier = self.rounds.get(&(*work, Kind::Earlier));
            let pairs = rounds.iter().zip(earlier.into_iter().flatten());
            let ratios = pairs.filter_map(|(it, earlier)| Some(it.serial?[0] / earlier.serial?[0]));
            let ratio = median(ratios).map_or_else(String::new, |it| format!("{it:.2}"));
            let cells = format!("{busiest:.1} ({handed_over:.1}) | {ratio}");
            matches!(work, Work::Send { .. } | Work::Batch)
                .then(|| format!("| {} | {} | {cells} |\n", work.name(), kind.name()))
        });
        ratio_table("serial µs a message (handed over) | ÷ earlier", rows)
    }

    pub(crate) fn table(&self) -> String {
        let mut text = String::from(
            "| work | side | messages/s | of ours | p50 / p99 / p99.9 ms | CPU µs a message: servers + client | private MiB | B written for a byte, a member | KiB read a message: calls / device | rounds |\n\
             |---|---|---|---|---|---|---|---|---|---|\n",
        );
        for work in self.works() {
            let ours = self.median(work, Kind::Ours);
            for kind in Kind::ALL {
                let Some((figures, spread)) = self.median(work, kind) else {
                    continue;
                };
                let ratio = ours.as_ref().map_or_else(String::new, |(ours, _)| {
                    format!("{:.2}", figures.value(work) / ours.value(work))
                });
                let latency = figures
                    .latency
                    .map_or_else(String::new, |[half, most, all]| {
                        format!("{half:.2} / {most:.1} / {all:.1}")
                    });
                // Writing to a string does not fail.
                writeln!(
                    text,
                    "| {} | {} | {:.0} | {ratio} | {latency} | {:.0} + {:.0} | {:.0} | {:.1} | {:.1} / {:.1} | {spread} |",
                    work.name(),
                    kind.name(),
                    figures.rate,
                    figures.servers,
                    figures.client,
                    figures.memory,
                    figures.written,
                    figures.read[0],
                    figures.read[1],
                )
                .ok();
            }
        }
        text
    }
}

impl Figures {
    /// The figure by which sides are compared: milliseconds where the rate is given, else messages
    /// a second.
    fn value(&self, work: Work) -> f64 {
        match (work, self.latency) {
            (Work::Latency { .. } | Work::Steady, Some([half, ..])) => half,
            (Work::Shared { .. }, Some([_, p99, _])) => p99,
            _ => self.rate,
        }
    }
}

impl Work {
    fn unit(self) -> &'static str {
        match self {
            Work::Latency { .. } | Work::Shared { .. } | Work::Steady => " ms",
            _ => "/s",
        }
    }
}
