//! Senders against the pure parts, in simulated time.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use raftmq_proto::quota::Rates;

use super::delays::{DELAY_MAX, Decision, Delays, Send};
use super::ledger::Ledger;

const USERS: [&str; 2] = ["a", "b"];

struct World {
    ledger: Ledger,
    /// User, number and arrival.
    delays: Delays<(usize, u64, Instant)>,
    now: Instant,
    sent: u64,
    waiting: [u64; 2],
    stored: [Vec<u64>; 2],
    rejected: [u64; 2],
    rejected_weight_max: u64,
}

impl World {
    fn new() -> World {
        World {
            ledger: Ledger::default(),
            delays: Delays::new(),
            now: Instant::now(),
            sent: 0,
            waiting: [0; 2],
            stored: Default::default(),
            rejected: [0; 2],
            rejected_weight_max: u64::MAX,
        }
    }

    fn limit(&mut self, quotas: &[(&str, Option<u64>, Option<u64>)]) {
        let quotas = quotas.iter().map(|&(name, send_messages, send_bytes)| {
            (
                name.into(),
                Rates {
                    send_messages,
                    send_bytes,
                    ..Rates::default()
                },
            )
        });
        self.ledger.set(quotas.collect(), self.now);
    }

    /// Each user keeps so many sends in flight, and adds at most ten per millisecond.
    fn run(&mut self, ms: u64, windows: [u64; 2], size: u64) {
        for _ in 0..ms {
            self.now += Duration::from_millis(1);
            for (user, window) in windows.into_iter().enumerate() {
                for _ in 0..window.saturating_sub(self.waiting[user]).min(10) {
                    self.send(user, size);
                }
            }
            while let Some((ticket, (user, number, arrived))) = self.delays.take(self.now) {
                assert!(self.now - arrived <= DELAY_MAX);
                self.waiting[user] -= 1;
                match ticket.rejected_by() {
                    Some(_) => self.rejected[user] += 1,
                    None => self.stored[user].push(number),
                }
                self.delays.done(ticket);
            }
        }
    }

    fn send(&mut self, user: usize, size: u64) {
        self.sent += 1;
        let send = Send {
            user: Some(USERS[user]),
            topic: "T",
            amount: [1, size],
            weight: size as usize,
            rejected_weight: size.min(self.rejected_weight_max) as usize,
        };
        match self.delays.decide(&mut self.ledger, &send, self.now) {
            Decision::Pass => self.stored[user].push(self.sent),
            Decision::Reject(_) => self.rejected[user] += 1,
            Decision::Wait(ticket) => {
                self.waiting[user] += 1;
                self.delays.hold(ticket, (user, self.sent, self.now));
            }
        }
    }
}

proptest! {
    #![proptest_config(Config { cases: 24, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn each_user_gets_the_lower_of_its_rates_whatever_another_sends(
        messages in 20..400u64, by_bytes in 20..400u64, size in 100..4000u64, threads in 1..20u64,
    ) {
        let mut world = World::new();
        world.limit(&[("User:*", Some(messages), Some(by_bytes * size))]);
        world.run(10_000, [threads, 1000], size);
        for stored in &world.stored {
            prop_assert!((stored.len() as u64).abs_diff(10 * messages.min(by_bytes)) <= 2);
        }
        prop_assert_eq!(world.rejected[0], 0);
        // Delayed rejections slow the flood down to its window per second.
        prop_assert!((1..=10_000).contains(&world.rejected[1]));
    }

    #[test]
    fn sends_keep_their_order_while_the_quotas_change(
        phases in prop::collection::vec((0..4usize, 0..300u64, 1..400u64), 1..12),
    ) {
        let mut world = World::new();
        for (nth, rate, ms) in phases {
            world.limit(&[(["User:a", "User:*", "Topic:T", "Topic:U"][nth], Some(rate), None)]);
            world.run(ms, [100, 30], 100);
        }
        world.run(1000, [0, 0], 100);
        prop_assert!(world.stored.iter().all(|it| it.is_sorted()) && world.delays.is_empty());
        let stored = world.stored.iter().map(|it| it.len() as u64);
        prop_assert_eq!(stored.chain(world.rejected).sum::<u64>(), world.sent);
    }
}

#[test]
fn a_message_above_the_rate_passes_and_waiting_bytes_are_bounded() {
    let mut world = World::new();
    world.limit(&[("User:a", None, Some(1 << 20)), ("User:*", Some(0), None)]);
    world.run(9000, [100, 1], 4 << 20);
    assert_eq!(world.stored.map(|it| it.len()), [3, 0]);
    assert!(world.waiting[0] <= 4);
}

#[test]
fn rejections_without_their_bodies_slow_down_a_flood_of_large_sends() {
    let mut world = World::new();
    world.rejected_weight_max = 1024;
    world.limit(&[("User:a", Some(10), None)]);
    world.run(5000, [4096, 0], 64 << 10);
    assert!((1..=5 * 4096).contains(&world.rejected[0]));
}
