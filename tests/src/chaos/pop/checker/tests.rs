//! Each test changes a correct history in one way. Times are in milliseconds.

use super::Violation::{Attempt, Early, Missing, Order, Returned, Shared};
use super::*;

fn at(ms: u64) -> Time {
    Time::from_millis(ms)
}

fn done(ms: u64) -> Call {
    Call {
        sent: at(ms),
        outcome: Outcome::Done(at(ms + 5)),
    }
}

fn ending(outcome: Outcome, ms: u64) -> Call {
    Call {
        sent: at(ms),
        outcome,
    }
}

/// The pop at `ms`, which takes 5 ms and has an invisible time of 1 s.
fn delivery(ms: u64, position: usize, attempt: i32, acks: &[Call]) -> Delivery {
    Delivery {
        pop: ms,
        position,
        attempt,
        first_sent: at(ms),
        sent: at(ms),
        received: at(ms + 5),
        invisible: Duration::from_secs(1),
        change: None,
        acks: acks.to_vec(),
    }
}

/// One message group. The first pop gets messages 0 and 1 and acknowledges 0. Message 1 returns
/// after its invisible time, and then message 2 follows.
fn correct() -> [Vec<Delivery>; 3] {
    [
        vec![delivery(0, 0, 0, &[done(10)])],
        vec![delivery(0, 1, 0, &[]), delivery(1000, 0, 1, &[done(1100)])],
        vec![delivery(1200, 0, 0, &[done(1300)])],
    ]
}

fn history(key: Option<&str>, change: impl FnOnce(&mut [Vec<Delivery>; 3])) -> History {
    let mut messages = correct();
    change(&mut messages);
    let message = |(offset, deliveries)| {
        let key = key.map(str::to_owned);
        ((0, offset), Message { key, deliveries })
    };
    History {
        messages: (0..).zip(messages).map(message).collect(),
        ..History::default()
    }
}

fn violations(history: &History, wrong_time: &[Span]) -> Vec<Violation> {
    let found = check(history, wrong_time).into_iter();
    found.map(|(violation, _)| violation).collect()
}

fn unordered(change: impl FnOnce(&mut [Vec<Delivery>; 3])) -> Vec<Violation> {
    violations(&history(None, change), &[])
}

fn ordered(change: impl FnOnce(&mut [Vec<Delivery>; 3])) -> Vec<Violation> {
    violations(&history(Some("key"), change), &[])
}

#[test]
fn a_correct_history_passes() {
    assert_eq!(ordered(|_| {}), []);
}

#[test]
fn an_acked_message_that_returns_is_found() {
    let again = delivery(2000, 0, 1, &[done(2100)]);
    assert_eq!(unordered(|all| all[0].push(again.clone())), [Returned]);
    // The pop was already waiting at the time of the ack.
    let held = Delivery {
        sent: at(8),
        ..again.clone()
    };
    assert_eq!(unordered(|all| all[0].push(held)), [Returned]);
    for outcome in [Outcome::Unknown, Outcome::Rejected] {
        let found = unordered(|all| {
            all[0][0].acks = vec![ending(outcome, 10)];
            all[0].push(again.clone());
        });
        assert_eq!(found, []);
    }
}

#[test]
fn an_ack_behind_a_failed_message_of_the_group_may_be_void() {
    let first_fails_early = |it: &mut [Vec<Delivery>; 3]| {
        it[0] = vec![delivery(0, 0, 0, &[]), delivery(500, 0, 1, &[done(600)])];
        it[0][0].change = Some((done(20), Duration::from_millis(100)));
        it[1][0].acks.push(done(10));
        it[1][1] = delivery(500, 1, 1, &[done(610)]);
    };
    assert_eq!(ordered(first_fails_early), []);
    assert_eq!(unordered(first_fails_early), [Returned, Early]);
    assert_eq!(ordered(|it| it[1][0].acks.push(done(20))), [Returned]);
}

#[test]
fn an_outdated_handle_succeeds_only_after_the_real_ack() {
    assert_eq!(unordered(|all| all[1][0].acks.push(done(1050))), [Returned]);
    assert_eq!(unordered(|all| all[1][0].acks.push(done(1150))), []);
}

#[test]
fn a_message_that_does_not_return_is_found_unless_it_was_trimmed() {
    assert_eq!(unordered(|all| all[1].truncate(1)), [Missing]);
    let rejected = ending(Outcome::Rejected, 1400);
    assert_eq!(unordered(|all| all[2][0].acks = vec![rejected]), [Missing]);
    let unknown = ending(Outcome::Unknown, 1300);
    assert_eq!(
        unordered(|all| all[2][0].acks = vec![unknown, rejected]),
        []
    );
    let mut never = history(None, |all| all[1].clear());
    for (first, expected) in [(1, vec![Missing]), (2, vec![])] {
        never.retained_from.insert(0, first);
        assert_eq!(violations(&never, &[]), expected);
    }
}

#[test]
fn an_early_delivery_is_found_unless_group_time_was_wrong() {
    let early = history(None, |all| all[1][1] = delivery(900, 0, 1, &[done(950)]));
    assert_eq!(violations(&early, &[]), [Early]);
    assert_eq!(violations(&early, &[(at(500), at(600))]), []);
    assert_eq!(violations(&early, &[(at(2000), at(3000))]), [Early]);
}

#[test]
fn a_change_of_the_invisible_time_counts_as_far_as_it_is_known() {
    let (long, short) = (Duration::from_secs(5), Duration::from_millis(100));
    let extended = |call| unordered(|all| all[1][0].change = Some((call, long)));
    assert_eq!(extended(done(20)), [Early]);
    assert_eq!(extended(ending(Outcome::Unknown, 20)), []);
    let shortened = |call| {
        unordered(|all| {
            all[1][0].change = Some((call, short));
            all[1][1] = delivery(200, 0, 1, &[done(250)]);
        })
    };
    assert_eq!(shortened(ending(Outcome::Unknown, 20)), []);
    assert_eq!(shortened(ending(Outcome::Rejected, 20)), [Early]);
}

#[test]
fn attempts_that_repeat_or_decrease_are_found() {
    assert_eq!(unordered(|all| all[1][1].attempt = 0), [Attempt]);
    let decreased = unordered(|all| {
        all[1][0].attempt = 2;
        all[1][0].acks.push(ending(Outcome::Unknown, 20));
    });
    assert_eq!(decreased, [Attempt]);
    // Responses may be lost.
    assert_eq!(unordered(|all| all[1][1].attempt = 3), []);
}

#[test]
fn a_message_that_overtakes_its_predecessor_is_found() {
    let overtakes = |all: &mut [Vec<Delivery>; 3]| {
        all[1][1] = delivery(2000, 0, 1, &[done(2100)]);
    };
    assert_eq!(ordered(overtakes), [Order]);
    assert_eq!(unordered(overtakes), []);
    assert_eq!(ordered(|all| all[0][0].position = 2), [Order]);
}

#[test]
fn a_message_group_with_two_consumers_is_found() {
    // Message 0 returns in time and in order, but message 1 is still with the first consumer.
    let found = ordered(|all| {
        all[0][0].acks.clear();
        all[0][0].change = Some((done(10), Duration::ZERO));
        all[0].push(delivery(100, 0, 1, &[done(200)]));
    });
    assert_eq!(found, [Shared]);
}

#[test]
fn a_late_change_holds_a_message_only_from_then_on() {
    // Message 0 is with a second consumer from 1005 to 1200.
    let changed_to = |time| {
        ordered(|all| {
            all[0][0].acks.clear();
            all[0].push(delivery(1000, 0, 1, &[done(1200)]));
            all[1][0].change = Some((done(1100), time));
            all[1][1] = delivery(1300, 0, 1, &[done(1400)]);
            all[2][0] = delivery(1500, 0, 0, &[done(1600)]);
        })
    };
    assert_eq!(changed_to(Duration::ZERO), []);
    assert_eq!(changed_to(at(150)), [Shared]);
}
