//! A group of three under load goes from one version to another, member by member.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::figures::{ms, say};
use raftmq_tests::suite::sized;
use raftmq_tests::trial::{Load, QUEUES, TOPIC, Trial};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;
use raftmq_tests::workload::LIGHT_PACE;
use serde_json::Value;

use crate::consumers::Consumers;
use crate::earlier;
use crate::lite;
use crate::pending::PendingLoad;
use crate::pop::{self, Popper};

/// How long a step of an upgrade may take, also on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(20);

/// Entries that a member may lack and be said to have caught up: under load there are always some on their way.
const CLOSE: u64 = 100;

/// The feature level of a group whose members are all of the current version.
const NEWEST_LEVEL: u64 = 14;
/// The key that keeps a group at the feature level of earlier versions, so that these can still be members.
const LEVEL_MAX: &str = "raftFeatureLevelMax";

/// A consumer group that is away during the upgrade.
const ABSENT: &str = "Upgrade_Absent";

#[test]
fn groups_of_format_1_change_their_version_under_load() -> Result<()> {
    change_version(1)
}

#[test]
fn groups_of_format_2_change_their_version_with_pending_messages() -> Result<()> {
    change_version(2)
}

#[test]
fn groups_of_format_5_change_their_version_led_by_either() -> Result<()> {
    change_version(5)
}

#[test]
fn groups_of_format_13_change_their_version_led_by_either() -> Result<()> {
    change_version(13)
}

#[test]
fn groups_of_format_14_change_their_version_led_by_either() -> Result<()> {
    change_version(14)
}

/// Two groups at once: most of the time a member that stops waits for its clients to go.
fn change_version(format: u64) -> Result<()> {
    let Some(earlier) = earlier::programs(format)? else {
        return Ok(());
    };
    let current = Binaries::locate()?;
    let (upgraded, taken_back) = std::thread::scope(|both| {
        let upgraded = both.spawn(|| upgraded(format, &earlier, current));
        let taken_back = both.spawn(|| taken_back(format, &earlier, current));
        (upgraded.join(), taken_back.join())
    });
    for (name, done) in [("upgraded", upgraded), ("taken back", taken_back)] {
        let done = done.unwrap_or_else(|_panic| Err(anyhow!("a panic")));
        done.with_context(|| format!("the group that is {name}"))?;
    }
    Ok(())
}

/// Members, nameserver and clients begin with the earlier version. The members go to the current one, then the nameserver, and the
/// group's feature level rises by itself.
fn upgraded(format: u64, earlier: &Binaries, current: &Binaries) -> Result<()> {
    let mut upgrade = Upgrade::begin(format, options(earlier))?;
    upgrade.restart_members(current)?;
    upgrade.restart_nameserver(current)?;
    wait_level(&upgrade.trial.cluster, NEWEST_LEVEL)?;
    pop::require_continued(&upgrade.trial.cluster, ABSENT, absent_offset)?;
    lite::require_served(&upgrade.trial.cluster)?;
    upgrade.finish()
}

/// As long as the confs keep an upgraded group at the earlier feature level, its members can go back to the earlier version, and
/// forward again. Clients use the address that follows leadership: members on one machine, of whatever versions, hand it to each
/// other.
fn taken_back(format: u64, earlier: &Binaries, current: &Binaries) -> Result<()> {
    let options = Options {
        leader_endpoint: Some("127.0.0.1".to_owned()),
        ..options(earlier).with(LEVEL_MAX, &format.to_string())
    };
    let mut upgrade = Upgrade::begin(format, options)?;
    upgrade.restart_members(current)?;
    wait_level(&upgrade.trial.cluster, format)?;
    if format < lite::LEVEL {
        lite::require_rejected(&upgrade.trial.cluster)?;
    }
    if upgrade.popper.is_none() {
        pop::require_rejected(&upgrade.trial.cluster, ABSENT)?;
    }
    upgrade.restart_members(earlier)?;
    if upgrade.pending.is_some() {
        // The earlier version has to resolve what is pending; `upgraded` covers the way forward.
        return upgrade.finish();
    }
    upgrade.restart_members(current)?;
    wait_level(&upgrade.trial.cluster, format)?;
    upgrade.trial.cluster.remove_key(LEVEL_MAX)?;
    upgrade.restart_members(current)?;
    wait_level(&upgrade.trial.cluster, NEWEST_LEVEL)?;
    upgrade.finish()
}

/// Once the feature level has risen, the earlier version refuses the store and leaves it as it is. If it set the state aside as
/// damaged, a group whose log was trimmed could not build it again, and would be lost if all members were started with that
/// version.
#[test]
fn a_member_that_goes_back_too_late_keeps_its_store() -> Result<()> {
    for format in earlier::FORMATS.into_iter().filter(|it| *it < NEWEST_LEVEL) {
        downgrade_too_late(format).with_context(|| format!("back to format {format}"))?;
    }
    Ok(())
}

fn downgrade_too_late(format: u64) -> Result<()> {
    let Some(earlier) = earlier::programs(format)? else {
        return Ok(());
    };
    let mut cluster = Cluster::start(Options::default())?;
    wait_level(&cluster, NEWEST_LEVEL)?;
    let member = (cluster.wait_leader()? + 1) % cluster.members.len();
    cluster.terminate(member, WITHIN)?;
    let current = std::mem::replace(&mut cluster.members[member].programs, earlier);
    cluster.start_member(member)?;
    let process = cluster.members[member].process.as_mut();
    let status = process.context("it was started")?.wait_exit(WITHIN)?;
    ensure!(!status.success(), "the earlier version ended with {status}");
    let aside = cluster.members[member].store.join("state.damaged");
    ensure!(!aside.exists(), "{} is there", aside.display());
    let refused = cluster.said(member, &format!("says format={NEWEST_LEVEL}"));
    ensure!(refused > 0, "n{member} does not say why it refuses");

    cluster.members[member].programs = current;
    cluster.start_member(member)?;
    wait_caught_up(&cluster, member)?;
    cluster.wait_member(member)?;
    cluster.passed()
}

/// As the leader, such a member would stop the others. Earlier versions do not compare the sizes.
#[test]
fn a_new_member_joins_an_earlier_version_only_with_its_segment_size() -> Result<()> {
    for format in earlier::FORMATS {
        join_with_segments(format).with_context(|| format!("a group of format {format}"))?;
    }
    Ok(())
}

fn join_with_segments(format: u64) -> Result<()> {
    let Some(earlier) = earlier::programs(format)? else {
        return Ok(());
    };
    let mut cluster = Cluster::start(options(&earlier))?;
    cluster.wait_all_vote()?;
    let member = (cluster.wait_leader()? + 1) % cluster.members.len();
    cluster.members[member].programs = Binaries::locate()?.clone();
    let start_empty = |cluster: &mut Cluster| {
        cluster.kill(member)?;
        std::fs::remove_dir_all(&cluster.members[member].store)?;
        cluster.start_member(member)
    };
    let conf = cluster.conf_of(&cluster.members[member], GROUP) + "mappedFileSizeCommitLog=11MB\n";
    std::fs::write(&cluster.members[member].conf, conf)?;
    start_empty(&mut cluster)?;
    cluster.wait_said(member, &format!("but member {member} has {}", 11 << 20))?;
    ensure!(cluster.transfer_leader(member).is_err());
    cluster.write_confs()?;
    start_empty(&mut cluster)?;
    cluster.wait_member(member)?;
    cluster.wait_all_vote()?;
    cluster.passed()
}

fn options(programs: &Binaries) -> Options {
    let options = Options {
        programs: Some(programs.clone()),
        ..Options::default()
    };
    // The clients here learn of a new leader at once; stock ones have routes that are up to 30 s old.
    options.with("shutdownForwardMs", "300")
}

/// A group under load whose members change their version.
struct Upgrade {
    trial: Trial,
    consumers: Consumers,
    /// `None` from format 1, which has no delays or transactions.
    pending: Option<PendingLoad>,
    /// `None` from the formats without POP.
    popper: Option<Popper>,
}

impl Upgrade {
    fn begin(format: u64, options: Options) -> Result<Upgrade> {
        // All producers repeat a send whose connection ended, as applications do. Those that try only once would lose sends if the
        // machine stalls while a member stops.
        let load = Load {
            client_producers: 8,
            plain_producers: 0,
            pace: sized(LIGHT_PACE, Duration::from_millis(10)),
            ..Load::default()
        };
        let has_pending = format >= 2;
        let options = if has_pending {
            PendingLoad::options(options)
        } else {
            options
        };
        let mut trial = Trial::begin(options, load)?;
        let pending = has_pending
            .then(|| PendingLoad::start(&mut trial.cluster))
            .transpose()?;
        let consumers = Consumers::start(&trial.cluster)?;
        let mut connection = Connection::open(&trial.cluster.members[0].address())?;
        calls::call(&mut connection, &calls::group_request(ABSENT, 16))?;
        // Until there are as many messages in a queue, the offset is refused.
        wait_ok("offsets to be saved", WITHIN, STEP, || {
            for queue in 0..QUEUES {
                let offset = absent_offset(queue);
                calls::update_offset(&mut connection, ABSENT, TOPIC, queue, offset)?;
            }
            Ok(())
        })?;
        let mut popper = (format >= pop::LEVEL).then(Popper::default);
        if let Some(popper) = &mut popper {
            popper.advance(&trial.cluster)?;
        }
        Ok(Upgrade {
            trial,
            consumers,
            pending,
            popper,
        })
    }

    /// Restarts one member after the other with these programs, as `docs/membership.md` says; the
    /// leader is the last. From format 5 on, each mixed group is led by both versions in turn.
    fn restart_members(&mut self, programs: &Binaries) -> Result<()> {
        let mut left: Vec<usize> = (0..self.trial.cluster.members.len()).collect();
        while !left.is_empty() {
            let cluster = &mut self.trial.cluster;
            let leader = cluster.wait_leader()?;
            let follower = left.iter().position(|member| *member != leader);
            let member = left.remove(follower.unwrap_or(0));
            cluster.terminate(member, WITHIN)?;
            cluster.members[member].programs = programs.clone();
            cluster.start_member(member)?;
            wait_caught_up(cluster, member)?;
            cluster.wait_member(member)?;
            // What one version wrote must not look damaged to the other, which would build its state again or fetch it.
            let damaged = cluster.said(member, "state database is damaged")
                + cluster.said(member, "state database is corrupt");
            ensure!(damaged == 0, "n{member} took its state for damaged");
            require_absent_offsets(cluster)?;
            // Members of two versions carry the load together.
            match (&mut self.popper, left.first()) {
                (Some(popper), Some(&unchanged)) => {
                    for leader in [member, unchanged] {
                        self.trial.transfer_leader(leader)?;
                        self.trial.wait_everybody()?;
                        popper.advance(&self.trial.cluster)?;
                    }
                }
                (Some(popper), None) => popper.advance(cluster)?,
                (None, _) => {
                    let mut members = cluster.members.iter();
                    if members.any(|member| member.programs.broker != programs.broker) {
                        pop::require_rejected(cluster, ABSENT)?;
                    }
                }
            }
            self.trial.wait_everybody()?;
        }
        Ok(())
    }

    fn restart_nameserver(&mut self, programs: &Binaries) -> Result<()> {
        let cluster = &mut self.trial.cluster;
        let nameserver = &mut cluster.nameservers[0];
        let process = nameserver.process.as_mut().context("it runs")?;
        process.signal(libc::SIGTERM);
        process.wait_exit(WITHIN)?;
        nameserver.programs = programs.clone();
        cluster.start_nameserver(0)?;
        let leader = cluster.wait_leader()?;
        cluster.wait_registered(leader)?;
        cluster.wait_topic(TOPIC)?;
        self.trial.wait_everybody()
    }

    /// No send may have failed; then everything is judged as after any fault.
    fn finish(self) -> Result<()> {
        let Upgrade {
            trial,
            consumers,
            pending,
            ..
        } = self;
        if let Some(pending) = pending {
            pending.finish(&trial.cluster)?;
        }
        consumers.finish(trial.history(), &trial.cluster)?;
        trial.wait_everybody()?;
        let slowest = trial.require_all_acked()?;
        say(format!(
            "{} sends, none failed, the slowest took {}",
            trial.history().len(),
            ms(slowest)
        ));
        trial.finish()
    }
}

/// Offsets differ, so that one that is read in the place of another shows.
fn absent_offset(queue: i32) -> i64 {
    i64::from(queue) + 1
}

/// The offsets of the group that is away are what they were, whichever member is asked.
fn require_absent_offsets(cluster: &Cluster) -> Result<()> {
    for member in &cluster.members {
        let mut connection = Connection::open(&member.address())?;
        for queue in 0..QUEUES {
            let saved = calls::query_offset(&mut connection, ABSENT, TOPIC, queue)?;
            ensure!(
                saved == Some(absent_offset(queue)),
                "{}: group {ABSENT} is at {saved:?} of queue {queue}",
                member.name()
            );
        }
    }
    Ok(())
}

/// The members as `mqadmin memberStatus` shows them.
fn member_status(cluster: &Cluster) -> Result<Vec<Value>> {
    let status = cluster.admin(&["memberStatus", "-g", GROUP, "--json"])?;
    let status: Value = serde_json::from_str(&status).context("the JSON of memberStatus")?;
    let members = status["members"].as_array();
    members.cloned().context("memberStatus names no members")
}

/// Waits until a member takes part and lacks next to nothing.
fn wait_caught_up(cluster: &Cluster, index: usize) -> Result<()> {
    let name = cluster.members[index].name();
    wait_ok(&format!("{name} to catch up"), WITHIN, STEP, || {
        let members = member_status(cluster)?;
        let number = cluster.members[index].number;
        let member = members.iter().find(|member| member["id"] == number);
        let member = member.with_context(|| format!("{name} is no member"))?;
        let votes = member["answers"] == true && member["recovering"] == false;
        let lag = member["lagEntries"].as_u64();
        ensure!(votes && lag.is_some_and(|lag| lag <= CLOSE), "{member}");
        Ok(())
    })
}

/// Waits until every member has this feature level.
fn wait_level(cluster: &Cluster, level: u64) -> Result<()> {
    wait_ok(&format!("feature level {level}"), WITHIN, STEP, || {
        let members = member_status(cluster)?;
        let levels = members.iter().map(|member| member["featureLevel"].as_u64());
        let levels: Vec<_> = levels.collect();
        ensure!(
            levels.iter().all(|found| *found == Some(level)),
            "the members' feature levels are {levels:?}"
        );
        Ok(())
    })
}
