//! Decides which messages of a send a broker group has stored already.
//!
//! The crate has no I/O and no clock, so the broker and the simulator drive the same code. A leader
//! notes its term, and calls [`Claims::next`] for a [`Check`] until it gets a [`Verdict`]. It
//! proposes the new messages and their keys as one step of that term, and releases the claim when
//! the step has an outcome, however late. Then these hold through any change of leader:
//!
//! 1. A message is stored once within its topic's window. Its key is in the index from the moment
//!    the step is applied, and claimed until then; a step of an earlier term cannot follow.
//! 2. A message is dropped only after it was compared with an applied record. Neither a hash
//!    collision nor a send that failed can drop one.

mod check;
mod claims;
mod identity;
#[cfg(test)]
mod tests;

pub use check::{Check, Copy, Duplicates, Verdict};
pub use claims::{Claim, Claims, Next};
pub use identity::{Identity, has_key};
