//! A new leader delivers before it has loaded all active lite topics.

use raftmq_lite::Pop;

use super::{ADD, GROUP, POP, leader, listed};

#[test]
fn batches_in_flight_are_restored_at_once_and_the_rest_without_a_poll() {
    const NAMES: u64 = 1000;
    let names = Vec::from_iter((1..NAMES).map(|it| format!("a{it}")));
    let repeated = Pop {
        attempt_id: 7,
        ..POP
    };
    let mut it = leader(10_000, |_| {});
    it.sync("x", ADD, ["z"]);
    it.send(["z"]);
    assert_eq!(listed(&it.pop("x", repeated)), [("z", 0, 1)]);
    it.sync("x", ADD, &names);
    it.send(&names);
    it.index();
    it.fail();

    let again = it.step(|parent, txn| parent.pop(txn, GROUP, "x", &repeated));
    assert_eq!(listed(&again), [("z", 0, 1)]);
    let counts = it.step(|parent, _| Ok(parent.counts()));
    assert!(
        counts.active < NAMES && counts.overflowing == 0,
        "{counts:?}"
    );
    let now_ms = it.now.steady_ms;
    while it.step(|parent, _| Ok(parent.next_deadline())) <= Some(now_ms) {
        it.index();
    }
    let counts = it.step(|parent, _| Ok(parent.counts()));
    assert_eq!((counts.active, counts.overflowing), (NAMES, 0));
}
