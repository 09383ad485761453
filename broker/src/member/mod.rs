//! Starts, wires and stops a member.

pub(crate) mod background;
pub(crate) mod broker;
pub mod metrics;
mod observer;
pub mod options;
pub mod process;
pub(crate) mod processors;
pub(crate) mod simulated;
