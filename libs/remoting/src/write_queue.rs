//! Commands on their way to the socket, and the task that writes them.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::pace::Pace;
use crate::placement::{self, Placement};
use crate::pool::Lease;

/// How long a peer may pause reading while memory is scarce. Longer than for reads, because a
/// socket reports progress only after a good part of its send buffer has drained.
const WRITE_GRACE: Duration = Duration::from_secs(1);

/// An idle writer keeps buffers for this many commands; what a burst added is freed.
const IDLE_COMMANDS: usize = 8;

/// Most commands of one batch: enough for one vectored write, and few enough that written answers soon stop counting
/// against the in-flight bound.
const BATCH_COMMANDS: usize = 64;

/// A request waits this long at most for those of other callers, and for no more than this many.
const GATHER_MAX: Duration = Duration::from_millis(1);
const GATHER_COMMANDS: usize = 32;

/// Bytes (by [`weight`]) after which a batch takes no further command.
const BATCH_BYTES: usize = 1024 * 1024;

/// Slices per vectored write; the system takes up to 1024, and a batch rarely has more than two per command.
const SLICES: usize = 2 * BATCH_COMMANDS;

/// What is counted for a command beside its body and fields: its place in the queue and the fixed part of its header.
const COMMAND_OVERHEAD: usize = 256;

/// What is counted for each header field, apart from its content.
const FIELD_OVERHEAD: usize = 32;

/// A share of the connection's in-flight bound. It is given back when the command that carries it has been written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct InFlightShare {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

impl std::ops::AddAssign for InFlightShare {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.bytes += other.bytes;
    }
}

/// About how many bytes a command takes, in memory and on the wire.
pub fn weight(command: &RemotingCommand) -> usize {
    let fields: usize = command
        .ext_fields
        .iter()
        .map(|(name, value)| FIELD_OVERHEAD + name.len() + value.len())
        .sum();
    COMMAND_OVERHEAD + command.remark.as_ref().map_or(0, String::len) + fields + command.body.len()
}

/// Unsent commands of one connection. Senders never wait; what they may add is bounded by bytes.
pub(crate) struct WriteQueue {
    state: Mutex<State>,
    ready: Notify,
    bytes_max: usize,
}

struct State {
    commands: VecDeque<Queued>,
    /// Weight of all commands that are queued or being written.
    bytes: usize,
    phase: Phase,
    /// Callers whose response has arrived, and who have not run since. They may be about to send.
    waking: usize,
}

impl State {
    fn expects_more(&self) -> bool {
        let is_begun = (1..GATHER_COMMANDS).contains(&self.commands.len());
        is_begun && self.waking > 0 && self.phase == Phase::Open
    }
}

struct Queued {
    command: RemotingCommand,
    weight: usize,
    share: InFlightShare,
    _lease: Lease,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// Nothing more is taken; what is queued is written, then the connection ends.
    Finishing,
    Closed,
}

/// Why a command was not queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    Closed,
    Full { bytes: usize, limit: usize },
}

impl WriteQueue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let state = State {
            commands: VecDeque::new(),
            bytes: 0,
            phase: Phase::Open,
            waking: 0,
        };
        Self {
            state: Mutex::new(state),
            ready: Notify::new(),
            bytes_max,
        }
    }

    /// Queues a command. Its `share` is reported by [`WriteQueue::drain_into`] once it has been written.
    pub(crate) fn push(
        &self,
        command: RemotingCommand,
        weight: usize,
        share: InFlightShare,
        lease: Lease,
    ) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if state.phase != Phase::Open {
            return Err(Refused::Closed);
        }
        // One command always fits, however large: frames have their own limit.
        if state.bytes > 0 && state.bytes + weight > self.bytes_max {
            return Err(Refused::Full {
                bytes: state.bytes,
                limit: self.bytes_max,
            });
        }
        state.bytes += weight;
        state.commands.push_back(Queued {
            command,
            weight,
            share,
            _lease: lease,
        });
        // The first command starts the writer's wait, which bounds the delay of the others.
        let is_due = state.commands.len() == 1 || !state.expects_more();
        drop(state);
        if is_due {
            self.ready.notify_one();
        }
        Ok(())
    }

    /// A caller's response has arrived. [`caller_runs`](Self::caller_runs) should follow.
    pub(crate) fn caller_woken(&self) {
        self.state.lock().waking += 1;
    }

    pub(crate) fn caller_runs(&self) {
        let mut state = self.state.lock();
        state.waking = state.waking.saturating_sub(1);
        if state.waking == 0 && !state.commands.is_empty() {
            self.ready.notify_one();
        }
    }

    /// Waits for the requests of callers that were woken together, so that they share one system
    /// call instead of making one each.
    async fn gather(&self) {
        let expects_more = || self.state.lock().expects_more();
        if !expects_more() {
            return;
        }
        let gathered = async {
            while expects_more() {
                self.ready.notified().await;
            }
        };
        if timeout(GATHER_MAX, gathered).await.is_err() {
            self.state.lock().waking = 0;
        }
    }

    /// Whether everything has been written.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().bytes == 0
    }

    /// Takes no further commands, and ends the writer once the queued ones are written.
    pub(crate) fn finish(&self) {
        let mut state = self.state.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Finishing;
        }
        drop(state);
        self.ready.notify_one();
    }

    /// As [`finish`](Self::finish), only if everything has been written. After true, nothing more
    /// is. Does not wake the writer.
    pub(crate) fn finish_if_empty(&self) -> bool {
        let mut state = self.state.lock();
        let finishes = state.bytes == 0 && state.phase == Phase::Open;
        if finishes {
            state.phase = Phase::Finishing;
        }
        finishes
    }

    /// Throws away what is queued and refuses everything from now on.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.phase = Phase::Closed;
        let commands = std::mem::take(&mut state.commands);
        drop(state);
        drop(commands);
        self.ready.notify_one();
    }

    /// Writes what is queued until the queue is finished or closed, the socket fails, or the peer
    /// reads too slowly (see [`Pace::transfer`]). `written` is called at each progress, and gets
    /// the share of a batch once the batch is complete. Large batches and rejections are written at
    /// the home of `placement`.
    pub(crate) async fn drain_into<W: AsyncWrite + Unpin>(
        &self,
        socket: &mut W,
        stall: Duration,
        placement: Option<&Placement>,
        is_scarce: impl Fn() -> bool,
        mut written: impl FnMut(InFlightShare),
    ) -> io::Result<()> {
        let mut batch = Batch::default();
        let mut pace = Pace::new(WRITE_GRACE, stall);
        loop {
            self.gather().await;
            match self.take(&mut batch) {
                Taken::Some => {
                    let _pinned = match placement.filter(|_| !batch.suits_event_loop()) {
                        Some(placement) => Some(placement.pin_home().await),
                        None => None,
                    };
                    let progress = || written(InFlightShare::default());
                    batch.write(socket, &mut pace, &is_scarce, progress).await?;
                    self.state.lock().bytes -= batch.weight;
                    written(batch.share);
                    batch.clear();
                }
                Taken::Nothing => {
                    if batch.heads.capacity() > IDLE_COMMANDS * COMMAND_OVERHEAD
                        || batch.pieces.capacity() > SLICES
                    {
                        batch = Batch::default();
                    }
                    self.ready.notified().await;
                    pace.restart();
                }
                Taken::End => return socket.shutdown().await,
            }
        }
    }

    fn take(&self, batch: &mut Batch) -> Taken {
        let mut state = self.state.lock();
        while batch.commands.len() < BATCH_COMMANDS && batch.weight < BATCH_BYTES {
            let Some(next) = state.commands.pop_front() else {
                break;
            };
            batch.weight += next.weight;
            batch.share += next.share;
            batch.commands.push(next);
        }
        match (batch.commands.is_empty(), state.phase) {
            (false, _) => Taken::Some,
            (true, Phase::Open) => {
                state.commands.shrink_to(IDLE_COMMANDS);
                Taken::Nothing
            }
            (true, Phase::Finishing | Phase::Closed) => Taken::End,
        }
    }
}

enum Taken {
    Some,
    Nothing,
    End,
}

/// Commands that are written together.
#[derive(Default)]
struct Batch {
    commands: Vec<Queued>,
    weight: usize,
    share: InFlightShare,
    /// Length words and headers of all commands, back to back.
    heads: BytesMut,
    pieces: Vec<Piece>,
}

/// Bytes that are written in one slice: a chunk of a body, or the heads of commands that have no body between them.
enum Piece {
    Heads { start: usize, end: usize },
    Body(Bytes),
}

impl Batch {
    fn suits_event_loop(&self) -> bool {
        let is_success = |queued: &Queued| queued.command.code == response::SUCCESS;
        self.weight <= placement::BYTES_MAX && self.commands.iter().all(is_success)
    }

    fn clear(&mut self) {
        self.commands.clear();
        self.pieces.clear();
        self.heads.clear();
        self.weight = 0;
        self.share = InFlightShare::default();
    }

    fn encode(&mut self) {
        for Queued { command, .. } in &self.commands {
            let start = self.heads.len();
            command.encode_head(&mut self.heads);
            let end = self.heads.len();
            match self.pieces.last_mut() {
                Some(Piece::Heads { end: last, .. }) => *last = end,
                _ => self.pieces.push(Piece::Heads { start, end }),
            }
            let chunks = command
                .body
                .chunks()
                .iter()
                .filter(|chunk| !chunk.is_empty());
            self.pieces.extend(chunks.cloned().map(Piece::Body));
        }
    }

    async fn write<W: AsyncWrite + Unpin>(
        &mut self,
        socket: &mut W,
        pace: &mut Pace,
        is_scarce: impl Fn() -> bool,
        mut progress: impl FnMut(),
    ) -> io::Result<()> {
        self.encode();
        let mut pieces = self.pieces.as_slice();
        // Bytes of the first piece that are written already.
        let mut offset = 0;
        while !pieces.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let mut used = 0;
            for (slice, piece) in slices.iter_mut().zip(pieces) {
                *slice = IoSlice::new(piece.bytes(&self.heads));
                used += 1;
            }
            if let Some(first) = slices.first_mut() {
                first.advance(offset);
            }
            let write = socket.write_vectored(slices.get(..used).unwrap_or_default());
            let mut count = pace.transfer(write, &is_scarce).await?;
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            count += offset;
            offset = 0;
            while let Some((first, rest)) = pieces.split_first() {
                let len = first.bytes(&self.heads).len();
                if count < len {
                    offset = count;
                    break;
                }
                count -= len;
                pieces = rest;
            }
            if !pieces.is_empty() {
                progress();
            }
        }
        // TLS may hold the last records. The batch keeps its lease until they have left too.
        let flush = async { socket.flush().await.map(|()| 0) };
        pace.transfer(flush, &is_scarce).await.map(drop)
    }
}

impl Piece {
    fn bytes<'a>(&'a self, heads: &'a BytesMut) -> &'a [u8] {
        match self {
            Self::Heads { start, end } => heads.get(*start..*end).unwrap_or_default(),
            Self::Body(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    /// Takes at most `step` bytes per write.
    struct Slow {
        step: usize,
        got: Vec<u8>,
        writes: usize,
        stuck: bool,
    }

    impl Slow {
        fn new(step: usize) -> Self {
            Self {
                step,
                got: Vec::new(),
                writes: 0,
                stuck: false,
            }
        }
    }

    impl AsyncWrite for Slow {
        fn poll_write(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
        }
        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            if self.stuck {
                return Poll::Pending;
            }
            let bytes: Vec<u8> = slices
                .iter()
                .flat_map(|slice| slice.iter().copied())
                .take(self.step)
                .collect();
            self.got.extend_from_slice(&bytes);
            self.writes += 1;
            Poll::Ready(Ok(bytes.len()))
        }
        fn is_write_vectored(&self) -> bool {
            true
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn lease() -> Lease {
        crate::Budget::unlimited().responses.force(0)
    }

    /// Queues four requests, each after the writer had a turn. Returns the number of writes.
    async fn writes_of_four_callers(woken: usize) -> usize {
        let (queue, mut socket) = (WriteQueue::new(usize::MAX), Slow::new(usize::MAX));
        (0..woken).for_each(|_| queue.caller_woken());
        let drain = queue.drain_into(&mut socket, Duration::MAX, None, || false, |_| ());
        let mut drain = Box::pin(drain);
        // Nothing yields to the runtime here, so no timer fires however slow the machine is.
        let mut context = Context::from_waker(std::task::Waker::noop());
        for _ in 0..4 {
            queue.caller_runs();
            let (request, share) = (RemotingCommand::request(1), InFlightShare::default());
            queue.push(request, 1, share, lease()).unwrap();
            assert!(drain.as_mut().poll(&mut context).is_pending());
        }
        let written = async {
            while !queue.is_empty() {
                tokio::time::sleep(GATHER_MAX).await;
            }
            queue.finish();
        };
        let both = timeout(Duration::from_secs(10), async {
            tokio::join!(drain, written)
        });
        both.await.unwrap().0.unwrap();
        socket.writes
    }

    #[tokio::test]
    async fn callers_that_were_woken_together_share_a_write() {
        assert_eq!(writes_of_four_callers(1).await, 4);
        assert_eq!(writes_of_four_callers(4).await, 1);
        // A caller that never runs only delays the others.
        assert_eq!(writes_of_four_callers(5).await, 1);
    }

    fn commands() -> Vec<RemotingCommand> {
        (0..200u8)
            .map(|i| {
                let mut command = RemotingCommand::response(0, Some(format!("remark {i}")));
                command.opaque = i32::from(i);
                let chunks: Vec<Bytes> =
                    (0..i % 4).map(|n| vec![n; usize::from(i)].into()).collect();
                command.with_body(chunks)
            })
            .collect()
    }

    #[tokio::test]
    async fn partial_writes_keep_every_byte_in_order() {
        let expected: Vec<u8> = commands()
            .iter()
            .flat_map(|command| command.encode())
            .collect();
        for step in [1, 7, 100, 10_000, usize::MAX] {
            let queue = WriteQueue::new(usize::MAX);
            for command in commands() {
                queue
                    .push(
                        command,
                        1,
                        InFlightShare {
                            requests: 1,
                            bytes: 10,
                        },
                        lease(),
                    )
                    .unwrap();
            }
            queue.finish();
            let (mut socket, mut written) = (Slow::new(step), InFlightShare::default());
            queue
                .drain_into(
                    &mut socket,
                    Duration::from_secs(5),
                    None,
                    || false,
                    |share| written += share,
                )
                .await
                .unwrap();
            assert!(socket.got == expected, "step {step}");
            assert_eq!(
                written,
                InFlightShare {
                    requests: 200,
                    bytes: 2000
                }
            );
            assert_eq!(queue.state.lock().bytes, 0);
            if step == usize::MAX {
                assert!(
                    socket.writes < 10,
                    "{} writes for 200 commands",
                    socket.writes
                );
            }
        }
    }

    #[test]
    fn the_queue_is_bounded_by_bytes_and_always_takes_one_command() {
        let queue = WriteQueue::new(100);
        let command = || RemotingCommand::response(0, None);
        queue
            .push(command(), 1_000, InFlightShare::default(), lease())
            .unwrap();
        let full = Refused::Full {
            bytes: 1_000,
            limit: 100,
        };
        assert_eq!(
            queue.push(command(), 1, InFlightShare::default(), lease()),
            Err(full)
        );
        queue.close();
        assert_eq!(
            queue.push(command(), 1, InFlightShare::default(), lease()),
            Err(Refused::Closed)
        );
    }

    /// A large answer on a slow line takes longer than a connection may be idle.
    #[tokio::test]
    async fn every_write_is_reported_as_a_sign_of_life() {
        let queue = WriteQueue::new(usize::MAX);
        let answer = RemotingCommand::response(0, None).with_body(vec![7; 1000]);
        let share = InFlightShare {
            requests: 1,
            bytes: 1000,
        };
        queue.push(answer, 1000, share, lease()).unwrap();
        queue.finish();
        let (mut socket, mut reports) = (Slow::new(100), Vec::new());
        let written = |share| reports.push(share);
        let stall = Duration::from_secs(5);
        queue
            .drain_into(&mut socket, stall, None, || false, written)
            .await
            .unwrap();
        assert_eq!(reports.len(), socket.writes);
        // The answer counts until it is whole.
        assert_eq!(reports.pop(), Some(share));
        assert!(reports.iter().all(|part| *part == InFlightShare::default()));
    }

    #[tokio::test]
    async fn a_peer_that_does_not_read_is_given_up() {
        let queue = WriteQueue::new(100);
        queue
            .push(
                RemotingCommand::response(0, None),
                1,
                InFlightShare::default(),
                lease(),
            )
            .unwrap();
        let mut socket = Slow {
            stuck: true,
            ..Slow::new(1)
        };
        let result = queue
            .drain_into(
                &mut socket,
                Duration::from_millis(20),
                None,
                || false,
                |_| (),
            )
            .await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
