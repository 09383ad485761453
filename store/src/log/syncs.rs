//! Concurrent `fdatasync` calls for one file.
//!
//! Linux reports a write error once for each open file description, and then counts the pages as
//! clean. A call could therefore succeed because another one has taken its error.
//!
//! Invariants:
//! - Each call in flight has a description of its own. The further ones are opened before a call
//!   that runs alone, so every error reaches either that call or all of them.
//! - Calls return in the order in which they began, and fail if any earlier one has failed.

use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::disk::DiskFile;

/// Most calls in flight.
pub(super) const SYNCS_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Syncs {
    state: Mutex<State>,
    returned: Condvar,
}

#[derive(Default)]
struct State {
    idle: Vec<Arc<dyn DiskFile>>,
    begun: u64,
    returned: u64,
    can_overlap: bool,
    /// The error number of the first call that failed.
    failed: Option<i32>,
}

impl State {
    fn check(&self) -> io::Result<()> {
        self.failed
            .map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
    }
}

impl Syncs {
    /// Flushes all that was written to `file` before the call.
    pub(super) fn sync(&self, file: Arc<dyn DiskFile>) -> io::Result<()> {
        let mut state = self.state.lock();
        self.returned.wait_while(&mut state, |it| {
            it.idle.is_empty() && it.returned < it.begun
        });
        state.check()?;
        let (number, idle) = (state.begun, state.idle.pop());
        state.begun += 1;
        drop(state);
        let missing = if idle.is_some() { 0 } else { SYNCS_MAX - 1 };
        let further = Vec::from_iter(std::iter::from_fn(|| file.reopen()).take(missing));
        let own = idle.unwrap_or(file);
        let result = own.sync_data();

        let mut state = self.state.lock();
        if let Err(error) = &result {
            state
                .failed
                .get_or_insert_with(|| error.raw_os_error().unwrap_or(libc::EIO));
        }
        self.returned
            .wait_while(&mut state, |it| it.returned < number);
        state.returned += 1;
        state.can_overlap |= !further.is_empty();
        state.idle.extend(further);
        state.idle.push(own);
        self.returned.notify_all();
        result.and_then(|()| state.check())
    }

    /// False if each call waits for the one before it.
    pub(super) fn can_overlap(&self) -> bool {
        self.state.lock().can_overlap
    }

    /// Closes the descriptors that are not in use.
    pub(super) fn close(&self) {
        self.state.lock().idle.clear();
    }
}
