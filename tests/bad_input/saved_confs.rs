//! The conf of a member as editors, Windows, spreadsheets and web pages save it again: the same settings, or a refusal that names the
//! cause. Never other settings.

use std::fmt::Write as _;
use std::process::Output;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};

/// Prints the settings that a conf gives a member, or refuses it.
fn print(cluster: &Cluster, conf: &[u8], words: &[&str]) -> Result<Output> {
    let path = cluster.root().join("saved.conf");
    std::fs::write(&path, conf).context("write a conf")?;
    let mut command = cluster.broker_command(&path)?;
    command
        .arg("-m")
        .args(words)
        .output()
        .context("run mqbroker")
}

fn settings(cluster: &Cluster, conf: &[u8]) -> Result<String> {
    let output = print(cluster, conf, &[])?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "refused: {said}");
    String::from_utf8(output.stdout).context("settings")
}

fn each_line(conf: &str, change: impl Fn(&str, &str) -> String) -> String {
    conf.lines().fold(String::new(), |mut out, line| {
        let changed = match line.split_once('=') {
            Some((key, value)) => change(key, value),
            None => line.to_owned(),
        };
        writeln!(out, "{changed}").expect("writing to a string does not fail");
        out
    })
}

#[test]
fn a_conf_says_the_same_however_it_was_saved() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let conf = cluster.conf_of(&cluster.members[0], GROUP);
    let conf =
        format!("# \u{6ce8}\u{91ca}\n{conf}flushDiskType=SYNC_FLUSH\nbrokerRole=ASYNC_MASTER\n");
    let wanted = settings(&cluster, conf.as_bytes())?;
    for (key, value) in [("dLegerSelfId", "n0"), ("enableDLegerCommitLog", "true")] {
        ensure!(
            wanted.lines().any(|line| line == format!("{key}={value}")),
            "{wanted}"
        );
    }
    let utf16 =
        |bytes: fn(u16) -> [u8; 2]| conf.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let saved: Vec<(&str, Vec<u8>)> = vec![
        (
            "with a byte order mark",
            [b"\xef\xbb\xbf", conf.as_bytes()].concat(),
        ),
        (
            "as Unicode in Windows' editor",
            [b"\xff\xfe", &*utf16(u16::to_le_bytes)].concat(),
        ),
        (
            "in UTF-16, big end first",
            [b"\xfe\xff", &*utf16(u16::to_be_bytes)].concat(),
        ),
        (
            "with a comment in GBK",
            [b"# \xd7\xa2\xca\xcd\n", conf.as_bytes()].concat(),
        ),
        ("with Windows' line ends", conf.replace('\n', "\r\n").into()),
        ("with old line ends", conf.replace('\n', "\r").into()),
        ("without an end", conf.trim_end().into()),
        (
            "with a blank behind each line",
            conf.replace('\n', " \n").into(),
        ),
        (
            "from a web page",
            conf.replace('=', "\u{a0}=\u{a0}")
                .replace('\n', "\u{a0}\n")
                .into(),
        ),
        (
            "with invisible marks",
            conf.replace('=', "=\u{200b}").into(),
        ),
        (
            "with tabs",
            each_line(&conf, |key, value| format!("\t{key}\t=\t{value}\t")).into(),
        ),
        (
            "in quotes",
            each_line(&conf, |key, value| format!("{key}=\"{value}\"")).into(),
        ),
        (
            "in a text program's quotes",
            each_line(&conf, |key, value| format!("{key}=\u{201c}{value}\u{201d}")).into(),
        ),
        (
            "as a spreadsheet quotes lines",
            each_line(&conf, |key, value| format!("\"{key}={value}\"")).into(),
        ),
        (
            "with comments behind",
            each_line(&conf, |key, value| format!("{key}={value}  # checked")).into(),
        ),
        (
            "with colons",
            each_line(&conf, |key, value| format!("{key}: {value}")).into(),
        ),
        (
            "with keys in capitals",
            each_line(&conf, |key, value| {
                format!("{}={value}", key.to_uppercase())
            })
            .into(),
        ),
        (
            "with values in capitals",
            conf.replace("=true", "=TRUE").into(),
        ),
        (
            "with roles in small letters",
            conf.replace("SYNC_FLUSH", "sync_flush")
                .replace("ASYNC_MASTER", "async_master")
                .into(),
        ),
    ];
    for (how, bytes) in saved {
        let found = settings(&cluster, &bytes).with_context(|| how.to_owned())?;
        let plain = |text: &str| {
            text.replace("sync_flush", "SYNC_FLUSH")
                .replace("async_master", "ASYNC_MASTER")
        };
        ensure!(
            plain(&found) == wanted,
            "{how}: other settings:\n{found}\nin place of\n{wanted}"
        );
    }
    cluster.passed()
}

/// A member does not start if it cannot read a key that decides where it belongs. The error names the file, the line, the key, the
/// value and what is allowed.
#[test]
fn a_conf_that_cannot_be_read_is_refused_with_the_cause() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let conf = cluster.conf_of(&cluster.members[0], GROUP);
    let line = format!("line {}", conf.lines().count() + 1);
    for (change, words) in [
        (
            "enableDLegerCommitLog=yes",
            vec!["enableDLegerCommitLog = 'yes'", "true or false"],
        ),
        ("raftJoin=1", vec!["raftJoin = '1'", "true or false"]),
        (
            "flushDiskType=SYNC",
            vec!["flushDiskType = 'SYNC'", "SYNC_FLUSH or ASYNC_FLUSH"],
        ),
        (
            "brokerRole=MASTER",
            vec!["brokerRole = 'MASTER'", "SYNC_MASTER"],
        ),
        (
            "storePathCommitLog=/a/log,/b/log",
            vec!["'/a/log,/b/log'", "one directory"],
        ),
        (
            "dLegerSelfId=zero",
            vec!["dLegerSelfId = 'zero'", "such as n0"],
        ),
    ] {
        let output = print(&cluster, format!("{conf}{change}\n").as_bytes(), &[])?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success(), "{change}: taken");
        for word in words.into_iter().chain(["saved.conf", &line]) {
            ensure!(said.contains(word), "{change}: '{word}' is not in: {said}");
        }
    }
    cluster.passed()
}

/// Confs of RocketMQ's master-slave replication, and its command line as tutorials have it.
#[test]
fn confs_and_commands_of_rocketmq_s_other_setups() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let conf = "brokerClusterName=DefaultCluster\nbrokerName=broker-a\ndeleteWhen=04\nfileReservedTime=48\nflushDiskType=ASYNC_FLUSH\n";
    let slave = print(
        &cluster,
        format!("{conf}brokerId=1\nbrokerRole=SLAVE\n").as_bytes(),
        &[],
    )?;
    let said = String::from_utf8_lossy(&slave.stderr);
    ensure!(!slave.status.success(), "a slave was taken");
    for line in [
        "enableDLegerCommitLog=true",
        "dLegerGroup=broker-a",
        "dLegerSelfId=n1",
    ] {
        ensure!(
            said.lines().any(|said| said == line),
            "{line} is not in: {said}"
        );
    }
    let master = format!("{conf}brokerId=0\nbrokerRole=ASYNC_MASTER\n");
    let words = ["-n", "127.0.0.1:9876", "autoCreateTopicEnable=false"];
    let master = print(&cluster, master.as_bytes(), &words)?;
    let (said, set) = (
        String::from_utf8(master.stderr)?,
        String::from_utf8(master.stdout)?,
    );
    ensure!(
        master.status.success() && said.contains("single-member group"),
        "{said}"
    );
    for line in ["autoCreateTopicEnable=false", "namesrvAddr=127.0.0.1:9876"] {
        ensure!(
            set.lines().any(|said| said == line),
            "{line} is not in: {set}"
        );
    }
    cluster.passed()
}
