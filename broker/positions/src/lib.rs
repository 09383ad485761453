//! Decides where a consumer reads: where it [`start`]s, whether a [`pull`] is served or redirected,
//! and whether a [`commit`] counts. The broker collects the facts, and carries out the result.
//!
//! Each decision is one `match`, whose first fitting arm applies. The manual's page "Consumer
//! positions" has the same rules in the same order.
//!
//! Invariants:
//! - A consumer is moved forward only by a reset, or past messages that no longer exist.
//! - It is moved back only by the leader: for a reset, a fork, or an offset that its queue lacks.
//! - An offset that may be from another history is neither served nor committed.

mod commit;
mod history;
mod pull;
mod reset;
mod start;

pub use commit::{Arrival, Commit, Effect, Sender, commit};
pub use history::{Origin, Visit};
pub use pull::{Caller, Member, Pull, Queue, Reason, Verdict, pull};
pub use reset::{PullDuringReset, Reset, ResetStage, SWEEP_PERIOD};
pub use start::{Begin, Start, Wish, start};
