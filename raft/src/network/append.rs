//! The leader's stream of entries to a follower.
//!
//! Entries have a plain connection of their own ([`frames`]), which openraft's replication task
//! writes and reads itself. gRPC has two more tasks at each end, and a single message would wait
//! until each of them has been woken. Members of an older version know gRPC only, and are sent
//! their entries with it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::stream::{self, Fuse};
use futures::{FutureExt, Stream, StreamExt};
use openraft::entry::RaftEntry;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, Interval, interval, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Status, Streaming};

use super::frames::{self, Frames, PREFACE, broken};
use super::link::Link;
use super::{Connection, KEEPALIVE_INTERVAL, MESSAGE_BYTES_MAX, wire};
use crate::hand_over::{Load, poll_elsewhere};
use crate::pb;
use crate::types::{AppendEntriesRequest, LogId, Payload};

/// How long a request without entries, which only tells how far the log is committed, waits for one
/// with entries, which tells that as well. A producer that sends one message after the other has
/// sent the next one by then; without this wait, every message would take two requests to each
/// follower.
const COMMIT_PATIENCE: Duration = Duration::from_millis(2);

/// While entries follow each other closely, a follower's commit index advances only this often.
/// Applying several entries at once costs it little more than applying one.
const COMMIT_INTERVAL: Duration = Duration::from_millis(5);

/// How long the other member may take to answer with the preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(1);

/// Replaces a request with [unread](Payload::Unread) entries by an empty one that follows them. A
/// follower accepts that only if it has them all; a conflict says that it lacks the last one.
/// The stream ends there, because what comes next depends on the response.
pub(super) fn without_unread<S>(mut input: S) -> impl Stream<Item = AppendEntriesRequest> + Unpin
where
    S: Stream<Item = AppendEntriesRequest> + Unpin,
{
    let mut ended = false;
    stream::poll_fn(move |context| {
        if ended {
            return Poll::Ready(None);
        }
        let mut next = ready!(input.poll_next_unpin(context));
        if let Some(request) = &mut next
            && let Some(last) = request.entries.last()
            && matches!(last.payload, Payload::Unread)
        {
            request.prev_log_id = Some(last.log_id());
            request.entries.clear();
            ended = true;
        }
        Poll::Ready(next)
    })
}

/// The requests that openraft has for a follower.
struct Requests<S> {
    input: Fuse<S>,
    /// A request without entries, and the time at which it is sent at the latest, see
    /// [`COMMIT_PATIENCE`].
    held: Option<(AppendEntriesRequest, Instant)>,
    /// The last commit index that was sent, and until when requests with entries repeat it.
    announced: Option<(Option<LogId>, Instant)>,
}

impl<S: Stream<Item = AppendEntriesRequest> + Unpin> Requests<S> {
    /// The next request to send. Nothing is lost when the future is dropped.
    ///
    /// Invariant: its commit index is never raised. One that was lowered is made up for by the
    /// request that follows the commit of its entries, or else by the next heartbeat.
    async fn next(&mut self) -> Option<AppendEntriesRequest> {
        let (mut request, now) = (self.next_needed().await?, Instant::now());
        let last = request.entries.last().map(RaftEntry::log_id);
        match self.announced {
            Some((commit, until)) if now < until && last > request.leader_commit => {
                request.leader_commit = request.leader_commit.min(commit);
            }
            _ => self.announced = Some((request.leader_commit, now + COMMIT_INTERVAL)),
        }
        Some(request)
    }

    /// A request without entries is left out if another one follows in time. The later one begins
    /// at the same entry and its commit index is at least as high, and openraft takes the answer to
    /// it as the answer to both.
    async fn next_needed(&mut self) -> Option<AppendEntriesRequest> {
        loop {
            let Some((held, until)) = &mut self.held else {
                let request = self.input.next().await?;
                if !request.entries.is_empty() {
                    return Some(request);
                }
                self.held = Some((request, Instant::now() + COMMIT_PATIENCE));
                continue;
            };
            match timeout_at(*until, self.input.next()).await {
                Ok(Some(later)) if later.entries.is_empty() => *held = later,
                Ok(Some(later)) => {
                    self.held = None;
                    return Some(later);
                }
                // Either the stream has ended, as it does after the single request with which
                // openraft looks for the last common entry of both logs, or no other request came
                // in time.
                Ok(None) | Err(_) => return self.held.take().map(|(held, _)| held),
            }
        }
    }
}

/// The answers of a follower to what it is sent.
pub(super) enum Replies<S> {
    Framed(Box<Framed<S>>),
    Called(Box<Called>),
}

impl<S> Replies<S>
where
    S: Stream<Item = AppendEntriesRequest> + Send + Unpin + 'static,
{
    /// Connects to a follower, unless `idle` is recent. No request is taken from `input` while
    /// `in_flight_max` requests are unanswered. openraft forms a request when it is taken, so a
    /// request that is taken later holds more entries.
    pub(super) async fn open(
        link: &Link,
        idle: Option<Idle>,
        hello: pb::AppendRequest,
        in_flight_max: usize,
        load: &Load,
        input: S,
    ) -> Result<Self, Status> {
        let requests = Requests {
            input: input.fuse(),
            held: None,
            announced: None,
        };
        // The follower closes a connection that stays silent.
        let halves = match idle.filter(|idle| idle.since.elapsed() < KEEPALIVE_INTERVAL) {
            Some(idle) => Some(idle.halves),
            None => greet(link, &hello).await.map_err(|error| broken(&error))?,
        };
        Ok(match halves {
            Some((replies, writing)) => Replies::Framed(Box::new(Framed {
                requests,
                replies,
                writing: Some(writing),
                in_flight: 0,
                in_flight_max,
                load: load.clone(),
                exhausted: false,
                pulse: interval(KEEPALIVE_INTERVAL),
            })),
            None => {
                let called = Called::open(link, hello, in_flight_max, requests).await?;
                Replies::Called(Box::new(called))
            }
        })
    }

    /// The next answer; `None` once everything is answered and no more is to be sent.
    pub(super) async fn next(&mut self) -> Option<Result<pb::AppendReply, Status>> {
        match self {
            Replies::Framed(framed) => framed.next().await.transpose(),
            Replies::Called(called) => called.next().await,
        }
    }

    /// As [`next`](Self::next), but fails if `interrupt` is notified first. A follower whose disk
    /// hangs keeps the connection alive, and never responds.
    pub(super) async fn next_unless(
        &mut self,
        interrupt: &Notify,
    ) -> Option<Result<pb::AppendReply, Status>> {
        tokio::select! {
            biased;
            reply = self.next() => reply,
            () = interrupt.notified() => {
                Some(Err(Status::aborted("the entries being replicated were trimmed")))
            }
        }
    }

    /// The connection, for the next stream. To be called after [`next`](Self::next) has returned
    /// `None`, and only if the follower has accepted every request: a rejection ends its stream.
    pub(super) fn into_idle(self) -> Option<Idle> {
        let Replies::Framed(framed) = self else {
            return None;
        };
        // A late response would be taken for that of another request.
        assert_eq!(framed.in_flight, 0, "requests are in flight");
        Some(Idle {
            halves: (framed.replies, framed.writing?),
            since: Instant::now(),
        })
    }
}

/// A connection between two streams. A new leader bisects each follower's log, and openraft opens a
/// stream for every step. With a connection for each, a failover would wait for as many handshakes.
pub(super) struct Idle {
    halves: Halves,
    since: Instant,
}

type Halves = (Frames<ReadHalf<Connection>>, WriteHalf<Connection>);

/// Connects, and sends preface and hello. `None` when the other member does not know plain
/// connections.
async fn greet(link: &Link, hello: &pb::AppendRequest) -> io::Result<Option<Halves>> {
    let (mut reading, mut writing) = tokio::io::split(link.connect().await?);
    writing.write_all(&PREFACE).await?;
    frames::append(&mut writing, hello.clone()).await?;
    let mut preface = [0; PREFACE.len()];
    let known = timeout(PREFACE_TIMEOUT, reading.read_exact(&mut preface)).await;
    let known = matches!(known, Ok(Ok(_))) && preface == PREFACE;
    Ok(known.then(|| (Frames::new(reading, MESSAGE_BYTES_MAX), writing)))
}

/// Entries and answers on a plain connection.
pub(super) struct Framed<S> {
    requests: Requests<S>,
    replies: Frames<ReadHalf<Connection>>,
    /// `None` during a write, and after one that failed or was cancelled.
    writing: Option<WriteHalf<Connection>>,
    in_flight: usize,
    in_flight_max: usize,
    load: Load,
    exhausted: bool,
    pulse: Interval,
}

impl<S: Stream<Item = AppendEntriesRequest> + Unpin> Framed<S> {
    async fn next(&mut self) -> Result<Option<pb::AppendReply>, Status> {
        while !self.exhausted || self.in_flight > 0 {
            let room = !self.exhausted && self.in_flight < self.in_flight_max;
            let written = tokio::select! {
                biased;
                reply = self.replies.next() => {
                    let reply = reply?.ok_or_else(|| Status::unavailable("the stream ended"))?;
                    self.in_flight = self.in_flight.saturating_sub(1);
                    return Ok(Some(reply));
                }
                request = self.requests.next(), if room => match request {
                    Some(request) => {
                        self.in_flight += 1;
                        self.write(Some(wire::to_append(&request))).await
                    }
                    None => {
                        self.exhausted = true;
                        Ok(())
                    }
                },
                _ = self.pulse.tick() => self.write(None).await,
            };
            written.map_err(|error| broken(&error))?;
        }
        Ok(None)
    }

    /// Writes a request, or a pulse. Another thread copies and encrypts large requests.
    async fn write(&mut self, request: Option<pb::AppendRequest>) -> io::Result<()> {
        let mut writing = self.writing.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let entries = request.iter().flat_map(|request| &request.entries);
        let is_large = self.load.hands_over(entries.map(|entry| entry.len()).sum());
        let write = async move {
            match request {
                Some(request) => frames::append(&mut writing, request).await?,
                None => frames::pulse(&mut writing).await?,
            }
            io::Result::Ok(writing)
        };
        self.writing = Some(match is_large {
            true => poll_elsewhere(write.boxed()).await??,
            false => write.await?,
        });
        Ok(())
    }
}

/// Entries and answers as a gRPC call.
pub(super) struct Called {
    replies: Streaming<pb::AppendReply>,
    window: Arc<Semaphore>,
    exhausted: Arc<AtomicBool>,
    _end: DropGuard,
}

impl Called {
    async fn open<S>(
        link: &Link,
        hello: pb::AppendRequest,
        in_flight_max: usize,
        requests: Requests<S>,
    ) -> Result<Self, Status>
    where
        S: Stream<Item = AppendEntriesRequest> + Send + Unpin + 'static,
    {
        let window = Arc::new(Semaphore::new(in_flight_max));
        let exhausted = Arc::new(AtomicBool::new(false));
        // The sending half has to end together with the receiving half: `requests` may hold a lock
        // that openraft's next stream needs.
        let end = CancellationToken::new();
        let state = (requests, window.clone(), exhausted.clone());
        let requests = stream::unfold(state, |(mut requests, window, exhausted)| async move {
            window.acquire().await.ok()?.forget();
            let Some(request) = requests.next().await else {
                exhausted.store(true, Ordering::Release);
                return None;
            };
            Some((wire::to_append(&request), (requests, window, exhausted)))
        });
        let outbound = stream::once(std::future::ready(hello))
            .chain(requests)
            .take_until(end.clone().cancelled_owned());
        let guard = end.drop_guard();
        let replies = link.client()?.append(outbound).await?.into_inner();
        Ok(Called {
            replies,
            window,
            exhausted,
            _end: guard,
        })
    }

    async fn next(&mut self) -> Option<Result<pb::AppendReply, Status>> {
        match self.replies.message().await {
            Ok(Some(reply)) => {
                self.window.add_permits(1);
                Some(Ok(reply))
            }
            Ok(None) if self.exhausted.load(Ordering::Acquire) => None,
            Ok(None) => Some(Err(Status::unavailable("the stream ended"))),
            Err(status) => Some(Err(status)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{Lane, Links};
    use crate::types::{Entry, Vote, log_id};

    fn request(commit: u64, entries: &[u64]) -> AppendEntriesRequest {
        let id = |index| log_id(raftmq_store::LogId { term: 1, index });
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 0),
            prev_log_id: None,
            entries: entries
                .iter()
                .map(|index| Entry::new(id(*index), Payload::Blank))
                .collect(),
            leader_commit: Some(id(commit)),
        }
    }

    #[tokio::test]
    async fn unread_entries_become_the_last_request() {
        let mut unread = request(9, &[3, 4]);
        for entry in &mut unread.entries {
            entry.payload = Payload::Unread;
        }
        let input = stream::iter([request(9, &[2]), unread, request(9, &[5])]);
        let sent = without_unread(input).map(|request| {
            (
                request.prev_log_id.map(|id| id.index),
                request.entries.len(),
            )
        });
        assert_eq!(sent.collect::<Vec<_>>().await, [(None, 1), (Some(4), 0)]);
    }

    /// The commit index is sent with the next entries if they come soon, otherwise alone.
    #[tokio::test]
    async fn commits_travel_with_entries() {
        let (tell, input) = tokio::sync::mpsc::unbounded_channel();
        let input = stream::unfold(input, |mut input| async move {
            Some((input.recv().await?, input))
        });
        let mut requests = Requests {
            input: Box::pin(input).fuse(),
            held: None,
            announced: None,
        };
        for (commit, entries) in [(1, &[][..]), (2, &[]), (3, &[4]), (4, &[])] {
            tell.send(request(commit, entries)).unwrap();
        }
        let commit = |request: Option<AppendEntriesRequest>| {
            request
                .and_then(|request| request.leader_commit)
                .map(|id| id.index)
        };
        assert_eq!(commit(requests.next().await), Some(3));
        let told = match requests.next().now_or_never() {
            Some(told) => told,
            // The request still waits for entries. It is not lost when the future is dropped.
            None => requests.next().await,
        };
        assert_eq!(commit(told), Some(4));
        tell.send(request(5, &[])).unwrap();
        drop(tell);
        assert_eq!(commit(requests.next().await), Some(5));
        assert!(requests.next().await.is_none());
    }

    #[tokio::test]
    async fn a_commit_index_is_repeated_only_with_entries_that_are_not_committed() {
        let hour = Duration::from_secs(3600);
        for (entries, left, expected) in [
            (&[6][..], hour, 2),
            (&[6], Duration::ZERO, 5),
            (&[5], hour, 5),
            (&[], hour, 5),
        ] {
            let mut requests = Requests {
                input: stream::iter([request(5, entries)]).fuse(),
                held: None,
                announced: Some((request(2, &[]).leader_commit, Instant::now() + left)),
            };
            let sent = requests.next().await.unwrap();
            assert_eq!(sent.leader_commit.unwrap().index, expected, "{entries:?}");
        }
    }

    #[tokio::test]
    async fn successive_streams_share_a_connection_until_it_was_idle_for_long() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (host, port) = ("127.0.0.1".into(), listener.local_addr().unwrap().port());
        let peers = [crate::Peer { id: 1, host, port }];
        let link = Links::new(0, &peers, Default::default()).link(1, Lane::Append);
        // A follower that accepts one connection only.
        crate::runtime::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            drop(listener);
            socket.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
            socket.write_all(&PREFACE).await.unwrap();
            let (reading, mut writing) = tokio::io::split(socket);
            let mut requests = Frames::new(reading, MESSAGE_BYTES_MAX);
            while let Ok(Some(request)) = requests.next::<pb::AppendRequest>().await {
                if request.hello.is_none() {
                    let reply = wire::to_append_reply(&Ok(None), false);
                    frames::answer(&mut writing, &reply).await.unwrap();
                }
            }
        });
        let hello = pb::AppendRequest {
            hello: Some(pb::Hello::default()),
            ..pb::AppendRequest::default()
        };
        let probe = async |idle| {
            let input = stream::iter([request(1, &[])]);
            let load = Load::default();
            let mut replies = Replies::open(&link, idle, hello.clone(), 1, &load, input).await?;
            replies.next().await.unwrap()?;
            assert!(replies.next().await.is_none());
            Ok::<_, Status>(replies.into_idle())
        };
        let mut idle = None;
        for _ in 0..3 {
            idle = probe(idle).await.unwrap();
            // Recent, however slow the machine is.
            idle.as_mut().unwrap().since = Instant::now() + KEEPALIVE_INTERVAL * 60;
        }
        idle.as_mut().unwrap().since = Instant::now() - KEEPALIVE_INTERVAL;
        assert!(probe(idle).await.is_err());
    }
}
