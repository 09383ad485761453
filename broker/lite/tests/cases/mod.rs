//! The hard cases of the design, and sizes that the random histories do not reach.

mod restore;

use std::collections::BTreeSet;

use raftmq_lite::report::View;
use raftmq_lite::{Action, HandleError, Pop, Popped, Receipt, Rejection, Start, Sweep, Sync};
use raftmq_proto::lite::{QUOTA_MARGIN, Settings};

use crate::store::{Leader, QUEUES, TOPIC};

const GROUP: &str = "G";
const ADD: Action = Action::Add(Start::Last);
const INVISIBLE_MS: i64 = 30_000;
const POP: Pop = Pop {
    count: 32,
    invisible_ms: INVISIBLE_MS as u32,
    attempt_id: 0,
    is_renewable: false,
    attempts_max: u32::MAX,
};

/// Name, offset and attempts of each message.
fn listed(popped: &Popped) -> Vec<(&str, u64, u32)> {
    let messages = popped.messages.iter();
    Vec::from_iter(messages.map(|it| (&*it.name, it.offset, it.attempts)))
}

fn receipt(popped: &Popped, nth: usize) -> Receipt {
    Receipt {
        name: popped.messages[nth].name.to_string(),
        offset: popped.messages[nth].offset,
        pop_time: popped.pop_time,
        expires: false,
    }
}

/// A leader with one open group.
fn leader(loaded: usize, change: impl FnOnce(&mut Settings)) -> Leader {
    let (mut leader, mut settings) = (Leader::new(loaded), Settings::default());
    change(&mut settings);
    leader.settings.insert(GROUP, settings);
    leader.step(|parent, txn| parent.open(txn, GROUP, settings));
    leader
}

impl Leader {
    fn send<N: AsRef<str>>(&mut self, names: impl IntoIterator<Item = N>) {
        for name in names {
            let queue = self.store.end as usize % QUEUES;
            (self.store).send(queue, Some(name.as_ref()), self.now.wall_ms);
        }
    }

    fn index(&mut self) {
        while self.step(|parent, txn| parent.advance(txn).map(|()| parent.is_behind())) {}
    }

    fn sync<N: ToString>(
        &mut self,
        client: &str,
        action: Action,
        names: impl IntoIterator<Item = N>,
    ) -> Option<Rejection> {
        let names = names.into_iter().map(|it| it.to_string()).collect();
        let mut sync = Sync::new(client.into(), action, names);
        loop {
            if let Some(outcome) = self.step(|parent, txn| parent.sync(txn, GROUP, &mut sync)) {
                return outcome.err();
            }
        }
    }

    fn pop(&mut self, client: &str, pop: Pop) -> Popped {
        self.pass(1);
        self.index();
        self.step(|parent, txn| parent.pop(txn, GROUP, client, &pop))
    }

    fn ack(&mut self, popped: &Popped, nth: usize) -> Result<(), HandleError> {
        self.step(|parent, txn| parent.ack(txn, GROUP, &receipt(popped, nth)))
    }

    fn change(&mut self, popped: &Popped, ms: u32, suspend: bool) -> Result<i64, HandleError> {
        self.step(|parent, txn| parent.change(txn, GROUP, &receipt(popped, 0), (ms, suspend)))
    }

    fn evicted(&mut self, client: &str) -> Vec<String> {
        let now = self.now;
        Vec::from_iter(self.step(|parent, _| Ok(parent.take_evicted(GROUP, client, now))))
    }

    /// Deletes the lite topics whose last message is older than this moment.
    fn expire(&mut self) {
        let (mut sweep, now_ms) = (Sweep::default(), self.now.wall_ms);
        self.index();
        while !self.step(|parent, txn| parent.sweep(txn, &mut sweep, now_ms)) {}
    }
}

#[test]
fn a_takeover_frees_the_batch_without_using_an_attempt() {
    let mut it = leader(100, |it| it.is_exclusive = true);
    it.sync("old", ADD, ["a"]);
    it.send(["a", "a"]);
    let first = it.pop("old", POP);
    it.sync("new", ADD, ["a"]);
    assert_eq!(it.evicted("old"), ["a"]);
    it.fail();
    assert_eq!(it.change(&first, 60_000, false), Err(HandleError::Outdated));
    assert_eq!(it.ack(&first, 0), Ok(()));
    it.sync("old", Action::Replace, ["a"]);
    assert_eq!(it.evicted("old"), ["a"]);
    assert_eq!(listed(&it.pop("old", POP)), []);
    assert_eq!(listed(&it.pop("new", POP)), [("a", 1, 1)]);
    assert_eq!(it.ack(&first, 1), Err(HandleError::Outdated));
}

#[test]
fn a_former_owner_cannot_hide_a_batch_that_had_timed_out() {
    let mut it = leader(100, |it| it.is_exclusive = true);
    it.sync("old", ADD, ["a"]);
    it.send(["a"]);
    let first = it.pop("old", POP);
    it.pass(INVISIBLE_MS);
    it.sync("new", ADD, ["a"]);
    assert_eq!(it.change(&first, 60_000, false), Err(HandleError::Outdated));
    assert_eq!(listed(&it.pop("new", POP)), [("a", 0, 2)]);
}

#[test]
fn a_complete_sync_spares_a_name_that_was_just_added() {
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a"]);
    it.sync("x", Action::Replace, ["b"]);
    it.send(["a"]);
    let popped = it.pop("x", POP);
    assert_eq!(listed(&popped), [("a", 0, 1)]);
    assert_eq!(it.ack(&popped, 0), Ok(()));
    it.pass(10_000);
    it.sync("x", Action::Replace, ["b"]);
    it.send(["a", "b"]);
    assert_eq!(listed(&it.pop("x", POP)), [("b", 0, 1)]);
}

#[test]
fn expiry_keeps_subscriptions_and_voids_handles() {
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a", "b"]);
    it.send(["a", "a"]);
    let old = it.pop("x", POP);
    it.send(["b"]);
    it.pass(1);
    // This one is not indexed when the sweep begins.
    it.send(["b"]);
    it.expire();
    it.send(["a"]);
    it.fail();
    let new = it.pop("x", POP);
    assert_eq!(listed(&new), [("b", 0, 1), ("b", 1, 1), ("a", 0, 1)]);
    assert_eq!(it.ack(&old, 0), Err(HandleError::Outdated));
    assert_eq!(it.ack(&old, 1), Err(HandleError::Unknown));
}

#[test]
fn a_rewind_voids_the_batch_in_flight_even_if_the_clock_steps_back() {
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a"]);
    it.send(["a"]);
    let old = it.pop("x", POP);
    it.now.wall_ms -= 1;
    it.sync("y", Action::Add(Start::Offset(0)), ["a"]);
    assert_eq!(listed(&it.pop("y", POP)), [("a", 0, 1)]);
    assert_eq!(it.ack(&old, 0), Err(HandleError::Outdated));
}

#[test]
fn a_clock_step_does_not_move_a_deadline() {
    for step_ms in [-3_600_000, 3_600_000] {
        let mut it = leader(100, |_| {});
        it.sync("x", ADD, ["a"]);
        it.send(["a"]);
        let first = it.pop("x", POP);
        it.now.wall_ms += step_ms;
        it.pass(INVISIBLE_MS - 2);
        assert_eq!(listed(&it.pop("x", POP)), []);
        assert_eq!(listed(&it.pop("x", POP)), [("a", 0, 2)]);
        assert_eq!(it.ack(&first, 0), Err(HandleError::Outdated));
    }
}

#[test]
fn only_the_failing_message_of_a_batch_is_exhausted() {
    let pop = Pop {
        attempts_max: 2,
        ..POP
    };
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a"]);
    it.send(["a", "a"]);
    let suspended = it.pop("x", pop);
    assert!(it.change(&suspended, 1, true).is_ok());
    for attempts in [(1, 2), (2, 3)] {
        it.pass(INVISIBLE_MS);
        let expected = [("a", 0, attempts.0), ("a", 1, attempts.1)];
        assert_eq!(listed(&it.pop("x", pop)), expected);
    }
    it.pass(INVISIBLE_MS);
    assert_eq!(it.pop("x", pop).exhausted, [("a".into(), 0)]);
    assert!(it.step(|parent, txn| parent.write_without(txn, GROUP, "a", 0)));
    it.step(|parent, txn| parent.closed(txn, GROUP, "a", 0));
    assert_eq!(listed(&it.pop("x", pop)), [("a", 1, 4)]);
}

#[test]
fn a_batch_that_has_timed_out_is_not_blocked_again_by_unloading() {
    let renewable = Pop {
        is_renewable: true,
        ..POP
    };
    let mut it = leader(1, |_| {});
    it.sync("x", ADD, ["a"]);
    it.sync("absent", ADD, ["b"]);
    it.send(["a", "b"]);
    assert_eq!(listed(&it.pop("x", renewable)), [("a", 0, 1)]);
    it.pass(INVISIBLE_MS);
    it.index();
    let again = (0..10).find_map(|_| {
        it.step(|parent, txn| parent.search(txn, GROUP));
        it.pop("x", renewable).messages.pop()
    });
    assert_eq!(again.map(|it| it.attempts), Some(2));
}

#[test]
fn quotas_keep_the_names_before_the_rejected_one() {
    let mut it = leader(100, |it| it.quota = 1);
    let allowed = 1 + QUOTA_MARGIN;
    let rejection = it.sync("x", ADD, 0..=allowed);
    assert_eq!(rejection, Some(Rejection::ClientQuota(allowed)));
    it.limits.subscription_room = 1;
    it.fail();
    assert_eq!(it.sync("y", ADD, 0..2), Some(Rejection::Subscriptions));
    let counts = it.step(|parent, _| Ok(parent.counts()));
    assert_eq!(counts.subscriptions, u64::from(allowed) + 1);
}

/// The store checks the size of each step.
#[test]
fn many_names_take_small_steps_and_little_memory() {
    const LOADED: usize = 300;
    let names = BTreeSet::from_iter((0..5000).map(|it| format!("{it:064}")));
    for is_wildcard in [false, true] {
        let mut it = leader(LOADED, |it| it.quota = 5000);
        it.send(&names);
        it.index();
        match it.settings.get_mut(GROUP).filter(|_| is_wildcard) {
            Some(settings) => settings.is_wildcard = true,
            None => assert_eq!(it.sync("x", Action::Replace, &names), None),
        }
        let mut left = names.clone();
        for round in 0..400 {
            if round % 50 == 5 {
                it.fail();
            }
            it.step(|parent, txn| parent.search(txn, GROUP));
            let popped = it.pop("x", POP);
            for (nth, message) in popped.messages.iter().enumerate() {
                assert!(left.remove(&*message.name), "{message:?} came twice");
                assert_eq!(it.ack(&popped, nth), Ok(()));
            }
            let active = it.step(|parent, _| Ok(parent.counts().active));
            assert!(active <= LOADED as u64, "{active} are in memory");
        }
        assert_eq!(left.len(), 0);
        assert_eq!(it.step(|parent, _| Ok(parent.counts().active)), 0);
        it.sync("x", Action::Leave, [""; 0]);
        it.expire();
        assert_eq!(it.store.leftovers(), [""; 0]);
    }
}

#[test]
fn a_long_lite_topic_is_swept_in_several_steps() {
    let (mut it, name) = (leader(100, |_| {}), "n".repeat(64));
    it.sync("x", ADD, [&name]);
    it.send([&name; 10_000]);
    it.index();
    (0..QUEUES).for_each(|queue| it.store.trim(queue, 9999));
    it.expire();
    let view = View::of(&it.store, TOPIC).expect("valid rows");
    let head = view.expect("a parent").head(&name).expect("valid rows");
    assert_eq!(head.map(|it| (it.min, it.next)), Some((9999, 10_000)));
    assert_eq!(
        it.step(|parent, _| Ok(parent.take_skipped())),
        [(GROUP.into(), 9999)]
    );
    assert_eq!(listed(&it.pop("x", POP)), [(&*name, 9999, 1)]);
}

#[test]
fn messages_that_reach_no_lite_topic_are_counted_once() {
    let mut it = leader(100, |_| {});
    let missed = |it: &mut Leader| {
        it.index();
        let missed = it.step(|parent, _| Ok(parent.take_missed()));
        (missed.removed, missed.unnamed)
    };
    it.send(["a"; 10]);
    (0..QUEUES).for_each(|queue| it.store.trim(queue, 9));
    it.store.send(0, None, it.now.wall_ms);
    assert_eq!(missed(&mut it), (9, 1));
    it.fail();
    assert_eq!(missed(&mut it), (0, 0));
}

#[test]
fn what_expires_while_its_subscriber_is_offline_is_counted() {
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a"]);
    it.send(["a", "foreign"]);
    let popped = it.pop("x", POP);
    assert_eq!(it.ack(&popped, 0), Ok(()));
    it.sync("x", Action::Leave, [""; 0]);
    it.send(["a"; 3]);
    it.index();
    it.pass(1);
    it.expire();
    let skipped = it.step(|parent, _| Ok(parent.take_skipped()));
    assert_eq!(skipped, [(GROUP.into(), 3)]);
}

#[test]
fn groups_that_subscribe_to_other_names_do_not_slow_the_index() {
    let mut it = leader(100, |_| {});
    it.sync("x", ADD, ["a"]);
    it.fail();
    for nth in 0..100 {
        let group: &str = format!("other{nth}").leak();
        it.settings.insert(group, Settings::default());
        let mut sync = Sync::new("x".into(), ADD, [group.to_owned()].into());
        let outcome = it.step(|parent, txn| {
            parent.open(txn, group, Settings::default())?;
            parent.sync(txn, group, &mut sync)
        });
        assert!(matches!(outcome, Some(Ok(()))));
    }
    it.send(["foreign"; 300]);
    it.send(["a"]);
    assert!(!it.step(|parent, txn| parent.advance(txn).map(|()| parent.is_behind())));
    assert_eq!(listed(&it.pop("x", POP)), [("a", 0, 1)]);
}
