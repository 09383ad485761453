//! Apache Kafka from its published jars: three servers, each of them broker and controller.
//!
//! A send is acknowledged once all members in sync have it, which are two at least. Kafka does not flush: they have it in their
//! page caches. All other settings are Kafka's defaults.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::crate_dir;
use raftmq_tests::page_cache::{Files, files_below};
use raftmq_tests::ports::free_port;
use raftmq_tests::process::{Process, spawn_piped, tail};

use crate::shared::shared_arguments;
use crate::work::{BACKLOG, BATCH, Outcome, SHARED_TOPICS, Work};

const RELEASE: &str = "4.4.0";
/// Any cluster id will do.
const CLUSTER: &str = "cmFmdG1xLWJlbmNobWFyaw";
/// Half of what Kafka's start script gives a broker, for three of them share a machine with clients.
const MEMORY: &[&str] = &["-Xms512m", "-Xmx512m"];
/// Further options of Kafka's start script.
const COLLECTOR: &[&str] = &[
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
];

/// Three servers with their stores.
pub(crate) struct Kafka {
    pub(crate) address: String,
    jars: PathBuf,
    folder: PathBuf,
    members: Vec<Process>,
}

impl Kafka {
    pub(crate) fn start() -> Result<Kafka> {
        let jars = jars()?;
        let folder = std::env::temp_dir().join(format!("bench-kafka-{}", std::process::id()));
        std::fs::create_dir_all(&folder).context("create a folder")?;
        let mut kafka = Kafka {
            address: String::new(),
            jars,
            folder,
            members: Vec::new(),
        };
        let source = crate_dir().join("bench/kafka-driver/Driver.java");
        let mut compile = Command::new("javac");
        compile.arg("-cp").arg(kafka.jars.join("*"));
        compile.arg("-d").arg(&kafka.folder).arg(source);
        succeed(compile)?;
        let ports = (0..6).map(|_| free_port()).collect::<Result<Vec<u16>>>()?;
        let (clients, peers) = ports.split_at(3);
        let voter = |(nth, port): (usize, &u16)| format!("{nth}@127.0.0.1:{port}");
        let voters: Vec<String> = peers.iter().enumerate().map(voter).collect();
        for (nth, (client, peer)) in clients.iter().zip(peers).enumerate() {
            kafka.start_member(nth, *client, *peer, &voters.join(","))?;
        }
        let addresses = clients.iter().map(|port| format!("127.0.0.1:{port}"));
        kafka.address = addresses.collect::<Vec<_>>().join(",");
        kafka.client()?.call("prepare", &[])?;
        Ok(kafka)
    }

    fn start_member(&mut self, nth: usize, client: u16, peer: u16, voters: &str) -> Result<()> {
        let store = self.folder.join(format!("n{nth}"));
        let conf = store.with_extension("properties");
        // Topics are not created automatically, as those would have one replica.
        let text = format!(
            "process.roles=broker,controller\n\
             node.id={nth}\n\
             controller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{peer}\n\
             log.dirs={}\n\
             auto.create.topics.enable=false\n",
            store.display()
        );
        std::fs::write(&conf, text).context("write a member's conf")?;
        let mut format = self.java(&["-Xmx128m"]);
        format.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER, "-c"]);
        format.arg(&conf);
        succeed(format)?;
        let mut command = self.java(&[MEMORY, COLLECTOR].concat());
        command.arg("kafka.Kafka").arg(&conf);
        let log = store.with_extension("out");
        self.members.push(Process::spawn(command, &log)?);
        Ok(())
    }

    fn java(&self, options: &[&str]) -> Command {
        let classes = format!("{}:{}/*", self.folder.display(), self.jars.display());
        let mut command = Command::new("java");
        command.args(options).args(["-cp", &classes]);
        command
    }

    pub(crate) fn client(&self) -> Result<KafkaClient> {
        let errors = self.folder.join("driver.err");
        let mut command = self.java(MEMORY);
        command
            .args(["Driver", &self.address])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&errors).context("a file for the driver's errors")?);
        let mut child = spawn_piped(command).context("start the driver")?;
        let asked = child.stdin.take().context("the driver's input")?;
        let told = child.stdout.take().context("the driver's output")?;
        let process = child.id();
        let driver = Driver {
            child,
            asked,
            told: BufReader::new(told),
            errors,
        };
        Ok(KafkaClient {
            process,
            folder: self.folder.clone(),
            driver: Arc::new(Mutex::new(driver)),
        })
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        self.members.clear();
        // If this fails, the files stay in the system's folder for temporary files.
        std::fs::remove_dir_all(&self.folder).ok();
    }
}

/// The folder of the published jars, fetched by Maven when missing.
fn jars() -> Result<PathBuf> {
    let home = std::env::var_os("HOME").context("HOME is not set")?;
    let folder = Path::new(&home).join(".cache/raftmq/java");
    let jars = folder.join(format!("kafka-{RELEASE}")).join("lib");
    let there = || jars.join(format!("kafka_2.13-{RELEASE}.jar")).is_file();
    if !there() {
        let mut fetch = Command::new("mvn");
        fetch
            .args(["--quiet", "--batch-mode", "-f"])
            .arg(crate_dir().join("bench/kafka-driver/pom.xml"))
            .arg("dependency:copy-dependencies")
            .arg(format!("-Dkafka.version={RELEASE}"))
            .arg(format!("-DoutputDirectory={}", jars.display()));
        succeed(fetch)
            .with_context(|| format!("the jars of Kafka {RELEASE} are not to be fetched"))?;
        ensure!(there(), "the jars of Kafka {RELEASE} are not all there");
    }
    Ok(jars)
}

/// Waits for a command, whose output is in the error if it fails.
fn succeed(mut command: Command) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("run {name}"))?;
    let (told, errors) = (&output.stdout, &output.stderr);
    ensure!(
        output.status.success(),
        "{name}: {}{}",
        String::from_utf8_lossy(told),
        String::from_utf8_lossy(errors)
    );
    Ok(())
}

/// Kafka's own client, in a process that lasts as long as the benchmark: a JVM that has just started is slow.
#[derive(Clone)]
pub(crate) struct KafkaClient {
    pub(crate) process: u32,
    folder: PathBuf,
    driver: Arc<Mutex<Driver>>,
}

struct Driver {
    child: Child,
    asked: ChildStdin,
    told: BufReader<ChildStdout>,
    errors: PathBuf,
}

impl Driver {
    fn call(&mut self, what: &str, numbers: &[u64]) -> Result<Outcome> {
        let numbers = numbers.iter().map(|number| format!(" {number}"));
        let request = format!("{what}{}\n", numbers.collect::<String>());
        let mut answer = String::new();
        self.asked.write_all(request.as_bytes())?;
        self.told.read_line(&mut answer)?;
        Outcome::told(answer.as_bytes())
            .with_context(|| format!("{what}: {}", tail(&self.errors, 3)))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // An error means that it has ended, and that is as good.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl KafkaClient {
    fn call(&self, what: &str, numbers: &[u64]) -> Result<Outcome> {
        let driver = self.driver.lock();
        let mut driver = driver.unwrap_or_else(PoisonError::into_inner);
        driver.call(what, numbers)
    }

    async fn wait(&self, what: &'static str, numbers: Vec<u64>) -> Result<Outcome> {
        let client = self.clone();
        tokio::task::spawn_blocking(move || client.call(what, &numbers)).await?
    }

    pub(crate) async fn prepare(&self, work: Work) -> Result<()> {
        match work {
            Work::Drain => self.wait("fill", vec![BACKLOG as u64]).await?,
            Work::Topics { count } => self.wait("create", vec![count as u64]).await?,
            _ => Outcome::default(),
        };
        Ok(())
    }

    pub(crate) async fn store_shared(&self, each: usize) -> Result<Files> {
        let numbers = vec![SHARED_TOPICS as u64, each as u64];
        self.wait("spread", numbers).await?;
        let mut files = files_below(&self.folder, "/shared")?;
        files.retain(|path, _| path.extension().is_some_and(|it| it == "log"));
        Ok(files)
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
        let (what, numbers) = match work {
            Work::Send { callers, bytes } => ("send", vec![callers as u64, bytes as u64, seconds]),
            Work::Batch => ("batch", vec![16, BATCH as u64, seconds]),
            Work::Topics { .. } => ("topics", vec![64, seconds]),
            Work::Drain => ("drain", vec![BACKLOG as u64]),
            Work::Pop(_) => anyhow::bail!("the Kafka driver does not acknowledge messages"),
            Work::Steady => anyhow::bail!("the Kafka driver has no steady sends"),
            Work::Sparse { .. } | Work::Shared { .. } => anyhow::bail!("{work:?} needs backlogs"),
            Work::Latency { rate, groups } => ("latency", vec![rate, seconds, groups]),
        };
        self.wait(what, numbers).await
    }
}
