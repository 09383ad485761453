//! What goes wrong in a run. Each seed has its own mix: with everything at once, nothing would get
//! far enough to go wrong in an interesting way.

use crate::os::{MS, Nanos, SECOND};
use crate::random::Random;
use crate::run::{Flaw, Variant};
use crate::{MEMBERS, REGION_MEMBERS};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Kill,
    PowerCut,
    /// All members lose power at once.
    Blackout,
    /// Power is cut in the middle of a disk operation.
    StopInWrite,
    IoError,
    Stop,
    Transfer,
    /// One member is cut off from all others.
    Isolate,
    /// One direction between two members.
    OneWay,
    /// Both directions between two members.
    CutPair,
    SlowLink,
    SlowDisk,
    Pause,
    Clock,
    /// A member loses its whole store, or its vote file.
    LoseState,
    /// A pause that outlasts elections. For a leader it is combined with a loss of state.
    LongPause,
    /// A member is added, promoted, removed or replaced. Only where members change.
    Members,
    /// A bit flips in a file of a stopped member, or the file is truncated; mostly the log's tail.
    Corrupt,
    /// A follower starts from an older copy of its store.
    OlderCopy,
    /// Flushes hang for longer than elections take. A frozen disk also blocks writes, and with
    /// them the Raft thread, which is a pause.
    HungDisk,
    /// A member's large packets are dropped, and its heartbeats arrive.
    LargePackets,
    /// The link between the regions is cut.
    CutWan,
    Switchover,
    /// That link is cut for long, and operators take over.
    LoseRegion,
    /// A member loses its store around a takeover.
    Wipe,
}

const PARTIAL: [Kind; 4] = [
    Kind::Corrupt,
    Kind::OlderCopy,
    Kind::HungDisk,
    Kind::LargePackets,
];

const ALL: [Kind; 14] = [
    Kind::Kill,
    Kind::PowerCut,
    Kind::Blackout,
    Kind::StopInWrite,
    Kind::IoError,
    Kind::Stop,
    Kind::Transfer,
    Kind::Isolate,
    Kind::OneWay,
    Kind::CutPair,
    Kind::SlowLink,
    Kind::SlowDisk,
    Kind::Pause,
    Kind::Clock,
];

/// Spare machines, for members that are added later.
const SPARE: usize = 2;
/// The time in which a group gets its standby, before the first fault.
pub const SETUP: Nanos = 3 * SECOND;

/// The settings of a run, which follow from its seed.
#[derive(Debug)]
pub struct Plan {
    pub machines: usize,
    /// Faults happen in this time.
    pub trouble: Nanos,
    /// Mean time between two faults.
    pub every: Nanos,
    pub kinds: Vec<Kind>,
    /// Longest time until a fault is mended.
    pub mended: Nanos,
    pub latency: (Nanos, Nanos),
    pub loss_percent: u64,
    pub disk: (Nanos, Nanos),
    /// Faults are aimed at the leader so many times in a hundred.
    pub at_leader_percent: u64,
    /// Mean time until a member persists its state once more.
    pub persist_every: Nanos,
    /// Mean time between two trims of the log, where it is trimmed.
    pub trim_every: Option<Nanos>,
    pub segment_bytes: u64,
    pub async_flush: bool,
    /// Whether flushes take long enough for the leader to make them overlap.
    pub slow_flushes: bool,
    /// With an error on purpose in the members, more may be lost than is promised.
    pub flaw: Option<Flaw>,
    pub appends_in_flight: usize,
    pub entry_bytes_max: usize,
    /// Submissions that each client has under way.
    pub width: usize,
    pub think: Nanos,
    pub padding: u64,
    /// Whether some messages wait for their time.
    pub timers: bool,
    /// Whether consumers pull.
    pub pull: bool,
    /// Whether there are transactions, queue locks and relocation.
    pub services: bool,
    /// Whether consumers pop.
    pub pop: bool,
    /// Whether consumers subscribe to lite topics.
    pub lite: bool,
    /// Whether producers send to a topic that deduplicates.
    pub dedup: bool,
    /// Whether the leader runs a topic link.
    pub link: bool,
    /// Whether the group adopts a broker.
    pub adopt: bool,
    /// Whether the leader withdraws the pods of silent members.
    pub pods: bool,
    /// Whether the group has an archive.
    pub archive: bool,
    /// The only fault is the loss of the leader.
    pub failover: bool,
    /// The latency between the regions, if there are two.
    pub wan: Option<(Nanos, Nanos)>,
    /// Faults hit only the standby.
    pub spares_primary: bool,
    /// The log may fork.
    pub takeover: bool,
    /// Whether `standbyLagMax` is set.
    pub limits_lag: bool,
}

impl Plan {
    pub fn new(random: &mut Random, variant: Variant) -> Plan {
        let flaw = variant.flaw;
        let mut kinds: Vec<Kind> = ALL.into_iter().filter(|_| random.percent(35)).collect();
        if kinds.is_empty() {
            kinds.push(*random.pick(&ALL));
        }
        let async_flush = random.percent(20) || flaw == Some(Flaw::Forgetful) || variant.outages;
        if flaw.is_some_and(Flaw::is_in_members) {
            kinds.extend([Kind::PowerCut, Kind::Blackout]);
        } else if async_flush {
            // With these faults more than one member may lose entries that it acknowledged.
            kinds
                .retain(|kind| !matches!(kind, Kind::StopInWrite | Kind::IoError | Kind::Blackout));
            kinds.push(Kind::PowerCut);
        }
        if variant.outages {
            kinds.push(Kind::Blackout);
        }
        if variant.members_change {
            // As often as all the others together.
            kinds.extend(vec![Kind::Members; kinds.len()]);
        }
        let latency = *random.pick(&[
            (100_000, 400_000),
            (100_000, 3 * MS),
            (MS, 10 * MS),
            (5 * MS, 40 * MS),
        ]);
        let disk = *random.pick(&[(20_000, 200_000), (100_000, 2 * MS), (MS, 20 * MS)]);
        // A member that lacks trimmed entries would have to be seeded, which is not simulated.
        let may_trim = !variant.members_change
            && !variant.outages
            && !variant.messages_only
            && !flaw.is_some_and(Flaw::is_in_members);
        let archive = variant.archive || flaw.is_some_and(Flaw::is_in_archive);
        let mut plan = Plan {
            machines: MEMBERS + if variant.members_change { SPARE } else { 0 },
            trouble: random.range(2, 8) * SECOND,
            every: random.range(100, 1500) * MS,
            kinds,
            mended: random.range(200, 3000) * MS,
            latency,
            loss_percent: *random.pick(&[0, 0, 1, 5]),
            disk,
            at_leader_percent: *random.pick(&[33, 60, 90]),
            persist_every: random.range(300, 3000) * MS,
            segment_bytes: *random.pick(&[16 << 10, 64 << 10, 256 << 10]),
            async_flush,
            slow_flushes: false,
            flaw,
            appends_in_flight: random.range(1, 3) as usize,
            entry_bytes_max: *random.pick(&[2 << 10, 8 << 10, 1 << 20]),
            width: random.range(1, 6) as usize,
            think: random.range(2, 60) * MS,
            padding: *random.pick(&[50, 500, 4000]),
            failover: variant.failover || flaw == Some(Flaw::SilentKill),
            timers: !variant.messages_only,
            wan: None,
            spares_primary: false,
            takeover: variant.takeover || flaw == Some(Flaw::NoGenerations),
            limits_lag: false,
            pull: variant.pull || flaw.is_some_and(Flaw::is_in_pull),
            services: variant.services,
            pop: variant.pop || flaw.is_some_and(Flaw::is_in_pop),
            lite: variant.lite || flaw.is_some_and(Flaw::is_in_lite),
            dedup: variant.dedup || flaw.is_some_and(Flaw::is_in_dedup),
            link: variant.link || flaw.is_some_and(Flaw::is_in_link),
            adopt: variant.adopt || flaw == Some(Flaw::AdoptEarly),
            pods: variant.pods || flaw == Some(Flaw::PodsUnfenced),
            archive,
            trim_every: (may_trim && (archive || variant.services || random.percent(60)))
                .then(|| random.range(200, 1500) * MS),
        };
        let loses_state = flaw.is_none() && !variant.messages_only && random.percent(40);
        if loses_state || flaw == Some(Flaw::NoTermRecovery) {
            let weight = plan.kinds.len().div_ceil(3);
            plan.kinds
                .extend([Kind::LoseState, Kind::LongPause].repeat(weight));
            plan.trouble += 2 * SECOND;
            // Only runs without trims have wipes.
            plan.trim_every = plan.trim_every.filter(|_| random.percent(40));
        }
        let is_plain = flaw.is_none() && !variant.messages_only && !variant.outages;
        if is_plain && random.percent(50) {
            let mut partial = PARTIAL.to_vec();
            partial.retain(|kind| *kind != Kind::OlderCopy || !variant.members_change);
            partial.retain(|_| random.percent(60));
            plan.kinds
                .extend(partial.repeat(plan.kinds.len().div_ceil(4)));
            plan.trouble += 3 * SECOND;
        }
        if let Some(flaw @ (Flaw::NoTailCheck | Flaw::NoSectorCheck | Flaw::NoWitnesses)) = flaw {
            let tail = flaw != Flaw::NoWitnesses;
            plan.kinds = vec![if tail { Kind::Corrupt } else { Kind::OlderCopy }];
            (plan.at_leader_percent, plan.async_flush) = (0, false);
            plan.trouble += 3 * SECOND;
        }
        if plan.kinds.contains(&Kind::Corrupt) || plan.kinds.contains(&Kind::OlderCopy) {
            plan.trim_every = None;
        }
        if flaw == Some(Flaw::NoTermRecovery) {
            // Other faults often interrupt the sequence, and the test of this flaw has few seeds.
            plan.kinds = vec![Kind::LongPause];
            plan.every = plan.every.max(2 * SECOND);
        }
        if plan.dedup {
            // The promise ends when the first copy is trimmed.
            plan.trim_every = None;
        }
        if plan.pull {
            // The other producers would take most of the time of a run.
            plan.think = plan.think.max(60 * MS);
        }
        if plan.lite {
            // A step that indexes a backlog has to fit into a segment.
            plan.segment_bytes = plan.segment_bytes.max(64 << 10);
            plan.trim_every = None;
        }
        let is_in_core =
            |it: Flaw| it.is_in_pop() || it.is_in_lite() || it.is_in_dedup() || it.is_in_link();
        if flaw.is_some_and(is_in_core) {
            // The tests of these flaws have few seeds, and each needs changes of leader.
            plan.kinds = vec![Kind::Isolate, Kind::Kill];
            plan.at_leader_percent = 90;
        }
        if archive {
            // Only sealed segments are archived.
            plan.segment_bytes = plan.segment_bytes.min(64 << 10);
        }
        if flaw == Some(Flaw::ArchiveTrimming) {
            // Such a trim would also pass the records of waiting messages.
            plan.timers = false;
        }
        let is_special = plan.failover || variant.regions || plan.takeover || flaw.is_some();
        if plan.segment_bytes > 64 << 10 && disk.1 > MS && !is_special {
            // Members are close to each other, and many senders pause between their sends.
            (plan.latency, plan.disk) = ((100_000, 400_000), (MS, 3 * MS));
            (plan.width, plan.think) = (6, 60 * MS);
            (plan.entry_bytes_max, plan.appends_in_flight) = (1 << 20, 3);
            plan.slow_flushes = true;
        }
        if plan.failover {
            // A data centre's network and SSDs. The leader stays down until everything is healed.
            (plan.latency, plan.disk) = ((100_000, MS), (100_000, 2 * MS));
            (plan.loss_percent, plan.async_flush) = (0, false);
            plan.trouble = 3 * SECOND;
        }
        if variant.regions || plan.takeover {
            plan.add_regions(random);
        }
        plan
    }

    fn add_regions(&mut self, random: &mut Random) {
        self.machines = REGION_MEMBERS;
        self.wan = Some(*random.pick(&[(MS, 3 * MS), (10 * MS, 20 * MS), (45 * MS, 55 * MS)]));
        self.trouble += SETUP;
        // Six members under this load would take most of the time of a run.
        self.think = self.think.max(40 * MS);
        self.trim_every = self.trim_every.filter(|_| self.archive && !self.takeover);
        self.kinds.retain(|kind| *kind != Kind::OlderCopy);
        if self.takeover {
            // The machines of two operators.
            self.machines += 2;
            (self.timers, self.async_flush) = (false, false);
            self.limits_lag = random.percent(40);
            self.kinds
                .retain(|it| ALL.contains(it) && *it != Kind::Clock);
            let weight = self.kinds.len().div_ceil(3).max(1);
            self.kinds.extend([Kind::LoseRegion].repeat(weight));
            for kind in [Kind::Switchover, Kind::Wipe] {
                self.kinds.extend(random.percent(30).then_some(kind));
            }
            self.trouble += 3 * SECOND;
        } else if random.percent(15) {
            self.spares_primary = true;
            (self.latency, self.disk) = ((100_000, MS), (100_000, 2 * MS));
            self.loss_percent = 0;
            let kinds = [
                Kind::Kill,
                Kind::Isolate,
                Kind::SlowDisk,
                Kind::Pause,
                Kind::CutWan,
            ];
            self.kinds = kinds.to_vec();
        } else {
            let weight = self.kinds.len().div_ceil(3);
            self.kinds.extend([Kind::Switchover].repeat(weight));
            self.kinds.push(Kind::CutWan);
        }
    }
}

/// One of the other machines.
pub fn other(random: &mut Random, machines: usize, not: usize) -> usize {
    (not + 1 + random.below(machines as u64 - 1) as usize) % machines
}
