//! `raftmq standalone`, as the test of an application uses it.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_client::{Admin, Message, Producer, ProducerOptions};
use rustix::process::{Pid, Signal, kill_process};

/// The command with free ports, whose temporary files and home directory are `home`.
fn command(home: &Path, options: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftmq"));
    command.args(["standalone", "--port", "0"]);
    command.args(options.split_whitespace());
    command.env("TMPDIR", home).env("HOME", home);
    command.current_dir(home).stdout(Stdio::piped());
    command
}

struct Standalone {
    process: Child,
    output: BufReader<ChildStdout>,
    ready: String,
}

impl Standalone {
    fn start(home: &Path, options: &str) -> Result<Standalone> {
        let mut process = command(home, options).spawn()?;
        let mut output = BufReader::new(process.stdout.take().context("no pipe")?);
        let mut ready = String::new();
        output.read_line(&mut ready)?;
        Ok(Standalone {
            process,
            output,
            ready,
        })
    }

    fn address(&self, name: &str) -> Result<&str> {
        let words = self.ready.strip_prefix("ready ").unwrap_or_default();
        let mut pairs = words.split_whitespace().filter_map(|it| it.split_once('='));
        let pair = pairs.find(|(key, _)| *key == name);
        Ok(pair
            .with_context(|| format!("no {name} in {:?}", self.ready))?
            .1)
    }

    /// Returns the offset of a message in its queue, which is always the same one.
    async fn send(&self, topic: &str) -> Result<i64> {
        let producer = Producer::start(self.address("namesrv")?, ProducerOptions::new("shop"))?;
        let sent = producer
            .send_ordered(Message::new(topic, "m"), "key")
            .await?;
        producer.shutdown().await;
        Ok(sent.queue_offset)
    }

    fn stop(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.process), Signal::TERM)?;
        let mut more = String::new();
        self.output.read_to_string(&mut more)?;
        ensure!(self.process.wait()?.success() && more.is_empty(), "{more}");
        Ok(())
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[tokio::test]
async fn everything_exists_at_the_ready_line_and_nothing_after_the_exit() -> Result<()> {
    let home = tempfile::tempdir()?;
    let options = "--topic orders:fifo,events --group billing:FIFO --group audit \
                   --set autoCreateSubscriptionGroup=false";
    let server = Standalone::start(home.path(), options)?;
    let admin = Admin::start(server.address("namesrv")?)?;
    for topic in ["orders", "events", "TBW102"] {
        admin.topic_route(topic).await?;
    }
    let broker = server.address("broker")?;
    ensure!(admin.topic_config(broker, "orders").await?.attributes["message.type"] == "FIFO");
    for (group, expected) in [("billing", Some(true)), ("audit", Some(false)), ("x", None)] {
        let config = admin.group_config(broker, group).await?;
        ensure!(
            config.map(|it| it.consume_message_orderly) == expected,
            "{group}"
        );
    }
    let probed = admin.topic_stats_at(broker, "broker-a").await?.offset_table;
    ensure!(probed.values().any(|queue| queue.max_offset > 0));
    for name in ["namesrv", "broker", "grpc"] {
        let address = server.address(name)?;
        TcpStream::connect(address)?;
        // A server that listened on every address would accept this. No other test uses the IP.
        let elsewhere = TcpStream::connect(address.replace("127.0.0.1", "127.0.0.3"));
        let error = elsewhere.err().map(|it| it.kind());
        ensure!(
            error == Some(ErrorKind::ConnectionRefused),
            "{name}: {error:?}"
        );
    }

    let other = Standalone::start(home.path(), "--topic events")?;
    ensure!(server.send("events").await? == 0 && other.send("events").await? == 0);
    server.stop()?;
    other.stop()?;
    ensure!(home.path().read_dir()?.count() == 0);
    Ok(())
}

#[tokio::test]
async fn a_directory_keeps_messages_and_settings_until_its_store_is_deleted() -> Result<()> {
    let home = tempfile::tempdir()?;
    let options = "--dir data --topic orders:FIFO";
    let server = Standalone::start(home.path(), options)?;
    let admin = Admin::start("")?;
    let mut config = admin
        .topic_config(server.address("broker")?, "orders")
        .await?;
    config.read_queue_nums = 12;
    config.attributes = [("+reserve.time".to_owned(), "9".to_owned())].into();
    admin
        .update_topic(server.address("broker")?, &config)
        .await?;
    ensure!(server.send("orders").await? == 0);
    let second = command(home.path(), options).output()?;
    ensure!(
        second.status.code() == Some(1) && second.stdout.is_empty(),
        "{second:?}"
    );
    drop(server);

    let server = Standalone::start(home.path(), options)?;
    ensure!(server.send("orders").await? == 1);
    let config = admin
        .topic_config(server.address("broker")?, "orders")
        .await?;
    ensure!(config.read_queue_nums == 12 && config.attributes["reserve.time"] == "9");
    server.stop()?;

    std::fs::remove_dir_all(home.path().join("data/store"))?;
    let server = Standalone::start(home.path(), options)?;
    ensure!(server.send("orders").await? == 0);
    server.stop()
}

#[tokio::test]
async fn no_disk_ratio_rejects_or_deletes_messages_unless_it_is_set() -> Result<()> {
    for (options, limit) in [("", "100"), ("--set diskSpaceWarningLevelRatio=97", "97")] {
        let home = tempfile::tempdir()?;
        let server = Standalone::start(home.path(), options)?;
        let config = Admin::start("")?
            .broker_settings(server.address("broker")?)
            .await?;
        ensure!(config["diskSpaceWarningLevelRatio"] == limit);
        ensure!(config["cleanFileForciblyEnable"] == "false");
        server.stop()?;
    }
    Ok(())
}

#[tokio::test]
async fn the_advertised_address_need_not_be_reachable() -> Result<()> {
    let home = tempfile::tempdir()?;
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let mapped = silent.local_addr()?.to_string();
    let server = Standalone::start(home.path(), &format!("--topic orders --advertise {mapped}"))?;
    let route = Admin::start(server.address("namesrv")?)?
        .topic_route("orders")
        .await?;
    ensure!(
        route.broker_datas[0].broker_addrs[&0] == mapped && server.address("broker")? == mapped
    );
    server.stop()
}

#[tokio::test]
async fn a_stop_during_the_start_succeeds_and_leaves_nothing() -> Result<()> {
    let home = tempfile::tempdir()?;
    let topics = Vec::from_iter((0..2000).map(|it| format!("t{it}"))).join(",");
    let has_store = || {
        let mut directories = home.path().read_dir().into_iter().flatten().flatten();
        directories.any(|it| it.path().join("store").exists())
    };
    for delay in [0, 5, 25, 500] {
        let mut process = command(home.path(), &format!("--topic {topics}")).spawn()?;
        while !has_store() && process.try_wait()?.is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(delay)).await;
        kill_process(Pid::from_child(&process), Signal::TERM)?;
        ensure!(process.wait()?.success(), "after {delay} ms");
        ensure!(home.path().read_dir()?.count() == 0, "after {delay} ms");
    }
    Ok(())
}

#[test]
fn a_mistake_is_named_instead_of_the_ready_line() -> Result<()> {
    let home = tempfile::tempdir()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let taken = listener.local_addr()?.port().to_string();
    for (options, part) in [
        ("--topic a.b", "a.b"),
        ("--topic orders:LIFO", "FIFO"),
        ("--group billing:DELAY", "only FIFO"),
        ("--set listenPort=7", "use --broker-port"),
        ("--set flushDiskType=never", "SYNC_FLUSH"),
        ("--advertise :7", "the host is missing"),
        (
            &format!("--port {taken} --broker-port 0 --grpc-port 0"),
            &taken,
        ),
        (&format!("--broker-port {taken}"), &taken),
        (&format!("--grpc-port {taken}"), &taken),
    ] {
        let output = command(home.path(), options).output()?;
        let is_named = String::from_utf8_lossy(&output.stderr).contains(part);
        ensure!(
            !output.status.success() && output.stdout.is_empty() && is_named,
            "{options}: {output:?}"
        );
        ensure!(home.path().read_dir()?.count() == 0, "{options}");
    }
    Ok(())
}

/// Runs a drill, and recreates its topic after the first acknowledgement if it `loses` messages.
async fn drill(loses: bool) -> Result<(Option<i32>, String)> {
    let home = tempfile::tempdir()?;
    let server = Standalone::start(home.path(), "--topic Drill")?;
    let (namesrv, broker) = (server.address("namesrv")?, server.address("broker")?);
    let mut drill = Command::new(env!("CARGO_BIN_EXE_raftmq"));
    drill.args(["drill", "-n", namesrv, "-p", "5", "--json", "result"]);
    let mut drill = drill.current_dir(&home).stderr(Stdio::piped()).spawn()?;
    let mut progress = BufReader::new(drill.stderr.take().context("no pipe")?)
        .lines()
        .map_while(Result::ok);
    ensure!(progress.any(|it| it.contains("acknowledged") && !it.contains(" 0 acknowledged")));
    if loses {
        let admin = Admin::start(namesrv)?;
        let config = admin.topic_config(broker, "Drill").await?;
        admin.delete_topic_at(broker, "Drill").await?;
        admin.update_topic(broker, &config).await?;
    }
    kill_process(Pid::from_child(&drill), Signal::INT)?;
    Ok((
        drill.wait()?.code(),
        std::fs::read_to_string(home.path().join("result"))?,
    ))
}

#[tokio::test]
async fn a_drill_fails_only_if_acknowledged_messages_are_gone() -> Result<()> {
    for loses in [false, true] {
        let (code, result) = drill(loses).await?;
        ensure!(
            code == Some(loses.into()) && result.contains(" at offset 0") == loses,
            "{result}"
        );
    }
    Ok(())
}
