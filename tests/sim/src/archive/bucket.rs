//! A bucket that fails, stalls, loses responses, applies writes late and corrupts reads.
//!
//! A write takes effect at a time that is chosen when it is sent, so it outlives its sender.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use raftmq_archive::{Error, Listed, Memory, Objects, Result};
use tokio::time::sleep;

use crate::os::{self, MS, Nanos, SECOND};
use crate::random::Random;
use crate::run::Flaw;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Fail,
    Stall,
    LoseResponse,
    /// The request times out, and takes effect seconds later.
    Delay,
    Corrupt,
}

const FAULTS: [Fault; 5] = [
    Fault::Fail,
    Fault::Stall,
    Fault::LoseResponse,
    Fault::Delay,
    Fault::Corrupt,
];

/// What becomes of a request.
struct Fate {
    effect_after: Option<Nanos>,
    response_after: Nanos,
    is_answered: bool,
    /// Selects the bit or the length of a corrupt response.
    corruption: Option<u64>,
}

/// The one bucket of a run. Clones share it.
#[derive(Clone)]
pub struct FaultyBucket {
    pub objects: Memory,
    server: Arc<Mutex<Server>>,
    flaw: Option<Flaw>,
}

struct Server {
    random: Random,
    faults: Vec<Fault>,
    percent: u64,
    latency_max: Nanos,
    /// Every request fails in this time.
    outage: Range<Nanos>,
    /// Uploads, and deletions as `None`, by the time at which they take effect.
    writes: BTreeMap<(Nanos, u64), (String, Option<Bytes>)>,
    /// Those that have taken effect, until they are checked.
    applied: Vec<(String, Option<Bytes>)>,
    sequence: u64,
    injected: u64,
}

impl Server {
    fn fate(&mut self) -> Fate {
        let random = &mut self.random;
        let fault = match self.outage.contains(&os::now()) {
            true => Some(Fault::Fail),
            false => Some(*random.pick(&self.faults)).filter(|_| random.percent(self.percent)),
        };
        self.injected += u64::from(fault.is_some());
        let response_after = match fault {
            Some(Fault::Stall) => random.range(SECOND / 2, 4 * SECOND),
            _ => random.range(MS, self.latency_max),
        };
        Fate {
            effect_after: match fault {
                Some(Fault::Fail) => None,
                Some(Fault::Delay) => Some(random.range(SECOND / 2, 5 * SECOND)),
                _ => Some(random.below(response_after)),
            },
            response_after,
            is_answered: matches!(fault, None | Some(Fault::Stall | Fault::Corrupt)),
            corruption: (fault == Some(Fault::Corrupt)).then(|| random.next()),
        }
    }
}

impl Fate {
    async fn respond<T>(&self, object: &str, response: Result<T>) -> Result<T> {
        sleep(Duration::from_nanos(self.response_after)).await;
        tracing::debug!(
            object,
            self.is_answered,
            "a request to the bucket has ended"
        );
        match self.is_answered {
            true => response,
            false => Err(Error::Bucket {
                object: object.to_owned(),
                cause: "simulated".to_owned(),
            }),
        }
    }
}

impl FaultyBucket {
    pub fn new(mut random: Random, trouble: Nanos, flaw: Option<Flaw>) -> FaultyBucket {
        let mut faults: Vec<_> = FAULTS.into_iter().filter(|_| random.percent(60)).collect();
        faults.push(*random.pick(&FAULTS));
        let begin = random.below(trouble);
        let length = random.below(4 * SECOND) * u64::from(random.percent(40));
        let server = Server {
            faults,
            percent: *random.pick(&[5, 15, 40]),
            latency_max: *random.pick(&[3 * MS, 30 * MS, 120 * MS]),
            outage: begin..begin + length,
            writes: BTreeMap::new(),
            applied: Vec::new(),
            sequence: 0,
            injected: 0,
            random,
        };
        FaultyBucket {
            objects: Memory::default(),
            server: Arc::new(Mutex::new(server)),
            flaw,
        }
    }

    /// Ends the faults, and returns their number. Delayed writes still take effect.
    pub fn heal(&self) -> u64 {
        let mut server = self.server.lock();
        (server.percent, server.outage) = (0, 0..0);
        server.injected
    }

    /// Applies the writes that are due. True if none is left.
    pub fn settle(&self) -> bool {
        let mut server = self.server.lock();
        while let Some(due) = server.writes.first_entry()
            && due.key().0 <= os::now()
        {
            let write = due.remove();
            server.applied.push(write.clone());
            match write {
                (name, Some(content)) => self.objects.0.lock().insert(name, content),
                (name, None) => self.objects.0.lock().remove(&name),
            };
        }
        server.writes.is_empty()
    }

    /// The writes that have taken effect since the last call.
    pub fn take_applied(&self) -> Vec<(String, Option<Bytes>)> {
        self.settle();
        std::mem::take(&mut self.server.lock().applied)
    }

    fn begin(&self) -> Fate {
        self.settle();
        self.server.lock().fate()
    }

    async fn write(&self, name: &str, content: Option<Bytes>) -> Result<()> {
        let mut fate = self.begin();
        if let Some(after) = fate.effect_after {
            let mut server = self.server.lock();
            server.sequence += 1;
            let due = (os::now() + after, server.sequence);
            server.writes.insert(due, (name.to_owned(), content));
        }
        fate.is_answered |= self.flaw == Some(Flaw::ArchiveEager);
        fate.respond(name, Ok(())).await
    }
}

impl Objects for FaultyBucket {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.write(name, Some(parts.concat().into())))
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let fate = self.begin();
            let read = self.objects.get(name, range).await;
            let read = read.map(|bytes| match fate.corruption {
                Some(choice) if !bytes.is_empty() => corrupt(&bytes, choice),
                _ => bytes,
            });
            fate.respond(name, read).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.write(name, None))
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        let listing = async move {
            let fate = self.begin();
            let mut listed: Vec<_> = self.objects.list(directory).collect().await;
            if self.flaw == Some(Flaw::ArchiveLeaking) {
                listed.clear();
            }
            // A later page fails.
            if let Err(error) = fate.respond(directory, Ok(())).await {
                listed.truncate(listed.len() / 2);
                listed.push(Err(error));
            }
            stream::iter(listed)
        };
        stream::once(listing).flatten().boxed()
    }

    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let fate = self.begin();
            fate.respond("", self.objects.directories().await).await
        })
    }
}

/// Flips a bit, or truncates.
fn corrupt(bytes: &Bytes, choice: u64) -> Bytes {
    let at = (choice >> 8) as usize % bytes.len();
    if choice & 0x18 == 0 {
        return bytes.slice(..at);
    }
    let mut copy = bytes.to_vec();
    copy[at] ^= 1 << (choice & 7);
    copy.into()
}
