//! Reads that must not wait for the disk.
//!
//! One lookup can touch the consume queue's blocks, the minimum after a trim, and records. So the
//! rule is a property of the thread for the duration of a call, and not an argument of each read.

use std::cell::Cell;

use crate::error::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Wait,
    CachedOnly { has_missed: bool },
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Wait) };
}

/// Restores the caller's mode, also after a panic.
struct Restore(Mode);

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

/// Runs `read` with units and records limited to what is in memory. `None` if it needed more: the
/// reads concerned failed with [`Error::NotCached`], so whatever it made of that is discarded.
pub fn only<T>(read: impl FnOnce() -> T) -> Option<T> {
    let mut caller = Restore(MODE.replace(Mode::CachedOnly { has_missed: false }));
    let value = read();
    let mode = MODE.get();
    if mode == (Mode::CachedOnly { has_missed: false }) {
        return Some(value);
    }
    if caller.0 != Mode::Wait {
        caller.0 = mode;
    }
    None
}

/// Whether this thread is within [`only`].
pub fn is_required() -> bool {
    MODE.get() != Mode::Wait
}

/// The error of a read that would have to wait.
pub(crate) fn miss() -> Error {
    debug_assert!(is_required());
    MODE.set(Mode::CachedOnly { has_missed: true });
    Error::NotCached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_counts_even_if_its_error_is_dropped() {
        assert_eq!(only(|| 1), Some(1));
        assert_eq!(only(|| drop(miss())), None);
        assert_eq!(only(|| only(|| drop(miss()))), None);
        assert_eq!(only(|| (miss().to_string(), only(|| ()))), None);
        assert!(!is_required());
    }
}
