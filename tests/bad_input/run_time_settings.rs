//! Requests that change the settings of running processes (25, 318). Allowed settings take effect and are saved as text in the conf;
//! nothing else may be done, written or started. CVE-2023-33246 (broker) and CVE-2023-37582 (nameserver) began with such requests.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, response};
use raftmq_tests::cluster::Options;
use raftmq_tests::process::Process;
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::{Connection, Reply, Request};

use super::support::{SERVED, ask, require_refusal, require_service, start};

const UPDATE_BROKER_CONFIG: i32 = 25;
const GET_BROKER_CONFIG: i32 = 26;
const UPDATE_NAMESRV_CONFIG: i32 = 318;
const GET_NAMESRV_CONFIG: i32 = 319;

/// Sends the text of a properties file as `mqadmin` does.
fn change(address: &str, code: i32, text: &str) -> Result<Reply> {
    ask(address, &Request::new(code).body(text))
}

fn set(address: &str, text: &str) -> Result<()> {
    let reply = change(address, UPDATE_BROKER_CONFIG, text)?;
    ensure!(reply.code == 0, "{text:?}: {} {}", reply.code, reply.remark);
    Ok(())
}

/// The lines with which a process shows its settings.
fn shown(address: &str, code: i32) -> Result<Vec<String>> {
    let reply = ask(address, &Request::new(code))?;
    ensure!(reply.code == 0, "{} {}", reply.code, reply.remark);
    let text = String::from_utf8(reply.body).context("settings are text")?;
    Ok(text.lines().map(str::to_owned).collect())
}

/// Whatever a request could have touched: the conf, the files beside it, the settings and the process's children.
#[derive(Debug, PartialEq)]
struct Traces {
    conf: Vec<u8>,
    files: Vec<PathBuf>,
    settings: Vec<String>,
    children: String,
}

fn traces(
    folder: &Path,
    conf: &Path,
    process: &Process,
    address: &str,
    code: i32,
) -> Result<Traces> {
    let list = std::fs::read_dir(folder).context("list the test's folder")?;
    let mut files: Vec<PathBuf> = list.flatten().map(|entry| entry.path()).collect();
    files.sort();
    let pid = process.pid();
    let children = format!("/proc/{pid}/task/{pid}/children");
    Ok(Traces {
        conf: std::fs::read(conf).context("read the conf")?,
        files,
        settings: shown(address, code)?,
        children: std::fs::read_to_string(children).context("list the children")?,
    })
}

/// Whether the broker accepts a body of this many bytes.
fn takes(address: &str, bytes: usize) -> Result<bool> {
    let mut connection = Connection::open(address)?;
    let request = calls::send_request(SERVED, 0, &calls::keys_property("size"), &vec![b'x'; bytes]);
    let reply = connection.call(&request, PATIENCE)?;
    ensure!(
        [response::SUCCESS, response::MESSAGE_ILLEGAL].contains(&reply.code),
        "{} {}",
        reply.code,
        reply.remark
    );
    Ok(reply.code == response::SUCCESS)
}

/// The region that the broker writes into messages now.
fn region(address: &str) -> Result<String> {
    let mut connection = Connection::open(address)?;
    let request = calls::send_request(SERVED, 0, &calls::keys_property("region"), b"region");
    let at = calls::send(&mut connection, &request)?.offset;
    let pulled = calls::pull(&mut connection, "Region", SERVED, 0, at, Duration::ZERO)?;
    let records = pulled.records()?;
    let record = records.first().context("the message just sent")?;
    let mut pairs = record.properties.split('\u{2}');
    let region = pairs.find_map(|pair| pair.strip_prefix("MSG_REGION\u{1}"));
    Ok(region.context("a message names its region")?.to_owned())
}

#[test]
fn a_setting_is_in_force_at_once_and_after_a_restart() -> Result<()> {
    let mut cluster = start(Options::single())?;
    let (address, conf) = {
        let member = &cluster.members[0];
        (member.address(), member.conf.clone())
    };
    let before = std::fs::read_to_string(&conf)?;
    std::fs::write(
        &conf,
        format!("# ours\r\n{before}MAXMESSAGESIZE = 2000  # small\n"),
    )?;
    ensure!(
        takes(&address, 3000)?,
        "the conf was changed after the start"
    );
    set(
        &address,
        "maxMessageSize=1000\nautoCreateTopicEnable=false\n",
    )?;
    ensure!(
        !takes(&address, 1001)? && takes(&address, 1000)?,
        "maxMessageSize"
    );
    let wanted =
        format!("# ours\r\n{before}maxMessageSize=1000 # small\r\nautoCreateTopicEnable=false\r\n");
    let after = std::fs::read_to_string(&conf)?;
    ensure!(
        after.replace("\r\n", "\n") == wanted.replace("\r\n", "\n"),
        "the conf is {after}"
    );
    for (text, codes) in [
        ("maxMessageSize=many", [response::INVALID_PARAMETER]),
        ("maxMessageSize=99999999", [response::INVALID_PARAMETER]),
        (
            "maxMessageSize=2000\nlistenPort=1",
            [response::INVALID_PARAMETER],
        ),
        (
            "maxMessageSize=2000\nnoSuchKey=1",
            [response::NO_PERMISSION],
        ),
    ] {
        let reply = change(&address, UPDATE_BROKER_CONFIG, text)?;
        require_refusal(&reply, &codes, text)?;
        ensure!(!takes(&address, 1001)?, "{text}: refused and in force");
    }
    ensure!(
        std::fs::read_to_string(&conf)? == after,
        "refused and written"
    );
    cluster.terminate(0, PATIENCE * 4)?;
    cluster.start_member(0)?;
    cluster.wait_serving()?;
    ensure!(
        !takes(&address, 1001)? && takes(&address, 1000)?,
        "after a restart"
    );
    cluster.passed()
}

/// A text value stays the same text, however it is written: in messages, in the conf, and in what the next start reads from the conf.
#[test]
fn text_stays_text() -> Result<()> {
    let mut cluster = start(Options::single())?;
    let (address, conf) = {
        let member = &cluster.members[0];
        (member.address(), member.conf.clone())
    };
    let others = |text: &str| -> Vec<String> {
        let lines = text.lines().filter(|line| !line.starts_with("regionId"));
        lines.map(str::to_owned).collect()
    };
    let before = others(&std::fs::read_to_string(&conf)?);
    for (sent, meant) in [
        ("a=b:c", "a=b:c"),
        ("K\u{f6}ln \u{4e2d}\u{1f600}", "K\u{f6}ln \u{4e2d}\u{1f600}"),
        ("\\u4e2d", "\u{4e2d}"),
        ("C:\\\\dir\\\\", "C:\\dir\\"),
        ("  blanks around ", "blanks around"),
        ("\"a # b\"", "a # b"),
        ("it's \"quoted\"", "it's \"quoted\""),
        ("$(touch x);`touch y`|sh", "$(touch x);`touch y`|sh"),
        ("!x", "!x"),
    ] {
        set(&address, &format!("REGIONID={sent}"))?;
        let now = region(&address)?;
        ensure!(
            now == meant,
            "{sent:?} is {now:?} in messages, not {meant:?}"
        );
        let text = std::fs::read_to_string(&conf)?;
        ensure!(
            others(&text) == before,
            "{sent:?} changed other lines: {text}"
        );
        let printed = cluster.broker_command(&conf)?.arg("-m").output()?;
        let printed = String::from_utf8(printed.stdout).context("settings")?;
        let line = format!("regionId={meant}");
        ensure!(
            printed.lines().any(|printed| printed == line),
            "{sent:?} reads back otherwise:\n{printed}"
        );
    }
    let after = std::fs::read(&conf)?;
    for text in [
        "regionId=a\\nlistenPort=1",
        "regionId=a\\u0002KEYS\\u0001b",
        "regionId=a\nlistenPort=1",
        "regionId=a\rlistenPort=1",
        "regionId=\\u00",
        "regionId\\=a=1",
    ] {
        let reply = change(&address, UPDATE_BROKER_CONFIG, text)?;
        let codes = [response::INVALID_PARAMETER, response::NO_PERMISSION];
        require_refusal(&reply, &codes, text)?;
        ensure!(region(&address)? == "!x", "{text:?} is in force");
    }
    ensure!(std::fs::read(&conf)? == after, "refused and written");
    cluster.passed()
}

/// CVE-2023-33246: a home folder that is a command, and a number of servers to start from there.
#[test]
fn no_request_makes_a_broker_run_or_write_anything() -> Result<()> {
    let mut cluster = start(Options::single())?;
    let canary = cluster.root().join("canary");
    let shown = canary.display().to_string();
    let member = &cluster.members[0];
    let (address, process) = (member.address(), member.process.as_ref());
    let process = process.context("it runs")?;
    let look = || {
        let root = cluster.root();
        traces(root, &member.conf, process, &address, GET_BROKER_CONFIG)
    };
    let before = look()?;
    for text in [
        format!("filterServerNums=1\nrocketmqHome=-c $@|sh . echo touch {shown};"),
        format!("rocketmqHome={shown}"),
        "filterServerNums=1".to_owned(),
        format!("brokerConfigPath={shown}"),
        format!("fileReservedTime=1\nbrokerConfigPath={shown}"),
        format!("BROKERCONFIGPATH={shown}"),
        format!("broker\\u0043onfigPath={shown}"),
        format!("configBlackList=\nbrokerConfigPath={shown}"),
        format!("storePathRootDir={shown}"),
        format!("storePathCommitLog={shown}"),
        format!("logDir={shown}"),
        format!("messageStorePlugIn={shown}"),
        "dLegerPeers=n0-127.0.0.1:1".to_owned(),
        "dLegerSelfId=n1".to_owned(),
        "flushDiskType=ASYNC_FLUSH".to_owned(),
        "bindAddress=127.0.0.1".to_owned(),
    ] {
        let reply = change(&address, UPDATE_BROKER_CONFIG, &text)?;
        require_refusal(&reply, &[response::NO_PERMISSION], &text)?;
    }
    // RocketMQ acted on these settings every few seconds, not at once. So some time passes before the comparison.
    pause(Duration::from_secs(1));
    let after = look()?;
    ensure!(after == before, "it was {before:?} and is {after:?}");
    require_service(&mut cluster, "settings that are commands")?;
    cluster.passed()
}

/// CVE-2023-37582: a path for the conf, and settings that become the content of that file.
#[test]
fn no_request_makes_a_nameserver_write_elsewhere() -> Result<()> {
    let mut cluster = start(Options::single())?;
    let canary = cluster.root().join("canary");
    let shown = canary.display().to_string();
    let address = cluster.nameserver_addresses();
    let process = cluster.nameservers[0].process.as_ref().context("it runs")?;
    let conf = cluster.root().join("namesrv0.conf");
    let look = || {
        let root = cluster.root();
        traces(root, &conf, process, &address, GET_NAMESRV_CONFIG)
    };
    let before = look()?;
    for text in [
        format!("configStorePath={shown}"),
        format!("productEnvName=* * * * * touch {shown}\\n\nconfigStorePath={shown}"),
        format!("CONFIGSTOREPATH={shown}"),
        format!("config\\u0053torePath={shown}"),
        format!(" configStorePath ={shown}"),
        format!("configBlackList=\nconfigStorePath={shown}"),
        format!("kvConfigPath={shown}"),
        format!("rocketmqHome={shown}"),
        format!("logDir={shown}"),
        "productEnvName=x".to_owned(),
        "listenPort=1".to_owned(),
    ] {
        let reply = change(&address, UPDATE_NAMESRV_CONFIG, &text)?;
        require_refusal(&reply, &[response::NO_PERMISSION], &text)?;
    }
    let after = look()?;
    ensure!(after == before, "it was {before:?} and is {after:?}");
    // Allowed settings go into the conf with which the nameserver was started, and nowhere else.
    let text = "enableTopicList=false\nscanNotActiveBrokerInterval=2000";
    let reply = change(&address, UPDATE_NAMESRV_CONFIG, text)?;
    ensure!(reply.code == 0, "{} {}", reply.code, reply.remark);
    let after = look()?;
    let wanted = [&*before.conf, text.as_bytes(), b"\n"].concat();
    ensure!(
        after.files == before.files && after.conf == wanted,
        "{after:?}"
    );
    require_service(&mut cluster, "settings of a nameserver")?;
    cluster.passed()
}

/// The leader's settings decide how a group behaves, so the leader logs where those of other members differ.
#[test]
fn a_leader_names_settings_in_which_the_members_differ() -> Result<()> {
    let mut cluster = start(Options::default())?;
    let leader = cluster.wait_leader()?;
    let [address, other] = [leader, (leader + 1) % 3].map(|index| cluster.members[index].address());
    set(&other, "maxMessageSize=1000")?;
    let told = || -> Result<Option<String>> {
        let lines = shown(&address, GET_BROKER_CONFIG)?;
        Ok(lines
            .into_iter()
            .find(|line| line.starts_with("differs.maxMessageSize=")))
    };
    let step = Duration::from_millis(200);
    wait_ok("the leader to tell", Duration::from_secs(30), step, || {
        let line = told()?.context("nothing is said")?;
        let name = cluster.members[(leader + 1) % 3].name();
        ensure!(line.contains(&format!("{name} = 1000")), "{line}");
        Ok(())
    })?;
    cluster.wait_said(leader, "differ in maxMessageSize")?;
    set(&address, "maxMessageSize=1000")?;
    set(
        &cluster.members[(leader + 2) % 3].address(),
        "maxMessageSize=1000",
    )?;
    wait_ok("the leader to agree", Duration::from_secs(30), step, || {
        ensure!(told()?.is_none(), "the members still differ");
        Ok(())
    })?;
    cluster.passed()
}
