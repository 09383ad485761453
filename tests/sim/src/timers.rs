//! The leader delivers the messages whose time has come: `broker/src/leader` and `broker/src/timers`, reduced to what other
//! members and the disk can upset.

use std::time::Duration;

use raftmq_proto::command::Write;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table;
use raftmq_raft::{Group, Leadership, Messages, ProposeError, Step};
use raftmq_store::{Error, State};
use tokio::time::{sleep, timeout};

use crate::history::WAITING;
use crate::net::Network;
use crate::os;
use crate::replay::{DELIVERED, message};
use crate::run::Flaw;
use crate::workload::messages;

/// Most messages delivered in one step.
const STEP_MESSAGES_MAX: usize = 8;
/// Time between two looks for what is due.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Pause after a step that was not applied.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a leader waits for an outcome with [`Flaw::Impatient`].
const IMPATIENCE: Duration = Duration::from_millis(5);

/// Runs for as long as the member; with a `flaw` it may deliver wrongly.
pub async fn run(group: Group, network: Network, flaw: Option<Flaw>) {
    while let Some(leadership) = Leadership::next(&group).await {
        let timers = Timers {
            group: &group,
            network: &network,
            leadership: &leadership,
            flaw,
        };
        leadership.during(timers.serve()).await;
    }
}

/// The timers in one leadership.
struct Timers<'a> {
    group: &'a Group,
    network: &'a Network,
    leadership: &'a Leadership,
    flaw: Option<Flaw>,
}

impl Timers<'_> {
    async fn serve(&self) {
        while self.group.raise_feature_level().await < table::FEATURE_LEVEL_STEPS {
            sleep(RETRY_PAUSE).await;
        }
        loop {
            match self.deliver().await {
                Ok(true) | Err(ProposeError::Renumber) => {}
                Ok(false) => sleep(LOOK_EVERY).await,
                Err(error) => {
                    tracing::debug!(%error, "waiting messages are not delivered yet");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Delivers what is due, as much as goes into one step; false when nothing is.
    async fn deliver(&self) -> Result<bool, ProposeError> {
        let due = Due::read(&self.group.store().state, self.flaw);
        let due = due.map_err(|error| ProposeError::Poisoned(error.to_string()))?;
        // Reading takes its time, in which others go on.
        let latency = self.network.disk_latency(os::node());
        sleep(Duration::from_nanos(latency)).await;
        if due.writes.is_empty() {
            return Ok(false);
        }
        let mut step = Step {
            messages: due.messages,
            writes: due.writes,
            ..Step::default()
        };
        if self.flaw == Some(Flaw::Halved) {
            let writes = std::mem::take(&mut step.writes);
            self.apply(Step {
                writes,
                ..Step::default()
            })
            .await?;
        }
        self.apply(step).await.map(|()| true)
    }

    async fn apply(&self, step: Step) -> Result<(), ProposeError> {
        let applied = async { self.leadership.apply(step).await.map(drop) };
        match self.flaw {
            Some(Flaw::Impatient) => timeout(IMPATIENCE, applied).await.unwrap_or(Ok(())),
            _ => applied.await,
        }
    }
}

/// The messages that are due, and the writes that delete their rows.
#[derive(Default)]
struct Due {
    messages: Vec<Messages>,
    writes: Vec<Write>,
}

impl Due {
    fn read(state: &State, flaw: Option<Flaw>) -> raftmq_store::Result<Due> {
        let mut found = Due::default();
        let now_ms = wall_ms();
        for (key, _) in state.rows(table::TIMERS, &[], STEP_MESSAGES_MAX)? {
            let due_ms = key.first_chunk().map(|at| i64::from_be_bytes(*at));
            if due_ms > Some(now_ms) {
                break;
            }
            match state.record_at(table::record_of(&key).unwrap_or_default()) {
                Ok(record) => found.messages.extend(to_queue(&record)),
                // As in the broker, a row without a record is deleted, as it would hold up all others.
                Err(Error::NoRecord { .. }) => {}
                Err(error) => return Err(error),
            }
            found.writes.push(Write::delete(table::TIMERS, key));
        }
        if flaw == Some(Flaw::Forgetting) {
            found.messages.pop();
        }
        Ok(found)
    }
}

/// The message as it comes to its own queue.
fn to_queue(record: &[u8]) -> Option<Messages> {
    let (attempt, _) = message(RecordRef::parse(record).ok()?.body())?;
    let queue = attempt as usize % WAITING;
    Some(messages(queue, &[(attempt, DELIVERED)], 0))
}

/// The member's wall clock, which may be wrong.
fn wall_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}
