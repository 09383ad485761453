//! The lower bound for replication: a message is acknowledged once a quorum of three processes has seen
//! it, without log, disk or codec. With `--sync`, each member first flushes what it has read.
//!
//! ```text
//! client ── frame ──▶ leader ── frame ──▶ two followers
//!        ◀─ a byte ──        ◀─ a byte ── for each frame; the leader's, once one follower has answered
//! ```

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Command};
use raftmq_tests::ports::free_port;
use raftmq_tests::process::Process;
use raftmq_tests::wait::wait_ok;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, oneshot};

use crate::work::{Outcome, Work, repeat};

const READ: usize = 256 * 1024;
/// Bytes of a frame that say how many follow.
const LENGTH: usize = 4;
const RING_BYTES: usize = 64 * READ;

/// The three processes.
pub(crate) struct Echo {
    pub(crate) address: String,
    _members: Vec<Process>,
}

impl Echo {
    pub(crate) fn start(syncs: bool) -> Result<Echo> {
        let program = std::env::current_exe().context("where is this program")?;
        let mut members = Vec::new();
        let mut start = |followers: &[String]| -> Result<String> {
            let address = format!("127.0.0.1:{}", free_port()?);
            let mut command = std::process::Command::new(&program);
            command.args(["echo-member", &address]).args(followers);
            command.args(syncs.then_some("--sync"));
            members.push(Process::spawn(command, Path::new("/dev/null"))?);
            Ok(address)
        };
        let followers = [start(&[])?, start(&[])?];
        // The leader connects only once, and drops its client if that fails.
        for follower in &followers {
            let (within, step) = (Duration::from_secs(30), Duration::from_millis(10));
            wait_ok("an echo follower", within, step, || {
                Ok(std::net::TcpStream::connect(follower)?)
            })?;
        }
        let address = start(&followers)?;
        Ok(Echo {
            address,
            _members: members,
        })
    }
}

pub(crate) fn command() -> Command {
    Command::new("echo-member")
        .hide(true)
        .arg(Arg::new("address").required(true))
        .arg(Arg::new("followers").num_args(0..))
        .arg(Arg::new("sync").long("sync").action(ArgAction::SetTrue))
}

/// Serves as a member until it is killed.
pub(crate) fn serve(given: &ArgMatches) -> Result<()> {
    let address = given.get_one::<String>("address").context("no address")?;
    let followers = given.get_many::<String>("followers").into_iter().flatten();
    let followers: Vec<String> = followers.cloned().collect();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind(address).await?;
        loop {
            let (stream, _) = listener.accept().await?;
            let followers = followers.clone();
            let ring = given.get_flag("sync").then(Ring::new).transpose()?;
            tokio::spawn(async move {
                match &*followers {
                    [one, other] => lead(stream, ring, one, other).await,
                    _ => follow(stream, ring).await,
                }
            });
        }
    })
}

/// A file that is overwritten in a circle, so that a flush has no metadata to write.
struct Ring {
    file: File,
    position: usize,
}

impl Ring {
    fn new() -> Result<Ring> {
        let file = tempfile::tempfile().context("create a file")?;
        for position in (0..RING_BYTES).step_by(4096) {
            file.write_all_at(&[0; 4096], position as u64)?;
        }
        file.sync_all()?;
        Ok(Ring { file, position: 0 })
    }

    /// Blocks the member: what arrives meanwhile shares the next flush.
    fn store(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all_at(bytes, self.position as u64)?;
        self.position = (self.position + bytes.len()) % (RING_BYTES - READ);
        Ok(self.file.sync_data()?)
    }
}

/// Counts the frames that a stream of bytes completes.
#[derive(Default)]
struct Frames {
    length: Vec<u8>,
    left: usize,
}

impl Frames {
    fn count(&mut self, mut bytes: &[u8]) -> usize {
        let mut count = 0;
        while !bytes.is_empty() {
            if self.left > 0 {
                let taken = self.left.min(bytes.len());
                self.left -= taken;
                bytes = &bytes[taken..];
            } else {
                self.length.push(bytes[0]);
                bytes = &bytes[1..];
                let Ok(length) = <[u8; LENGTH]>::try_from(&*self.length) else {
                    continue;
                };
                self.length.clear();
                self.left = u32::from_be_bytes(length) as usize;
            }
            count += usize::from(self.left == 0);
        }
        count
    }
}

async fn follow(mut stream: TcpStream, mut ring: Option<Ring>) -> Result<()> {
    stream.set_nodelay(true)?;
    let (mut buffer, mut frames) = (vec![0; READ], Frames::default());
    loop {
        let size = stream.read(&mut buffer).await?;
        if size == 0 {
            return Ok(());
        }
        if let Some(ring) = &mut ring {
            ring.store(&buffer[..size])?;
        }
        let count = frames.count(&buffer[..size]);
        stream.write_all(&vec![1; count]).await?;
    }
}

async fn lead(mut client: TcpStream, mut ring: Option<Ring>, one: &str, other: &str) -> Result<()> {
    let mut followers = [
        TcpStream::connect(one).await?,
        TcpStream::connect(other).await?,
    ];
    for stream in followers.iter().chain([&client]) {
        stream.set_nodelay(true)?;
    }
    let [one, other] = &mut followers;
    let mut buffer = vec![0; READ];
    let (mut answers, mut other_answers) = (vec![0; READ], vec![0; READ]);
    let (mut seen, mut answered) = ([0, 0], 0);
    loop {
        let size = tokio::select! {
            size = client.read(&mut buffer) => {
                let size = size?;
                one.write_all(&buffer[..size]).await?;
                other.write_all(&buffer[..size]).await?;
                if let Some(ring) = &mut ring {
                    ring.store(&buffer[..size])?;
                }
                size
            }
            size = one.read(&mut answers) => { let size = size?; seen[0] += size; size }
            size = other.read(&mut other_answers) => { let size = size?; seen[1] += size; size }
        };
        if size == 0 {
            return Ok(());
        }
        let quorum = seen[0].max(seen[1]);
        if quorum > answered {
            client.write_all(&vec![1; quorum - answered]).await?;
            answered = quorum;
        }
    }
}

/// One connection that all callers share, as our client has it.
#[derive(Clone)]
pub(crate) struct EchoClient {
    /// The callers that wait, in the order of what was written.
    state: Arc<Mutex<(OwnedWriteHalf, VecDeque<oneshot::Sender<()>>)>>,
}

impl EchoClient {
    pub(crate) async fn connect(address: &str) -> Result<EchoClient> {
        for _ in 0..100 {
            if let Ok(stream) = TcpStream::connect(address).await {
                stream.set_nodelay(true)?;
                let (reader, writer) = stream.into_split();
                let state = Arc::new(Mutex::new((writer, VecDeque::new())));
                let client = EchoClient { state };
                tokio::spawn(client.clone().answer(reader));
                return Ok(client);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        bail!("no echo at {address}")
    }

    async fn answer(self, mut reader: OwnedReadHalf) {
        let mut buffer = vec![0; READ];
        while let Ok(size @ 1..) = reader.read(&mut buffer).await {
            let mut state = self.state.lock().await;
            for waiting in state.1.drain(..size) {
                // A caller whose time is over has gone.
                waiting.send(()).ok();
            }
        }
        // Waiting and later callers fail, instead of waiting forever.
        let mut state = self.state.lock().await;
        state.0.shutdown().await.ok();
        state.1.clear();
    }

    async fn send(&self, frame: &[u8]) -> Result<()> {
        let (tell, told) = oneshot::channel();
        {
            let mut state = self.state.lock().await;
            state.1.push_back(tell);
            state.0.write_all(frame).await?;
        }
        told.await.context("the echo ended")
    }

    pub(crate) async fn run(&self, work: Work, time: Duration) -> Result<Outcome> {
        let Work::Send { callers, bytes } = work else {
            bail!("an echo only takes sends");
        };
        let mut frame = u32::try_from(bytes)?.to_be_bytes().to_vec();
        frame.resize(LENGTH + bytes, 7);
        let (client, frame) = (self.clone(), Arc::new(frame));
        let send = move |_| {
            let (client, frame) = (client.clone(), frame.clone());
            async move { client.send(&frame).await }
        };
        repeat(callers, time, 1, send).await
    }
}
