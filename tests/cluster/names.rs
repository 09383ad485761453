//! One group is one broker, whatever name each conf gives it, and one broker is one log.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};

const GET_KV_CONFIG: i32 = 101;
const DELETE_KV_CONFIG: i32 = 102;
const OTHER: &str = "AnotherName";
const WITHIN: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(50);

/// Waits until the nameserver knows all members under this name, and none under the other one.
fn wait_all_named(cluster: &Cluster, name: &str, former: &str) -> Result<()> {
    let address = format!("127.0.0.1:{}", cluster.nameservers[0].port);
    let what = format!("three members to be {name}");
    wait_ok(&what, WITHIN, STEP, || {
        let mut nameserver = Connection::open(&address)?;
        let named = calls::group_addresses(&mut nameserver, name)?;
        let left = calls::group_addresses(&mut nameserver, former)?;
        ensure!(
            named.len() == 3 && left.is_empty(),
            "{named:?}, {former}: {left:?}"
        );
        Ok(())
    })
}

/// Clients take each name for a broker of its own, and would read every message once from each.
#[test]
fn members_with_another_name_are_registered_under_the_leader_s() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let leader = cluster.wait_leader()?;
    let member = (leader + 1) % 3;
    cluster.terminate(member, WITHIN)?;
    let conf = &cluster.members[member].conf;
    let text = std::fs::read_to_string(conf).context("read a conf")?;
    let renamed = text.replace(
        &format!("brokerName={GROUP}"),
        &format!("brokerName={OTHER}"),
    );
    ensure!(renamed != text, "the conf has no brokerName");
    std::fs::write(conf, renamed).context("write a conf")?;
    cluster.start_member(member)?;
    cluster.wait_said(member, "brokerName differs")?;
    wait_all_named(&cluster, GROUP, OTHER)?;

    cluster.transfer_leader(member)?;
    wait_all_named(&cluster, OTHER, GROUP)?;
    cluster.passed()
}

/// The same config with another store is another log, which gets no route until an operator says
/// so: not while the first is down, nor after the nameservers restart, one without its disk.
#[test]
fn a_second_log_gets_the_name_only_from_an_operator() -> Result<()> {
    const CONFLICT: &str = "belongs to another commit log";
    let mut cluster = Cluster::start(Options {
        nameservers: 2,
        ..Options::single()
    })?;
    let admin = |cluster: &Cluster, line: &str| cluster.admin(&line.split(' ').collect::<Vec<_>>());
    let kv = |code| {
        Request::new(code)
            .field("namespace", "BROKER_LOG_ID")
            .field("key", GROUP)
    };
    let nameservers = cluster.nameserver_addresses();
    for address in nameservers.split(';') {
        wait_ok("the name to be bound", WITHIN, STEP, || {
            calls::call(&mut Connection::open(address)?, &kv(GET_KV_CONFIG))
        })?;
    }
    // Returns the member's last message about the conflict.
    let start_rejected = |cluster: &mut Cluster| {
        let log = cluster.members[0].log.clone();
        let conflicts = || -> Result<Vec<String>> {
            let text = std::fs::read_to_string(&log)?;
            Ok(text
                .lines()
                .filter(|line| line.contains(CONFLICT))
                .map(str::to_owned)
                .collect())
        };
        let before = conflicts()?.len();
        cluster.start_member(0)?;
        let line = wait_ok("a conflict at both nameservers", WITHIN, STEP, || {
            conflicts()?
                .into_iter()
                .nth(before + 1)
                .context("not logged")
        })?;
        ensure!(cluster.registered(0)?.is_empty() && cluster.registered(1)?.is_empty());
        let rejection = cluster.probe(0).err().context("a send was accepted")?;
        ensure!(format!("{rejection:#}").contains(CONFLICT), "{rejection:#}");
        Ok(line)
    };

    let (store, first) = (
        cluster.members[0].store.clone(),
        cluster.root().join("first"),
    );
    cluster.kill(0)?;
    std::fs::rename(&store, &first)?;
    let forgetful = format!("127.0.0.1:{}", cluster.nameservers[0].port);
    calls::call(&mut Connection::open(&forgetful)?, &kv(DELETE_KV_CONFIG))?;
    for nth in 0..2 {
        cluster.nameservers[nth]
            .process
            .as_mut()
            .context("it runs")?
            .kill_9();
        cluster.start_nameserver(nth)?;
    }
    let advice = start_rejected(&mut cluster)?;

    let (_, id) = advice
        .split_once(" -v ")
        .context("no command in the message")?;
    admin(
        &cluster,
        &format!("updateKvConfig -s BROKER_LOG_ID -k {GROUP} -v {id:.16}"),
    )?;
    cluster.wait_registered(0)?;
    wait_ok("a send", WITHIN, STEP, || cluster.probe(0))?;

    cluster.kill(0)?;
    std::fs::remove_dir_all(&store)?;
    std::fs::rename(&first, &store)?;
    start_rejected(&mut cluster)?;
    cluster.passed()
}

/// A wiped member whose config names only itself forms a second group while the others are down.
#[test]
fn a_second_log_accepts_no_send_while_nameservers_are_down() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let nameserver = cluster.nameserver_addresses();
    let binding = Request::new(GET_KV_CONFIG)
        .field("namespace", "BROKER_LOG_ID")
        .field("key", GROUP);
    wait_ok("the name to be bound", WITHIN, STEP, || {
        calls::call(&mut Connection::open(&nameserver)?, &binding)
    })?;
    cluster.nameservers[0].process = None;
    cluster.kill_all();
    let wiped = &cluster.members[0];
    std::fs::remove_dir_all(&wiped.store)?;
    let config = cluster.conf_of(wiped, GROUP);
    let own = cluster.raft_address(0);
    std::fs::write(&wiped.conf, format!("{config}dLegerPeers=n0-{own}\n"))?;
    cluster.start_member(0)?;
    cluster.wait_said(0, "boot success")?;
    let rejection = cluster.probe(0).err().context("a send was accepted")?;
    ensure!(
        format!("{rejection:#}").contains("no nameserver has confirmed"),
        "{rejection:#}"
    );

    // The original log needs no nameserver.
    cluster.start_all()?;
    cluster.wait_member(1)?;

    cluster.start_nameserver(0)?;
    cluster.wait_said(0, "belongs to another commit log")?;
    ensure!(cluster.probe(0).is_err(), "a send was accepted");

    cluster.kill(0)?;
    std::fs::remove_dir_all(&cluster.members[0].store)?;
    cluster.write_confs()?;
    cluster.start_member(0)?;
    cluster.wait_serving()?;
    cluster.passed()
}

#[test]
fn a_wiped_member_keeps_the_name_and_can_lead_under_it() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let member = (cluster.wait_leader()? + 1) % 3;
    cluster.kill(member)?;
    std::fs::remove_dir_all(&cluster.members[member].store)?;
    cluster.start_member(member)?;
    wait_all_named(&cluster, GROUP, OTHER)?;
    wait_ok("a transfer", WITHIN, STEP, || {
        cluster.transfer_leader(member)
    })?;
    cluster.wait_registered(member)?;
    ensure!(cluster.said(member, "another commit log") == 0);
    cluster.passed()
}
