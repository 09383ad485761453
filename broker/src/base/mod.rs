//! What every layer uses.

pub(crate) mod access;
pub(crate) mod counters;
pub(crate) mod groups;
pub(crate) mod latencies;
pub(crate) mod limits;
pub(crate) mod memory;
pub(crate) mod names;
pub(crate) mod principal;
pub(crate) mod request;
pub(crate) mod runtime;
pub(crate) mod series;
pub(crate) mod tables;
pub(crate) mod time;
