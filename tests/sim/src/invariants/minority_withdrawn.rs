//! Leaders never take more than one of three pods out of their Services.

use crate::history::{Check, Violation};

pub fn check(withdrawn: usize) -> Check {
    match withdrawn {
        0 | 1 => Ok(()),
        _ => Err(Violation {
            invariant: "minority_withdrawn",
            what: format!("{withdrawn} pods are withdrawn"),
        }),
    }
}
