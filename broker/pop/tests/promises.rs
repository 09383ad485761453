//! The crate's promises under random requests, crashes between steps, and jumping clocks.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use raftmq_pop::{Message, Now, Pop, Popped, Receipt, Retries, Scan, Source, Subscription, rows};
use raftmq_proto::table::{POP_CURSORS, POP_OPEN};

const QUEUES: [i32; 2] = [0, 1];
type Place = (i32, u64);

/// Each queue has `length` messages with `keys` different keys.
struct Log {
    length: u64,
    keys: u64,
}

impl Log {
    fn key(&self, offset: u64) -> u32 {
        u32::try_from(offset * offset / 3 % self.keys).unwrap()
    }
}

impl Source for Log {
    fn scan(&mut self, _: i32, from: u64, max: usize) -> Scan {
        let next = self.length.min(from + max as u64);
        let message = |offset| Message {
            offset,
            key: self.key(offset),
            record: Bytes::from_static(b"m"),
        };
        let messages = (from..next).map(message).collect();
        Scan { messages, next }
    }

    fn record(&mut self, _: i32, _: u64) -> Option<Bytes> {
        Some(Bytes::from_static(b"m"))
    }
}

/// A leader, its rows, and what consumers were told.
struct World {
    log: Log,
    is_orderly: bool,
    core: Subscription,
    rows: BTreeMap<(u32, Vec<u8>), Vec<u8>>,
    now: Now,
    receipts: Vec<Receipt>,
    /// Attempts, and until when the message is invisible.
    told: BTreeMap<Place, (u32, i64)>,
    acked: BTreeSet<Place>,
    /// Acks that wait for an earlier message of their key.
    deferred: BTreeSet<Place>,
}

impl World {
    fn new(log: Log, is_orderly: bool) -> World {
        let now = Now {
            wall_ms: 1 << 40,
            steady_ms: 0,
        };
        let mut world = World {
            log,
            is_orderly,
            core: Subscription::restore("g", "T", [], [], now).unwrap(),
            rows: BTreeMap::new(),
            now,
            receipts: Vec::new(),
            told: BTreeMap::new(),
            acked: BTreeSet::new(),
            deferred: BTreeSet::new(),
        };
        world.restore();
        world
    }

    fn restore(&mut self) {
        let of = |table: u16| {
            let rows = self
                .rows
                .iter()
                .filter(move |(key, _)| key.0 == u32::from(table));
            rows.map(|(key, value)| (key.1.clone(), value.clone()))
        };
        self.core =
            Subscription::restore("g", "T", of(POP_CURSORS), of(POP_OPEN), self.now).unwrap();
        for queue in QUEUES {
            self.core.start(queue, 0);
        }
    }

    fn write(&mut self, max: usize) {
        for write in self.core.take_writes(false, self.now).into_iter().take(max) {
            match write.value {
                Some(value) => self.rows.insert((write.table, write.key), value),
                None => self.rows.remove(&(write.table, write.key)),
            };
        }
    }

    fn decide(&mut self, count: usize, invisible_ms: u32) -> Popped {
        let pop = Pop {
            count,
            invisible_ms,
            is_orderly: self.is_orderly,
            looks_ahead: true,
            attempts_max: u32::MAX,
            ..Pop::default()
        };
        self.core.pop(&QUEUES, &pop, &mut self.log, self.now)
    }

    /// The messages that are ordered with this one, itself included.
    fn same_key(&self, (queue, offset): Place) -> Vec<Place> {
        let is_same = |it: &u64| self.is_orderly && self.log.key(*it) == self.log.key(offset);
        let offsets = (0..self.log.length).filter(is_same);
        offsets.map(|it| (queue, it)).collect()
    }

    fn pop(&mut self, count: usize, invisible_ms: u32) -> usize {
        let popped = self.decide(count, invisible_ms);
        self.write(usize::MAX);
        assert!(popped.messages.len() <= count);
        let places: Vec<_> = popped
            .messages
            .iter()
            .map(|it| (it.queue, it.offset))
            .collect();
        for place in &places {
            for void in self.same_key(*place) {
                if self.deferred.remove(&void) {
                    self.told.get_mut(&void).unwrap().1 = 0;
                }
            }
        }
        let is_out = |place: &Place| {
            let until = self.told.get(place).map_or(0, |(_, until)| *until);
            until > self.now.steady_ms && !self.acked.contains(place)
        };
        for (nth, (message, place)) in popped.messages.iter().zip(&places).enumerate() {
            assert!(
                !self.acked.contains(place),
                "{place:?} returns after its ack"
            );
            assert!(!is_out(place), "{place:?} returns early");
            assert!(message.attempts > self.told.get(place).map_or(0, |it| it.0));
            for other in self.same_key(*place) {
                assert!(!is_out(&other), "two consumers have the key of {place:?}");
                let is_done = self.acked.contains(&other) || places[..nth].contains(&other);
                assert!(other >= *place || is_done, "{place:?} overtakes {other:?}");
            }
        }
        for (message, place) in popped.messages.iter().zip(&places) {
            let until = self.now.steady_ms + i64::from(invisible_ms);
            self.told.insert(*place, (message.attempts, until));
            self.receipts.push(Receipt {
                queue: place.0,
                offset: place.1,
                pop_time: popped.pop_time,
                expires: false,
            });
        }
        places.len()
    }

    fn ack(&mut self, receipt: Receipt) {
        if self.core.ack(receipt, self.now).is_ok() {
            self.write(usize::MAX);
            let place = (receipt.queue, receipt.offset);
            if self.is_orderly {
                self.deferred.insert(place);
            } else {
                self.acked.insert(place);
            }
            for next in self.same_key(place) {
                if self.deferred.remove(&next) {
                    self.acked.insert(next);
                } else if !self.acked.contains(&next) {
                    break;
                }
            }
        }
    }

    fn wait(&mut self, ms: i64) {
        self.now.wall_ms += ms;
        self.now.steady_ms += ms;
    }

    fn step(&mut self, (kind, a, b): (u8, usize, u32)) {
        let receipt = self.receipts.iter().rev().nth(a).copied();
        match (kind, receipt) {
            (0..3, _) => drop(self.pop(a % 32 + 1, b)),
            (3..6, Some(receipt)) => self.ack(receipt),
            (6, Some(receipt)) => {
                if let Ok(pop_time) = self.core.change(receipt, b, false, self.now) {
                    self.write(usize::MAX);
                    let told = self.told.get_mut(&(receipt.queue, receipt.offset));
                    told.unwrap().1 = self.now.steady_ms + i64::from(b);
                    self.receipts.push(Receipt {
                        pop_time,
                        ..receipt
                    });
                }
            }
            // The leader dies after a part of a pop's rows.
            (7, _) => {
                self.decide(32, b);
                self.write(a % 4);
                self.restore();
            }
            (8, _) => self.now.wall_ms -= i64::from(b),
            _ => self.wait(b.into()),
        }
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 128,
        rng_seed: RngSeed::Fixed(30),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn promises_hold(
        is_orderly: bool,
        keys in 1..20u64,
        steps in prop::collection::vec((0..11u8, 0..40usize, 1..9000u32), 0..150),
    ) {
        let mut world = World::new(Log { length: 100, keys }, is_orderly);
        for step in steps {
            world.step(step);
        }
        world.wait(10_000);
        loop {
            world.receipts.clear();
            if world.pop(32, 1000) == 0 {
                break;
            }
            for receipt in world.receipts.clone() {
                world.ack(receipt);
            }
        }
        prop_assert_eq!(world.acked.len(), 200, "every message is delivered in the end");
        prop_assert_eq!(world.rows.len(), QUEUES.len(), "only cursors are left");
    }

    #[test]
    fn arbitrary_rows_do_not_panic(value in prop::collection::vec(any::<u8>(), 46), cut in 0..92usize, number: u64) {
        let cursor = rows::cursor_key(&rows::prefix("g", "T"), 0);
        let key = [&cursor[..], &number.to_be_bytes()].concat();
        let mut value = [&[0], &value[1..cut.clamp(1, 46)]].concat();
        value.truncate(cut);
        let mut world = World::new(Log { length: 0, keys: 1 }, true);
        let restored = Subscription::restore("g", "T", [(cursor, vec![0; 8])], [(key, value)], world.now);
        if let Ok(core) = restored {
            world.core = core;
            world.wait(1 << 33);
            prop_assert!(world.core.open() == 0 || !world.decide(32, 1).messages.is_empty());
        }
    }
}

#[test]
fn only_renewable_messages_outlive_their_invisible_time() {
    for is_renewable in [false, true] {
        let mut world = World::new(Log { length: 1, keys: 1 }, false);
        let pop = Pop {
            count: 1,
            invisible_ms: 60_000,
            attempts_max: 9,
            is_renewable,
            ..Pop::default()
        };
        let receipt = Receipt {
            queue: 0,
            offset: 0,
            pop_time: world
                .core
                .pop(&[0], &pop, &mut world.log, world.now)
                .pop_time,
            expires: true,
        };
        world.write(usize::MAX);
        for _ in 0..3 {
            world.wait(50_000);
            world.core.renew(receipt, world.now);
        }
        world.restore();
        world.wait(50_000);
        assert_eq!(world.core.ack(receipt, world.now).is_ok(), is_renewable);
    }
}

#[test]
fn retries_and_new_messages_share_a_pop() {
    let mut world = World::new(
        Log {
            length: 100,
            keys: 1,
        },
        false,
    );
    world.pop(32, 1);
    world.wait(1);
    let popped = world.decide(32, 1000);
    assert_eq!(
        popped.messages.iter().filter(|it| it.attempts == 2).count(),
        16
    );
}

#[test]
fn a_repeated_pop_is_not_freed_by_the_first_one() {
    let mut world = World::new(Log { length: 1, keys: 1 }, false);
    let pop = Pop {
        invisible_ms: 1000,
        attempt_id: 7,
        ..Pop::default()
    };
    let mut receive = || world.core.pop(&[0], &pop, &mut world.log, world.now);
    let (first, second) = (receive(), receive());
    assert_eq!((second.is_repeated, second.messages[0].attempts), (true, 1));
    let receipt = Receipt {
        queue: 0,
        offset: 0,
        pop_time: first.pop_time,
        expires: false,
    };
    assert!(world.core.change(receipt, 0, true, world.now).is_err());
    assert!(world.core.ack(receipt, world.now).is_ok());
}

/// An orderly pop from queue 0 after all earlier ones have expired. Stores the dead letters.
fn next_round(world: &mut World, count: usize, dead: &mut Vec<u64>) -> Vec<(Receipt, u32)> {
    let pop = Pop {
        count,
        invisible_ms: 1000,
        is_orderly: true,
        attempts_max: 3,
        ..Pop::default()
    };
    world.wait(5000);
    let popped = world.core.pop(&[0], &pop, &mut world.log, world.now);
    world.core.closed(&popped.exhausted);
    dead.extend(popped.exhausted.iter().map(|it| it.1));
    world.write(usize::MAX);
    let receipt = |offset| Receipt {
        queue: 0,
        offset,
        pop_time: popped.pop_time,
        expires: false,
    };
    let messages = popped.messages.iter();
    messages
        .map(|it| (receipt(it.offset), it.attempts))
        .collect()
}

fn one_key(length: u64) -> World {
    World::new(Log { length, keys: 1 }, true)
}

#[test]
fn a_key_does_not_advance_past_a_failing_message() {
    let (mut world, mut dead) = (one_key(9), Vec::new());
    for attempt in 1..=3 {
        let got = next_round(&mut world, 3, &mut dead);
        let seen: Vec<_> = got.iter().map(|(it, nth)| (it.offset, *nth)).collect();
        assert_eq!(seen, [0, 1, 2].map(|offset| (offset, attempt)));
        world.ack(got[2].0);
        world.ack(got[1].0);
        world.restore();
    }
    assert!(next_round(&mut world, 3, &mut dead).is_empty());
    assert_eq!(dead, [0]);
    assert_eq!(next_round(&mut world, 3, &mut dead)[0].0.offset, 3);
}

#[test]
fn a_consumer_loses_its_later_messages_with_the_first_of_their_key() {
    let (mut world, mut dead) = (one_key(2), Vec::new());
    let late = next_round(&mut world, 2, &mut dead)[1].0;
    let first = next_round(&mut world, 1, &mut dead)[0].0;
    world.restore();
    assert!(world.core.change(late, 9000, false, world.now).is_err());
    assert!(world.core.ack(late, world.now).is_err());
    world.ack(first);
    assert_eq!(next_round(&mut world, 2, &mut dead)[0].0.offset, 1);
}

#[test]
fn only_a_message_that_fails_itself_is_exhausted_and_after_all_its_attempts() {
    for restarts in [false, true] {
        let (mut world, mut dead, mut failures) = (one_key(40), Vec::new(), [0; 2]);
        for _ in 0..12 {
            let known = dead.len();
            for (receipt, _) in next_round(&mut world, 32, &mut dead) {
                if let Some(count) = failures.get_mut(usize::try_from(receipt.offset).unwrap()) {
                    *count += 1;
                    break;
                }
                world.ack(receipt);
            }
            if restarts && dead.len() > known {
                world.restore();
            }
        }
        assert_eq!((dead, failures), (vec![0, 1], [3, 3]));
        assert_eq!((world.core.open(), world.core.cursor(0)), (0, Some(40)));
    }
}

#[test]
fn waiting_acks_count_if_the_leader_dies_between_two_blocks() {
    let (mut world, mut dead) = (one_key(33), Vec::new());
    for (receipt, _) in next_round(&mut world, 31, &mut dead) {
        world.ack(receipt);
    }
    let got = next_round(&mut world, 2, &mut dead);
    world.ack(got[1].0);
    world.core.ack(got[0].0, world.now).unwrap();
    world.write(1);
    world.restore();
    assert_eq!(world.core.open(), 0);
}

#[test]
fn a_retry_voids_later_messages_if_the_leader_dies_between_two_blocks() {
    let (mut world, mut dead) = (one_key(34), Vec::new());
    for (receipt, _) in next_round(&mut world, 31, &mut dead) {
        world.ack(receipt);
    }
    let got = next_round(&mut world, 3, &mut dead);
    world.ack(got[1].0);
    world.wait(5000);
    let pop = Pop {
        count: 1,
        invisible_ms: 1000,
        attempt_id: 7,
        is_orderly: true,
        attempts_max: 3,
        ..Pop::default()
    };
    world.core.pop(&[0], &pop, &mut world.log, world.now);
    world.write(1);
    world.restore();
    assert!(world.core.change(got[2].0, 9000, false, world.now).is_err());
    let repeated = world.core.pop(&[0], &pop, &mut world.log, world.now);
    assert!(repeated.is_repeated);
    world.ack(Receipt {
        pop_time: repeated.pop_time,
        ..got[0].0
    });
    world.restore();
    let again = next_round(&mut world, 3, &mut dead);
    let offsets: Vec<_> = again.iter().map(|(it, _)| it.offset).collect();
    assert_eq!(offsets, [32, 33]);
}

#[test]
fn ranked_retries_come_first_or_last() {
    for (retries, retries_by_queue, expected) in [
        (Retries::Last, false, [(0, 1), (1, 1), (1, 0), (0, 0)]),
        (Retries::Last, true, [(0, 1), (1, 1), (0, 0), (1, 0)]),
        (Retries::First, false, [(1, 0), (0, 0), (0, 1), (1, 1)]),
    ] {
        let mut world = World::new(Log { length: 2, keys: 1 }, false);
        let mut pop = Pop {
            attempts_max: 9,
            retries,
            retries_by_queue,
            ..Pop::default()
        };
        for queue in [1, 0] {
            world.core.pop(&[queue], &pop, &mut world.log, world.now);
            world.wait(1);
        }
        pop.count = 32;
        let popped = world.core.pop(&QUEUES, &pop, &mut world.log, world.now);
        let places = popped.messages.iter().map(|it| (it.queue, it.offset));
        assert_eq!(places.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_repeated_pop_does_not_overtake_an_expired_message() {
    let mut world = World::new(Log { length: 2, keys: 1 }, true);
    let mut pop = |count, invisible_ms| {
        let pop = Pop {
            count,
            invisible_ms,
            attempt_id: 7,
            is_orderly: true,
            attempts_max: 9,
            ..Pop::default()
        };
        world.now.steady_ms += 100;
        let popped = world.core.pop(&[0], &pop, &mut world.log, world.now);
        Vec::from_iter(popped.messages.iter().map(|it| it.offset))
    };
    assert_eq!(pop(2, 250), [0, 1]);
    assert_eq!(pop(1, 50), [0]);
    assert!(pop(2, 250).is_empty());
    assert_eq!(pop(2, 250), [0, 1]);
}
