//! Many seeds, each in a process of its own.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::process::{Command as Process, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use raftmq_raft::sim::Safeguard;

const USAGE: &str = "usage: raftmq-sim SEED [--quiet] | FIRST..END; also --members-change, \
    --outages, --messages-only, --failover, --pull, --services, --pop, --lite, --dedup, --link, \
    --adopt, --regions, --takeover, --archive, --pods, --flaw \
    lying-disk|forgetful|no-term-recovery|no-tail-check|no-sector-check|no-witnesses|\
    two-leaders|forged|overruled|gap|lost|scribbled|stuck|\
    impatient|forgetting|halved|torn|trimming|silent-kill|\
    pull-start|pull-foreign|pull-commit|pull-unrecorded|services-checks|services-locks|\
    pop-eager|pop-losing|pop-early|pop-unordered|\
    lite-skipping|lite-unordered|lite-acking|lite-eager|lite-early|lite-shared|\
    dedup-off|dedup-unclaimed|dedup-any-term|link-halved|link-impatient|adopt-early|no-generations|\
    archive-trimming|archive-eager|archive-skipping|archive-shifted|archive-leaking|pods-unfenced";
const MEMBERS_CHANGE: &str = "--members-change";
const OUTAGES: &str = "--outages";
const MESSAGES_ONLY: &str = "--messages-only";
const FAILOVER: &str = "--failover";
const PULL: &str = "--pull";
const SERVICES: &str = "--services";
const POP: &str = "--pop";
const LITE: &str = "--lite";
const LINK: &str = "--link";
const ADOPT: &str = "--adopt";
const PODS: &str = "--pods";
const ARCHIVE: &str = "--archive";
const DEDUP: &str = "--dedup";
const REGIONS: &str = "--regions";
const TAKEOVER: &str = "--takeover";
/// Failures after which no more seeds are tried.
const FAILURES_MAX: usize = 20;
/// Lines shown of a failure.
const LINES: usize = 12;
/// Time limit for a seed. A seed takes a fraction of a second, but gets only the processor time that others leave.
const SECONDS_MAX: &str = "1200";

/// An error on purpose, in the members or in what the invariants are shown of them. The invariants have to notice it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// What is flushed is not kept.
    LyingDisk,
    /// Members that have forgotten what they acknowledged vote at once.
    Forgetful,
    /// Members that have lost their vote acknowledge a leader of any term.
    NoTermRecovery,
    /// Members take corruption of their last entries for a torn write.
    NoTailCheck,
    /// After a power loss, members take damage without a sector of zeros for a torn write.
    NoSectorCheck,
    /// Members do not notice that their store is an older copy.
    NoWitnesses,
    /// A follower is shown as a leader of its term.
    TwoLeaders,
    /// A member is shown with other entries than it has, of the same terms.
    Forged,
    /// The members are shown to have applied something else than the first of them did.
    Overruled,
    /// A queue is shown without its first message.
    Gap,
    /// A message is shown to be nowhere.
    Lost,
    /// A byte in the blank end of a member's segment is another one.
    Scribbled,
    /// Clients wait for requests that no member answers.
    Stuck,
    /// Leaders do not wait until messages are delivered before they look what is due.
    Impatient,
    /// Leaders end the row of a message that they do not deliver.
    Forgetting,
    /// Leaders end rows in one step and deliver the messages in the next.
    Halved,
    /// Members are shown without one of their rows.
    Torn,
    /// The log is trimmed whatever rows there are.
    Trimming,
    /// The followers do not notice that the leader was killed.
    SilentKill,
    /// A consumer group counts as new in a queue that was added to its topic.
    PullStart,
    /// After a fork, pulls are served at any offset.
    PullForeign,
    /// After a fork, commits are accepted at any offset.
    PullCommit,
    /// Leaders do not record that a consumer has returned from a fork.
    PullUnrecorded,
    /// A producer responds to transaction checks with the wrong outcome.
    ServicesChecks,
    /// Orderly consumers have the same client ID.
    ServicesLocks,
    /// Leaders respond to pops and acks before their step is applied.
    PopEager,
    /// A new leader does not load the open messages.
    PopLosing,
    /// Leaders are asked for half of the invisible time.
    PopEarly,
    /// The ordered consumer group lacks its setting.
    PopUnordered,
    /// Some messages lack the name of their lite topic.
    LiteSkipping,
    /// One queue's messages are shown at later positions of the log.
    LiteUnordered,
    /// Messages of lite topics are acknowledged before their consumer has them.
    LiteAcking,
    /// Leaders respond to lite consumers before their step is applied.
    LiteEager,
    /// Leaders are asked for half of the invisible time of lite topics.
    LiteEarly,
    /// The exclusive consumer group lacks its setting.
    LiteShared,
    /// The topic lacks `dedup.window`.
    DedupOff,
    /// Leaders release the keys of sends that are still in flight.
    DedupUnclaimed,
    /// Leaders propose a send in another term than that of its check.
    DedupAnyTerm,
    /// Leaders store a link's cursor before its copies.
    LinkHalved,
    /// Leaders pull again before the last step of a link has an outcome.
    LinkImpatient,
    /// The marker of a cut overtakes the sends that the adopted broker has acknowledged.
    AdoptEarly,
    /// Members of different generations do not reject each other.
    NoGenerations,
    /// Trims do not wait for the archive.
    ArchiveTrimming,
    /// A failed write to the bucket is taken for a success.
    ArchiveEager,
    /// A failed read of the archive is taken for a gap.
    ArchiveSkipping,
    /// Archived records are shown at other offsets.
    ArchiveShifted,
    /// Listings of the bucket are empty.
    ArchiveLeaking,
    /// Leaders withdraw a pod without changing the versions of the others.
    PodsUnfenced,
}

/// As on the command line.
impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.members_change {
            write!(f, " {MEMBERS_CHANGE}")?;
        }
        if self.outages {
            write!(f, " {OUTAGES}")?;
        }
        if self.messages_only {
            write!(f, " {MESSAGES_ONLY}")?;
        }
        if self.failover {
            write!(f, " {FAILOVER}")?;
        }
        if self.pull {
            write!(f, " {PULL}")?;
        }
        if self.services {
            write!(f, " {SERVICES}")?;
        }
        if self.pop {
            write!(f, " {POP}")?;
        }
        if self.lite {
            write!(f, " {LITE}")?;
        }
        if self.dedup {
            write!(f, " {DEDUP}")?;
        }
        if self.pods {
            write!(f, " {PODS}")?;
        }
        if self.adopt {
            write!(f, " {ADOPT}")?;
        }
        if self.link {
            write!(f, " {LINK}")?;
        }
        if self.archive {
            write!(f, " {ARCHIVE}")?;
        }
        if self.regions {
            write!(f, " {REGIONS}")?;
        }
        if self.takeover {
            write!(f, " {TAKEOVER}")?;
        }
        match self.flaw {
            Some(flaw) => write!(f, " --flaw {}", flaw.word()),
            None => Ok(()),
        }
    }
}

impl Flaw {
    const ALL: [Flaw; 48] = [
        Flaw::LyingDisk,
        Flaw::Forgetful,
        Flaw::NoTermRecovery,
        Flaw::NoTailCheck,
        Flaw::NoSectorCheck,
        Flaw::NoWitnesses,
        Flaw::TwoLeaders,
        Flaw::Forged,
        Flaw::Overruled,
        Flaw::Gap,
        Flaw::Lost,
        Flaw::Scribbled,
        Flaw::Stuck,
        Flaw::Impatient,
        Flaw::Forgetting,
        Flaw::Halved,
        Flaw::Torn,
        Flaw::Trimming,
        Flaw::SilentKill,
        Flaw::PullStart,
        Flaw::PullForeign,
        Flaw::PullCommit,
        Flaw::PullUnrecorded,
        Flaw::ServicesChecks,
        Flaw::ServicesLocks,
        Flaw::PopEager,
        Flaw::PopLosing,
        Flaw::PopEarly,
        Flaw::PopUnordered,
        Flaw::LiteSkipping,
        Flaw::LiteUnordered,
        Flaw::LiteAcking,
        Flaw::LiteEager,
        Flaw::LiteEarly,
        Flaw::LiteShared,
        Flaw::DedupOff,
        Flaw::DedupUnclaimed,
        Flaw::DedupAnyTerm,
        Flaw::LinkHalved,
        Flaw::LinkImpatient,
        Flaw::AdoptEarly,
        Flaw::NoGenerations,
        Flaw::ArchiveTrimming,
        Flaw::ArchiveEager,
        Flaw::ArchiveSkipping,
        Flaw::ArchiveShifted,
        Flaw::ArchiveLeaking,
        Flaw::PodsUnfenced,
    ];

    fn word(self) -> &'static str {
        match self {
            Flaw::LyingDisk => "lying-disk",
            Flaw::Forgetful => "forgetful",
            Flaw::NoTermRecovery => "no-term-recovery",
            Flaw::NoTailCheck => "no-tail-check",
            Flaw::NoSectorCheck => "no-sector-check",
            Flaw::NoWitnesses => "no-witnesses",
            Flaw::TwoLeaders => "two-leaders",
            Flaw::Forged => "forged",
            Flaw::Overruled => "overruled",
            Flaw::Gap => "gap",
            Flaw::Lost => "lost",
            Flaw::Scribbled => "scribbled",
            Flaw::Stuck => "stuck",
            Flaw::Impatient => "impatient",
            Flaw::Forgetting => "forgetting",
            Flaw::Halved => "halved",
            Flaw::Torn => "torn",
            Flaw::Trimming => "trimming",
            Flaw::SilentKill => "silent-kill",
            Flaw::PullStart => "pull-start",
            Flaw::PullForeign => "pull-foreign",
            Flaw::PullCommit => "pull-commit",
            Flaw::PullUnrecorded => "pull-unrecorded",
            Flaw::ServicesChecks => "services-checks",
            Flaw::ServicesLocks => "services-locks",
            Flaw::PopEager => "pop-eager",
            Flaw::PopLosing => "pop-losing",
            Flaw::PopEarly => "pop-early",
            Flaw::PopUnordered => "pop-unordered",
            Flaw::LiteSkipping => "lite-skipping",
            Flaw::LiteUnordered => "lite-unordered",
            Flaw::LiteAcking => "lite-acking",
            Flaw::LiteEager => "lite-eager",
            Flaw::LiteEarly => "lite-early",
            Flaw::LiteShared => "lite-shared",
            Flaw::DedupOff => "dedup-off",
            Flaw::DedupUnclaimed => "dedup-unclaimed",
            Flaw::DedupAnyTerm => "dedup-any-term",
            Flaw::LinkHalved => "link-halved",
            Flaw::LinkImpatient => "link-impatient",
            Flaw::AdoptEarly => "adopt-early",
            Flaw::NoGenerations => "no-generations",
            Flaw::ArchiveTrimming => "archive-trimming",
            Flaw::ArchiveEager => "archive-eager",
            Flaw::ArchiveSkipping => "archive-skipping",
            Flaw::ArchiveShifted => "archive-shifted",
            Flaw::ArchiveLeaking => "archive-leaking",
            Flaw::PodsUnfenced => "pods-unfenced",
        }
    }

    /// The safeguards that members lack.
    pub fn skipped(self) -> &'static [Safeguard] {
        match self {
            Flaw::NoTermRecovery => &[Safeguard::TermRecovery],
            // A witness would often make up for the missing check.
            Flaw::NoTailCheck | Flaw::NoSectorCheck => &[Safeguard::LostTail, Safeguard::Witnesses],
            Flaw::NoWitnesses => &[Safeguard::Witnesses],
            Flaw::NoGenerations => &[Safeguard::Generations],
            Flaw::PopEager | Flaw::LiteEager => &[Safeguard::RowsBeforeResponses],
            Flaw::PullStart => &[Safeguard::KnownStarts],
            Flaw::PullForeign => &[Safeguard::ForeignPulls],
            Flaw::PullCommit => &[Safeguard::ForeignCommits],
            Flaw::PullUnrecorded => &[Safeguard::Visits],
            Flaw::PopLosing => &[Safeguard::OpenMessages],
            _ => &[],
        }
    }

    /// Whether it needs consumers that pull.
    pub fn is_in_pull(self) -> bool {
        self.word().starts_with("pull-")
    }

    /// Whether it shows only after a fork. An outage is the fastest way to one.
    fn needs_fork(self) -> bool {
        self.is_in_pull() && self != Flaw::PullStart
    }

    /// Whether it needs consumers that pop.
    pub fn is_in_pop(self) -> bool {
        matches!(
            self,
            Flaw::PopEager | Flaw::PopLosing | Flaw::PopEarly | Flaw::PopUnordered
        )
    }

    /// Whether it needs consumers of lite topics.
    pub fn is_in_lite(self) -> bool {
        self.word().starts_with("lite-")
    }

    /// Whether it needs producers of a topic that deduplicates.
    pub fn is_in_dedup(self) -> bool {
        matches!(
            self,
            Flaw::DedupOff | Flaw::DedupUnclaimed | Flaw::DedupAnyTerm
        )
    }

    /// Whether it needs a topic link.
    pub fn is_in_link(self) -> bool {
        matches!(self, Flaw::LinkHalved | Flaw::LinkImpatient)
    }

    /// Whether it needs an archive.
    pub fn is_in_archive(self) -> bool {
        self.word().starts_with("archive-")
    }

    /// Whether members do wrong; they are then given the power cuts in which it shows.
    pub fn is_in_members(self) -> bool {
        matches!(self, Flaw::LyingDisk | Flaw::Forgetful)
    }
}

/// What the program is asked to do.
pub struct Command {
    pub seeds: Range<u64>,
    /// One seed, in this process.
    pub is_one: bool,
    pub trace: bool,
    pub variant: Variant,
}

/// What a seed does not decide.
#[derive(Debug, Clone, Copy, Default)]
pub struct Variant {
    pub flaw: Option<Flaw>,
    /// Members come and go.
    pub members_change: bool,
    /// With ASYNC_FLUSH all machines lose power at once, now and then. Acknowledged messages may be lost then, and nothing else
    /// may go wrong.
    pub outages: bool,
    /// No message waits for its time, the log is not trimmed, and no store or vote is lost.
    pub messages_only: bool,
    /// The only fault is the loss of the leader, and its successor has a time limit.
    pub failover: bool,
    /// Consumers pull.
    pub pull: bool,
    /// Transactions, queue locks and relocation join them.
    pub services: bool,
    /// Consumers pop. It is an option so that the other seeds keep their faults.
    pub pop: bool,
    /// Consumers subscribe to lite topics.
    pub lite: bool,
    /// Producers send to a topic that deduplicates.
    pub dedup: bool,
    /// The leader runs a topic link.
    pub link: bool,
    /// The group adopts a broker.
    pub adopt: bool,
    /// The leader withdraws the pods of silent members.
    pub pods: bool,
    /// Two topics move to a bucket.
    pub archive: bool,
    /// The group has a standby region, and switches between the two.
    pub regions: bool,
    /// A region is lost, and operators take over.
    pub takeover: bool,
}

pub fn parse(arguments: &[&str]) -> Result<Command, &'static str> {
    let number = |text: &str| text.parse::<u64>().map_err(|_| USAGE);
    let (what, mut options) = arguments.split_first().ok_or(USAGE)?;
    let (seeds, is_one) = match what.split_once("..") {
        Some((first, end)) => (number(first)?..number(end)?, false),
        None => (number(what)?..number(what)? + 1, true),
    };
    if seeds.is_empty() {
        return Err("the range of seeds is empty: FIRST must be less than END");
    }
    let mut command = Command {
        seeds,
        is_one,
        trace: true,
        variant: Variant::default(),
    };
    while let Some((option, rest)) = options.split_first() {
        options = rest;
        if *option == "--quiet" {
            command.trace = false;
            continue;
        }
        if *option == MEMBERS_CHANGE {
            command.variant.members_change = true;
            continue;
        }
        if *option == OUTAGES {
            command.variant.outages = true;
            continue;
        }
        if *option == MESSAGES_ONLY {
            command.variant.messages_only = true;
            continue;
        }
        if *option == FAILOVER {
            command.variant.failover = true;
            continue;
        }
        if *option == PULL {
            command.variant.pull = true;
            continue;
        }
        if *option == SERVICES {
            command.variant.services = true;
            continue;
        }
        if *option == POP {
            command.variant.pop = true;
            continue;
        }
        if *option == LITE {
            command.variant.lite = true;
            continue;
        }
        if *option == PODS {
            command.variant.pods = true;
            continue;
        }
        if *option == ADOPT {
            command.variant.adopt = true;
            continue;
        }
        if *option == LINK {
            command.variant.link = true;
            continue;
        }
        if *option == ARCHIVE {
            command.variant.archive = true;
            continue;
        }
        if *option == REGIONS {
            command.variant.regions = true;
            continue;
        }
        if *option == TAKEOVER {
            command.variant.takeover = true;
            continue;
        }
        if *option == DEDUP {
            command.variant.dedup = true;
            continue;
        }
        let (value, rest) = options.split_first().ok_or(USAGE)?;
        options = rest;
        match *option {
            "--flaw" => {
                let named = Flaw::ALL.into_iter().find(|flaw| flaw.word() == *value);
                command.variant.flaw = Some(named.ok_or(USAGE)?);
            }
            _ => return Err(USAGE),
        }
    }
    let needs_fork = command.variant.flaw.is_some_and(Flaw::needs_fork);
    command.variant.outages |= needs_fork && !command.variant.takeover && !command.variant.adopt;
    let flaw = command.variant.flaw;
    command.variant.services |= flaw.is_some_and(|it| it.word().starts_with("services-"));
    command.variant.pull |= command.variant.services;
    let variant = command.variant;
    if variant.services && (variant.outages || variant.takeover || variant.adopt) {
        return Err(
            "--services excludes --outages, --takeover and --adopt, which lose transactions",
        );
    }
    if variant.lite
        && (variant.outages || variant.messages_only || variant.archive || variant.takeover)
    {
        return Err("--lite excludes --outages, --messages-only, --archive and --takeover");
    }
    if variant.pull && variant.archive {
        return Err("--pull excludes --archive");
    }
    if variant.pods && (variant.members_change || variant.regions || variant.takeover) {
        return Err("--pods excludes --members-change, --regions and --takeover");
    }
    let has_steps = variant.pop || variant.dedup || variant.link || variant.archive;
    if has_steps && (variant.outages || variant.messages_only) {
        return Err(
            "--pop, --dedup, --link and --archive exclude --outages, which loses acks, and \
             --messages-only, which has no steps",
        );
    }
    let has_others = has_steps || variant.lite || variant.regions || variant.takeover;
    if variant.adopt && (has_others || variant.outages || variant.messages_only) {
        return Err("--adopt goes only with --pull, --members-change, --failover and --pods");
    }
    let has_own_faults =
        variant.members_change || variant.outages || variant.messages_only || variant.failover;
    if (variant.regions || variant.takeover) && has_own_faults
        || variant.takeover && (variant.regions || variant.pop || variant.dedup || variant.link)
    {
        return Err(
            "--regions goes only with --pull, --pop, --lite, --dedup, --link and --archive; \
             --takeover only with --pull or --archive",
        );
    }
    Ok(command)
}

pub fn many(command: &Command) -> ExitCode {
    let begin = Instant::now();
    let seeds = &command.seeds;
    let next = AtomicU64::new(seeds.start);
    let done = AtomicU64::new(0);
    let failures = Mutex::new(Vec::new());
    let totals = Mutex::new(BTreeMap::new());
    let worker = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || failures.lock().len() >= FAILURES_MAX {
                return;
            }
            match one(seed, command.variant) {
                Ok(summary) => add(&mut totals.lock(), &summary),
                Err(why) => {
                    println!(
                        "seed {seed} FAILED; raftmq-sim {seed}{} shows it again\n{why}",
                        command.variant
                    );
                    failures.lock().push(seed);
                }
            }
            let done = done.fetch_add(1, Ordering::Relaxed) + 1;
            if done.is_multiple_of(500) {
                println!("{done} seeds, {} s", begin.elapsed().as_secs());
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(worker);
        }
    });
    let failures = failures.into_inner();
    let totals = totals.into_inner();
    let totals: Vec<String> = totals
        .iter()
        .map(|(name, total)| format!("{name} {total}"))
        .collect();
    println!("{}", totals.join(", "));
    println!(
        "{} seeds from {} in {:.1} s: {} failed {failures:?}",
        done.into_inner(),
        seeds.start,
        begin.elapsed().as_secs_f64(),
        failures.len()
    );
    ExitCode::from(u8::from(!failures.is_empty()))
}

/// Adds the `name=count` of a seed's summary.
fn add(totals: &mut BTreeMap<String, u64>, summary: &str) {
    for (name, count) in summary.split(' ').filter_map(|word| word.split_once('=')) {
        *totals.entry(name.to_owned()).or_default() += count.parse().unwrap_or(0);
    }
}

/// Runs a seed and returns its summary; `Err` has the last lines of what it said.
fn one(seed: u64, variant: Variant) -> Result<String, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut process = Process::new("timeout");
    process
        .args(["-k", "5", SECONDS_MAX])
        .arg(program)
        .args([&seed.to_string(), "--quiet"])
        .stdin(Stdio::null());
    process.args(variant.to_string().split_whitespace());
    let output = process.output().map_err(|error| error.to_string())?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LINES)..];
    Err(format!("{}\n{}", output.status, last.join("\n")))
}
