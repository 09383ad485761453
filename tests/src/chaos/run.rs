//! A run: the group and its clients are started, rounds of faults go by, and everything is judged.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::archive::{Archive, RETENTION};
use super::backups::Backups;
use super::clocks::{self, ClockHistory, GroupTime};
use super::copies::Copies;
use super::faults::{FaultInjector, Lasting};
use super::group::{GROUP, GroupProgress};
use super::health::{self, Health};
use super::intruder::Intruder;
use super::judge::{Findings, Stream, Work, judge};
use super::kind::Kind;
use super::later::{self, Later};
use super::lite::Lite;
use super::liveness::{self, Liveness};
use super::once::Once;
use super::ordered::Ordered;
use super::pop::Pop;
use super::regions;
use super::report::Report;
use super::schedule::{Planned, Round, Schedule, ScheduleOptions};
use super::topics::Topics;
use crate::calls;
use crate::clock::Nanos;
use crate::cluster::{Cluster, Options};
use crate::figures::{ms, say};
use crate::history::{History, Outcome};
use crate::leadership::{Leadership, fixed};
use crate::linearizability;
use crate::link::Links;
use crate::network::Network;
use crate::original::RocketMqCluster;
use crate::registers::{self, Registers};
use crate::routes::{LATE, by_route};
use crate::subject::Subject;
use crate::tail::Tail;
use crate::wait::{pause, wait_ok};
use crate::wire::Connection;
use crate::workload::{Plan, Workload};

const MEMBERS: usize = 3;
/// The topic of the many producers, and of the consumer group.
const TOPIC: &str = "Chaos";
const QUEUES: i32 = 4;
/// The topic of the producers in order.
const ORDERED: &str = "ChaosOrdered";
const ORDERED_QUEUES: i32 = 2;
/// Time between a producer's acknowledgement and its next send.
const PACE: Duration = Duration::from_millis(15);
/// Messages per second. It is below the producers' rate, so that their sends wait.
const QUOTA: u32 = 50;

/// How long members and producers may take to go on after the faults have ended.
pub const RECOVERED_WITHIN: Duration = Duration::from_secs(30);
/// A group that needs longer than that is not waited for any more: all members are killed and started.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(90);

/// How much of a schedule is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Length {
    /// No round begins after this time.
    Time(Duration),
    /// So many rounds, whatever time they take.
    Rounds(usize),
}

impl Length {
    /// About how long a round takes; for most of it faults last.
    const ROUND: Duration = Duration::from_secs(8);

    /// About how long that is.
    fn time(self) -> Duration {
        match self {
            Length::Time(time) => time,
            Length::Rounds(count) => Length::ROUND * u32::try_from(count).unwrap_or(u32::MAX),
        }
    }

    /// The pause between sends to the consumers that pop. Runs of fixed length are part of the
    /// default tests, and have to be cheap.
    fn pop_pace(self) -> Duration {
        match self {
            Length::Time(_) => Duration::from_millis(50),
            Length::Rounds(_) => Duration::from_millis(250),
        }
    }

    fn is_over(self, rounds: usize, begin: Nanos) -> bool {
        match self {
            Length::Time(time) => begin.elapsed() >= time,
            Length::Rounds(count) => rounds >= count,
        }
    }
}

impl fmt::Display for Length {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Length::Time(time) => write!(f, "--minutes {}", time.as_secs_f64() / 60.0),
            Length::Rounds(count) => write!(f, "--rounds {count}"),
        }
    }
}

/// What to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunOptions {
    /// RocketMQ's DLedger cluster instead of RaftMQ's.
    pub original: bool,
    /// Small disks whose log is trimmed all the time, with the checks of [`liveness`].
    pub small_disks: bool,
    /// Moves the main topics to an [archive](super::archive). Needs `small_disks`.
    pub archive: bool,
    /// TLS on all ports, and access control.
    pub secure: bool,
    /// Takes [backups](super::backups) during the faults.
    pub backups: bool,
    /// Checks that a topic with `dedup.window` stores each message [once](super::once).
    pub dedup: bool,
    /// Adds consumers of [lite topics](super::lite).
    pub lite: bool,
    /// Adds a standby, and switches between the [`regions`] in every round.
    pub regions: bool,
    /// Adds a [link](super::copies) and a send quota. Needs `archive` and `secure`.
    pub link_and_quota: bool,
    /// What the schedule is made from.
    pub wishes: ScheduleOptions,
    /// For how long.
    pub length: Length,
}

impl fmt::Display for RunOptions {
    /// The arguments that run it again.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.wishes.kinds.iter().map(|kind| kind.name()).collect();
        let mixed = if self.wishes.mixed {
            "--mixed"
        } else {
            "--alone"
        };
        let (seed, names) = (self.wishes.seed, names.join(","));
        for (is_set, flag) in [
            (self.link_and_quota, "--all "),
            (self.original, "--original "),
            (self.small_disks, "--small-disks "),
            (self.archive, "--archive "),
            (self.secure, "--secure "),
            (self.backups, "--backups "),
            (self.dedup, "--dedup "),
            (self.lite, "--lite "),
            (self.regions, "--regions "),
        ] {
            if is_set {
                f.write_str(flag)?;
            }
        }
        write!(f, "--seed {seed} {} {mixed} --faults {names}", self.length)
    }
}

/// Runs it all. An error when it could not be judged; what is wrong otherwise is in the report.
pub fn run(wanted: &RunOptions) -> Result<Report> {
    let mut wishes = wanted.wishes.clone();
    if wanted.original {
        wishes.kinds.retain(|kind| kind.applies_to_original());
    }
    if wanted.dedup {
        // Windows count in group time, which this fault moves by a year.
        wishes.kinds.retain(|kind| *kind != Kind::MajorityClock);
    }
    if wanted.regions {
        regions::adapt(&mut wishes);
    }
    ensure!(
        wanted.archive || !wanted.small_disks || !(wanted.dedup || wanted.lite),
        "on small disks, --dedup and --lite need --archive: their checks read all messages"
    );
    ensure!(!wishes.kinds.is_empty(), "no fault is wanted");
    let mut run = Run::begin(wanted)?;
    let (schedule, begin) = (Schedule::new(wishes), Nanos::now());
    for round in schedule {
        if wanted.length.is_over(run.report.rounds, begin) {
            break;
        }
        if let Err(error) = run.round(&round, begin) {
            let running = run.ground.subject.require_running();
            run.findings.note("members", running);
            if let Some(health) = run.health.take() {
                health.finish(begin, &mut run.findings);
            }
            say(&run.report); // what is known so far
            return Err(error);
        }
    }
    run.finish(begin)
}

fn start(original: bool, options: Options) -> Result<Box<dyn Subject>> {
    if !original {
        return Ok(Box::new(Cluster::start(options)?));
    }
    let root = std::env::temp_dir().join(format!("raftmq-original-{}", std::process::id()));
    Ok(Box::new(RocketMqCluster::start(root, &options)?))
}

struct Run {
    ground: FaultInjector,
    workload: Workload,
    history: History,
    tails: [Tail; 2],
    ordered: Ordered,
    group: GroupProgress,
    topics: Topics,
    /// `None` with RocketMQ, whose followers do not forward these requests.
    later: Option<Later>,
    /// `None` with RocketMQ.
    pop: Option<Pop>,
    lite: Option<Lite>,
    /// `None` unless the disks are small.
    liveness: Option<Liveness>,
    /// `None` with RocketMQ.
    health: Option<Health>,
    has_regions: bool,
    backups: Option<Backups>,
    archive: Option<Archive>,
    once: Option<Once>,
    copies: Option<Copies>,
    /// `None` without access control.
    intruder: Option<Intruder>,
    clocks: ClockHistory,
    registers: Registers,
    leadership: Leadership,
    findings: Findings,
    report: Report,
}

impl Run {
    fn begin(wanted: &RunOptions) -> Result<Run> {
        let network = Network::new(if wanted.regions {
            regions::MEMBERS
        } else {
            MEMBERS
        })?;
        let kinds = &wanted.wishes.kinds;
        let minutes = wanted.length.time().as_secs() / 60 + 1;
        let disk_bytes = (512 << 20) + minutes * (256 << 20);
        let disk_bytes = kinds.contains(&Kind::DiskFull).then_some(disk_bytes);
        let options = Options {
            disk_bytes,
            faulty: true,
            secure: wanted.secure,
            nameservers: 1 + usize::from(
                !wanted.original && kinds.contains(&Kind::SilentNameserver),
            ),
            log_bytes_max: 64 << 20,
            ..network.options()
        };
        let trims = wanted.small_disks;
        let options = if trims {
            liveness::options(options)
        } else {
            // Nothing is trimmed, whatever clocks and disks do.
            options
                .with("fileReservedTime", "876000")
                .with("cleanFileForciblyEnable", "false")
                .with("diskMaxUsedSpaceRatio", "95")
        };
        let disk_bytes = options.disk_bytes;
        // RaftMQ's followers answer pulls from what they have applied, with or without a leader. RocketMQ's followers are
        // not asked.
        let own_reads = (!wanted.original).to_string();
        let mut options = later::options(options.with("slaveReadEnable", &own_reads));
        let archive = wanted
            .archive
            .then(|| Archive::start(&network, &mut options, wanted.wishes.seed))
            .transpose()?;
        let needs_links = wanted.regions || kinds.iter().any(|kind| kind.needs_links());
        let links = needs_links.then(Links::new).transpose()?;
        let options = health::options(options);
        let mut subject: Box<dyn Subject> = match &links {
            Some(links) if wanted.regions => Box::new(regions::start(options, links)?),
            _ => start(wanted.original, options)?,
        };
        say(subject.name());
        subject.create_topic(TOPIC, QUEUES)?;
        subject.create_topic(ORDERED, ORDERED_QUEUES)?;
        if wanted.archive {
            Archive::retain(subject.as_mut(), TOPIC, QUEUES)?;
            Archive::retain(subject.as_mut(), ORDERED, ORDERED_QUEUES)?;
        }
        let retention = match wanted.archive {
            true => format!(",+reserve.time={RETENTION}"),
            false => String::new(),
        };
        let mut copies = None;
        if wanted.link_and_quota {
            copies = Some(Copies::start(subject.as_mut(), ORDERED, ORDERED_QUEUES)?);
            let quota = format!("updateQuota -s Topic:{TOPIC} --sendMessages {QUOTA}");
            subject.cluster()?.configure(&quota)?;
        }
        let liveness = trims
            .then(|| Liveness::start(subject.as_mut(), wanted.regions))
            .transpose()?;
        let mut ground = FaultInjector::new(subject, network, links, disk_bytes)?;

        let (addresses, history) = (ground.subject.addresses(), History::default());
        let plan = Plan {
            nameservers: ground.subject.nameserver_addresses(),
            addresses: addresses.clone(),
            topic: TOPIC.to_owned(),
            queues: QUEUES,
            client_producers: 4,
            plain_producers: 4,
            pace: PACE,
        };
        registers::prepare(&addresses[ground.subject.leader()?])?;
        let nameservers = plan.nameservers.split(';').map(str::to_owned).collect();
        let members = if wanted.original {
            by_route(nameservers) // RocketMQ's followers do not forward requests
        } else {
            fixed(addresses.clone())
        };
        let leadership = Leadership::watch(fixed(addresses.clone()));
        let plan_of_registers = registers::Plan {
            keys: 1,
            rivals: !wanted.original,
            ..registers::Plan::new(Arc::clone(&members))
        };
        let store = ground.subject.store(0);
        let folder = store.parent().context("a store in no folder")?;
        let registers = Registers::start(&plan_of_registers, &folder.join("registers.jsonl"))?;
        // The first pull of a group creates it; offsets of unknown groups are refused.
        let leader = ground.subject.leader()?;
        let mut connection = Connection::open(&addresses[leader])?;
        calls::pull(&mut connection, GROUP, TOPIC, 0, 0, Duration::ZERO)?;
        let later = match wanted.original {
            true => None,
            false => Some(Later::start(ground.subject.as_mut(), trims)?),
        };
        let pop = (!wanted.original)
            .then(|| Pop::start(ground.subject.as_mut(), wanted.length.pop_pace()))
            .transpose()?;
        let lite = (wanted.lite)
            .then(|| {
                Lite::start(
                    ground.subject.as_mut(),
                    wanted.length.pop_pace(),
                    &retention,
                )
            })
            .transpose()?;
        let health = (!wanted.original).then(|| Health::start(ground.subject.as_mut()));
        let intruder = wanted
            .secure
            .then(|| Intruder::start(ground.subject.as_mut()));
        let once = wanted
            .dedup
            .then(|| Once::start(ground.subject.as_mut(), &retention));
        let tails = [
            Tail::start_through(&members, TOPIC, &[0; QUEUES as usize]),
            Tail::start_through(&members, ORDERED, &[0; ORDERED_QUEUES as usize]),
        ];
        let loses_history = trims && !wanted.archive;
        if loses_history {
            tails.iter().for_each(Tail::allow_trims);
        }
        Ok(Run {
            later,
            pop,
            lite,
            workload: Workload::start(&plan, &history)?,
            tails,
            liveness,
            health: health.transpose()?,
            has_regions: wanted.regions,
            backups: wanted.backups.then(|| Backups::new(&history, trims)),
            archive,
            once: once.transpose()?,
            copies,
            intruder: intruder.transpose()?,
            clocks: ClockHistory::default(),
            ordered: Ordered::start(&addresses, ORDERED, ORDERED_QUEUES, PACE),
            group: GroupProgress::start(&members, TOPIC, QUEUES, loses_history),
            topics: Topics::start(&members),
            registers,
            leadership,
            history,
            ground,
            findings: Findings::default(),
            report: Report::default(),
        })
    }

    fn round(&mut self, round: &Round, begin: Nanos) -> Result<()> {
        self.report.rounds += 1;
        let number = self.report.rounds;
        pause(round.quiet);
        if self.has_regions {
            regions::order(self.ground.subject.as_ref(), number)?;
        }
        let (started, sends) = (Nanos::now(), self.history.len());
        let (mut archive, addresses) = (self.archive.take(), self.ground.subject.addresses());
        let count = self.tails[0].seen();
        let replay = (archive.is_some() && Archive::replays(number, count)).then(|| {
            let through = [&addresses[number % MEMBERS..], &addresses].concat();
            Tail::start(&through, TOPIC, QUEUES)
        });
        let tell = |planned: &Planned| {
            say(format!(
                "{:7.1} s  round {number}: {:?} for {}",
                begin.elapsed().as_secs_f64(),
                planned.fault,
                ms(planned.lasting)
            ));
        };
        match &mut archive {
            Some(archive) => archive.during(|| self.inflict(&round.faults, tell))?,
            None => self.inflict(&round.faults, tell)?,
        }
        self.archive = archive;
        self.start_ended(number);
        self.ground.heal().context("heal")?;
        let healed = Nanos::now();
        let waited = self.wait_members(number);
        let members = match self.findings.note(&format!("round {number}"), waited) {
            Some(took) => took,
            None => {
                self.ground.restart_all()?;
                healed.elapsed()
            }
        };
        let step = Duration::from_millis(200);
        let repaired = wait_ok("the repair", RECOVERED_WITHIN, step, || {
            self.start_ended(number);
            self.ground.require_repaired()
        });
        if self
            .findings
            .note(&format!("round {number}"), repaired)
            .is_none()
        {
            self.ground.wipe_victim()?;
        }
        // The repair may have made the member recover, or exit.
        self.wait_members(number)?;
        if self.has_regions {
            regions::wait_switched(self.ground.subject.as_ref(), number)?;
            if let Some(liveness) = &mut self.liveness {
                liveness
                    .address
                    .clone_from(&addresses[regions::voter(number)]);
            }
        }
        self.ground.recovered();
        let waited = self
            .workload
            .wait_acked(healed, crate::workload::Acks::Any, GIVEN_UP_AFTER);
        let (_, last) = waited.context("wait for the producers")?;
        let producers = last.since(healed);
        if producers > RECOVERED_WITHIN {
            let late = anyhow::anyhow!("went on {} after the faults", ms(producers));
            self.findings
                .note(&format!("round {number}, producers"), Err::<(), _>(late));
        }
        let silent = self.longest_silence(sends, started);
        say(format!(
            "{:7.1} s  round {number}: {} without an acknowledged send; members back after {}, producers after {}",
            begin.elapsed().as_secs_f64(),
            ms(silent),
            ms(members),
            ms(producers)
        ));
        self.report.silent = self.report.silent.max(silent);
        let mut kinds: Vec<Kind> = round.faults.iter().map(|one| one.fault.kind()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        for kind in kinds {
            let cost = self.report.costs.entry(kind).or_default();
            cost.silent.add(silent);
            cost.members.add(members);
            cost.producers.add(producers);
        }
        let subject = self.ground.subject.as_ref();
        if self.later.is_some() {
            clocks::wait_store_time(subject, 0)?;
        }
        self.clocks.record(started, GroupTime::during(round));
        if let Some(liveness) = &mut self.liveness {
            liveness
                .check(subject, round)
                .with_context(|| format!("liveness after round {number}"))?;
            if let Some(once) = &mut self.once {
                once.logs.push(liveness.log_range()?);
            }
        }
        if let (Some(archive), Some(replay)) = (&mut self.archive, replay) {
            let replayed = archive.finish_replay(replay, count);
            self.findings
                .note(&format!("round {number}, history"), replayed);
        }
        Ok(())
    }

    /// Has the faults begin and end when they are due.
    fn inflict(&mut self, faults: &[Planned], mut tell: impl FnMut(&Planned)) -> Result<()> {
        let mut events: Vec<(Duration, bool, usize)> = Vec::new();
        for (index, planned) in faults.iter().enumerate() {
            events.push((planned.after, false, index));
            events.push((planned.after + planned.lasting, true, index));
        }
        events.sort_unstable();
        let mut begin = Nanos::now();
        let mut lasting: BTreeMap<usize, Lasting> = BTreeMap::new();
        for (due, ends, index) in events {
            let left = due.saturating_sub(begin.elapsed());
            self.ground.let_pass(left, lasting.values())?;
            let planned = &faults[index];
            if !ends {
                tell(planned);
                let begun = self.ground.begin(planned.fault);
                let begun = begun.with_context(|| format!("begin {:?}", planned.fault))?;
                lasting.insert(index, begun);
                if planned.fault.kind() == Kind::OldCopy {
                    begin = Nanos::now(); // it takes seconds, and the other faults follow it
                }
                if let Some(backups) = &mut self.backups {
                    backups.begin_if_due(self.ground.subject.cluster()?, &mut self.findings);
                }
            } else if let Some(over) = lasting.remove(&index) {
                let ended = self.ground.end(over);
                ended.with_context(|| format!("end {:?}", planned.fault))?;
            }
        }
        Ok(())
    }

    /// Starts members that ended by themselves.
    fn start_ended(&mut self, round: usize) {
        for member in 0..self.ground.subject.members() {
            if !self.ground.has_ended(member) {
                continue;
            }
            let again = self.ground.start_again(member);
            self.findings
                .note(&format!("round {round}, n{member}"), again);
        }
    }

    /// Waits until every member takes part again; how long that took.
    fn wait_members(&mut self, round: usize) -> Result<Duration> {
        let healed = Nanos::now();
        let step = Duration::from_millis(10);
        for member in 0..self.ground.subject.members() {
            let what = format!("n{member} to take part");
            wait_ok(&what, GIVEN_UP_AFTER, step, || {
                self.start_ended(round);
                self.ground.subject.require_taking_part(member)
            })?;
        }
        let took = healed.elapsed();
        if took > RECOVERED_WITHIN {
            let late = anyhow::anyhow!("took part {} after the faults", ms(took));
            self.findings
                .note(&format!("round {round}, members"), Err::<(), _>(late));
        }
        Ok(took)
    }

    /// The longest time without an acknowledgement since `started`, when the history had this many `sends`.
    fn longest_silence(&self, sends: usize, started: Nanos) -> Duration {
        self.history.with(|all| {
            let recent = all.get(sends..).unwrap_or_default();
            let acked = recent.iter().filter(|send| send.ack().is_some());
            let mut times: Vec<Nanos> = acked.map(|send| send.finished).collect();
            times.push(started);
            times.sort_unstable();
            let gaps = times.windows(2).map(|pair| pair[1].since(pair[0]));
            gaps.max().unwrap_or_default()
        })
    }

    fn finish(mut self, begin: Nanos) -> Result<Report> {
        say(format!(
            "{:7.1} s  the faults are over, judging",
            begin.elapsed().as_secs_f64()
        ));
        if let Some(health) = self.health.take() {
            health.finish(begin, &mut self.findings);
        }
        if let Some(backups) = self.backups.take() {
            backups.finish(self.ground.subject.cluster()?, &mut self.findings);
        }
        if let Some(intruder) = self.intruder.take() {
            let denied = intruder.finish(&self.ground.subject.addresses()[0]);
            self.findings.note("access control", denied);
        }
        if let Some(pop) = self.pop.take() {
            pop.finish(&self.clocks, &mut self.findings);
        }
        if let Some(lite) = self.lite.take() {
            lite.finish(&self.clocks, &mut self.findings);
        }
        if let Some(mut once) = self.once.take() {
            once.stop();
            if let Some(liveness) = &self.liveness {
                // For the sends since the last round.
                once.logs.push(liveness.log_range()?.start..u64::MAX);
            }
            once.finish(self.ground.subject.as_mut(), &mut self.findings)?;
        }
        if let Some(copies) = &self.copies {
            let copied = copies.finish(self.ground.subject.as_mut());
            self.findings.note("link", copied);
        }
        let trims = self.liveness.is_some() && self.archive.is_none();
        if let Some(liveness) = &mut self.liveness {
            let (subject, has_archive) = (self.ground.subject.as_ref(), self.archive.is_some());
            liveness.expire_log(subject, &mut self.clocks, has_archive)?;
        }
        if let Some(later) = &mut self.later {
            later.stop_clients();
        }
        self.workload.stop();
        let (ordered, topics, progress) =
            (self.ordered.stop(), self.topics.stop(), self.group.stop());
        say(format!("  {}", self.registers));
        let history = self.registers.stop()?;
        if let Ok(cluster) = self.ground.subject.cluster() {
            self.ground.routes.read_elections(cluster);
        }
        let routes = self.ground.routes.stop(self.leadership.reigns(), LATE);
        say(format!("  {routes}"));
        for complaint in routes.complaints {
            self.findings
                .note("routes", Err::<(), _>(anyhow::anyhow!("{complaint}")));
        }
        let judged = linearizability::check(&history);
        if let Some(Some(judged)) = self.findings.note("registers", judged) {
            say(format!("  registers are linearizable: {judged}"));
        }
        let subject = self.ground.subject.as_mut();
        subject.wait_serving()?;
        self.history.with(|sends| {
            for send in sends {
                match send.outcome {
                    Outcome::Acked(_) => self.report.acked += 1,
                    Outcome::Unknown(_) => self.report.unknown += 1,
                    Outcome::Refused(_) => self.report.refused += 1,
                }
            }
        });
        let [tail, ordered_tail] = self.tails;
        let replayed = self
            .archive
            .as_mut()
            .map(|it| std::mem::take(&mut it.replayed));
        let work = Work {
            streams: vec![
                Stream {
                    topic: TOPIC.to_owned(),
                    queues: QUEUES,
                    history: self.history,
                    tail: Some(tail),
                    replayed: replayed.unwrap_or_default(),
                    ordered: false,
                    trims,
                },
                Stream {
                    topic: ORDERED.to_owned(),
                    queues: ORDERED_QUEUES,
                    history: ordered,
                    tail: Some(ordered_tail),
                    replayed: Vec::new(),
                    ordered: !trims, // the check needs each queue from its beginning
                    trims,
                },
            ],
            topics,
            progress,
        };
        judge(subject, work, &mut self.findings)?;
        if let Some(archive) = &self.archive {
            self.findings.note("archive", archive.finish(subject));
        }
        // `judge` has restarted all members, so waiting messages have to survive that.
        if let Some(later) = self.later {
            later.finish(subject, &self.clocks, &mut self.findings)?;
        }
        if let Some(liveness) = self.liveness {
            self.findings.note("far timers", liveness.finish(subject));
        }
        let running = subject.require_running();
        self.findings.note("members", running);
        self.report.findings = self.findings.list;
        if self.report.findings.is_empty() {
            subject.passed()?;
        }
        Ok(self.report)
    }
}
