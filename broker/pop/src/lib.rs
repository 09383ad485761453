//! Which messages of a topic a consumer group has popped and not acknowledged.
//!
//! A [`Subscription`] decides in memory, and says which rows make its decisions durable. It has no
//! I/O and no clock, so the broker and the simulator drive the same code. The driver applies
//! [`Subscription::take_writes`] in order before it responds, and restores the subscription from
//! its rows if that fails. Then these hold through any change of leader:
//!
//! 1. An acknowledged message is never delivered again, except as 4 says.
//! 2. Any other is delivered again, not before its deadline, until its attempts are used up.
//! 3. Attempts never decrease.
//! 4. In an orderly pop, a key's messages are with one consumer at a time, in order. If one is
//!    delivered again, so are all later ones, even those that were acknowledged.

mod block;
mod order;
mod pop;
mod queue;
pub mod rows;
mod subscription;

pub use block::{Delivery, restored_deadline};
pub use pop::{Message, Pop, Popped, Received, Retries, Scan, Source};
pub use subscription::{HandleError, Progress, Receipt, Subscription};

/// Most messages of one pop.
pub const BATCH_MAX: usize = 32;

/// A moment on both clocks, in ms.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// Since 1970. Used in receipt handles and rows.
    pub wall_ms: i64,
    /// Monotonic, from any origin. Deadlines in memory count by it.
    pub steady_ms: i64,
}
