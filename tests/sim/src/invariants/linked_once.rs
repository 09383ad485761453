//! A link's destination has each unmarked message of the source once, and in order.

use crate::history::{Check, LINKED};
use crate::link_source::{MESSAGES, is_marked};
use crate::replay::Replay;
use crate::violation;

/// At the end, when the cursor has passed all messages.
pub fn check(replay: &Replay) -> Check {
    let mut copies = replay.queues[LINKED].iter().map(|((offset, _), _)| *offset);
    let wanted = (0..MESSAGES).filter(|offset| !is_marked(*offset));
    for expected in wanted.map(Some).chain([None]) {
        let found = copies.next();
        if found != expected {
            return violation!("linked_once", "found {found:?} in place of {expected:?}");
        }
    }
    Ok(())
}
