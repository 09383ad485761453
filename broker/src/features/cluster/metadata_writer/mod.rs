//! Creates topics and consumer groups that requests need and that do not exist yet, and applies
//! operators' changes of topics and groups.
//!
//! One task proposes all changes in the order in which they were asked for, many in one entry: a
//! thousand new consumer groups cost a few entries, and a topic made on demand never overwrites
//! what an operator set a moment before.
//!
//! Nothing else changes these tables, so this is also where their limits are enforced.

mod plan;
pub(crate) mod tombstones;

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{Op, PutGroup, PutTopic};
use raftmq_raft::{Group, ProposeError, Submission};
use raftmq_store::State;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::base::request::Refusal;
use crate::base::runtime::spawn;
use crate::base::tables::Table;
use plan::{Plan, Totals};

/// KV namespace with a key `topic@group` for each topic that a group must not read. Neither name
/// may have an `@`.
pub(crate) const FORBIDDEN: Table<()> = Table::set("forbidden");
/// Most requests that wait for their changes. Each of them is a client's request in flight.
const QUEUE_MAX: usize = 8192;
/// Maximum size of the waiting changes. A larger request is accepted if the queue is empty.
const QUEUE_BYTES_MAX: u32 = 64 * 1024 * 1024;
/// Maximum size of an entry that several requests share, well below the smallest segment. A larger
/// request gets an entry of its own, so it cannot make others fail.
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// How long a change may take. Without a quorum its outcome may never come.
const OUTCOME_WITHIN: Duration = Duration::from_secs(4);

/// One change.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// Make the topic unless it exists.
    MissingTopic(TopicConfig),
    /// Make the group unless it exists.
    MissingGroup(SubscriptionGroupConfig),
    /// Delete the queues that are left of a topic, unless the topic exists.
    UnusedTopic(String),
    /// Void if the topic has been changed or recreated since these settings were read.
    IfUnchanged(Arc<TopicConfig>, Op),
    /// An operator's change, carried out as it is.
    Do(Op),
}

impl Change {
    /// An estimate of the change's size, in memory and in an entry.
    fn bytes(&self) -> usize {
        match self {
            Change::Do(op) | Change::IfUnchanged(_, op) => size_of::<Change>() + op.encoded_len(),
            // One name and default settings.
            _ => 1024,
        }
    }
}

/// The outcome of a job: whether its entry was applied, and whether it was within the limits.
type JobOutcome = Result<Result<(), Refusal>, ProposeError>;

struct Job {
    changes: Vec<Change>,
    /// The term in which the changes were decided. They are not applied in any other.
    term: u64,
    exempt: bool,
    bytes: OwnedSemaphorePermit,
    done: oneshot::Sender<JobOutcome>,
}

/// Handle of the task that proposes the changes.
#[derive(Clone)]
pub(crate) struct MetadataWriter {
    group: Group,
    jobs: mpsc::Sender<Job>,
    bytes: Arc<Semaphore>,
    totals: Published,
}

/// A copy of the writer's totals, with their term.
type Published = Arc<parking_lot::Mutex<Option<(u64, Totals)>>>;

impl MetadataWriter {
    /// Starts the task on the current runtime.
    pub(crate) fn start(group: Group) -> (MetadataWriter, JoinHandle<()>) {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let bytes = Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize));
        let totals = Published::default();
        let task = spawn(run(group.clone(), queue, Arc::clone(&totals)));
        let writer = MetadataWriter {
            group,
            jobs,
            bytes,
            totals,
        };
        (writer, task)
    }

    /// For the leader. Before the first change of its term, this scans the tables once.
    pub(crate) fn levels(&self) -> [crate::base::limits::Level; 4] {
        let (term, mut known) = (self.group.role().borrow().term, self.totals.lock());
        known.take_if(|(of, _)| *of != term);
        let scan = || (term, Totals::scan(&self.group.store().state));
        known.get_or_insert_with(scan).1.levels()
    }

    /// Proposes the changes in one entry; on success they are applied on this member.
    pub(crate) async fn apply(&self, changes: Vec<Change>) -> Result<(), Refusal> {
        self.apply_with_deadline(changes, false).await
    }

    /// As [`apply`](Self::apply), regardless of limits: for system topics and groups.
    pub(crate) async fn apply_exempt(&self, changes: Vec<Change>) -> Result<(), Refusal> {
        self.apply_with_deadline(changes, true).await
    }

    /// As [`apply`](Self::apply), without a deadline: for callers that must act on the outcome.
    pub(crate) async fn apply_in_term(
        &self,
        term: u64,
        changes: Vec<Change>,
    ) -> Result<(), Refusal> {
        self.apply_without_deadline(term, changes, false).await
    }

    /// As [`apply_in_term`](Self::apply_in_term); if `exempt`, regardless of limits.
    pub(crate) async fn apply_without_deadline(
        &self,
        term: u64,
        changes: Vec<Change>,
        exempt: bool,
    ) -> Result<(), Refusal> {
        let outcome = self.enqueue(term, changes, exempt)?.await;
        outcome.unwrap_or(Err(ProposeError::Unknown))?
    }

    async fn apply_with_deadline(&self, changes: Vec<Change>, exempt: bool) -> Result<(), Refusal> {
        let term = self.group.role().borrow().term;
        let outcome = self.enqueue(term, changes, exempt)?;
        self.group.outcome(outcome, OUTCOME_WITHIN).await?
    }

    fn enqueue(
        &self,
        term: u64,
        changes: Vec<Change>,
        exempt: bool,
    ) -> Result<oneshot::Receiver<JobOutcome>, Refusal> {
        let full = |limit: String| {
            Refusal::busy(format!(
                "more than {limit} of topic and group changes are queued; nothing was done, try again"
            ))
        };
        let bytes: usize = changes.iter().map(Change::bytes).sum();
        let bytes = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(QUEUE_BYTES_MAX);
        let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(bytes);
        let bytes = bytes.map_err(|_full| full(format!("{QUEUE_BYTES_MAX} bytes")))?;
        let (done, outcome) = oneshot::channel();
        let job = Job {
            changes,
            term,
            exempt,
            bytes,
            done,
        };
        let queued = self.jobs.try_send(job);
        queued.map_err(|_full| full(format!("{QUEUE_MAX} requests")))?;
        Ok(outcome)
    }
}

async fn run(group: Group, mut queue: mpsc::Receiver<Job>, published: Published) {
    let mut totals = None;
    let mut next = queue.recv().await;
    while let Some(first) = next.take() {
        let mut bytes = first.bytes.num_permits();
        let mut jobs = vec![first];
        while let Ok(job) = queue.try_recv() {
            bytes += job.bytes.num_permits();
            if bytes > BATCH_BYTES_MAX {
                next = Some(job);
                break;
            }
            jobs.push(job);
        }
        write(&group, jobs, &mut totals).await;
        *published.lock() = totals;
        if next.is_none() {
            next = queue.recv().await;
        }
    }
}

/// Proposes one entry and completes its jobs. `known` holds the totals of the applied state and
/// the term for which they are valid.
async fn write(group: &Group, mut jobs: Vec<Job>, known: &mut Option<(u64, Totals)>) {
    let role = *group.role().borrow();
    // A request that has timed out must not take effect long after its response.
    let is_stale = |job: &mut Job| !role.serving || job.term != role.term || job.done.is_closed();
    for job in jobs.extract_if(.., is_stale) {
        drop(job.done.send(Err(ProposeError::NotLeader { leader: None })));
    }
    if jobs.is_empty() {
        return;
    }
    let state = &group.store().state;
    known.take_if(|(term, _)| *term != role.term);
    let (_, totals) = known.get_or_insert_with(|| (role.term, Totals::scan(state)));
    let mut plan = Plan::new(state, *totals);
    let mut accepted = Vec::new();
    for job in jobs {
        match plan.add(job.changes, job.exempt) {
            Ok(()) => accepted.push(job.done),
            rejected => drop(job.done.send(Ok(rejected))),
        }
    }
    let outcome = propose_in_term(group, role.term, plan.ops).await;
    match outcome {
        Ok(()) => *totals = plan.totals,
        // Applied in part. After any other error nothing was applied, or the term is over.
        Err(ProposeError::Refused { .. }) => *known = None,
        Err(_) => {}
    }
    for done in accepted {
        drop(done.send(outcome.clone().map(Ok)));
    }
}

/// Proposes operations as one entry of `term`, and waits for the outcome however long it takes: a
/// caller that stopped waiting would plan its next change on an outdated state.
pub(crate) async fn propose_in_term(
    group: &Group,
    term: u64,
    ops: Vec<Op>,
) -> Result<(), ProposeError> {
    if ops.is_empty() {
        return Ok(());
    }
    let (tell, outcome) = oneshot::channel();
    let done = Box::new(move |outcome| drop(tell.send(outcome)));
    group.submit(Submission::OpsInTerm(term, ops), done);
    outcome
        .await
        .unwrap_or(Err(ProposeError::Unknown))
        .map(drop)
}

pub(crate) fn ban_key(group: &str, topic: &str) -> String {
    format!("{topic}@{group}")
}

/// Whether a group must not read a topic.
pub(crate) fn is_forbidden(state: &State, group: &str, topic: &str) -> bool {
    FORBIDDEN.has(state, &ban_key(group, topic))
}

/// The operation that stores a topic.
pub(crate) fn put_topic(config: &TopicConfig) -> Op {
    Op::PutTopic(PutTopic {
        config_json: config.to_json(),
    })
}

/// The operation that stores a group.
pub(crate) fn put_group(config: &SubscriptionGroupConfig) -> Op {
    Op::PutGroup(PutGroup {
        config_json: config.to_json(),
    })
}

/// Rejects the use of a feature until all members know it.
pub(crate) fn require_level(state: &State, needed: u32, feature: &str) -> Result<(), Refusal> {
    match state.feature_level() {
        level if level >= needed => Ok(()),
        level => Err(Refusal::invalid(format!(
            "{feature} needs feature level {needed}, and the broker group has level {level} until \
             all its members are upgraded (see memberStatus)"
        ))),
    }
}

/// What a failed proposal means to a client.
impl From<ProposeError> for Refusal {
    fn from(error: ProposeError) -> Refusal {
        let text = error.to_string();
        match error {
            ProposeError::NotLeader { .. } => {
                Refusal::not_leader(format!("{text}; nothing was stored, try again"))
            }
            ProposeError::Busy { .. } | ProposeError::Renumber | ProposeError::Closed => {
                Refusal::busy(format!("{text}; nothing was stored, try again"))
            }
            ProposeError::Unknown | ProposeError::Late { .. } | ProposeError::NoQuorum { .. } => {
                Refusal::unknown(text)
            }
            ProposeError::TooLarge { .. } => Refusal::illegal(text),
            ProposeError::FeatureLevel { .. } => {
                Refusal::illegal(format!("{text}; nothing was stored"))
            }
            ProposeError::Malformed { .. } | ProposeError::Refused { .. } => Refusal::error(text),
            ProposeError::DiskFull { .. }
            | ProposeError::StandbyBehind { .. }
            | ProposeError::Poisoned(_) => Refusal::busy(text),
        }
    }
}
