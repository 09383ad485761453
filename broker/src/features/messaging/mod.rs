//! Sending, consuming and keeping messages.

pub(crate) mod adoption;
pub(crate) mod archive;
pub(crate) mod bounds;
pub(crate) mod dedup;
pub(crate) mod expiry;
pub mod filter;
pub(crate) mod holders;
pub(crate) mod links;
pub(crate) mod lite;
pub(crate) mod locks;
pub(crate) mod offsets;
pub(crate) mod pop;
pub(crate) mod pull;
pub(crate) mod quota;
pub(crate) mod receive;
pub(crate) mod retention;
pub(crate) mod send;
pub(crate) mod stalled;
pub(crate) mod subscriptions;
pub mod timers;
pub(crate) mod traces;
pub mod transactions;
pub(crate) mod unique_key;
