//! The Rust example of `docs/testing.md`. To copy it, replace `PROGRAM` with `"raftmq"`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use raftmq_client::{
    Message, Producer, ProducerOptions, SimpleConsumer, SimpleConsumerOptions, Subscription,
};
use rustix::process::{Pid, Signal, kill_process};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftmq");

/// A `raftmq standalone` that runs until it is dropped.
struct RaftMq(Child);

impl RaftMq {
    /// Also returns the nameserver's address.
    fn start(options: &[&str]) -> Result<(RaftMq, String)> {
        let mut command = Command::new(PROGRAM);
        command.args(["standalone", "--port", "0"]).args(options);
        let mut server = RaftMq(command.stdout(Stdio::piped()).spawn()?);
        let mut line = String::new();
        BufReader::new(server.0.stdout.take().context("no pipe")?).read_line(&mut line)?;
        let address = line.split(' ').find_map(|it| it.strip_prefix("namesrv="));
        Ok((server, address.context("raftmq has exited")?.to_owned()))
    }
}

impl Drop for RaftMq {
    fn drop(&mut self) {
        // `Child::kill` would leave the temporary store behind.
        kill_process(Pid::from_child(&self.0), Signal::TERM).ok();
        self.0.wait().ok();
    }
}

#[tokio::test]
async fn an_order_reaches_billing() -> Result<()> {
    let (_server, nameserver) = RaftMq::start(&["--topic", "orders", "--group", "billing"])?;
    let producer = Producer::start(&nameserver, ProducerOptions::new("shop"))?;
    producer.send(Message::new("orders", "order 1")).await?;

    let options = SimpleConsumerOptions::new("billing", Subscription::tags("orders", "*"));
    let consumer = SimpleConsumer::start(&nameserver, options).await?;
    let received = consumer.receive(1, Duration::from_secs(30)).await?;
    assert_eq!(&received[0].message.body[..], b"order 1");
    Ok(())
}
