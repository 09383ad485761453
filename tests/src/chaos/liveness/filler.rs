//! A producer of large messages that keeps small disks at their cleaning threshold.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::calls;
use crate::wait::pause;
use crate::wire::Connection;

pub(super) const TOPIC: &str = "ChaosFiller";
pub(super) const BODY_BYTES: usize = 256 << 10;
/// Up to 10 MiB/s: the log turns over during the longest pause, and the paused member is seeded.
pub(super) const FAST: Duration = Duration::from_millis(25);
/// What a standby region can follow on the same machine.
pub(super) const SLOW: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Flags {
    stop: AtomicBool,
    unpaced: AtomicBool,
}

/// Sends until it is dropped.
pub(super) struct Filler {
    flags: Arc<Flags>,
    threads: Vec<JoinHandle<()>>,
}

impl Filler {
    /// Starts a thread per member, so that a paused member does not stop the traffic.
    pub(super) fn start(addresses: Vec<String>, pace: Duration) -> Filler {
        let flags = Arc::<Flags>::default();
        let pace = addresses.iter().map(|_| pace).sum();
        let spawn = |address: String| {
            let flags = Arc::clone(&flags);
            std::thread::spawn(move || fill(&address, pace, &flags))
        };
        let threads = addresses.into_iter().map(spawn).collect();
        Filler { flags, threads }
    }

    /// Sends at full speed while `wait` runs.
    pub(super) fn unpaced<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.flags.unpaced.store(true, Ordering::Relaxed);
        let result = wait();
        self.flags.unpaced.store(false, Ordering::Relaxed);
        result
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        self.flags.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().ok(); // a panic has been printed already
        }
    }
}

fn fill(address: &str, pace: Duration, flags: &Flags) {
    let request = calls::send_request(TOPIC, 0, "", &vec![0x5a; BODY_BYTES]);
    let mut connection = None;
    while !flags.stop.load(Ordering::Relaxed) {
        connection = connection
            .or_else(|| Connection::open(address).ok())
            .and_then(|mut open| calls::send(&mut open, &request).ok().map(|_| open));
        if connection.is_none() || !flags.unpaced.load(Ordering::Relaxed) {
            pause(pace);
        }
    }
}
