//! The read buffer of a connection, and what it leases from the [`Budget`].

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::ready;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftmq_proto::frame::RemotingCommand;
use tokio::io::AsyncReadExt;

use crate::budget::{Budget, REQUEST_OVERHEAD, SMALL_FRAME};
use crate::frames::{self, BadLength, Next};
use crate::pace::Pace;
use crate::pool::Lease;
use crate::transport::Reader;

/// Smallest read buffer in bytes. It needs no lease, so small requests can always be read.
pub(crate) const READ_MIN: usize = 4 * 1024;

/// Largest read buffer in bytes, unless it is reserved for one frame.
const READ_MAX: usize = 256 * 1024;

/// How long a peer may pause inside a frame while others wait for memory. Covers a retransmission.
const READ_GRACE: Duration = Duration::from_millis(500);

/// Invariant: a buffer above [`READ_MIN`] is covered by `read_ahead` or by `reserved`. An idle
/// connection has no buffer.
pub(crate) struct Input {
    budget: &'static Budget,
    buffer: BytesMut,
    read_ahead: Option<Lease>,
    /// Set while the buffer has exactly the size of the frame that it is receiving.
    reserved: Option<Lease>,
    /// Size of the next buffer. It grows while reads fill it.
    read_size: usize,
    /// The peer has completed a large frame, so it is unlikely to stall in the next one.
    proven: bool,
    pace: Pace,
}

impl Input {
    pub(crate) fn new(buffer: BytesMut, budget: &'static Budget, stall: Duration) -> Self {
        Self {
            budget,
            buffer,
            read_ahead: None,
            reserved: None,
            read_size: READ_MIN,
            proven: false,
            pace: Pace::new(READ_GRACE, stall),
        }
    }

    /// Takes the next frame, with its lease if it was [reserved](Self::reserve).
    pub(crate) fn next(&mut self, frame_max: usize) -> Result<(Next, Option<Lease>), BadLength> {
        let next = frames::next(&mut self.buffer, frame_max)?;
        let Next::Frame(frame) = &next else {
            return Ok((next, None));
        };
        self.proven |= frame.len() > SMALL_FRAME;
        Ok((next, self.reserved.take()))
    }

    /// Whether no part of a frame is buffered.
    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Whether the incomplete frame needs its own buffer. A length word alone reserves nothing.
    pub(crate) fn needs_reservation(&self, missing: usize) -> bool {
        self.buffer.len() >= READ_MIN && missing > self.spare()
    }

    /// Waits for memory for all of the incomplete frame.
    pub(crate) async fn reserve(&mut self, missing: usize) {
        debug_assert!(self.reserved.is_none(), "waiting with a lease can deadlock");
        let frame_len = self.buffer.len() + missing;
        let pool = self.budget.request_pool(frame_len);
        self.reserved = Some(pool.lease(frame_len + REQUEST_OVERHEAD, self.proven).await);
        self.reallocate(frame_len);
        self.read_ahead = None;
        self.pace.restart();
    }

    /// Waits for memory for a request that was not reserved. A tiny request that is `alone` on its
    /// connection does not wait: heartbeats and operators get through under any load.
    pub(crate) async fn admit(
        &self,
        request: &mut RemotingCommand,
        frame_len: usize,
        alone: bool,
    ) -> Lease {
        let pool = self.budget.request_pool(frame_len);
        let lease = match alone && frame_len <= READ_MIN {
            true => pool.force(frame_len + REQUEST_OVERHEAD),
            false => pool.lease(frame_len + REQUEST_OVERHEAD, self.proven).await,
        };
        // A slice would keep the whole read buffer alive, uncounted.
        if let [body] = request.body.chunks() {
            request.body = Bytes::copy_from_slice(body).into();
        }
        lease
    }

    /// Reads once. The next frame lacks `missing` bytes. Returns 0 at the end of the stream.
    pub(crate) async fn read(&mut self, socket: &mut Reader, missing: usize) -> io::Result<usize> {
        let count = if self.buffer.is_empty() {
            self.read_between_frames(socket).await?
        } else {
            if missing > self.spare() {
                self.renew();
            }
            let is_scarce = || self.reserved.as_ref().is_some_and(Lease::is_contended);
            let read = socket.read_buf(&mut self.buffer);
            self.pace.transfer(read, is_scarce).await?
        };
        if self.spare() == 0 {
            self.read_size = (self.read_size * 2).min(READ_MAX);
        } else if count < self.read_size / 4 {
            self.read_size = (self.read_size / 2).max(READ_MIN);
        }
        Ok(count)
    }

    async fn read_between_frames(&mut self, socket: &mut Reader) -> io::Result<usize> {
        self.release();
        poll_fn(|context| {
            ready!(socket.poll_ready(context))?;
            self.renew();
            let read = pin!(socket.read_buf(&mut self.buffer)).poll(context);
            if read.is_pending() {
                self.release();
            }
            read
        })
        .await
    }

    fn spare(&self) -> usize {
        self.buffer.capacity() - self.buffer.len()
    }

    fn release(&mut self) {
        self.buffer = BytesMut::new();
        self.read_ahead = None;
    }

    fn renew(&mut self) {
        debug_assert!(self.buffer.len() < READ_MIN, "a reservation is needed");
        self.read_ahead = None;
        if self.read_size > READ_MIN {
            self.read_ahead = self.budget.lease_read_ahead(self.read_size);
        }
        if self.read_ahead.is_none() {
            self.read_size = READ_MIN;
        }
        self.reallocate(self.read_size);
    }

    fn reallocate(&mut self, capacity: usize) {
        let old = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(capacity));
        self.buffer.extend_from_slice(&old);
    }
}
