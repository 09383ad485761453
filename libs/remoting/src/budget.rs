//! The memory that all server connections of a process may use together.
//!
//! | pool | share | holds | when exhausted |
//! |---|---|---|---|
//! | read-ahead | 1/12 | read buffers above the minimum | reads get smaller |
//! | small requests | 2/12 | frames up to 64 KiB, until answered | the reader waits |
//! | large requests | 4/12 | longer frames, until answered | the reader waits |
//! | responses | 5/12 | unsent frames | large ones are rejected |
//!
//! There is no deadlock: only the two request pools are ever waited for, a frame is leased as a
//! whole, and its holder then waits only for its peer (see [`crate::pace`]) and for the handler.
//! Responding never waits, and returns the request's lease whether or not the peer reads.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::pool::{Lease, Pool};

/// Frames up to this size never compete with longer ones.
pub(crate) const SMALL_FRAME: usize = 64 * 1024;

/// Charged per request on top of its frame: the decoded header and the handler's state.
pub(crate) const REQUEST_OVERHEAD: usize = 1024;

/// Connections of all servers that share a budget.
pub(crate) const CONNECTIONS_MAX: usize = 65_536;

/// Bounds the memory of connections: input, in-flight requests and queued responses.
#[derive(Debug)]
pub struct Budget {
    read_ahead: Pool,
    small_requests: Pool,
    large_requests: Pool,
    pub(crate) responses: Pool,
    /// Counts connections, not bytes.
    pub(crate) connections: Pool,
    pub(crate) evictions: AtomicU64,
    rejections: AtomicU64,
}

impl Budget {
    /// A budget of `bytes` in total.
    pub const fn new(bytes: usize) -> Self {
        let share = bytes / 12;
        Self {
            read_ahead: Pool::new(share),
            small_requests: Pool::new(2 * share),
            large_requests: Pool::new(4 * share),
            responses: Pool::new(5 * share),
            connections: Pool::new(CONNECTIONS_MAX),
            evictions: AtomicU64::new(0),
            rejections: AtomicU64::new(0),
        }
    }

    /// The budget that servers share by default: 384 MiB.
    pub fn process() -> &'static Self {
        static PROCESS: Budget = Budget::new(384 * 1024 * 1024);
        &PROCESS
    }

    /// For outgoing connections, whose load this process controls.
    pub(crate) fn unlimited() -> &'static Self {
        static UNLIMITED: Budget = Budget::new(usize::MAX);
        &UNLIMITED
    }

    /// Name, used bytes and limit of each pool.
    pub fn usage(&self) -> [(&'static str, usize, usize); 4] {
        [
            ("read_ahead", &self.read_ahead),
            ("small_requests", &self.small_requests),
            ("large_requests", &self.large_requests),
            ("responses", &self.responses),
        ]
        .map(|(name, pool)| (name, pool.used(), pool.limit()))
    }

    /// The number of open connections, and how many the process can have.
    pub fn connections(&self) -> (usize, usize) {
        let limit = self.connections.limit();
        #[cfg(unix)]
        let limit = usize::try_from(crate::descriptors::DescriptorLimit::now().end)
            .map_or(limit, |descriptors| descriptors.min(limit));
        (self.connections.used(), limit)
    }

    /// Connections closed so far for missing a read or write deadline.
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    /// Frames not sent so far because the response pool was full.
    pub fn rejections(&self) -> u64 {
        self.rejections.load(Relaxed)
    }

    /// Whether `bytes` more can be queued while staying far from backpressure. For handlers that
    /// have a way to respond without allocating.
    pub fn can_spare(&self, bytes: usize) -> bool {
        self.responses.used() + bytes <= self.responses.limit() / 4
    }

    /// While this holds, connections with unsent frames are not read, and slow readers are evicted.
    pub(crate) fn is_output_congested(&self) -> bool {
        self.responses.used() > self.responses.limit() / 2
    }

    /// Leases memory for a frame to send, or returns the limit that it exceeds. The last quarter of
    /// the pool is reserved for small frames.
    pub(crate) fn lease_output(&'static self, bytes: usize) -> Result<Lease, usize> {
        let ceiling = match bytes > SMALL_FRAME {
            true => self.responses.limit() / 4 * 3,
            false => self.responses.limit(),
        };
        self.responses.try_lease(bytes, ceiling).ok_or_else(|| {
            self.rejections.fetch_add(1, Relaxed);
            ceiling
        })
    }

    pub(crate) fn lease_read_ahead(&'static self, bytes: usize) -> Option<Lease> {
        self.read_ahead.try_lease(bytes, self.read_ahead.limit())
    }

    pub(crate) fn request_pool(&self, frame_len: usize) -> &Pool {
        match frame_len > SMALL_FRAME {
            true => &self.large_requests,
            false => &self.small_requests,
        }
    }
}
