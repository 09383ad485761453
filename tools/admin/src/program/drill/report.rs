//! The result of a drill, as text and as JSON. Pure.

use std::fmt;

use serde::Serialize;

use super::ledger::Ledger;

/// A gap between acknowledgements is a pause if it exceeds a sender's interval by this much.
const PAUSE_MS: u32 = 200;
/// Lost messages and pauses that are listed.
const LISTED_MAX: usize = 20;

/// Its value is the exit code.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    Passed = 0,
    Failed = 1,
    #[default]
    Inconclusive = 2,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) verdict: Verdict,
    topic: String,
    started_at: String,
    acknowledged: usize,
    failed: usize,
    failed_but_stored: usize,
    lost: usize,
    unverified: usize,
    duplicates: u32,
    reordered: usize,
    latency_ms: Option<Latency>,
    /// The longest ones first.
    pub(super) pauses: Vec<Pause>,
    lost_messages: Vec<String>,
    unread_queues: Vec<String>,
    pub(super) timeline: Vec<Second>,
}

#[derive(Serialize)]
struct Latency {
    p50: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pause {
    pub(super) at_ms: u32,
    pub(super) duration_ms: u32,
}

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Second {
    pub(super) acknowledged: u32,
    pub(super) failed: u32,
    pub(super) lost: u32,
    pub(super) slowest_ms: u32,
}

impl Report {
    pub(super) fn new(
        ledger: &Ledger,
        topic: String,
        started_at: String,
        interval_ms: u32,
    ) -> Report {
        let end_ms = ledger
            .sends
            .iter()
            .flatten()
            .map(|send| send.at_ms)
            .max()
            .unwrap_or(0);
        let mut it = Report {
            topic,
            started_at,
            reordered: ledger.reordered,
            timeline: vec![Second::default(); end_ms as usize / 1000 + 1],
            ..Report::default()
        };
        let (mut times, mut micros) = (vec![0, end_ms], Vec::new());
        for (sender, sends) in ledger.sends.iter().enumerate() {
            for (number, send) in sends.iter().enumerate() {
                let second = &mut it.timeline[send.at_ms as usize / 1000];
                second.slowest_ms = second.slowest_ms.max(send.micros.div_ceil(1000));
                it.duplicates += send.copies.saturating_sub(1);
                let Some((queue, offset)) = send.place else {
                    second.failed += 1;
                    it.failed += 1;
                    it.failed_but_stored += usize::from(send.copies > 0);
                    continue;
                };
                second.acknowledged += 1;
                times.push(send.at_ms);
                micros.push(send.micros);
                let queue = &ledger.queues[queue as usize];
                if send.copies > 0 {
                    continue;
                }
                if (queue.failure.is_some() && offset >= queue.next) || offset < queue.min_offset {
                    it.unverified += 1;
                    continue;
                }
                second.lost += 1;
                it.lost += 1;
                if it.lost <= LISTED_MAX {
                    let (key, name) = (ledger.bodies.key(sender, number), &queue.name);
                    it.lost_messages.push(format!(
                        "{key} in {} queue {} at offset {offset}",
                        name.broker_name, name.queue_id
                    ));
                }
            }
        }
        for queue in &ledger.queues {
            let line = |why| {
                format!(
                    "{} queue {}: {why}",
                    queue.name.broker_name, queue.name.queue_id
                )
            };
            it.unread_queues.extend(queue.failure.as_ref().map(line));
        }
        it.acknowledged = micros.len();
        (it.latency_ms, it.pauses) = (latency(micros), pauses(times, interval_ms));
        if it.lost + it.reordered > 0 {
            it.verdict = Verdict::Failed;
        } else if it.acknowledged > 0 && ledger.is_complete() {
            it.verdict = Verdict::Passed;
        }
        it
    }

    pub(super) fn headline(&self) -> String {
        let (all, lost, reordered) = (self.acknowledged, self.lost, self.reordered);
        match self.verdict {
            Verdict::Passed => {
                format!("PASSED: all {all} acknowledged messages were read back in order")
            }
            Verdict::Failed => format!(
                "FAILED: of {all} acknowledged messages, {lost} are lost and {reordered} out of order"
            ),
            Verdict::Inconclusive if all == 0 => {
                "INCONCLUSIVE: no send was acknowledged".to_owned()
            }
            Verdict::Inconclusive => {
                "INCONCLUSIVE: queues could not be read, or retention has deleted messages"
                    .to_owned()
            }
        }
    }

    pub(super) fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = vec![
            ("topic", self.topic.clone()),
            ("started", self.started_at.clone()),
            ("acknowledged", self.acknowledged.to_string()),
            ("lost", self.lost.to_string()),
            ("unverified", self.unverified.to_string()),
            ("out of order", self.reordered.to_string()),
            ("duplicates", self.duplicates.to_string()),
            (
                "failed sends",
                format!(
                    "{}, of which {} were stored",
                    self.failed, self.failed_but_stored
                ),
            ),
        ];
        if let Some(it) = &self.latency_ms {
            let (p50, p99, p999, max) = (it.p50, it.p99, it.p999, it.max);
            let text = format!("p50 {p50:.1}, p99 {p99:.1}, p99.9 {p999:.1}, max {max:.1} ms");
            rows.push(("latency", text));
        }
        for Pause { at_ms, duration_ms } in &self.pauses {
            rows.push((
                "pause",
                format!("{duration_ms} ms, from {:.1} s", f64::from(*at_ms) / 1000.0),
            ));
        }
        for (name, lines) in [
            ("lost message", &self.lost_messages),
            ("unread queue", &self.unread_queues),
        ] {
            rows.extend(lines.iter().map(|it| (name, it.clone())));
        }
        rows
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in self.rows() {
            writeln!(f, "{name:14}{value}")?;
        }
        writeln!(f, "{}", self.headline())
    }
}

fn latency(mut micros: Vec<u32>) -> Option<Latency> {
    micros.sort_unstable();
    let last = micros.len().checked_sub(1)?;
    let [p50, p99, p999, max] =
        [500, 990, 999, 1000].map(|share| f64::from(micros[last * share / 1000]) / 1000.0);
    Some(Latency {
        p50,
        p99,
        p999,
        max,
    })
}

fn pauses(mut times: Vec<u32>, interval_ms: u32) -> Vec<Pause> {
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| Pause {
        at_ms: pair[0],
        duration_ms: pair[1] - pair[0],
    });
    let mut pauses = Vec::from_iter(gaps.filter(|gap| gap.duration_ms > interval_ms + PAUSE_MS));
    pauses.sort_by_key(|pause| std::cmp::Reverse(pause.duration_ms));
    pauses.truncate(LISTED_MAX);
    pauses
}

#[cfg(test)]
mod tests {
    use raftmq_client::MessageQueue;

    use super::super::ledger::Bodies;
    use super::*;

    /// Of the numbers 0 to 3, the send of 1 has failed.
    fn report(read: &[usize], change: fn(&mut Ledger)) -> Report {
        let mut ledger = Ledger::new(
            Bodies {
                run: "run".to_owned(),
                size: 64,
            },
            1,
        );
        let queue = MessageQueue {
            topic: "t".to_owned(),
            broker_name: "<b>".to_owned(),
            queue_id: 0,
        };
        for (at_ms, offset) in [(10, Some(0)), (900, None), (1010, Some(1)), (1020, Some(2))] {
            ledger.sent(0, at_ms, 2000, offset.map(|it| (queue.clone(), it)));
        }
        for number in read {
            ledger.read(0, &ledger.bodies.body(0, *number));
        }
        ledger.queues[0].failure = None;
        change(&mut ledger);
        Report::new(&ledger, String::new(), String::new(), 10)
    }

    #[test]
    fn late_copies_and_failed_sends_are_counted_but_allowed() {
        let it = report(&[0, 2, 3, 1, 2, 99], |_| ());
        assert_eq!(
            (
                it.verdict,
                it.acknowledged,
                it.duplicates,
                it.failed_but_stored
            ),
            (Verdict::Passed, 3, 1, 1)
        );
        assert_eq!(
            it.pauses,
            [Pause {
                at_ms: 10,
                duration_ms: 1000
            }]
        );
    }

    #[test]
    fn a_changed_body_or_order_fails() {
        let it = report(&[0, 3], |it| it.read(0, &it.bodies.body(0, 2)[..63]));
        assert_eq!(
            (it.verdict, it.lost, it.timeline[1].lost),
            (Verdict::Failed, 1, 1)
        );
        assert!(super::super::page::page(&it).contains("run-0-2 in &lt;b> queue 0 at offset 1"));
        let it = report(&[0, 3, 2], |_| ());
        assert_eq!((it.verdict, it.lost, it.reordered), (Verdict::Failed, 0, 1));
    }

    #[test]
    fn what_could_not_be_read_is_neither_lost_nor_safe() {
        for it in [
            report(&[0, 2], |it| it.queues[0].failure = Some("down".to_owned())),
            report(&[2, 3], |it| it.queues[0].min_offset = 1),
        ] {
            assert_eq!(
                (it.verdict, it.lost, it.unverified),
                (Verdict::Inconclusive, 0, 1)
            );
        }
        assert_eq!(
            report(&[], |it| it.sends.clear()).verdict,
            Verdict::Inconclusive
        );
    }
}
