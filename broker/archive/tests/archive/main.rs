//! The pack format, and the archiver and the reader over a real store and a bucket in memory.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod backup;
mod format;
mod histories;
mod lifecycle;
mod member;
mod repair;
mod search;
