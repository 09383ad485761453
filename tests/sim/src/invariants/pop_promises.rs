//! The four promises of POP. The checker is that of the chaos tests, where it has its unit tests.

#[path = "../../../src/chaos/pop/checker/mod.rs"]
pub mod checker;

use checker::{History, Time};

use crate::history::{Check, Violation};

/// To be called at the end. Wrong clocks excuse early deliveries.
pub fn check(group: &str, history: &History, clocks_were_wrong: bool) -> Check {
    let wrong_time = clocks_were_wrong.then_some((Time::ZERO, Time::MAX));
    let found = checker::check(history, wrong_time.as_slice());
    let Some((violation, evidence)) = found.into_iter().min() else {
        return Ok(());
    };
    let invariant = match violation {
        checker::Violation::Returned => "pop_ack_is_final",
        checker::Violation::Missing => "pop_redelivery",
        checker::Violation::Early => "pop_invisible_time",
        checker::Violation::Attempt => "pop_attempts",
        checker::Violation::Order | checker::Violation::Shared => "pop_order",
    };
    let what = format!("group {group}: {violation:?} in {evidence}");
    Err(Violation { invariant, what })
}
