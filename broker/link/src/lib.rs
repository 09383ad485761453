//! Decides what a topic link pulls from another cluster, and what it stores.
//!
//! The crate has no I/O and no clock. For each source queue, the destination's leader repeats:
//! [`Reader::plan`], a pull, [`Reader::read`], and [`Reader::batch`] until the records are used up.
//! It stores each batch's copies and cursor as one step of its term, and then calls
//! [`Reader::stored`]. After any failure it makes a new reader from the stored cursor. Then these
//! hold through any change of leader on either side:
//!
//! 1. A message is stored once and in order: the cursor moves with its copy, or not at all.
//! 2. A cursor passes no offset without having read it or counted it as skipped.
//! 3. Records are accepted only after the record before them was compared with the cursor's hash,
//!    so a source that was rewound and has grown again is noticed.
//! 4. A copy is marked, and marked messages are counted instead of copied, so no message travels in
//!    a loop. Only an operator lifts that: see [`Marked`].

pub mod adoption;
mod copy;
mod inner_batch;
mod reader;
mod rules;

pub use copy::{Marked, Purpose, Target, without_mark};
pub use reader::{Batch, Pull, Pulled, Reader, Reading, reset};
pub use rules::{
    Rules, consumer_group, is_consumer_group, next_id, own_consumer_group, owner, selects, updated,
};

#[cfg(test)]
mod tests;
