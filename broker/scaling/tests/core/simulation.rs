//! Seeded runs of resizes over three broker groups. Polls return outdated responses, producers have
//! outdated layouts, one consumer group lags, and the operator cancels.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::TopicConfig;
use raftmq_scaling::Topic;
use raftmq_scaling::layout::{self, Layout};
use raftmq_scaling::resize::{Report, Resize, Stage, Step};
use raftmq_scaling::retire::backlog;

const NAMES: [&str; 3] = ["a", "b", "c"];
const CONSUMERS: [&str; 2] = ["fast", "slow"];
const KEYS: usize = 12;
const QUEUES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    NoGate,
    NoFence,
    AnyLayout,
    OwnReportOnly,
}

#[derive(Default)]
struct Broker {
    config: TopicConfig,
    resize: Option<Resize>,
    /// Key and sequence number.
    queues: [Vec<(usize, u32)>; QUEUES],
    offsets: [[usize; QUEUES]; 2],
    /// The responses to its polls since its last step.
    polled: BTreeMap<usize, Topic>,
}

impl Broker {
    fn topic(&self) -> Topic {
        let report = |state: &Resize| {
            let queues = Vec::from_iter(state.cuts.iter().map(|cut| 0..*cut));
            let left =
                |nth: usize| backlog(&queues, |id| Some(self.offsets[nth][id as usize] as u64));
            Report {
                state: state.clone(),
                stored: backlog(&queues, |_| None),
                backlogs: (0..2)
                    .map(|nth| (CONSUMERS[nth].to_owned(), left(nth)))
                    .collect(),
                error: None,
            }
        };
        Topic {
            config: self.config.clone(),
            consumers: BTreeSet::from(CONSUMERS.map(str::to_owned)),
            is_ordered: true,
            resize: self.resize.as_ref().map(report),
            ..Topic::default()
        }
    }

    fn advance(&mut self, name: &str) {
        let Some(resize) = self.resize.as_mut().filter(|_| self.polled.len() == 3) else {
            return;
        };
        let polled = std::mem::take(&mut self.polled);
        match resize.next(&Vec::from_iter(polled.values().map(Some)), true, 0) {
            Some(Step::Enter(stage)) => {
                let end = |id| self.queues[id as usize].len() as u64;
                resize.enter(stage, (name, &mut self.config), end, 0);
            }
            Some(Step::Release(more)) => resize.released.extend(more),
            Some(Step::End) => self.resize = None,
            None => {}
        }
    }
}

/// The number of completed resizes, or the broken promise.
fn run(mut seed: u64, flaw: Option<Flaw>) -> Result<usize, &'static str> {
    let mut random = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % bound
    };
    let mut target = Layout {
        number: 1,
        queues: NAMES.map(|it| (it.to_owned(), 1)).into(),
    };
    let mut brokers = NAMES.map(|name| {
        let mut broker = Broker {
            config: TopicConfig::new("T", 0, 6),
            ..Broker::default()
        };
        target.install(name, &mut broker.config);
        broker
    });
    let (mut fronts, mut prepared) = (vec![target.clone(); 4], 3);
    let (mut sent, mut consumed, mut used) = ([0; KEYS], [[0; KEYS]; 2], BTreeSet::new());
    for tick in 0..20_000 {
        let (at, is_busy) = (random(3), tick < 10_000);
        match random(16) {
            0 if prepared < 3 => {
                brokers[prepared].resize = Some(Resize {
                    layout: target.clone(),
                    ..Resize::default()
                });
                prepared += 1;
            }
            0 if is_busy && brokers.iter().all(|it| it.resize.is_none()) => {
                target.queues = NAMES
                    .map(|it| (it.to_owned(), random(QUEUES + 1) as u16))
                    .into();
                target.queues.insert(NAMES[at].to_owned(), 2);
                (target.number, prepared) = (target.number + 1, 0);
            }
            0 if random(10) == 0 => {
                for broker in &mut brokers {
                    if broker
                        .resize
                        .take_if(|it| it.stage == Stage::Prepared)
                        .is_some()
                    {
                        broker.polled.clear();
                    }
                }
            }
            1 if is_busy => {
                let (front, key) = (&mut fronts[random(4)], random(KEYS));
                let (name, id) = front.queue(|count| key % count).unwrap();
                let broker = &mut brokers[NAMES.iter().position(|it| *it == name).unwrap()];
                let is_fenced = broker.resize.as_ref().is_some_and(|it| it.rejects(true, 0));
                let is_stale = front.number != layout::number(&broker.config);
                if (!is_fenced || flaw == Some(Flaw::NoFence))
                    && (!is_stale || flaw == Some(Flaw::AnyLayout))
                {
                    broker.queues[id as usize].push((key, sent[key]));
                    sent[key] += 1;
                    used.insert(front.number);
                }
                *front = Layout::of(&broker.config).unwrap();
            }
            2..=5 if brokers[at].resize.is_some() => {
                let other = random(3);
                let topic = brokers[if flaw == Some(Flaw::OwnReportOnly) {
                    at
                } else {
                    other
                }]
                .topic();
                brokers[at].polled.entry(other).or_insert(topic);
            }
            6 => brokers[at].advance(NAMES[at]),
            turn @ 7.. => {
                let (broker, group, id) =
                    (&mut brokers[at], usize::from(turn > 12), random(QUEUES));
                let gate = broker
                    .resize
                    .as_ref()
                    .and_then(|it| it.gate(CONSUMERS[group], id as i32));
                let offset = &mut broker.offsets[group][id];
                if let Some(&(key, number)) = broker.queues[id].get(*offset)
                    && (gate.is_none_or(|cut| (*offset as u64) < cut) || flaw == Some(Flaw::NoGate))
                {
                    if consumed[group][key] != number {
                        return Err("a key is reordered");
                    }
                    consumed[group][key] += 1;
                    *offset += 1;
                }
            }
            _ => {}
        }
    }
    let is_done = consumed == [sent; 2] && brokers.iter().all(|it| it.resize.is_none());
    is_done.then_some(used.len() - 1).ok_or("it is stuck")
}

#[test]
fn no_key_is_reordered_and_each_resize_ends() {
    let resizes =
        (0..500).map(|seed| run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
    assert!(resizes.sum::<usize>() > 2000);
}

#[test]
fn each_safeguard_is_needed() {
    for flaw in [
        Flaw::NoGate,
        Flaw::NoFence,
        Flaw::AnyLayout,
        Flaw::OwnReportOnly,
    ] {
        assert!(
            (0..100).any(|seed| run(seed, Some(flaw)) == Err("a key is reordered")),
            "{flaw:?}"
        );
    }
}
