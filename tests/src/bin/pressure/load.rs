//! Sends that wait for their answers, as many at a time as wanted, with little work on this side.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, response};
use raftmq_tests::figures::Series;
use raftmq_tests::secure;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Bytes of a body.
pub(crate) const BODY: usize = 1024;
/// How long an answer may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// So many connections that each have so many sends under way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) connections: usize,
    pub(crate) window: usize,
}

/// The outcome of a load.
#[derive(Debug, Default)]
pub(crate) struct Done {
    /// Sends that were acknowledged, and how long each took.
    pub(crate) acked: Series,
    /// Sends that the broker was too busy for.
    pub(crate) refused: usize,
    time: Duration,
}

impl Done {
    pub(crate) fn rate(&self) -> f64 {
        self.acked.len() as f64 / self.time.as_secs_f64().max(0.001)
    }
}

impl Load {
    /// Sends to the four queues of a topic for some time.
    pub(crate) async fn run(self, address: &str, topic: &str, time: Duration) -> Result<Done> {
        self.run_as(None, address, topic, time).await
    }

    /// The same; with a user and its password, over TLS.
    pub(crate) async fn run_as(
        self,
        user: Option<(&str, &str)>,
        address: &str,
        topic: &str,
        time: Duration,
    ) -> Result<Done> {
        let frame = |slot: usize| {
            let queue = i32::try_from(slot % 4).unwrap_or(0);
            let opaque = i32::try_from(slot).unwrap_or(i32::MAX);
            let mut request = calls::send_request(topic, queue, "", &[b'x'; BODY]);
            if let Some((name, password)) = user {
                request = secure::signed(request, name, password);
            }
            request.to_frame(opaque)
        };
        let frames: Arc<Vec<Vec<u8>>> = Arc::new((0..self.window).map(frame).collect());
        let mut streams: Vec<Box<dyn Stream>> = Vec::new();
        for _ in 0..self.connections {
            let stream = TcpStream::connect(address).await.context("connect")?;
            stream.set_nodelay(true).context("set TCP_NODELAY")?;
            streams.push(match user {
                Some(_) => Box::new(secure::encrypted(stream).await?),
                None => Box::new(stream),
            });
        }
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for stream in streams {
            tasks.spawn(send(stream, frames.clone(), started + time));
        }
        let mut done = Done::default();
        for one in tasks.join_all().await {
            let (acked, refused) = one?;
            acked.into_iter().for_each(|time| done.acked.add(time));
            done.refused += refused;
        }
        done.time = started.elapsed();
        Ok(done)
    }
}

/// Keeps every frame under way until the time is over, and waits for the last answers.
async fn send(
    mut stream: Box<dyn Stream>,
    frames: Arc<Vec<Vec<u8>>>,
    until: Instant,
) -> Result<(Vec<Duration>, usize)> {
    const FLOW_CONTROL: i32 = 215;
    const BUSY: [i32; 3] = [
        response::SYSTEM_BUSY,
        response::SERVICE_NOT_AVAILABLE,
        FLOW_CONTROL,
    ];
    let (mut acked, mut refused) = (Vec::new(), 0);
    stream.write_all(&frames.concat()).await.context("send")?;
    let mut sent = vec![Instant::now(); frames.len()];
    let mut waiting = frames.len();
    let (mut read, mut write) = (Vec::new(), Vec::new());
    while waiting > 0 {
        stream.flush().await.context("send")?;
        let some = tokio::time::timeout(PATIENCE, stream.read_buf(&mut read));
        let some = some.await.context("no answer")?.context("receive")?;
        ensure!(some > 0, "the broker closed a connection");
        let mut rest = read.as_slice();
        while let Some((answer, behind)) = first(rest) {
            rest = behind;
            let number = |name: &str| answer.get(name).and_then(Value::as_i64);
            let slot = number("opaque").and_then(|opaque| usize::try_from(opaque).ok());
            let slot = slot.filter(|slot| *slot < sent.len());
            let slot = slot.context("an answer to nothing")?;
            match number("code") {
                Some(code) if code == i64::from(response::SUCCESS) => {
                    acked.push(sent[slot].elapsed());
                }
                Some(code) if BUSY.iter().any(|busy| code == i64::from(*busy)) => refused += 1,
                _ => anyhow::bail!("the broker says {answer}"),
            }
            if Instant::now() < until {
                write.extend_from_slice(&frames[slot]);
                sent[slot] = Instant::now();
            } else {
                waiting -= 1;
            }
        }
        let used = read.len() - rest.len();
        read.drain(..used);
        stream.write_all(&write).await.context("send")?;
        write.clear();
    }
    Ok((acked, refused))
}

/// The header of the first answer in some bytes, and what is behind it.
pub(crate) fn first(bytes: &[u8]) -> Option<(Value, &[u8])> {
    let word = |at: usize| {
        let word = bytes.get(at..at + 4)?;
        Some(u32::from_be_bytes(word.try_into().ok()?) as usize)
    };
    let frame = bytes.get(4..4 + word(0)?)?;
    let header = frame.get(4..4 + (word(4)? & 0x00ff_ffff))?;
    Some((
        serde_json::from_slice(header).ok()?,
        &bytes[4 + frame.len()..],
    ))
}
