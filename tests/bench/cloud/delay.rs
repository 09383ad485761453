//! A delay line.

use std::io::Write;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use raftmq_tests::wait::pause;

/// Pieces in one line. A full line blocks its sender.
const PIECES_MAX: usize = 1024;

/// Writes each piece a fixed time after it was given, without holding up the pieces behind it.
pub(super) struct Delayed {
    delay: Duration,
    pieces: SyncSender<(Instant, Vec<u8>)>,
}

impl Delayed {
    /// `end` runs after the last piece, or after an error.
    pub(super) fn new<W: Write + Send + 'static>(mut out: W, delay: Duration, end: fn(W)) -> Self {
        let (pieces, received) = sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
        std::thread::spawn(move || {
            // SAFETY: a plain system call. Without it, each sleep would take 50 µs longer.
            unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1_u64) };
            for (due, piece) in received {
                pause(due.saturating_duration_since(Instant::now()));
                if out.write_all(&piece).is_err() {
                    break;
                }
            }
            end(out);
        });
        Delayed { delay, pieces }
    }

    /// False once a write has failed.
    pub(super) fn write(&self, piece: Vec<u8>) -> bool {
        self.pieces
            .send((Instant::now() + self.delay, piece))
            .is_ok()
    }
}
