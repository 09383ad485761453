//! Random histories against a model of the five promises. `PROPTEST_CASES` runs more of them, and
//! `PROPTEST_RNG_SEED` others.

mod cases;
mod model;
mod store;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{RngSeed, TestRunner};
use raftmq_lite::{Action, Now, Parent, Pop, Rejection, Result, Start, Store, Sweep, Sync, Txn};
use raftmq_proto::lite::Settings;

use model::{Model, Name, Sent};
use store::{Leader, Memory, QUEUES};

/// Some are prefixes of others, as their keys are.
const NAMES: &[Name] = &["a", "a-", "ab", "b", "c", "q"];
const GROUPS: &[Name] = &["shared", "exclusive", "wildcard"];
const CLIENTS: &[Name] = &["x", "y", "z"];
const TIMES_MS: &[u32] = &[1, 50, 1000, 20_000];
/// A limit that is never reached.
const ROOMY: usize = 1000;

/// What happens between two steps.
#[derive(Debug, Clone)]
enum Event {
    Send(usize, Option<Name>),
    /// A send that is in its queue, but is applied only after the next step was decided.
    LateSend(usize, Name),
    Pass(u32),
    StepClock(i64),
    /// Retention of one queue or all, up to so many messages before the end.
    Trim(Option<usize>, u64),
    Damage(u64),
    Repair,
    Configure(Name, Settings),
    DeleteGroup(Name),
    DeleteTopic,
    Clean,
}

/// A number selects a handle by its age.
#[derive(Debug, Clone)]
enum Call {
    Advance,
    Search(Name),
    Sync(Name, Name, Action, BTreeSet<Name>),
    Pop(Name, Name, Pop),
    Ack(usize),
    Change(usize, u32, bool),
    Renew(usize),
    DeadLetter(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Applied,
    /// Applied, and another leader continues.
    Inherited,
    Lost,
}

#[derive(Debug, Clone)]
struct Round {
    events: Vec<Event>,
    calls: Vec<Call>,
    /// The age at which a sweep deletes a lite topic.
    sweep: Option<i64>,
    fate: Fate,
    /// Of the step with a dead letter. Its loss is a rejection, which needs no restore.
    burial: Fate,
}

fn event() -> impl Strategy<Value = Event> {
    let settings = any::<[bool; 4]>().prop_map(|[a, b, c, d]| Settings {
        is_exclusive: a,
        is_wildcard: b && c,
        resets_on_takeover: c,
        resets_on_unsubscribe: d,
        ..Settings::default()
    });
    let name = proptest::option::weighted(0.95, select(NAMES));
    prop_oneof![
        240 => (0..QUEUES, name).prop_map(|(queue, name)| Event::Send(queue, name)),
        20 => (0..QUEUES, select(NAMES)).prop_map(|(queue, name)| Event::LateSend(queue, name)),
        60 => select(TIMES_MS).prop_map(Event::Pass),
        3 => select(&[-3_600_000, -20, 500, 3_600_000][..]).prop_map(Event::StepClock),
        8 => (proptest::option::of(0..QUEUES), 0..20_u64).prop_map(|(a, b)| Event::Trim(a, b)),
        5 => (1..10_u64).prop_map(Event::Damage),
        15 => Just(Event::Repair),
        6 => (select(GROUPS), settings).prop_map(|(group, it)| Event::Configure(group, it)),
        2 => select(GROUPS).prop_map(Event::DeleteGroup),
        1 => Just(Event::DeleteTopic),
        4 => Just(Event::Clean),
    ]
}

fn call() -> impl Strategy<Value = Call> {
    let action = prop_oneof![
        8 => Just(Action::Add(Start::Last)),
        1 => (0..6_u64).prop_map(|it| Action::Add(Start::Offset(it))),
        1 => (0..3_u64).prop_map(|it| Action::Add(Start::Back(it))),
        2 => Just(Action::Remove),
        2 => Just(Action::Replace),
        1 => Just(Action::Leave),
    ];
    let (group, age) = (|| select(GROUPS), || 0..10_usize);
    let sync = (
        group(),
        select(CLIENTS),
        action,
        btree_set(select(NAMES), 0..5),
    );
    let times = (select(TIMES_MS), any::<bool>(), select(&[2, u32::MAX][..]));
    let pop = (group(), 0..CLIENTS.len(), 1..8_usize, 0..4_u64, times);
    let pop = pop.prop_map(
        |(group, client, count, id, (ms, is_renewable, attempts_max))| {
            let pop = Pop {
                count,
                invisible_ms: ms,
                attempt_id: id * 10_u64.pow(client as u32),
                is_renewable,
                attempts_max,
            };
            Call::Pop(group, CLIENTS[client], pop)
        },
    );
    let change = (age(), select(&[0, 50, 20_000][..]), any::<bool>());
    prop_oneof![
        8 => Just(Call::Advance),
        4 => group().prop_map(Call::Search),
        5 => sync.prop_map(|(a, b, c, d)| Call::Sync(a, b, c, d)),
        14 => pop,
        14 => age().prop_map(Call::Ack),
        3 => change.prop_map(|(age, ms, suspend)| Call::Change(age, ms, suspend)),
        1 => age().prop_map(Call::Renew),
        1 => age().prop_map(Call::DeadLetter),
    ]
}

fn round() -> impl Strategy<Value = Round> {
    let fate = |applied| prop_oneof![applied => Just(Fate::Applied), 1 => Just(Fate::Inherited), 1 => Just(Fate::Lost)];
    let sweep = proptest::option::weighted(0.1, select(&[1000, 30_000, i64::MAX][..]));
    let all = (
        vec(event(), 0..4),
        vec(call(), 0..8),
        sweep,
        fate(20),
        fate(3),
    );
    all.prop_map(|(events, calls, sweep, fate, burial)| Round {
        events,
        calls,
        sweep,
        fate,
        burial,
    })
}

/// Group, lite topic and offset.
type Dead = (Name, Arc<str>, u64);

struct World {
    leader: Leader,
    model: Model,
    /// The dead letter that the last step has stored.
    buried: Option<Dead>,
}

/// One step in the making.
struct Step<'a, 'b> {
    parent: &'a mut Parent,
    txn: &'a mut Txn<'b>,
    store: &'a Memory,
    model: &'a mut Model,
    now: Now,
    is_roomy: bool,
    dead: Option<Dead>,
}

impl Step<'_, '_> {
    fn call(&mut self, call: &Call, settings: impl Fn(Name) -> Settings) -> Result<()> {
        let (parent, txn, model) = (&mut *self.parent, &mut *self.txn, &mut *self.model);
        let now = self.now;
        match *call {
            Call::Advance => {
                parent.advance(txn)?;
                model.indexed(parent, txn, self.store)?;
            }
            Call::Search(group) => parent.search(txn, group)?,
            Call::Sync(group, client, action, ref names) => {
                let settings = settings(group);
                parent.open(txn, group, settings)?;
                let owned = names.iter().map(|it| (*it).to_owned()).collect();
                let outcome =
                    parent.sync(txn, group, &mut Sync::new(client.into(), action, owned))?;
                let is_rejected = settings.is_wildcard && matches!(action, Action::Add(_));
                let rejection = outcome.expect("one step").err();
                assert_eq!(rejection, is_rejected.then_some(Rejection::Wildcard));
                model.sync((group, settings), client, (action, names), now);
            }
            Call::Pop(group, client, ref pop) => {
                let group = (group, settings(group));
                parent.open(txn, group.0, group.1)?;
                let must_repeat =
                    self.is_roomy && model.must_repeat(self.store, group, client, pop, now);
                let popped = parent.pop(txn, group.0, client, pop)?;
                assert!(
                    popped.is_repeated || !must_repeat,
                    "{call:?} is not repeated"
                );
                model.popped(self.store, group, (client, pop, &popped), now);
                if let Some((name, offset)) = popped.exhausted.first() {
                    self.dead = Some((group.0, name.clone(), *offset));
                }
            }
            Call::Ack(age) | Call::Change(age, ..) | Call::Renew(age) | Call::DeadLetter(age) => {
                let Some(handle) = model.handle(age) else {
                    return Ok(());
                };
                let (group, receipt) = (handle.group, &handle.receipt);
                match *call {
                    Call::Ack(_) => {
                        let is_accepted = parent.ack(txn, group, receipt)?.is_ok();
                        model.acked(&handle, is_accepted, now);
                    }
                    Call::Change(_, ms, suspend) => {
                        let changed = parent.change(txn, group, receipt, (ms, suspend))?;
                        model.changed(&handle, ms, changed.ok(), now);
                    }
                    Call::Renew(_) => {
                        parent.renew(txn, group, receipt)?;
                        model.renewed(&handle, now);
                    }
                    _ if parent.check(txn, group, receipt)?.is_ok() => {
                        self.dead = Some((group, receipt.name.as_str().into(), receipt.offset));
                    }
                    _ => {}
                }
            }
        }
        (GROUPS.iter()).try_for_each(|group| model.follow_offsets(parent, txn, self.store, group))
    }
}

impl World {
    fn new(loaded: usize) -> World {
        let mut leader = Leader::new(loaded);
        leader.settings.extend(GROUPS.iter().map(|group| {
            let settings = Settings {
                is_exclusive: *group == "exclusive",
                is_wildcard: *group == "wildcard",
                ..Settings::default()
            };
            (*group, settings)
        }));
        World {
            leader,
            model: Model::default(),
            buried: None,
        }
    }

    fn send(&mut self, queue: usize, name: Option<Name>) {
        let stored_ms = self.leader.now.wall_ms;
        let (position, place) = self.leader.store.send(queue, name, stored_ms);
        self.model.pending.extend(name.map(|name| Sent {
            name,
            position,
            place,
            stored_ms,
        }));
    }

    fn happen(&mut self, event: &Event) {
        let (store, model) = (&mut self.leader.store, &mut self.model);
        match *event {
            Event::Send(queue, name) => self.send(queue, name),
            Event::LateSend(queue, name) => {
                self.send(queue, Some(name));
                self.leader.store.applied -= 1;
            }
            Event::Pass(ms) => self.leader.pass(ms.into()),
            Event::StepClock(ms) => {
                self.leader.now.wall_ms += ms;
                if ms > 0 {
                    model.clock_jumped_ahead();
                }
            }
            Event::Trim(one, kept) => {
                for queue in one.map_or(0..QUEUES, |it| it..it + 1) {
                    store.trim(queue, store.end.saturating_sub(kept));
                }
            }
            Event::Damage(age) => store.unreadable.extend(store.end.checked_sub(age)),
            Event::Repair => store.unreadable.clear(),
            Event::Configure(group, settings) => {
                self.leader.settings.insert(group, settings);
                model.reconfigured();
            }
            Event::DeleteGroup(group) => {
                store.delete_group(group);
                model.delete_group(group);
            }
            Event::DeleteTopic => {
                store.delete_topic();
                model.delete_topic();
            }
            Event::Clean => store.clean(),
        }
    }

    /// One step in the broker's order. Returns group and ID of the clients that were woken.
    fn run(&mut self, round: &Round) -> Vec<(Arc<str>, Arc<str>)> {
        round.events.iter().for_each(|event| self.happen(event));
        // A pop time may be ahead of the clock by one for each pop of a step.
        self.leader.pass(10);
        let (before, settings) = (self.model.clone(), self.leader.settings.clone());
        let (now, is_roomy) = (self.leader.now, self.leader.limits.loaded == ROOMY);
        let expired_ms = (round.sweep).map_or(i64::MIN, |age| now.wall_ms.saturating_sub(age));
        let ((dead, woken), writes) = self.leader.decide(|parent, txn, store| {
            if let Some((group, name, offset)) = self.buried.take() {
                parent.closed(txn, group, &name, offset)?;
            }
            let mut step = Step {
                parent,
                txn,
                store,
                model: &mut self.model,
                now,
                is_roomy,
                dead: None,
            };
            for call in round
                .calls
                .iter()
                .chain(round.sweep.map(|_| &Call::Advance))
            {
                step.call(call, |group| settings[group])?;
            }
            if round.sweep.is_some() {
                (step.parent).sweep(step.txn, &mut Sweep::default(), expired_ms)?;
            }
            Ok((step.dead, step.parent.take_woken()))
        });
        if round.fate == Fate::Lost {
            self.model = before;
        } else {
            self.leader.store.apply(writes);
            let swept = self.model.swept(&self.leader.store, expired_ms);
            swept.expect("valid rows");
        }
        self.leader.store.applied = self.leader.store.end;
        match (round.fate, dead) {
            (Fate::Applied, Some(dead)) => self.bury(dead, round.burial),
            (Fate::Applied, None) => {}
            _ => self.leader.fail(),
        }
        woken
    }

    fn bury(&mut self, (group, name, offset): Dead, fate: Fate) {
        let without = |parent: &mut Parent, txn: &mut Txn<'_>, _: &Memory| {
            parent.write_without(txn, group, &name, offset)
        };
        let (is_open, writes) = self.leader.decide(without);
        if is_open && fate != Fate::Lost {
            self.leader.store.apply(writes);
            self.model.buried(group, &name, offset);
            match fate {
                Fate::Applied => self.buried = Some((group, name, offset)),
                _ => self.leader.fail(),
            }
        }
    }

    fn calm(&mut self, calls: Vec<Call>, sweep: Option<i64>) -> Vec<(Arc<str>, Arc<str>)> {
        self.run(&Round {
            events: vec![Event::Repair],
            calls,
            sweep,
            fate: Fate::Applied,
            burial: Fate::Applied,
        })
    }

    /// The first client of each group consumes all that it may, and then the next one does. As with
    /// a long poll, a client pops again only when it is woken.
    fn drain(&mut self) {
        let pop = Pop {
            count: 5,
            invisible_ms: 1000,
            attempts_max: u32::MAX,
            ..Pop::default()
        };
        self.calm(vec![Call::Advance], None);
        let mut pending = self.model.pending.iter();
        assert!(pending.all(|it| self.leader.store.is_removed(it.place)));
        for (client, group) in CLIENTS
            .iter()
            .flat_map(|c| GROUPS.iter().map(move |g| (*c, *g)))
        {
            let (settings, mut is_woken, mut idle) = (self.leader.settings[group], true, 0);
            loop {
                let backlog = (self.model).backlog(&self.leader.store, (group, settings), client);
                if backlog.is_empty() {
                    break;
                }
                assert!(idle < 100, "{client} of {group} does not get {backlog:?}");
                self.model.handles.clear();
                let mut calls = vec![Call::Advance];
                calls.extend(is_woken.then_some(Call::Pop(group, client, pop)));
                calls.push(Call::Search(group));
                let mut woken = self.calm(calls, None);
                let count = self.model.handles.len();
                woken.extend(self.calm((0..count).map(Call::Ack).collect(), None));
                let is_own = |id: &str| id.is_empty() || id == client;
                is_woken = count > 0 || woken.iter().any(|it| *it.0 == *group && is_own(&it.1));
                idle = if count > 0 { 0 } else { idle + 1 };
                self.leader.pass(if count > 0 { 0 } else { 2000 });
            }
        }
    }

    /// Expiry and leaving take all rows along.
    fn dismantle(&mut self) {
        let leave = |group: Name, client: Name| Call::Sync(group, client, Action::Leave, [].into());
        let leaves = GROUPS
            .iter()
            .flat_map(|g| CLIENTS.iter().map(|c| leave(g, c)));
        self.calm(leaves.collect(), Some(-(1 << 40)));
        self.leader.store.clean();
        assert_eq!(self.leader.store.leftovers(), [""; 0]);
        let counts = self.leader.step(|parent, _| Ok(parent.counts()));
        let in_memory = [
            counts.lite_topics,
            counts.clients,
            counts.active,
            counts.lag,
        ];
        assert_eq!((in_memory, counts.subscriptions), ([0; 4], 0));
        self.leader.store.delete_topic();
        self.leader.store.clean();
        assert!(self.leader.store.rows.is_empty());
    }
}

#[test]
fn random_histories_keep_the_promises() {
    let wanted = ProptestConfig::default();
    let mut runner = TestRunner::new(ProptestConfig {
        rng_seed: match wanted.rng_seed {
            RngSeed::Random => RngSeed::Fixed(1),
            fixed => fixed,
        },
        failure_persistence: None,
        max_shrink_iters: 20_000,
        ..wanted
    });
    let histories = (select(&[2, 4, ROOMY][..]), vec(round(), 0..120));
    let seen = RefCell::new(BTreeSet::new());
    let outcome = runner.run(&histories, |(loaded, rounds)| {
        let mut world = World::new(loaded);
        for round in &rounds {
            world.run(round);
        }
        seen.borrow_mut().extend(world.model.seen.iter().copied());
        world.drain();
        world.dismantle();
        Ok(())
    });
    if let Err(proptest::test_runner::TestError::Fail(why, (loaded, rounds))) = &outcome {
        let rounds = Vec::from_iter(rounds.iter().map(|it| format!("{it:?}")));
        panic!("{why}\nwith {loaded} loaded:\n{}", rounds.join("\n"));
    }
    assert!(outcome.is_ok(), "{outcome:?}");
    assert_eq!(seen.borrow().len(), 8, "only {seen:?}");
}
