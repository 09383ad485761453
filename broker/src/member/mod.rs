//! Starts, wires and stops a member.

pub(crate) mod background;
pub(crate) mod broker;
mod copied_store;
pub mod metrics;
pub mod options;
pub mod process;
pub(crate) mod processors;
