//! Finds the leader for a request and has it answer: any member takes any client request.
//!
//! One hop at most: a request that another member forwarded is answered here, or refused with a mark that lets the other member
//! look for the leader again. While an election runs, requests wait for its outcome. If no leader can be elected, the search ends
//! at once. The dispatch decides what to do without a leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::FORWARDED_FIELD;
use raftmq_raft::{ForwardError, Group, Origin, QuorumLoss, QuorumState, Role, RoleState};
use raftmq_remoting::{Budget, log_limited, weight};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::requests::{Hold, Repeated, Row};
use crate::base::request::{NOT_LEADER_FIELD, PendingRequest, Refusal};
use crate::features::messaging::pull::HOLD_MAX_MS;
use crate::features::messaging::pull::farewell::farewell;
use crate::features::messaging::send::once::is_repeatable;

/// How long a request waits for a leader. Stock clients give a send 3 s.
const LEADER_WAIT: Duration = Duration::from_millis(2500);
/// How long the leader may take over a forwarded request that is not held.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);
/// How soon a leader that could not be reached is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How soon a long poll is forwarded again to a leader that had no room for it.
const FULL_PAUSE: Duration = Duration::from_secs(1);
/// How long a forwarded request waits at a member that was elected and does not serve yet.
const ELECTED_WAIT: Duration = Duration::from_millis(500);
/// How long a forwarded request waits for the old leader's answer once another member leads. With the time of an election this
/// leaves a RocketMQ client a second of its 3 s, to try again.
const REPLACED_WAIT: Duration = Duration::from_secs(1);
/// Memory for short requests that wait for the leader or for its answer, in KiB.
const ROOM_KIB: usize = 256 * 1024;
/// Long polls have their own room: this many KiB times `longPollsMax`, and at least [`ROOM_KIB`].
const POLL_KIB: usize = 6;
/// Charged per request on top of its size, for its task, in KiB.
const TASK_KIB: usize = 4;
/// A pull response up to this size is always relayed.
const SMALL_RESPONSE: usize = 4 * 1024;

const POLL_TIME: &str = "pollTime";

/// What the search for the leader has come to.
pub(crate) enum Found {
    /// This member leads: it answers.
    Here,
    /// The leader has answered.
    Answer(RemotingCommand),
}

/// Why no leader answers a request.
pub(crate) enum Unanswered {
    /// There is no leader, it was not reached, or it failed with the request. Any member may still answer a request that does not
    /// need a leader.
    NoLeader(Refusal),
    /// The request is refused, and no other member may answer it either.
    Refused(Refusal),
}

/// A search that has begun.
pub(crate) struct Search {
    row: Row,
    /// Whether this member has just tried to answer the request as the leader, in vain.
    again: bool,
    /// The request's share of its room, until this is dropped. `None` for a request from another member, which has its share
    /// there.
    _room: Option<OwnedSemaphorePermit>,
}

/// Finds the leader for requests that only it can answer.
pub(crate) struct Forwarder {
    group: Group,
    room: Arc<Semaphore>,
    poll_room: Arc<Semaphore>,
}

impl Forwarder {
    pub(crate) fn new(group: Group, polls_max: usize) -> Forwarder {
        Forwarder {
            group,
            room: Arc::new(Semaphore::new(ROOM_KIB)),
            poll_room: Arc::new(Semaphore::new(ROOM_KIB.max(polls_max * POLL_KIB))),
        }
    }

    /// Whether this member leads and may answer.
    pub(crate) fn leads_here(&self) -> bool {
        self.group.serves()
    }

    /// Whether another member leads and lives, as far as this one can tell.
    pub(crate) fn hears_leader(&self) -> bool {
        let leader = self.group.role().borrow().leader;
        leader.is_some_and(|it| it != self.group.self_id())
            && *self.group.quorum_state().borrow() == QuorumState::Led
    }

    /// Begins a search for the leader, or returns why it would be in vain. `again`: this member has just tried to answer the
    /// request as the leader, and could not. Does not wait, so that no task is started for a request that is refused at once.
    pub(crate) fn begin(
        &self,
        pending: &mut PendingRequest,
        row: Row,
        again: bool,
    ) -> Result<Search, Unanswered> {
        let Role { leader, state, .. } = *self.group.role().borrow();
        let loss = match &*self.group.quorum_state().borrow() {
            QuorumState::Lost(loss) => Some(Arc::clone(loss)),
            QuorumState::Led | QuorumState::Electing => None,
        };
        let search = |room| Search {
            row,
            again,
            _room: room,
        };
        if pending.is_forwarded() {
            // This member was elected a moment ago, and serves once its first entry is applied.
            let will_serve = state == RoleState::Leader && !again && loss.is_none();
            return if will_serve {
                Ok(search(None))
            } else {
                Err(not_leader(leader))
            };
        }
        if let Some(loss) = loss {
            return Err(self.lost(&loss));
        }
        if deadline(pending, row) <= Instant::now() {
            return Err(not_reached(leader, None));
        }
        let kib = u32::try_from(TASK_KIB + weight(&pending.request) / 1024).unwrap_or(u32::MAX);
        let (room, full) = match row.hold {
            Hold::No => (&self.room, "requests waiting for the leader exceed 256 MiB"),
            _ => (&self.poll_room, "forwarded long polls exceed longPollsMax"),
        };
        let Ok(permit) = Arc::clone(room).try_acquire_many_owned(kib) else {
            log_limited!(warn, "{full} on this member");
            let refusal = Refusal::busy(format!("{full} on this member"));
            return Err(Unanswered::Refused(refusal));
        };
        if row.hold != Hold::No {
            pending.hold(farewell);
        }
        Ok(search(Some(permit)))
    }

    /// Looks until the leader has answered, this member leads, or there is nothing more to wait for.
    pub(crate) async fn find(
        &self,
        pending: &mut PendingRequest,
        search: &Search,
    ) -> Result<Found, Unanswered> {
        if pending.is_forwarded() {
            return self.elected().await;
        }
        let (mut role, mut contact) = (self.group.role(), self.group.quorum_state());
        if search.again {
            // Without the pause a leader out of touch with its quorum would hand the request to itself in a circle.
            let deposed = role.wait_for(|role| role.state != RoleState::Leader);
            if let Ok(Err(_)) = tokio::time::timeout(RETRY_PAUSE, deposed).await {
                return Err(Unanswered::Refused(Refusal::ending()));
            }
        }
        let deadline = deadline(pending, search.row);
        let mut cause = None;
        loop {
            let known = *role.borrow_and_update();
            if let QuorumState::Lost(loss) = contact.borrow_and_update().clone() {
                return Err(self.lost(&loss));
            }
            if known.serving {
                return Ok(Found::Here);
            }
            if known.leader.is_some_and(|it| it != self.group.self_id())
                && let Some(answer) = self.ask(pending, search.row, &mut cause).await?
            {
                return Ok(Found::Answer(answer));
            }
            let now = Instant::now();
            if now >= deadline || search.row.hold == Hold::Anywhere {
                return Err(not_reached(known.leader, cause));
            }
            // A change of the role or the quorum state ends the wait. The pause is for a leader that is known and cannot be
            // reached yet.
            let pause = match (&cause, search.row.hold) {
                (Some(ForwardError::Busy { .. }), Hold::AtLeader) => FULL_PAUSE,
                _ => RETRY_PAUSE,
            };
            let pause = pause.min(deadline - now);
            let changed = async {
                tokio::select! {
                    changed = role.changed() => changed,
                    changed = contact.changed() => changed,
                }
            };
            if matches!(tokio::time::timeout(pause, changed).await, Ok(Err(_))) {
                return Err(Unanswered::Refused(Refusal::ending()));
            }
        }
    }

    /// Waits until this member serves, after it was elected a moment ago.
    async fn elected(&self) -> Result<Found, Unanswered> {
        let mut role = self.group.role();
        let serving = role.wait_for(|role| role.serving || role.state != RoleState::Leader);
        match tokio::time::timeout(ELECTED_WAIT, serving).await {
            Ok(Ok(role)) if role.serving => Ok(Found::Here),
            _ => Err(not_leader(Some(self.group.self_id()))),
        }
    }

    /// The leader's answer; `None` if another one has to be looked for. `cause` is set to why
    /// forwarding failed.
    async fn ask(
        &self,
        pending: &mut PendingRequest,
        row: Row,
        cause: &mut Option<ForwardError>,
    ) -> Result<Option<RemotingCommand>, Unanswered> {
        let mut request = pending.request.clone();
        let origin = Origin {
            client: pending.client(),
            principal: pending.principal.encode(),
        };
        if row.hold == Hold::AtLeader {
            // An earlier leader may have held the request already.
            let left = hold_time(&request, row.hold).saturating_sub(pending.arrived().elapsed());
            let fields = &mut request.ext_fields;
            if fields
                .get(POLL_TIME)
                .is_some_and(|it| it.parse::<u64>().is_ok())
            {
                fields.insert_display(POLL_TIME, left.as_millis());
            }
        }
        match self.forward(request, origin, row.hold).await {
            // A relayed response stays on the heap until the client reads it. When many do not,
            // this member serves the pull from its own mapped log instead.
            Ok(reply) if row.hold == Hold::Anywhere && !can_relay(&reply) => {}
            Ok(mut reply) => {
                if !reply.ext_fields.remove(NOT_LEADER_FIELD) {
                    return Ok(Some(reply.with_field(FORWARDED_FIELD, "true")));
                }
                if reply.code == response::SYSTEM_ERROR {
                    pending.note_unknown_outcome(reply.remark.unwrap_or_default());
                }
            }
            Err(NoReply::Unknown(why)) => {
                let why = format!("outcome unknown: {why}");
                match row.answered_by.repeated() {
                    Repeated::Reads => {}
                    // What a lost pop has received comes again, so an empty response is still true.
                    Repeated::Idempotent if row.hold == Hold::AtLeader => {}
                    Repeated::Idempotent => pending.note_unknown_outcome(why),
                    Repeated::Deduplicated
                        if is_repeatable(&self.group.store().state, &pending.request) =>
                    {
                        pending.note_unknown_outcome(why);
                    }
                    Repeated::Deduplicated | Repeated::Never => {
                        return Err(Unanswered::NoLeader(Refusal::error(why)));
                    }
                }
            }
            // The request holds a handle of the group, and must drop it when this member's part in the group is over.
            Err(NoReply::Ending) => {
                let why = "outcome unknown: this member is shutting down";
                return Err(Unanswered::Refused(Refusal::error(why)));
            }
            Err(NoReply::NotDone(error)) => {
                if matches!(error, ForwardError::Busy { .. } | ForwardError::Full { .. }) {
                    log_limited!(warn, "limit reached: {error}");
                }
                tracing::debug!(%error, "cannot forward the request; looking for the leader again");
                *cause = Some(error);
            }
        }
        Ok(None)
    }

    /// Waits for the leader's answer as long as there is one to wait for.
    async fn forward(
        &self,
        request: RemotingCommand,
        origin: Origin,
        hold: Hold,
    ) -> Result<RemotingCommand, NoReply> {
        let timeout = FORWARD_TIMEOUT + hold_time(&request, hold);
        let held = hold != Hold::No;
        let replaced = self.replaced();
        let answer = self.group.forward_as(request, origin, timeout, held);
        let mut contact = self.group.quorum_state();
        let gone = async {
            let is_gone = |contact: &QuorumState| match contact {
                QuorumState::Led => false,
                // A silent leader may only be slow, and may still carry the request out. So only held requests are given up.
                QuorumState::Electing => held,
                QuorumState::Lost(_) => true,
            };
            let found = contact.wait_for(is_gone).await;
            match found.map(|contact| contact.clone()) {
                Ok(QuorumState::Lost(loss)) => NoReply::Unknown(self.text(&loss)),
                Ok(_) => NoReply::Unknown("lost contact with the leader".to_owned()),
                Err(_) => NoReply::Ending,
            }
        };
        tokio::select! {
            reply = answer => {
                reply.map_err(|error| match error {
                    ForwardError::Unknown { .. } => NoReply::Unknown(error.to_string()),
                    error => NoReply::NotDone(error),
                })
            }
            gone = gone => Err(gone),
            why = replaced => Err(NoReply::Unknown(why)),
        }
    }

    /// Returns once another member has led for so long that the leader that was asked would have answered if it lived. Its
    /// connection does not tell: a process that is frozen or cut off closes none. A leader that lives answers held requests too when
    /// it is deposed.
    async fn replaced(&self) -> String {
        let mut role = self.group.role();
        let asked = role.borrow_and_update().leader;
        let is_other = |role: &Role| role.leader.is_some() && role.leader != asked;
        while role.wait_for(is_other).await.is_ok() {
            let back = role.wait_for(|role| !is_other(role));
            match tokio::time::timeout(REPLACED_WAIT, back).await {
                Ok(Ok(_)) => {}
                // This member's part in the group is over, which ends the request through `quorum_state`.
                Ok(Err(_)) => break,
                Err(_elapsed) => return "the leader has changed".to_owned(),
            }
        }
        std::future::pending().await
    }

    /// The refusal when the quorum is lost: there is no election to wait for.
    fn lost(&self, loss: &QuorumLoss) -> Unanswered {
        let text = format!("{}; nothing was done, try again", self.text(loss));
        Unanswered::NoLeader(Refusal::busy(text))
    }

    fn text(&self, loss: &QuorumLoss) -> String {
        format!("group {} has {loss}", self.group.name())
    }
}

/// Why there is no reply from the leader.
enum NoReply {
    /// The leader may have carried the request out.
    Unknown(String),
    /// The leader has done nothing.
    NotDone(ForwardError),
    /// This member's part in the group is over.
    Ending,
}

/// The refusal for a member that forwarded a request here: it looks for the leader again.
fn not_leader(leader: Option<u64>) -> Unanswered {
    Unanswered::Refused(Refusal::not_leader(not_leader_text(leader)))
}

fn can_relay(response: &RemotingCommand) -> bool {
    let bytes = response.body.len();
    bytes <= SMALL_RESPONSE || Budget::process().can_spare(bytes)
}

fn not_reached(leader: Option<u64>, cause: Option<ForwardError>) -> Unanswered {
    let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
    Unanswered::NoLeader(Refusal::busy(format!(
        "{}; the request did not reach a leader within {} ms{cause}; nothing was done, try again",
        not_leader_text(leader),
        LEADER_WAIT.as_millis()
    )))
}

fn not_leader_text(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("this member is not the leader (n{leader} is)"),
        None => "the group has no leader".to_owned(),
    }
}

/// Until when a request waits for a leader.
fn deadline(pending: &PendingRequest, row: Row) -> Instant {
    let held = match row.hold {
        Hold::AtLeader => hold_time(&pending.request, row.hold),
        Hold::No | Hold::Anywhere => Duration::ZERO,
    };
    pending.arrived() + held + LEADER_WAIT
}

/// How long the client lets its request be held.
pub(super) fn hold_time(request: &RemotingCommand, hold: Hold) -> Duration {
    let asked = match hold {
        Hold::No => None,
        Hold::Anywhere => request.ext_fields.get("suspendTimeoutMillis"),
        Hold::AtLeader => request.ext_fields.get(POLL_TIME),
    };
    let asked = asked.and_then(|text| text.parse().ok());
    Duration::from_millis(asked.unwrap_or(0u64).min(HOLD_MAX_MS))
}
