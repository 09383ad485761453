//! What requests do, a module for each feature.

pub(crate) mod access;
pub(crate) mod addresses;
pub(crate) mod admin;
pub(crate) mod clients;
pub mod filter;
pub(crate) mod guard;
pub(crate) mod leader;
pub(crate) mod locks;
pub(crate) mod metadata_writer;
pub(crate) mod offsets;
pub(crate) mod permission;
pub(crate) mod pop;
pub(crate) mod pull;
pub(crate) mod register;
pub(crate) mod retention;
pub(crate) mod send;
pub(crate) mod spread;
pub(crate) mod stalled;
pub(crate) mod stats;
pub(crate) mod system;
pub(crate) mod system_topics;
pub mod timers;
pub mod transactions;
pub(crate) mod unique_key;
