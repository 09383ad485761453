//! Counts requests by request code and response code, and measures how long sends and pulls take.
//!
//! A request is counted by the member that the client is connected to, once the answer is known: an addition to one of many counters, and
//! three more for the duration of a send or a pull. All counters exist from the start, so nothing is locked.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_store::{DurationCounts, Durations};

use super::latencies::Latencies;

/// Number of counters for each request code: one for each response code from 0 to 254, and one for all others.
const OUTCOMES: usize = 256;
/// The ranges that contain all request codes.
const CODES: [Range<i32>; 2] = [0..1 << 16, 200_000..200_200];

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Requests {
    /// Codes that have a name, ascending.
    codes: Vec<i32>,
    /// [`OUTCOMES`] counters for each of `codes`, in their order, and then as many for all other request codes together.
    counts: Vec<AtomicU64>,
    /// Indexed by [`Timed`].
    durations: [Durations; Timed::ALL.len()],
    /// Set if the `rocketmq_*` metrics are configured.
    pub(crate) latencies: OnceLock<Latencies>,
}

/// The outcome of a send or a pull whose duration is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timed {
    /// The message is stored.
    SendStored = 0,
    /// The message is not stored, or it is not known whether it is.
    SendFailed = 1,
    /// The pull found messages.
    PullFound = 2,
    /// The pull found no message.
    PullEmpty = 3,
    /// The pull was refused, or the client was sent to another offset.
    PullRefused = 4,
}

impl Timed {
    /// All outcomes.
    pub(crate) const ALL: [Timed; 5] = [
        Timed::SendStored,
        Timed::SendFailed,
        Timed::PullFound,
        Timed::PullEmpty,
        Timed::PullRefused,
    ];

    fn of(code: i32, outcome: i32) -> Option<Timed> {
        match code {
            request::SEND_MESSAGE | request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE => {
                Some(match outcome {
                    response::SUCCESS => Timed::SendStored,
                    _ => Timed::SendFailed,
                })
            }
            request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => Some(match outcome {
                response::SUCCESS => Timed::PullFound,
                response::PULL_NOT_FOUND | response::PULL_RETRY_IMMEDIATELY => Timed::PullEmpty,
                _ => Timed::PullRefused,
            }),
            _ => None,
        }
    }
}

impl Default for Requests {
    fn default() -> Requests {
        let codes: Vec<i32> = CODES
            .into_iter()
            .flatten()
            .filter(|code| request::name(*code).is_some())
            .collect();
        let counts = (codes.len() + 1) * OUTCOMES;
        Requests {
            codes,
            counts: std::iter::repeat_with(AtomicU64::default)
                .take(counts)
                .collect(),
            durations: Default::default(),
            latencies: OnceLock::new(),
        }
    }
}

impl Requests {
    /// Counts an answer. `took` is how long the client waited for it; `None` for a request that was held, as its client had asked for that.
    pub(crate) fn answered(&self, code: i32, outcome: i32, took: Option<Duration>) {
        let row = self.codes.binary_search(&code).unwrap_or(self.codes.len());
        let column = usize::try_from(outcome).unwrap_or(OUTCOMES);
        let at = row * OUTCOMES + column.min(OUTCOMES - 1);
        self.counts[at].fetch_add(1, Ordering::Relaxed);
        if let (Some(timed), Some(took)) = (Timed::of(code, outcome), took) {
            self.durations[timed as usize].add(took);
        }
    }

    /// Durations of the sends or pulls with this outcome.
    pub(crate) fn durations(&self, timed: Timed) -> DurationCounts {
        self.durations[timed as usize].counts()
    }

    /// Name of the request code, name of the response code and count, for every pair that has occurred.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        let rows = self.counts.chunks_exact(OUTCOMES).enumerate();
        rows.flat_map(|(row, counts)| {
            let code = self.codes.get(row).and_then(|code| request::name(*code));
            let code = code.unwrap_or("OTHER");
            (0..).zip(counts).filter_map(move |(outcome, count)| {
                let count = count.load(Ordering::Relaxed);
                (count > 0).then(|| (code, response::name(outcome).unwrap_or("OTHER"), count))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_answer_is_counted_under_its_names() {
        let requests = Requests::default();
        let took = Some(Duration::from_millis(3));
        for (code, outcome, took) in [
            (request::SEND_MESSAGE_V2, response::SUCCESS, took),
            (request::SEND_MESSAGE_V2, response::SUCCESS, took),
            (request::SEND_MESSAGE, response::SYSTEM_BUSY, took),
            (request::PULL_MESSAGE, response::PULL_NOT_FOUND, None),
            (request::RAFT_MEMBER_STATUS, response::USER_NOT_EXIST, took),
            (77_777, response::REQUEST_CODE_NOT_SUPPORTED, took),
            (-1, -1, took),
        ] {
            requests.answered(code, outcome, took);
        }
        let counts: Vec<_> = requests.counts().collect();
        assert_eq!(
            counts,
            [
                ("SEND_MESSAGE", "SYSTEM_BUSY", 1),
                ("PULL_MESSAGE", "PULL_NOT_FOUND", 1),
                ("SEND_MESSAGE_V2", "SUCCESS", 2),
                ("RAFT_MEMBER_STATUS", "OTHER", 1),
                ("OTHER", "REQUEST_CODE_NOT_SUPPORTED", 1),
                ("OTHER", "OTHER", 1),
            ]
        );
        let timed = Timed::ALL.map(|timed| requests.durations(timed).count());
        assert_eq!(timed, [2, 1, 0, 0, 0]);
    }
}
