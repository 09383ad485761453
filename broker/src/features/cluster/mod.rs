//! A member among the others and the nameservers: roles, registration, metadata, statistics.

pub(crate) mod addresses;
pub(crate) mod broadcasts;
pub(crate) mod context;
pub(crate) mod forks;
pub(crate) mod group_retention;
pub(crate) mod leader;
pub(crate) mod lifecycle;
pub(crate) mod metadata_writer;
pub(crate) mod overlaps;
pub(crate) mod peers;
pub(crate) mod permission;
pub(crate) mod register;
pub(crate) mod servers;
pub(crate) mod spread;
pub(crate) mod stats;
pub(crate) mod system;
pub(crate) mod withdrawal;
