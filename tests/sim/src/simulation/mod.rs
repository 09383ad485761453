//! The loop: each task that has something to do runs until it waits; then time jumps to the next event.

mod applications;
mod archived;
mod consumers;
mod failover;
mod keyed;
mod life;
mod membership;
mod partial;
mod process;
mod regions;
mod state_loss;
mod subscribers;
mod takeover;
mod traffic;
mod trim;
mod trouble;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::table;
use raftmq_raft::{ProposeError, Stored};
use raftmq_store::CommitLog;
use raftmq_store::disk::{Disk, MemoryDisk, Open};

use consumers::{CONSUMERS, Consumers};
use keyed::{PRODUCERS, Producers};
use partial::Stage;
use process::Time;
pub use process::run;
use subscribers::Subscribers;

use crate::api_server;
use crate::archive::World;
use crate::broker::dedup::Named;
use crate::broker::{Features, lite, pop};
use crate::corruption::Snapshot;
use crate::faults::{Plan, SETUP};
use crate::history::{Check, EntryMark, History, QUEUES, Violation};
use crate::invariants::failover_time::Outage;
use crate::invariants::one_log::Forks;
use crate::invariants::{
    adopted_offsets, delivery, delivery_by_row, dense_offsets, exactly_once, identical_segments,
    linked_once, liveness, log_matching, minority_withdrawn, no_acknowledged_loss, single_delivery,
    whole_steps,
};
use crate::member::{Member, Settings};
use crate::net::{DiskLatency, Link, Network};
use crate::os::{self, MS, Nanos, SECOND};
use crate::pulling::{Applications, Scenario};
use crate::random::Random;
use crate::replay::mark;
use crate::run::{Flaw, Variant};
use crate::workload::{CLIENTS, Client};
use crate::world::{COUNTS, Surroundings};
use crate::{adopted, link_source};

/// Between two checks whether all messages are consumed.
const END_CHECK_PAUSE: Nanos = 200 * MS;

/// What happens at a time.
#[derive(Debug)]
enum Due {
    Flush {
        member: usize,
        life: u64,
    },
    Persist(usize),
    Start(usize),
    Send(usize),
    Retry {
        client: usize,
        number: u64,
    },
    Timeout {
        client: usize,
        number: u64,
        attempt: u64,
    },
    Consume {
        consumer: usize,
        turn: u64,
    },
    Lite {
        subscriber: usize,
        turn: u64,
    },
    SendKeyed(usize),
    Offsets,
    Read,
    Trim,
    Fault,
    LoseLeader,
    ResumeDeposed(usize),
    Stage(Stage),
    AddStandby,
    LoseRegion,
    Takeover(usize),
    RepairRegions,
    Mend(Mend),
    Heal,
}

#[derive(Debug)]
enum Mend {
    Link(usize, usize),
    /// Only the cut, in both directions.
    Cut(usize, usize),
    Disk(usize),
    Resume(usize),
}

/// What members answer.
enum Said {
    Attempt(u64, Result<Stored, ProposeError>),
    Offsets([i64; QUEUES], Result<(), ProposeError>),
    Read(usize, [Option<u64>; QUEUES], [u64; QUEUES]),
    /// To a consumer, in its turn.
    Consumed(usize, u64, pop::Response),
    /// To a subscriber of lite topics, in its turn.
    Lite(usize, u64, lite::Response),
    /// To a producer, for an attempt.
    Keyed(Option<usize>, usize, Vec<Named>),
    Stopped(usize, u64),
    /// Something went well that is counted.
    Done(&'static str),
}

struct Simulation {
    trace: bool,
    digest: u64,
    plan: Plan,
    random: Random,
    network: Network,
    members: Vec<Member>,
    clients: Vec<Client>,
    applications: Option<Applications>,
    consumers: Consumers,
    subscribers: Subscribers,
    producers: Producers,
    agenda: BTreeMap<(Nanos, u64), Due>,
    sequence: u64,
    history: History,
    said: Arc<Mutex<Vec<Said>>>,
    healed: Option<Nanos>,
    /// No new fault begins before this time.
    calm_until: Nanos,
    /// After a blackout, this member stays down until the others have a leader.
    absent: Option<usize>,
    /// Whether the intact members have been no quorum at some time since the group was formed.
    majority_lost: bool,
    snapshot: Option<Snapshot>,
    outage: Option<Outage>,
    /// Clients want nothing new stored.
    closing: bool,
    proof: Vec<u64>,
    next_end_check: Nanos,
    /// Members whose clock has been wrong at any time.
    wrong_clocks: BTreeSet<usize>,
    /// Terms and unknown outcomes before the first fault.
    disturbances: Option<(usize, u64)>,
    archive: Option<Arc<World>>,
    checked: archived::Checked,
    forks: Forks,
    takeovers: takeover::Takeovers,
    counts: BTreeMap<&'static str, u64>,
}

impl Simulation {
    fn new(random: &mut Random, trace: bool, variant: Variant) -> Simulation {
        let plan = Plan::new(&mut random.fork(), variant);
        let link = Link {
            cut: false,
            drops_large: false,
            latency: plan.latency,
            extra: 0,
            loss_percent: plan.loss_percent,
        };
        let disk = DiskLatency(plan.disk.0, plan.disk.1);
        let network = Network::new(random.fork(), plan.machines, link, disk);
        raftmq_raft::sim::install(Surroundings::new(network.clone(), &plan, random));
        let settings = Settings {
            segment_bytes: plan.segment_bytes,
            async_flush: plan.async_flush,
            appends_in_flight: plan.appends_in_flight,
            entry_bytes_max: plan.entry_bytes_max,
            flaw: plan.flaw,
            has_regions: plan.wan.is_some(),
            limits_lag: plan.limits_lag,
            features: Features::of(&plan),
        };
        if plan.pods {
            api_server::start(&plan, random.fork());
        }
        let archive = plan.archive.then(|| Arc::new(World::new(random, &plan)));
        let scenario = Scenario {
            may_fork: plan.takeover || variant.outages,
            services: plan.services,
            adopts: plan.adopt,
            flaw: plan.flaw,
        };
        let applications = (plan.pull).then(|| Applications::new(random.fork(), scenario));
        let clients = (0..CLIENTS).map(|id| Client::new(id, &plan, random.fork()));
        Simulation {
            trace,
            digest: 0xCBF2_9CE4_8422_2325,
            clients: clients.collect(),
            applications,
            consumers: Consumers::default(),
            subscribers: Subscribers::default(),
            producers: Producers::default(),
            network,
            members: (0..plan.machines)
                .map(|id| Member::new(id, settings))
                .collect(),
            plan,
            random: random.fork(),
            agenda: BTreeMap::new(),
            sequence: 0,
            history: History::default(),
            said: Arc::default(),
            healed: None,
            calm_until: 0,
            absent: None,
            majority_lost: false,
            snapshot: None,
            outage: None,
            closing: false,
            proof: Vec::new(),
            next_end_check: 0,
            wrong_clocks: BTreeSet::new(),
            disturbances: None,
            archive,
            checked: archived::Checked::default(),
            forks: Forks::default(),
            takeovers: takeover::Takeovers::default(),
            counts: BTreeMap::new(),
        }
    }

    /// Says what happens: the trace, and the fingerprint of the run.
    fn note(&mut self, what: fmt::Arguments<'_>) {
        let line = format!("{} {what}", Time(os::now()));
        for byte in line.bytes() {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
        }
        if self.trace {
            println!("{line}");
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn after(&mut self, delay: Nanos, due: Due) {
        self.sequence += 1;
        self.agenda.insert((os::now() + delay, self.sequence), due);
    }

    /// A time around a mean.
    fn around(&mut self, mean: Nanos) -> Nanos {
        self.random.range(mean / 4, mean * 7 / 4)
    }

    fn go(&mut self) -> Check {
        for member in 0..self.plan.machines {
            let delay = self.random.below(200 * MS);
            self.after(delay, Due::Start(member));
            let delay = self.around(self.plan.persist_every);
            self.after(delay, Due::Persist(member));
        }
        for client in 0..CLIENTS {
            let delay = self.random.below(500 * MS);
            self.after(delay, Due::Send(client));
        }
        let pops = self.plan.pop;
        for consumer in (0..CONSUMERS).filter(|_| pops) {
            self.after(500 * MS, Due::Consume { consumer, turn: 0 });
        }
        if self.plan.lite {
            self.start_subscribers();
        }
        let deduplicates = self.plan.dedup;
        for producer in (0..PRODUCERS).filter(|_| deduplicates) {
            self.after(500 * MS, Due::SendKeyed(producer));
        }
        if self.plan.takeover {
            let delay = SETUP + self.random.range(SECOND, 2 * SECOND);
            self.after(delay, Due::LoseRegion);
        } else {
            self.after(500 * MS, Due::Offsets);
            self.after(500 * MS, Due::Read);
        }
        if let Some(latency) = self.plan.wan {
            for (from, to) in self.wan() {
                self.network
                    .set_link(from, to, |link| link.latency = latency);
            }
            self.after(500 * MS, Due::AddStandby);
            self.after(SECOND + SETUP, Due::Fault);
        } else if self.plan.failover {
            self.after(2 * SECOND, Due::LoseLeader);
        } else {
            self.after(SECOND, Due::Fault);
        }
        self.after(self.plan.trouble + SECOND, Due::Heal);
        if let Some(every) = self.plan.trim_every {
            self.after(every, Due::Trim);
        }
        loop {
            self.run_members()?;
            self.run_applications()?;
            self.check_outage()?;
            let has_all_pods = self.check_pods()?;
            if self.is_done()? && has_all_pods {
                return self.check_end();
            }
            let wakes = self.members.iter().filter(|member| !member.paused);
            let wakes = wakes.filter_map(|member| member.wakes);
            let applications = self.applications.as_ref();
            let wakes = wakes.chain(applications.and_then(|it| it.site.shared().wakes));
            let agenda = self.agenda.keys().next().map(|(time, _)| *time);
            let next = wakes.chain(agenda).chain(self.network.next()).min();
            let next = next.expect("consumers always come back");
            os::set_now(next.max(os::now()));
            self.network.deliver();
            while let Some(((time, _), _)) = self.agenda.first_key_value()
                && *time <= os::now()
            {
                if let Some((_, due)) = self.agenda.pop_first() {
                    self.happen(due)?;
                }
            }
        }
    }

    /// Returns whether no pod is withdrawn.
    fn check_pods(&mut self) -> Result<bool, Violation> {
        if !self.plan.pods {
            return Ok(true);
        }
        let (withdrawn, withdrawals) = api_server::advance();
        self.counts.insert("withdrawals", withdrawals);
        minority_withdrawn::check(withdrawn).map(|()| withdrawn == 0)
    }

    /// Runs all members that have something to do, until none has.
    fn run_members(&mut self) -> Check {
        loop {
            let mut ready: BTreeSet<usize> = self.network.reached();
            let due = |member: &&Member| member.wakes.is_some_and(|wakes| wakes <= os::now());
            ready.extend(self.members.iter().filter(due).map(|member| member.id));
            let mut any = false;
            for id in ready {
                let member = &mut self.members[id];
                if member.paused {
                    // A paused member runs as soon as it goes on.
                    member.wakes = Some(os::now());
                    continue;
                }
                let Some(life) = &member.life else { continue };
                any = true;
                os::enter(id, member.skew);
                let idle = os::run_until_idle(&life.runtime);
                member.wakes = idle.map(|idle| os::now() + idle);
                self.look_at(id)?;
            }
            if !any {
                return Ok(());
            }
        }
    }

    /// Compares the members with each other and with the committed entries. `all`: from the first entry on, not only the
    /// newest ones.
    fn check_members(&self, all: bool) -> Check {
        if self.plan.takeover {
            return Ok(());
        }
        for member in &self.members {
            if let Some(group) = member.group() {
                let hides = self.plan.flaw == Some(Flaw::Torn);
                whole_steps::check(&self.history, member.id, &group.store().state, hides)?;
            }
        }
        let log = |member: &Member| Some((member.id, member.life.as_ref()?.store.log.clone()));
        let logs: Vec<_> = self.members.iter().filter_map(log).collect();
        log_matching::check(&logs, all, |member, log, index| {
            let forged = self.plan.flaw == Some(Flaw::Forged) && member == 0;
            let mark = mark(log, index)?;
            Ok(mark.map(|mark| EntryMark {
                crc: if forged { !mark.crc } else { mark.crc },
                ..mark
            }))
        })
    }

    fn happen(&mut self, due: Due) -> Check {
        match due {
            Due::Flush { member, life } => self.flush(member, life),
            Due::Persist(member) => self.persist(member),
            Due::Start(member) => self.start(member),
            Due::Send(client) => self.send_next(client),
            Due::Retry { client, number } => self.retry(client, number),
            Due::Timeout {
                client,
                number,
                attempt,
            } => self.time_out(client, number, attempt),
            Due::Consume { consumer, turn } => {
                self.consume(consumer, turn);
                Ok(())
            }
            Due::Lite { subscriber, turn } => {
                self.request_lite(subscriber, turn);
                Ok(())
            }
            Due::SendKeyed(producer) => {
                self.send_keyed(producer);
                Ok(())
            }
            Due::Offsets => {
                self.after(150 * MS, Due::Offsets);
                self.save_offsets()
            }
            Due::Read => {
                let delay = self.around(120 * MS);
                self.after(delay, Due::Read);
                self.read()
            }
            Due::Trim => {
                if let Some(every) = self.plan.trim_every {
                    let delay = self.around(every);
                    self.after(delay, Due::Trim);
                    self.trim();
                }
                Ok(())
            }
            Due::Fault => {
                if self.healed.is_some() {
                    return Ok(());
                }
                let delay = self.around(self.plan.every);
                self.after(delay, Due::Fault);
                if os::now() < self.calm_until {
                    return Ok(());
                }
                self.fault()
            }
            Due::LoseLeader => self.lose_leader(),
            Due::Mend(mend) => {
                if self.healed.is_none() {
                    return self.mend(mend);
                }
                Ok(())
            }
            Due::AddStandby => {
                self.add_standby();
                Ok(())
            }
            Due::LoseRegion => self.lose_region(),
            Due::Takeover(operator) => {
                let allows_minority = self.random.percent(20);
                self.take_over(operator, allows_minority);
                Ok(())
            }
            Due::RepairRegions => self.repair_regions(),
            Due::Stage(stage) => self.stage(stage),
            Due::ResumeDeposed(member) => self.resume_deposed(member),
            Due::Heal => self.heal(),
        }
    }

    /// True once everything got through and all members have caught up.
    fn is_done(&mut self) -> Result<bool, Violation> {
        let Some(healed) = self.healed else {
            return Ok(false);
        };
        if self.plan.takeover {
            return self.is_reunited(healed);
        }
        // A slow bucket first gets a backlog of hundreds of tiny segments, each with its own claim,
        // and their packs then wait for their retention and the backup window.
        let periods = 1 + 4 * u64::from(self.archive.is_some());
        if os::now() > healed + periods * liveness::WITHIN {
            if self.closing {
                self.check_pops()?;
                self.check_lite()?;
            }
            self.check_overdue_archive()?;
            let members: Vec<String> = self
                .members
                .iter()
                .map(|member| match member.group() {
                    Some(group) => format!(
                        "n{}: {:?} {:?} recovering {}",
                        member.id,
                        *group.role().borrow(),
                        group.watermarks(),
                        group.recovering()
                    ),
                    None => format!("n{}: does not run", member.id),
                })
                .collect();
            let clients: Vec<String> = self
                .clients
                .iter()
                .zip(&self.proof)
                .map(|(it, proof)| format!("{}/{proof} open {:?}", it.acknowledged, it.open))
                .collect();
            liveness::broken(format!(
                "not in time: {}; clients {}",
                members.join("; "),
                clients.join("; ")
            ))?;
        }
        if !self.closing {
            let proven = |(it, proof): (&Client, &u64)| it.acknowledged >= *proof;
            self.closing = self.clients.iter().zip(&self.proof).all(proven);
        }
        let settled = |member: &Member| {
            let group = member.group()?;
            let marks = group.watermarks();
            let still = !group.recovering() && !member.suspect && marks.applied == marks.last;
            still.then_some(marks.last)
        };
        let Some(belong) = self.belonging() else {
            return Ok(false);
        };
        let leader = belong.iter().find(|id| self.members[**id].leads());
        let belong = belong.iter().map(|id| &self.members[*id]);
        let marks: Option<Vec<_>> = belong.map(settled).collect();
        let equal = marks.is_some_and(|marks| marks.windows(2).all(|two| two[0] == two[1]));
        let is_quiet = self.closing && equal && self.clients.iter().all(|it| it.open.is_empty());
        let is_quiet = is_quiet && self.producers.are_done();
        let is_settled = |id: &usize| self.plan.wan.is_none() || self.are_regions_settled(*id);
        let is_quiet = is_quiet && leader.is_some_and(is_settled);
        // The remaining conditions read the database and every message of the run.
        if !is_quiet || os::now() < self.next_end_check {
            return Ok(false);
        }
        self.next_end_check = os::now() + END_CHECK_PAUSE;
        let waits = |id: &usize| {
            let state = &self.members[*id].group()?.store().state;
            let copies = self.plan.link && !link_source::is_copied(state)?;
            let copies = copies || self.plan.adopt && !adopted::is_drained(state)?;
            Some(copies || !state.rows(table::TIMERS, &[], 1).ok()?.is_empty())
        };
        let is_quiet = leader.and_then(waits) == Some(false) && self.is_all_acked();
        let is_quiet = is_quiet && self.is_lite_consumed();
        let is_quiet = is_quiet && leader.is_some_and(|id| self.is_all_pulled(*id));
        Ok(is_quiet && leader.is_some_and(|id| self.is_archive_settled(*id)))
    }

    fn check_end(&mut self) -> Check {
        self.note(format_args!("all is quiet"));
        self.check_pulled()?;
        if self.plan.services {
            self.counts
                .insert("relocated", self.history.replay.relocated);
        }
        if self.plan.takeover {
            return self.check_reunited();
        }
        self.check_undisturbed()?;
        self.check_members(true)?;
        self.check_pops()?;
        self.check_lite()?;
        let replay = &mut self.history.replay;
        match self.plan.flaw {
            Some(Flaw::Gap) => drop(replay.queues[0].pop()),
            Some(Flaw::Lost) => drop(replay.places.pop_first()),
            _ => {}
        }
        let replay = &self.history.replay;
        exactly_once::check(&self.producers.attempts, replay)?;
        if self.plan.adopt {
            adopted_offsets::check(replay)?;
        }
        if self.plan.link {
            linked_once::check(replay)?;
        }
        single_delivery::check(replay)?;
        delivery_by_row::check(replay)?;
        delivery::check(&self.history)?;
        self.counts.append(&mut COUNTS.lock());
        self.counts.insert("timers", replay.deliveries.len() as u64);
        // While members change, a single clock may be half of the voters'.
        let steady_time =
            self.wrong_clocks.len() <= usize::from(self.plan.machines == crate::MEMBERS);
        let mut equal = Vec::new();
        let belong = self.belonging().unwrap_or_default();
        for member in belong.iter().map(|id| &self.members[*id]) {
            let Some(life) = &member.life else { continue };
            let (log, state) = (&life.store.log, &*life.store.state);
            if self.plan.flaw == Some(Flaw::Scribbled) && equal.is_empty() {
                scribble(&member.disk, log);
            }
            dense_offsets::check(member.id, replay, state, steady_time)?;
            no_acknowledged_loss::check(&self.history, member.id, state)?;
            equal.push((member.id, &member.disk, log, state));
        }
        identical_segments::check(&equal)?;
        self.check_history(&belong)
    }
}

/// Writes into the blank end of a log's last segment.
fn scribble(disk: &MemoryDisk, log: &CommitLog) {
    let segment = log.options().segment_bytes;
    let start = log.end_position() / segment * segment;
    let path = log.options().dir.join(format!("{start:020}"));
    let file = disk.open(&path, Open::Existing).expect("the last segment");
    file.write_at(&[b"x"], segment - 1).expect("its last byte");
}
