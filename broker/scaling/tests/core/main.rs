//! Tests of the pure logic.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod decisions;
mod simulation;
