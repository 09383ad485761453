//! One TCP connection: its shared state, and the reader that runs it.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand, RequestMeta};
use raftmq_proto::signature::Credentials;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::budget::Budget;
use crate::error::ClientError;
use crate::frames::Next;
use crate::greeting::Remote;
use crate::input::{Input, READ_MIN};
use crate::pace::TooSlow;
use crate::pending::{self, Pending};
use crate::placement::{self, Placement, Task};
use crate::pool::Lease;
use crate::responder::Responder;
use crate::server::Stop;
use crate::transport::{Reader, Registration, Writer};
use crate::write_queue::{self, InFlightShare, WriteQueue, weight};
use crate::{Handler, log_limited};

/// What a request costs of the 128 units after which tokio makes a task yield. A healthy client
/// waits for one turn of every flooding connection, so a turn is only 16 requests.
const REQUEST_COST: usize = 8;

/// Responses up to this size are queued even if the budget is exhausted: a rejection would save
/// little. Backpressure bounds their number.
const TINY_RESPONSE: usize = 2 * 1024;

/// Longest frame in bytes of a request that can be parked: parked requests stay in memory for long, and only their number is bounded.
const HELD_BYTES_MAX: usize = 4 * 1024;

/// How long a peer has to be silent before a stopping server closes its connection: a request that the peer sends at the moment of
/// closing gets no answer.
pub(crate) const QUIET: Duration = Duration::from_millis(500);

/// The silence of a peer that has just been served and is not about to send: a steady sender is at
/// the start of its pause. See [`Connection::quiet_at`].
const JUST_SERVED: Range<Duration> = Duration::from_millis(3)..Duration::from_millis(8);

/// How often a stopping server looks at a connection whose requests are being worked on.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The protocol version of RocketMQ 5.3.3. Its Java client does not understand `GO_AWAY`, newer ones do. RaftMQ's own client sends this
/// version too: it finds the new leader without `GO_AWAY`.
const V5_3_3: i32 = 479;

/// How long a stopping server still reads after its last answer, until the peer has seen the end of the connection.
const LINGER: Duration = Duration::from_millis(300);

/// The bounds of one connection.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    pub(crate) idle: Duration,
    pub(crate) in_flight_max: usize,
    pub(crate) in_flight_bytes_max: usize,
    pub(crate) held_max: usize,
    /// Requests of this side that wait for an answer.
    pub(crate) pending_max: usize,
    pub(crate) frame_max: usize,
    pub(crate) write_queue_bytes_max: usize,
    pub(crate) write_stall: Duration,
    pub(crate) read_stall: Duration,
    pub(crate) budget: &'static Budget,
}

/// A connection to a peer, on the server or the client side. Clones are handles of the same connection.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    id: u64,
    remote: Remote,
    local: SocketAddr,
    /// Signs the requests of this side.
    credentials: Option<Credentials>,
    limits: Limits,
    queue: WriteQueue,
    pending: Pending,
    in_flight: InFlight,
    held: Mutex<Held>,
    /// Another server accepts at this address by now: clients that understand `GO_AWAY` are told to connect to it.
    replaced: AtomicBool,
    /// False from the moment `closed` is cancelled; cheaper to look at.
    open: AtomicBool,
    closed: CancellationToken,
    /// When bytes last went in either direction, in milliseconds after `born`.
    active_ms: AtomicU64,
    born: Instant,
}

/// Parked requests by a number that this side gives them: a peer may use one `opaque` for two requests.
#[derive(Default)]
struct Held {
    next: u64,
    requests: HashMap<u64, Parked>,
}

/// A request that its handler has parked, see [`Responder::hold`].
pub(crate) struct Parked {
    pub(crate) request: RequestMeta,
    /// Its answer if a stopping server closes the connection first; without one, that is `FLOW_CONTROL`.
    pub(crate) answer_on_close: Option<Box<RemotingCommand>>,
}

/// Requests of the peer that are being worked on, and the bytes they and their unwritten answers take.
#[derive(Default)]
struct InFlight {
    requests: AtomicUsize,
    bytes: AtomicUsize,
    /// Whether the reader waits for `room`. No wake-up is lost: the reader sets this before it checks the counters again, and whoever
    /// lowers them reads this afterwards.
    wanted: AtomicBool,
    room: Notify,
}

impl Connection {
    pub(crate) fn new(
        remote: Remote,
        local: SocketAddr,
        limits: Limits,
        credentials: Option<Credentials>,
    ) -> Self {
        let shared = Shared {
            id: crate::session::next_id(),
            remote,
            credentials,
            local,
            queue: WriteQueue::new(limits.write_queue_bytes_max),
            limits,
            pending: Pending::new(),
            in_flight: InFlight::default(),
            held: Mutex::default(),
            replaced: AtomicBool::new(false),
            open: AtomicBool::new(true),
            closed: CancellationToken::new(),
            active_ms: AtomicU64::new(0),
            born: Instant::now(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Number of this connection: unique in this process, and larger than that of every older connection.
    pub fn id(&self) -> u64 {
        self.shared.id
    }

    /// The peer's address. Behind a proxy that sends a PROXY header, it is the client's address from that header.
    pub fn peer(&self) -> SocketAddr {
        self.shared.remote.peer
    }

    /// The address for access rules and the audit: a PROXY header counts only from a trusted proxy.
    pub fn source(&self) -> SocketAddr {
        self.shared.remote.source
    }

    /// Whether the socket's peer is a trusted proxy that sent no PROXY header.
    pub fn is_trusted_proxy(&self) -> bool {
        self.shared.remote.is_trusted_proxy
    }

    /// This side's address.
    pub fn local(&self) -> SocketAddr {
        self.shared.local
    }

    /// Whether requests can still be sent. A connection that looks open may break any time.
    pub fn is_open(&self) -> bool {
        self.shared.open.load(SeqCst)
    }

    /// Closes the connection at once: unsent answers are dropped, waiting requests fail.
    pub fn close(&self) {
        self.shared.open.store(false, SeqCst);
        self.shared.closed.cancel();
        self.shared.queue.close();
        self.shared.pending.close();
    }

    /// Completes when the connection is closed, by whichever side.
    pub async fn closed(&self) {
        self.shared.closed.cancelled().await;
    }

    /// Requests of this side that wait for their answer.
    pub fn pending_requests(&self) -> usize {
        self.shared.pending.len()
    }

    /// Sends a request that expects no answer. On success it is queued, not yet sent.
    ///
    /// # Errors
    /// `Closed`, `TooManyInFlight` when the peer does not take what is queued already, `TooLarge`.
    pub fn send_oneway(&self, mut command: RemotingCommand) -> Result<(), ClientError> {
        command.opaque = self.shared.pending.unwaited_opaque();
        command.mark_oneway();
        self.push_request(command)
    }

    /// Sends the response to a request that arrived on another connection of the same peer.
    ///
    /// # Errors
    /// As [`send_oneway`](Self::send_oneway).
    pub fn send_response(&self, response: RemotingCommand) -> Result<(), ClientError> {
        self.push_request(response)
    }

    /// Sends a request and waits for its answer. Requests are pipelined; dropping the future gives the answer up.
    ///
    /// # Errors
    /// `Timeout` and `Closed` leave open whether the peer executed the request; the others mean it was not sent.
    pub async fn request(
        &self,
        mut command: RemotingCommand,
        within: Duration,
    ) -> Result<RemotingCommand, ClientError> {
        let limit = self.shared.limits.pending_max;
        let mut ticket = self
            .shared
            .pending
            .begin(limit)
            .map_err(|refused| match refused {
                pending::Refused::Closed => self.closed_error(),
                pending::Refused::Full(value) => ClientError::TooManyInFlight {
                    peer: self.peer().to_string(),
                    what: "requests in flight",
                    value,
                    limit,
                },
            })?;
        command.opaque = ticket.opaque();
        self.push_request(command)?;
        match timeout(within, ticket.answer()).await {
            Ok(Some(answer)) => {
                self.shared.queue.caller_runs();
                Ok(answer)
            }
            Ok(None) => Err(self.closed_error()),
            Err(_elapsed) => Err(ClientError::Timeout {
                peer: self.peer().to_string(),
                after: within,
            }),
        }
    }

    fn closed_error(&self) -> ClientError {
        ClientError::Closed { peer: self.peer() }
    }

    fn push_request(&self, mut command: RemotingCommand) -> Result<(), ClientError> {
        if let Some(credentials) = &self.shared.credentials
            && !command.is_response()
        {
            credentials.sign(&mut command);
        }
        let bytes = weight(&command);
        let limit = self.shared.limits.frame_max;
        if bytes > limit {
            return Err(ClientError::TooLarge {
                peer: self.peer(),
                bytes,
                limit,
            });
        }
        let budget = self.shared.limits.budget;
        let lease = budget
            .lease_output(bytes)
            .map_err(|limit| ClientError::TooManyInFlight {
                peer: self.peer().to_string(),
                what: "unsent bytes in this process",
                value: budget.responses.used() + bytes,
                limit,
            })?;
        self.shared
            .queue
            .push(command, bytes, InFlightShare::default(), lease)
            .map_err(|refused| match refused {
                write_queue::Refused::Closed => self.closed_error(),
                write_queue::Refused::Full { bytes, limit } => ClientError::TooManyInFlight {
                    peer: self.peer().to_string(),
                    what: "unsent bytes",
                    value: bytes,
                    limit,
                },
            })
    }

    /// Queues an answer. Until it is written, both its own bytes and the share of its request count against the in-flight bound.
    /// `mapped` bytes of it are not on the heap.
    pub(crate) fn push_answer(
        &self,
        mut answer: RemotingCommand,
        mut share: InFlightShare,
        mapped: usize,
    ) {
        let mut bytes = weight(&answer);
        let lease = self
            .admit_answer(&answer, bytes, mapped)
            .unwrap_or_else(|(code, reason)| {
                log_limited!(warn, peer = %self.peer(), reason, "response not sent");
                let (opaque, serialize, flag) = (answer.opaque, answer.serialize, answer.flag);
                answer = RemotingCommand::failure(code, reason);
                (answer.opaque, answer.serialize, answer.flag) = (opaque, serialize, flag);
                bytes = weight(&answer);
                self.shared.limits.budget.responses.force(bytes)
            });
        self.shared.in_flight.bytes.fetch_add(bytes, SeqCst);
        share.bytes += bytes;
        match self.shared.queue.push(answer, bytes, share, lease) {
            Ok(()) => {}
            Err(write_queue::Refused::Closed) => self.release(share),
            Err(write_queue::Refused::Full { bytes, limit }) => {
                debug!(peer = %self.peer(), bytes, limit, "closing a connection that does not read \
                    its responses");
                self.close();
            }
        }
    }

    /// Leases memory for a response, or returns the code and remark to send instead.
    fn admit_answer(
        &self,
        answer: &RemotingCommand,
        bytes: usize,
        mapped: usize,
    ) -> Result<Lease, (i32, String)> {
        let Limits {
            frame_max, budget, ..
        } = self.shared.limits;
        if bytes > frame_max {
            let text =
                format!("the response has about {bytes} bytes, the frame limit is {frame_max}");
            return Err((response::SYSTEM_ERROR, text));
        }
        let heap = bytes - mapped + size_of_val(answer.body.chunks());
        // Dropping the acknowledgement of a large batch would make the producer store it again.
        let is_ack = answer.code == response::SUCCESS && answer.body.is_empty();
        if heap <= TINY_RESPONSE || is_ack {
            return Ok(budget.responses.force(heap));
        }
        budget.lease_output(heap).map_err(|limit| {
            let text = format!(
                "the request was processed, but its response of {heap} bytes was dropped: unsent \
                 responses may take {limit} bytes on this server; try again"
            );
            (response::SYSTEM_BUSY, text)
        })
    }

    /// Takes a share off the requests in flight, and wakes the reader if it waits for that.
    pub(crate) fn release(&self, share: InFlightShare) {
        let in_flight = &self.shared.in_flight;
        in_flight.requests.fetch_sub(share.requests, SeqCst);
        in_flight.bytes.fetch_sub(share.bytes, SeqCst);
        if in_flight.wanted.load(SeqCst) {
            in_flight.room.notify_one();
        }
    }

    /// Parks a request and releases its share. Returns its number among the parked ones, or `None` when too many are parked or this one is
    /// too large.
    pub(crate) fn hold_one(&self, share: InFlightShare, parked: Parked) -> Option<u64> {
        if share.bytes > HELD_BYTES_MAX {
            return None;
        }
        let number = {
            let mut held = self.shared.held.lock();
            if held.requests.len() >= self.shared.limits.held_max {
                return None;
            }
            held.next += 1;
            let number = held.next;
            held.requests.insert(number, parked);
            number
        };
        self.release(share);
        Some(number)
    }

    /// Removes a parked request that is about to be answered; false if a stopping server has answered it already.
    pub(crate) fn unhold_one(&self, number: u64) -> bool {
        let requests = &mut self.shared.held.lock().requests;
        if requests.capacity() > 16 + 8 * requests.len() {
            requests.shrink_to_fit();
        }
        requests.remove(&number).is_some()
    }

    /// Answers each parked request with its farewell, or tells the client to ask again (`FLOW_CONTROL`). Newer stock consumers ask again
    /// 20 ms after this answer, when they have noticed the end of the connection; without an answer they would wait for 3 to 30 s.
    fn dismiss_held(&self) {
        let held = std::mem::take(&mut self.shared.held.lock().requests);
        for parked in held.into_values().filter(|parked| !parked.request.oneway) {
            let mut answer = match parked.answer_on_close {
                Some(answer_on_close) => *answer_on_close,
                None => {
                    let text = "this connection is closed: retry the request";
                    RemotingCommand::failure(response::FLOW_CONTROL, text.to_owned())
                }
            };
            answer.reply_to(&parked.request);
            self.push_answer(answer, InFlightShare::default(), 0);
        }
    }

    /// Waits until `enough` holds for the number and bytes of requests in flight.
    async fn until_in_flight(&self, enough: impl Fn(usize, usize) -> bool) {
        let in_flight = &self.shared.in_flight;
        let holds = || {
            enough(
                in_flight.requests.load(SeqCst),
                in_flight.bytes.load(SeqCst),
            )
        };
        if holds() {
            return;
        }
        in_flight.wanted.store(true, SeqCst);
        while !holds() {
            in_flight.room.notified().await;
        }
        in_flight.wanted.store(false, SeqCst);
    }

    /// Backpressure: waits until this connection may take another request. The request itself is
    /// not counted yet, so one always passes, however large it is.
    async fn until_ready(&self) {
        let Shared { limits, queue, .. } = &*self.shared;
        self.until_in_flight(|requests, bytes| {
            requests < limits.in_flight_max
                && bytes < limits.in_flight_bytes_max
                && (!limits.budget.is_output_congested() || queue.is_empty())
        })
        .await;
    }

    fn report_failure(&self, direction: &str, error: &io::Error) {
        let peer = self.peer();
        if error.get_ref().is_some_and(|cause| cause.is::<TooSlow>()) {
            self.shared.limits.budget.evictions.fetch_add(1, SeqCst);
            log_limited!(warn, %peer, direction, %error, "closing a slow connection");
        } else {
            debug!(%peer, direction, %error, "closing a broken connection");
        }
    }

    fn touch(&self) {
        let ms = u64::try_from(self.shared.born.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.shared.active_ms.store(ms, SeqCst);
    }

    /// When the connection will have been idle for too long if no byte is sent or received before.
    fn idle_at(&self) -> Instant {
        let active = Duration::from_millis(self.shared.active_ms.load(SeqCst));
        self.shared.born + active + self.shared.limits.idle
    }

    /// When a stopping server may close this connection: once the peer has been silent for a while and has all its answers, and at
    /// `deadline` at the latest. `within` is the whole time from the start of the stop to `deadline`.
    ///
    /// A request that arrives at the moment of closing gets no answer, so the silence has to last for
    /// [`QUIET`]. Some peers never pause for so long. In the second half of the time they are closed
    /// right after a response; a silence that shrinks would end exactly at their next request.
    fn quiet_at(&self, deadline: Instant, within: Duration) -> Instant {
        let active = self.shared.born + Duration::from_millis(self.shared.active_ms.load(SeqCst));
        let is_working = self.shared.in_flight.requests.load(SeqCst) > 0;
        let (now, halfway) = (Instant::now(), deadline - within / 2);
        let mut quiet = active + QUIET;
        if is_working {
            quiet = quiet.max(now + LOOK_AGAIN);
        } else if now >= halfway && JUST_SERVED.contains(&now.saturating_duration_since(active)) {
            return now;
        }
        let next_look = halfway.max(now + JUST_SERVED.start);
        quiet.min(next_look).min(deadline)
    }

    /// Begins to close a connection that looks quiet. False if a request has arrived after all.
    ///
    /// A request that arrives from here on gets no response, so the peer has to see the end at
    /// once. Leaving that to the writer takes several task switches, and on a busy host a steady
    /// sender's pause is over by then.
    fn close_if_quiet(&self, socket: &Reader) -> bool {
        let owes_nothing = self.shared.held.lock().requests.is_empty()
            && self.shared.in_flight.requests.load(SeqCst) == 0;
        if socket.has_unread() {
            return false;
        }
        if owes_nothing && self.shared.queue.finish_if_empty() {
            socket.end_output();
        }
        true
    }

    /// Runs the connection until it is closed. `buffer` holds bytes that were read already.
    ///
    /// After a notice from `stop`, the connection is served until the peer is silent, at most for the time in the notice. Then nothing
    /// more is read, requests in flight get `drain` to be answered, and the connection closes.
    pub(crate) async fn run(
        &self,
        (read, write): (&mut Reader, Writer),
        buffer: BytesMut,
        handler: Arc<dyn Handler>,
        stop: Stop,
        drain: Duration,
    ) {
        let placement = Placement::new(Registration::of(read, &write));
        let (writer, place) = (self.clone(), Arc::clone(&placement));
        let writer = tokio::spawn(async move {
            let work = writer.clone().write_frames(write, Arc::clone(&place));
            place.run(Task::Writer, Box::pin(work)).await;
            writer.close();
        });
        let end = {
            let _closes = OpenConnection::new(self, &*handler);
            let (handler, place) = (Arc::clone(&handler), Arc::clone(&placement));
            let work = self
                .clone()
                .read_frames(read.clone(), buffer, handler, place, stop);
            let end = placement.run(Task::Reader, Box::pin(work)).await;
            let end = end.unwrap_or(End::Closed);
            placement.leave();
            if matches!(end, End::Stopped) {
                let answered = self.until_in_flight(|requests, _| requests == 0);
                if timeout(drain, answered).await.is_err() {
                    debug!(peer = %self.peer(), "closing a connection with pending requests");
                }
                self.dismiss_held();
                self.shared.queue.finish();
                let _flushed = timeout(drain, self.closed()).await;
                // Closing a socket with unread bytes resets it, and the peer may lose answers on their way.
                let _quiet = timeout(LINGER.min(drain), discard(read)).await;
            }
            end
        };
        match end {
            End::Closed | End::Stopped => debug!(peer = %self.peer(), "connection closed"),
            End::Idle => {
                debug!(peer = %self.peer(), idle = ?self.shared.limits.idle, "closing an idle connection")
            }
            End::Failed(error) => self.report_failure("read", &error),
            End::Malformed(error) => {
                debug!(peer = %self.peer(), %error, "closing a connection with malformed input")
            }
        }
        if let Err(error) = writer.await {
            warn!(peer = %self.peer(), %error, "connection writer failed");
        }
    }

    async fn write_frames(self, mut write: Writer, placement: Arc<Placement>) {
        let Shared { limits, queue, .. } = &*self.shared;
        let is_scarce = || limits.budget.is_output_congested();
        let written = |share| {
            self.touch();
            self.release(share);
        };
        let stall = limits.write_stall;
        let drain = queue.drain_into(&mut write, stall, Some(&placement), is_scarce, written);
        let result = tokio::select! {
            result = drain => result,
            () = self.shared.closed.cancelled() => Ok(()),
        };
        if let Err(error) = result {
            self.report_failure("write", &error);
        }
    }

    async fn read_frames(
        self,
        mut read: Reader,
        buffer: BytesMut,
        handler: Arc<dyn Handler>,
        placement: Arc<Placement>,
        stop: Stop,
    ) -> End {
        let idle = tokio::time::sleep_until(self.idle_at());
        tokio::pin!(idle);
        let closed = self.shared.closed.cancelled();
        tokio::pin!(closed);
        let stopped = stop.next();
        tokio::pin!(stopped);
        let mut leave_by: Option<(Instant, Duration)> = None;
        let limits = &self.shared.limits;
        let mut input = Input::new(buffer, limits.budget, limits.read_stall);
        let socket = read.clone();
        loop {
            // False while a request is partly read, or waits to be handled.
            let is_between_frames = AtomicBool::new(false);
            let progress = async {
                let missing = self.take_frames(&mut input, &*handler, &placement).await?;
                is_between_frames.store(input.is_empty(), Relaxed);
                if missing > placement::REQUEST_MAX {
                    placement.go_home(Task::Reader).await;
                }
                if input.needs_reservation(missing) {
                    self.until_ready().await;
                    input.reserve(missing).await;
                }
                input.read(&mut read, missing).await.map_err(End::Failed)
            };
            tokio::pin!(progress);
            loop {
                tokio::select! {
                    biased;
                    progress = &mut progress => match progress {
                        Ok(0) => return End::Closed,
                        Ok(_) => break,
                        Err(end) => return end,
                    },
                    () = &mut closed => return End::Closed,
                    (notice, later) = &mut stopped => {
                        stopped.set(later.next());
                        let deadline = Instant::now() + notice.within;
                        let deadline = leave_by.map_or(deadline, |(known, _)| known.min(deadline));
                        leave_by = Some((deadline, notice.within));
                        self.shared.replaced.store(notice.replaced, SeqCst);
                        idle.as_mut().reset(self.quiet_at(deadline, notice.within));
                    }
                    // The timer is not moved at every read: when it fires, it may find that it
                    // fired too early.
                    () = &mut idle => {
                        let (mut at, end) = match leave_by {
                            None => (self.idle_at(), End::Idle),
                            Some((deadline, within)) => {
                                (self.quiet_at(deadline, within), End::Stopped)
                            }
                        };
                        let now = Instant::now();
                        if let Some((deadline, _)) = leave_by
                            && at <= now
                            && !(is_between_frames.load(Relaxed) && self.close_if_quiet(&socket))
                        {
                            at = deadline.min(now + JUST_SERVED.start);
                        }
                        if at <= now {
                            return end;
                        }
                        idle.as_mut().reset(at);
                    }
                }
            }
            self.touch();
        }
    }

    /// Handles all whole frames of the buffer; returns how many bytes the next one lacks.
    async fn take_frames(
        &self,
        input: &mut Input,
        handler: &dyn Handler,
        placement: &Placement,
    ) -> Result<usize, End> {
        let limits = &self.shared.limits;
        loop {
            let (frame, reserved) = match input.next(limits.frame_max) {
                Ok((Next::Frame(frame), reserved)) => (frame, reserved),
                Ok((Next::Missing(missing), _)) => return Ok(missing),
                Err(error) => {
                    // The callers only learn that the connection is closed.
                    if self.shared.pending.len() > 0 {
                        crate::log_limited!(warn, peer = %self.peer(), %error, "unreadable response");
                    }
                    return Err(End::Malformed(error.to_string()));
                }
            };
            let frame_len = frame.len();
            let mut command = RemotingCommand::decode(frame)
                .map_err(|error| End::Malformed(error.to_string()))?;
            // The writer notices rejected requests, so those without a response do not qualify.
            let gets_response = !command.is_response() && !command.is_oneway();
            let event_loop = handler.event_loop(&command).filter(|_| gets_response);
            placement.before_frame(event_loop, frame_len).await;
            if command.is_response() {
                let opaque = command.opaque;
                self.shared.queue.caller_woken();
                if !self.shared.pending.complete(command) {
                    self.shared.queue.caller_runs();
                    debug!(peer = %self.peer(), opaque, "response without a pending request");
                }
                continue;
            }
            let mut lease = match reserved {
                Some(lease) => lease,
                None => {
                    // One read can bring thousands of requests; other connections get their turn.
                    for _ in 0..REQUEST_COST {
                        tokio::task::coop::consume_budget().await;
                    }
                    self.until_ready().await;
                    let alone = self.shared.in_flight.requests.load(SeqCst) == 0;
                    input.admit(&mut command, frame_len, alone).await
                }
            };
            // The decoded header is a copy, and can be larger than its encoding.
            lease.grow_to(frame_len + weight(&command) - command.body.len());
            let share = InFlightShare {
                requests: 1,
                bytes: frame_len,
            };
            self.shared
                .in_flight
                .requests
                .fetch_add(share.requests, SeqCst);
            self.shared.in_flight.bytes.fetch_add(share.bytes, SeqCst);
            let responder = Responder::new(self.clone(), command.meta(), share, lease);
            if self.shared.replaced.load(SeqCst) && connects_again(&command) {
                let text = "the leader has changed: reconnect".to_owned();
                responder.reply(RemotingCommand::failure(response::GO_AWAY, text));
                continue;
            }
            handler.handle(command, responder);
            if !self.is_open() {
                return Err(End::Closed);
            }
        }
    }
}

/// Whether the sender of a request understands `GO_AWAY`: it connects again to the same address and repeats the request there.
fn connects_again(request: &RemotingCommand) -> bool {
    !request.is_oneway() && request.language == LanguageCode::JAVA && request.version > V5_3_3
}

/// Why a connection's reader ended.
enum End {
    Closed,
    Stopped,
    Idle,
    Failed(io::Error),
    Malformed(String),
}

/// Tells the handler of the connection's end, also when a handler panics in the reader.
struct OpenConnection<'a> {
    connection: &'a Connection,
    handler: &'a dyn Handler,
}

impl<'a> OpenConnection<'a> {
    fn new(connection: &'a Connection, handler: &'a dyn Handler) -> Self {
        handler.opened(connection);
        Self {
            connection,
            handler,
        }
    }
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.connection.close();
        self.handler.closed(self.connection);
    }
}

async fn discard<R: AsyncRead + Unpin>(read: &mut R) {
    let mut scrap = vec![0; READ_MIN];
    while matches!(read.read(&mut scrap).await, Ok(count) if count > 0) {}
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("id", &self.id())
            .field("peer", &self.peer())
            .field("open", &self.is_open())
            .finish()
    }
}
