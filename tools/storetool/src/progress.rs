//! Progress of a long command.

use std::io::{IsTerminal, Write as _};
use std::time::{Duration, Instant};

/// Prints the progress to standard error now and then.
pub(crate) struct Progress {
    what: &'static str,
    total: u64,
    shown: Instant,
    terminal: bool,
    any: bool,
}

impl Progress {
    pub(crate) fn new(what: &'static str, total: u64) -> Progress {
        Progress {
            what,
            total,
            shown: Instant::now(),
            terminal: std::io::stderr().is_terminal(),
            any: false,
        }
    }

    pub(crate) fn show(&mut self, done: u64) {
        let pause = Duration::from_secs(if self.terminal { 1 } else { 10 });
        if self.shown.elapsed() < pause {
            return;
        }
        self.shown = Instant::now();
        self.any = true;
        const MIB: u64 = 1 << 20;
        let end = if self.terminal { '\r' } else { '\n' };
        let mut to = std::io::stderr().lock();
        // The output may be closed.
        drop(write!(
            to,
            "{}: {} of at most {} MiB{end}",
            self.what,
            done / MIB,
            self.total / MIB
        ));
        drop(to.flush());
    }

    pub(crate) fn end(self) {
        if self.any && self.terminal {
            eprintln!();
        }
    }
}
