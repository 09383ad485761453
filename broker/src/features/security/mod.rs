//! Access control: its rules, and the check of each request.

pub(crate) mod access;
pub(crate) mod guard;
