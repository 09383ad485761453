//! NATS JetStream: servers and client are one Go program, made of the published modules.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::crate_dir;
use raftmq_tests::page_cache::{Files, files_below};
use raftmq_tests::ports::free_port;
use raftmq_tests::process::{Process, bound_to_parent};

use crate::shared::shared_arguments;
use crate::work::{BACKLOG, BATCH, Outcome, RECEIVERS, SHARED_TOPICS, Work};

/// Three servers with their stores.
pub(crate) struct Nats {
    pub(crate) address: String,
    program: PathBuf,
    folder: PathBuf,
    members: Vec<Process>,
}

impl Nats {
    /// With `syncs`, as with `sync_interval: always`.
    pub(crate) fn start(syncs: bool) -> Result<Nats> {
        let mode = if syncs { "sync" } else { "async" };
        let folder = std::env::temp_dir().join(format!("bench-nats-{mode}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).context("create a folder")?;
        let program = folder.join("driver");
        let built = Command::new("go")
            .current_dir(crate_dir().join("bench/nats-driver"))
            .args(["build", "-mod=readonly", "-o"])
            .arg(&program)
            .arg(".")
            .output()
            .context("run go")?;
        let errors = String::from_utf8_lossy(&built.stderr);
        ensure!(built.status.success(), "go build: {errors}");
        let mut nats = Nats {
            address: String::new(),
            program,
            folder,
            members: Vec::new(),
        };
        let ports = (0..6).map(|_| free_port()).collect::<Result<Vec<u16>>>()?;
        let (clients, peers) = ports.split_at(3);
        let url = |port: &u16| format!("nats://127.0.0.1:{port}");
        let routes: Vec<String> = peers.iter().map(url).collect();
        let addresses: Vec<String> = clients.iter().map(url).collect();
        nats.address = addresses.join(",");
        for (nth, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let mut command = Command::new(&nats.program);
            command
                .args(["server", &format!("n{nth}"), &client.to_string()])
                .args([&peer.to_string(), &routes.join(",")])
                .arg(nats.folder.join(format!("n{nth}")))
                .arg(mode);
            let log = nats.folder.join(format!("n{nth}.out"));
            nats.members.push(Process::spawn(command, &log)?);
        }
        nats.client().call("prepare", &[])?;
        Ok(nats)
    }

    pub(crate) fn client(&self) -> NatsClient {
        NatsClient {
            program: self.program.clone(),
            address: self.address.clone(),
            folder: self.folder.clone(),
        }
    }
}

impl Drop for Nats {
    fn drop(&mut self) {
        self.members.clear();
        // If this fails, the files stay in the system's folder for temporary files.
        std::fs::remove_dir_all(Path::new(&self.folder)).ok();
    }
}

/// Runs the driver once for each piece of work.
#[derive(Clone)]
pub(crate) struct NatsClient {
    program: PathBuf,
    address: String,
    folder: PathBuf,
}

impl NatsClient {
    fn call(&self, what: &str, numbers: &[u64]) -> Result<Outcome> {
        let numbers = numbers.iter().map(u64::to_string);
        let mut command = Command::new(&self.program);
        command.args([what, &self.address]).args(numbers);
        let output = bound_to_parent(command).output();
        let output = output.context("run the driver")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{what}: {errors}");
        Outcome::told(&output.stdout)
    }

    async fn wait(&self, what: &'static str, numbers: Vec<u64>) -> Result<Outcome> {
        let client = self.clone();
        tokio::task::spawn_blocking(move || client.call(what, &numbers)).await?
    }

    pub(crate) async fn prepare(&self, work: Work) -> Result<bool> {
        if work == Work::Drain {
            self.wait("fill", vec![BACKLOG as u64]).await?;
        }
        Ok(!matches!(work, Work::Batch | Work::Topics { .. }))
    }

    pub(crate) async fn store_shared(&self, each: usize) -> Result<Files> {
        let numbers = vec![SHARED_TOPICS as u64, each as u64];
        self.wait("spread", numbers).await?;
        files_below(&self.folder, "/shared")
    }

    pub(crate) async fn replay(&self, topic: usize, count: usize) -> Result<Outcome> {
        self.wait("replay", vec![topic as u64, count as u64]).await
    }

    /// `replayed` is the backlog of each topic, or 0 for no replay.
    pub(crate) async fn shared_sends(&self, replayed: usize, time: Duration) -> Result<Outcome> {
        let numbers = shared_arguments(replayed, time);
        self.wait("shared", numbers).await
    }

    pub(crate) async fn run(&self, work: Work, time: Duration) -> Result<Outcome> {
        let seconds = time.as_secs();
        match work {
            Work::Send { callers, bytes } => {
                let numbers = vec![callers as u64, bytes as u64, seconds];
                self.wait("send", numbers).await
            }
            Work::Drain => self.wait("drain", vec![BACKLOG as u64]).await,
            Work::Pop(acks) => {
                let numbers = [acks.messages(), RECEIVERS, BATCH, acks as usize];
                self.wait("pop", numbers.map(|number| number as u64).to_vec())
                    .await
            }
            Work::Latency { rate, groups } => {
                self.wait("latency", vec![rate, seconds, groups]).await
            }
            Work::Steady
            | Work::Batch
            | Work::Topics { .. }
            | Work::Sparse { .. }
            | Work::Shared { .. } => Ok(Outcome::default()),
        }
    }
}
