//! The proposer: the only place where submissions become log entries.
//!
//! ```text
//!   submit ─▶ bounded queue ─▶ proposer task ─▶ entry (window of a few) ─▶ Raft core
//!                                 ▲ counters          │ applied
//!                                 └── reload ◀─ error ┴─▶ done(Ok(offsets))
//! ```
//!
//! While this member serves as leader, the task takes whatever is queued as soon as a place in the
//! window is free, gives each record its queue offset and the time, and submits it all as one entry
//! that only the leader of this very term may append. Alone, a submission goes out at once; under
//! load, entries grow, as [`pace`] has them wait for those in flight.
//!
//! With many sends in flight, the task and the responses move from the event loop to the shared
//! runtime. There is still one task, so the order of the entries does not depend on its place.
//!
//! The counters hold the next queue offset of each queue. They are right as long as all entries are
//! applied in order. After an error that is not certain: the task waits until every entry under way
//! has an outcome, and loads the counters again from the applied state. Records that got wrong
//! queue offsets are refused at apply, on every member alike, and their submitters are told to try
//! again.

mod admission;
mod batch;
mod in_flight;
mod pace;
mod queue;
mod room;
mod senders;
mod submission;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use raftmq_store::{CommitLog, DurationCounts, Durations, State};
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use crate::clock::{GroupClock, last_store_time};
use crate::hand_over::Load;
use crate::lease::Lease;
use crate::network::RoundTrip;
use crate::options::GroupOptions;
use crate::role::{Role, RoleState};
use crate::types::{Completion, Raft};
use admission::{Admission, Admitted};
use batch::{Content, Counters, Item, assemble};
use in_flight::EntryUnderWay;
use pace::{Pace, Plan, Situation};
use queue::Queue;
pub(crate) use room::classify;
use senders::Senders;
use submission::Waiter;
pub use submission::{Done, Messages, PhysicalOffsets, ProposeError, Step, Stored, Submission};

/// Room kept in an entry for its header and the time of a command.
const ENTRY_SPARE: usize = 128;
/// When the counters hold more queues than this, they are cleared, to bound their memory.
const QUEUES_MAX: usize = 200_000;
/// How long submissions wait for a new leader's first entry to be applied.
const SERVE_WITHIN: Duration = Duration::from_secs(2);

/// Limits the entries under way, that is, those whose outcome is not known yet.
#[derive(Clone)]
pub(crate) struct Window {
    places: Arc<Semaphore>,
    size: u32,
}

impl Window {
    fn new(size: usize) -> Window {
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        Window {
            places: Arc::new(Semaphore::new(size as usize)),
            size,
        }
    }

    /// Most entries under way.
    pub(crate) fn size(&self) -> u32 {
        self.size
    }

    fn is_empty(&self) -> bool {
        self.places.available_permits() == self.size as usize
    }

    async fn take(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        self.places.clone().acquire_many_owned(count).await.ok()
    }

    /// Takes all places: from the call on no new entry is proposed, and once this returns none is
    /// under way. Dropping the returned permit, or the future itself, lets the proposer go on.
    pub(crate) async fn close(&self) -> Option<OwnedSemaphorePermit> {
        self.take(self.size).await
    }
}

/// What submitters and completed entries tell a proposer that holds the next entry back.
#[derive(Default)]
struct Feedback {
    senders: Mutex<Senders>,
    /// Off unless needed, because a submitter on another thread pays a system call for each wake-up.
    wakes_for_each_send: AtomicBool,
    changed: Notify,
    load: Load,
}

/// Accepts submissions for the proposer task.
#[derive(Clone)]
pub(crate) struct ProposerHandle {
    queue: mpsc::UnboundedSender<Item>,
    admission: Arc<Admission>,
    role: watch::Receiver<Role>,
    fatal: watch::Receiver<Option<Arc<str>>>,
    closed: Arc<AtomicBool>,
    window: Window,
    entry_max: usize,
    /// With so many bytes waiting, the next entry is full and need not wait for more.
    entry_full: usize,
    feedback: Arc<Feedback>,
    durations: Arc<Durations>,
}

/// How much waits to be proposed, and how much is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProposerLoad {
    /// Submissions that are neither refused nor in an entry yet.
    pub submissions: usize,
    /// Bytes of these submissions.
    pub bytes: usize,
    /// Entries whose outcome is not known yet.
    pub entries: usize,
}

impl ProposerHandle {
    pub(crate) fn submit(&self, submission: Submission, done: Done) {
        let waiter = Waiter::new(done);
        let (content, admitted) = match self.admit(submission) {
            Err(error) => return waiter.complete(Err(error)),
            Ok(admitted) => admitted,
        };
        let (is_send, feedback) = (content.topic().is_some(), &self.feedback);
        let fills_entry = admitted.reaches(self.entry_full);
        // If the proposer has ended, the item is dropped, which refuses it.
        drop(self.queue.send(Item {
            content,
            waiter,
            admitted,
        }));
        if is_send
            && (feedback.senders.lock().arrived(Instant::now)
                || fills_entry
                || feedback.wakes_for_each_send.load(Ordering::Relaxed))
        {
            feedback.changed.notify_one();
        }
    }

    /// Submits and waits for the outcome, however long it takes.
    pub(crate) async fn propose(&self, submission: Submission) -> Result<Stored, ProposeError> {
        let (tell, outcome) = oneshot::channel();
        // The caller may have stopped waiting.
        let done = Box::new(move |result| drop(tell.send(result)));
        self.submit(submission, done);
        outcome.await.unwrap_or(Err(ProposeError::Unknown))
    }

    fn admit(&self, submission: Submission) -> Result<(Content, Admitted), ProposeError> {
        self.accepts()?;
        let content = Content::new(submission)?;
        if content.len > self.entry_max {
            let (size, limit) = (content.len as u64, self.entry_max as u64);
            return Err(ProposeError::TooLarge { size, limit });
        }
        let admitted = self.admission.admit(content.len)?;
        Ok((content, admitted))
    }

    /// Fails unless this member leads and is running.
    pub(crate) fn accepts(&self) -> Result<(), ProposeError> {
        if let Some(reason) = self.fatal.borrow().as_ref() {
            return Err(ProposeError::Poisoned(reason.to_string()));
        }
        if self.closed.load(Ordering::Acquire) {
            return Err(ProposeError::Closed);
        }
        let role = *self.role.borrow();
        if role.state == RoleState::Leader {
            Ok(())
        } else {
            Err(ProposeError::NotLeader {
                leader: role.leader,
            })
        }
    }

    /// How much waits to be proposed, and how much is under way.
    pub(crate) fn load(&self) -> ProposerLoad {
        let (submissions, bytes) = self.admission.taken();
        let free = self.window.places.available_permits();
        ProposerLoad {
            submissions,
            bytes,
            entries: (self.window.size as usize).saturating_sub(free),
        }
    }

    /// See [`Group::is_busy`](crate::Group::is_busy).
    pub(crate) fn is_busy(&self) -> bool {
        self.feedback.load.is_busy()
    }

    /// How long entries took from their proposal until they were committed and applied.
    pub(crate) fn durations(&self) -> DurationCounts {
        self.durations.counts()
    }

    /// The places for entries under way.
    pub(crate) fn window(&self) -> Window {
        self.window.clone()
    }

    /// Refuses all later submissions.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }
}

/// The proposer task of a group.
pub(crate) struct Proposer {
    raft: Raft,
    log: CommitLog,
    state: Arc<State>,
    lease: Lease,
    clock: GroupClock,
    role: watch::Receiver<Role>,
    queue: Queue,
    admission: Arc<Admission>,
    /// The next submission, if it was taken from the queue already: it did not fit into the last
    /// entry, or waits for a place in the window.
    carried: Option<Item>,
    window: Window,
    /// The counters may be wrong and have to be loaded again, because an entry failed or changed them.
    stale: Arc<AtomicBool>,
    submissions_max: usize,
    durations: Arc<Durations>,
    pace: Pace,
    feedback: Arc<Feedback>,
    round_trip: Arc<RoundTrip>,
    /// The runtime of the submitters.
    shared: Handle,
}

impl Proposer {
    pub(crate) fn new(
        options: &GroupOptions,
        (raft, shared): (Raft, Handle),
        (log, state): (CommitLog, Arc<State>),
        (lease, round_trip, load): (Lease, Arc<RoundTrip>, Load),
        clock: GroupClock,
        role: watch::Receiver<Role>,
        fatal: watch::Receiver<Option<Arc<str>>>,
    ) -> (Proposer, ProposerHandle) {
        let (sender, queue) = mpsc::unbounded_channel();
        let log_max = usize::try_from(log.entry_bytes_max()).unwrap_or(usize::MAX);
        let entry_max = log_max.saturating_sub(ENTRY_SPARE);
        let entry_full = options.entry_bytes_max.min(entry_max);
        let window = Window::new(options.proposals_in_flight);
        let durations = Arc::<Durations>::default();
        let admission = Admission::new(options.queue_count_max, options.queue_bytes_max);
        let handle = ProposerHandle {
            queue: sender,
            admission: admission.clone(),
            role: role.clone(),
            fatal,
            closed: Arc::default(),
            window: window.clone(),
            entry_max,
            entry_full,
            feedback: Arc::new(Feedback {
                load,
                ..Feedback::default()
            }),
            durations: Arc::clone(&durations),
        };
        let proposer = Proposer {
            raft,
            log,
            state,
            lease,
            clock,
            role,
            queue: Queue::new(queue),
            admission,
            carried: None,
            pace: Pace::new(window.size(), entry_full, options.padding_percent),
            window,
            stale: Arc::default(),
            submissions_max: options.entry_submissions_max,
            durations,
            feedback: Arc::clone(&handle.feedback),
            round_trip,
            shared,
        };
        (proposer, handle)
    }

    /// Runs until all handles are gone or the Raft core has stopped. What is queued then is refused as it is dropped.
    pub(crate) async fn run(mut self) {
        while let Some(term) = self.leadership().await {
            let (is_busy, shared) = (self.feedback.load.is_busy(), self.shared.clone());
            let lead = async move { self.lead(term, is_busy).await.then_some(self) }.boxed();
            // While it leads a busy group, the proposer runs where its submissions come from.
            let proposer = match is_busy {
                true => AbortOnDropHandle::new(shared.spawn(lead.in_current_span())).await,
                false => Ok(lead.await),
            };
            match proposer {
                Ok(Some(proposer)) => self = proposer,
                Ok(None) | Err(_) => break,
            }
        }
    }

    /// Waits until this member serves as leader and returns its term; `None` at the end.
    async fn leadership(&mut self) -> Option<u64> {
        loop {
            let role = *self.role.borrow_and_update();
            if role.serving {
                return Some(role.term);
            }
            self.feedback.load.set_busy(false);
            let patience = if role.state == RoleState::Leader {
                SERVE_WITHIN
            } else {
                self.refuse_queued(&ProposeError::NotLeader {
                    leader: role.leader,
                });
                Duration::MAX
            };
            tokio::select! {
                changed = self.role.changed() => changed.ok()?,
                // A leader's first entry is normally applied within milliseconds; what was
                // submitted meanwhile is kept.
                item = self.queue.next(), if role.state != RoleState::Leader => {
                    item?.refuse(ProposeError::NotLeader { leader: role.leader });
                }
                () = tokio::time::sleep(patience), if role.state == RoleState::Leader => {
                    self.refuse_queued(&ProposeError::NotLeader { leader: None });
                }
            }
        }
    }

    fn refuse_queued(&mut self, error: &ProposeError) {
        if let Some(item) = self.carried.take() {
            item.refuse(error.clone());
        }
        while let Some(item) = self.queue.take() {
            item.refuse(error.clone());
        }
    }

    fn leads(&mut self, term: u64) -> bool {
        let role = *self.role.borrow_and_update();
        role.serving && role.term == term
    }

    /// Proposes entries until this member's leadership of the term ends, or `is_busy` changes. False
    /// when the proposer has to end, as its handles are gone or the Raft core has stopped.
    async fn lead(&mut self, term: u64, is_busy: bool) -> bool {
        let mut space = room::SpaceGate::default();
        // Every entry of an earlier term has its outcome before the first counter is loaded.
        let mut counters = match self.all_resolved(term).await {
            Some(counters) => counters,
            None => return true,
        };
        let mut time_ms = self.clock.store_time(last_store_time(&self.log));
        let mut proposed = Instant::now();
        while self.feedback.load.is_busy() == is_busy {
            let first = match self.carried.take() {
                Some(item) => item,
                None => tokio::select! {
                    item = self.queue.next() => match item {
                        Some(item) => item,
                        None => return false,
                    },
                    changed = self.role.changed() => {
                        if changed.is_err() {
                            return false;
                        }
                        if self.leads(term) {
                            continue;
                        }
                        return true;
                    }
                },
            };
            // A place is taken only once there is a submission: an idle proposer leaves all places
            // free, so a leadership transfer need not wait for it. The submission stays in
            // `carried`, where it can be refused while it waits for the place.
            let first_bytes = first.content.len;
            self.carried = Some(first);
            let plan = self.until_due(proposed, first_bytes).await;
            let Some(place) = self.places(1, term).await else {
                return true;
            };
            if self.stale.load(Ordering::Acquire) || counters.queues() > QUEUES_MAX {
                drop(place);
                counters = match self.all_resolved(term).await {
                    Some(counters) => counters,
                    None => return true,
                };
                continue;
            }
            let Some(first) = self.carried.take() else {
                continue;
            };
            time_ms = self.clock.store_time(time_ms);
            let renumbers = first.content.renumbers;
            let items = keep_those_of(term, self.gather(first, plan.bytes_max));
            // An append that meets a full disk would end this member.
            let items = space.keep_what_fits(&self.log, items);
            if items.is_empty() {
                continue;
            }
            let state = &self.state;
            let sends = items.iter().filter_map(|item| item.content.topic()).count();
            let padding = |size| {
                let position = plan.pads.then(|| self.position())?;
                let bytes = self.pace.padding(position, size)?;
                space.admit_padding(&self.log, bytes).then_some(bytes)
            };
            let (proposal, under_way) = assemble(
                padding,
                items,
                time_ms,
                state.feature_level(),
                &mut counters,
                |topic, queue| state.next_offset(topic, queue),
            );
            if renumbers {
                self.stale.store(true, Ordering::Release);
            }
            proposed = Instant::now();
            let entry = EntryUnderWay {
                submissions: Some(under_way),
                stale: self.stale.clone(),
                place: Some(place),
                begun: proposed,
                sends,
                admission: Arc::clone(&self.admission),
                shared: is_busy.then(|| self.shared.clone()),
                feedback: Arc::clone(&self.feedback),
                durations: Arc::clone(&self.durations),
            };
            let completion = Completion::new(move |result| entry.complete(result));
            let sent = self
                .raft
                .write(proposal)
                .with_leader(term)
                .responder(completion)
                .await;
            if let Err(fatal) = sent {
                tracing::debug!(%fatal, "the Raft core no longer accepts proposals");
                return false;
            }
        }
        true
    }

    /// Where the next entry begins, if it may be padded. Wrong if the last entry is not appended
    /// yet, which only makes a flush wait.
    ///
    /// Padding must not bring a disk to the usage at which messages are deleted early. At 25 % it
    /// is at most a fifth of the first half, which fits between the limits of 75 % and 85 %.
    fn position(&self) -> Option<u64> {
        let end = self.log.end_position();
        (self.log.can_overlap_flushes() && self.log.budget().is_half_free(end)).then_some(end)
    }

    /// Holds the next entry back for as long as [`pace`] says.
    async fn until_due(&mut self, proposed: Instant, first_bytes: usize) -> Plan {
        let feedback = &self.feedback;
        loop {
            let now = Instant::now();
            let (awaited, commit, are_synchronous) = {
                let mut senders = feedback.senders.lock();
                (
                    senders.awaited(now),
                    senders.commit,
                    senders.are_synchronous(),
                )
            };
            let plan = self.pace.plan(Situation {
                now,
                round_trip: self.round_trip.get(),
                commit,
                flush: self.log.flush_time(),
                position: self.position(),
                are_synchronous,
                first_bytes,
                waiting_bytes: self.admission.taken().1,
            });
            feedback
                .wakes_for_each_send
                .store(plan.pads, Ordering::Relaxed);
            let due = match awaited {
                _ if !self.window.is_empty() => proposed + plan.spacing,
                Some((_, until)) if plan.awaits_senders => until,
                _ => now,
            };
            if due <= now {
                return plan;
            }
            drop(timeout_at(due, feedback.changed.notified()).await);
        }
    }

    /// Waits until every entry under way has its outcome; the counters start empty then. `None`
    /// when leadership of the term ended meanwhile.
    async fn all_resolved(&mut self, term: u64) -> Option<Counters> {
        let all = self.places(self.window.size(), term).await?;
        self.stale.store(false, Ordering::Release);
        drop(all);
        Some(Counters::default())
    }

    /// Waits for `count` places in the window; `None` once this member does not lead the term any
    /// more. A leader without a quorum may wait long, so it refuses the queued submissions when its
    /// lease is over.
    async fn places(&mut self, count: u32, term: u64) -> Option<OwnedSemaphorePermit> {
        let window = self.window.clone();
        let acquire = window.take(count);
        tokio::pin!(acquire);
        loop {
            tokio::select! {
                biased;
                places = &mut acquire => return places,
                changed = self.role.changed() => {
                    if changed.is_err() || !self.leads(term) {
                        return None;
                    }
                }
                () = tokio::time::sleep(self.lease.length()) => {
                    if !self.lease.holds() {
                        self.refuse_queued(&ProposeError::NotLeader { leader: None });
                    }
                }
            }
        }
    }

    /// Takes what is queued, as much as goes into one entry.
    fn gather(&mut self, first: Item, bytes_max: usize) -> Vec<Item> {
        let mut bytes = first.content.len;
        let alone = first.content.renumbers;
        let (count, waiting) = self.admission.taken();
        if count > self.submissions_max || waiting > bytes_max {
            self.queue.sort();
        }
        let mut items = vec![first];
        while !alone && items.len() < self.submissions_max && bytes < bytes_max {
            let Some(item) = self.queue.take() else {
                break;
            };
            let content = &item.content;
            if content.renumbers || bytes + content.len > bytes_max {
                self.carried = Some(item);
                break;
            }
            bytes += content.len;
            items.push(item);
        }
        if self.queue.has_served_quiet_topic(bytes_max) {
            self.pace.quiet_topic_seen(Instant::now());
        }
        items
    }
}

/// Refuses steps that were decided on in another term: the state they rest on may have changed since.
fn keep_those_of(term: u64, mut items: Vec<Item>) -> Vec<Item> {
    for item in items.extract_if(.., |item| !item.content.holds_in(term)) {
        item.refuse(ProposeError::NotLeader { leader: None });
    }
    items
}
