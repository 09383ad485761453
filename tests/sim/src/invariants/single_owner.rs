//! A queue's lock is granted to one client at a time, through any change of leader.

use crate::history::Check;
use crate::violation;

/// `holder` was granted the lock, and has not asked to release it. No lock expires within a run.
pub fn check(holder: Option<u16>, process: u16, is_granted: bool) -> Check {
    match holder {
        Some(holder) if is_granted && holder != process => {
            violation!(
                "single_owner",
                "process {process} gets the lock of {holder}"
            )
        }
        _ => Ok(()),
    }
}
