//! What this process and the servers it started have used so far.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use anyhow::{Context, Result};
use raftmq_tests::page_cache::Reads;
use raftmq_tests::process::status_bytes;
use raftmq_tests::wait::pause;

use crate::samples::record;

/// CPU time, memory and bytes written.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cost {
    /// CPU time of the client: of this process, of its children that have ended, and of the client's own process if it has
    /// one.
    pub(crate) client: Duration,
    /// CPU time of all servers.
    pub(crate) servers: Duration,
    /// Memory of all servers without mapped files, in bytes.
    pub(crate) memory: u64,
    /// Bytes that reached the disk of the stores, from any process. The kernel's count for one process is no use: it counts
    /// whole pages of a file, which may be of 2 MiB.
    pub(crate) written: u64,
    /// What all servers have read.
    pub(crate) reads: Reads,
}

impl Cost {
    pub(crate) fn now(servers: &[u32], client: Option<u32>) -> Result<Cost> {
        let mut cost = Cost {
            client: used(libc::RUSAGE_SELF)? + used(libc::RUSAGE_CHILDREN)?,
            ..Cost::default()
        };
        cost.written = sectors_written()? * 512;
        if let Some(process) = client {
            cost.client += used_by(process)?;
        }
        for process in servers {
            cost.servers += used_by(*process)?;
            cost.memory += status_bytes(*process, "RssAnon:")?;
            let reads = Reads::of(*process)?;
            cost.reads.requested += reads.requested;
            cost.reads.from_device += reads.from_device;
        }
        Ok(cost)
    }

    /// The sum with a later cost, whose memory counts.
    pub(crate) fn plus(self, later: &Cost) -> Cost {
        Cost {
            client: self.client + later.client,
            servers: self.servers + later.servers,
            memory: later.memory,
            written: self.written + later.written,
            reads: Reads {
                requested: self.reads.requested + later.reads.requested,
                from_device: self.reads.from_device + later.reads.from_device,
            },
        }
    }

    /// What was used since then; the memory is that of now.
    pub(crate) fn since(self, before: &Cost) -> Cost {
        Cost {
            client: self.client.saturating_sub(before.client),
            servers: self.servers.saturating_sub(before.servers),
            memory: self.memory,
            written: self.written.saturating_sub(before.written),
            reads: self.reads.since(before.reads),
        }
    }
}

/// What servers use without clients.
pub(crate) struct Idle {
    cores: f64,
    memory: u64,
}

impl Idle {
    pub(crate) fn record(&self, side: &str) -> Result<()> {
        record(&format!("idle/{side}/cores"), self.cores)?;
        record(&format!("idle/{side}/memory"), (self.memory >> 20) as f64)
    }
}

impl fmt::Display for Idle {
    /// Two cells of a table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} | {}", self.cores, self.memory >> 20)
    }
}

/// Measures several sets of servers over the same time.
pub(crate) fn idle(sets: &[&[u32]]) -> Result<Vec<Idle>> {
    const SETTLE: Duration = Duration::from_secs(5);
    const MEASURE: Duration = Duration::from_secs(10);
    let after = |time| {
        pause(time);
        let costs = sets.iter().map(|servers| Cost::now(servers, None));
        costs.collect::<Result<Vec<_>>>()
    };
    let (before, now) = (after(SETTLE)?, after(MEASURE)?);
    let idle = before.iter().zip(now).map(|(before, now)| Idle {
        cores: now.since(before).servers.div_duration_f64(MEASURE),
        memory: now.memory,
    });
    Ok(idle.collect())
}

/// The processes that this one started and that run.
pub(crate) fn children() -> Result<Vec<u32>> {
    let me = std::process::id().to_string();
    let mut children = Vec::new();
    for entry in std::fs::read_dir("/proc").context("list processes")? {
        let folder = entry.context("list processes")?.path();
        let name = folder.file_name().and_then(|name| name.to_str());
        let number: Option<u32> = name.and_then(|name| name.parse().ok());
        // A process may end while it is looked at.
        let stat = std::fs::read_to_string(folder.join("stat")).unwrap_or_default();
        if fields(&stat).get(1) == Some(&me.as_str()) {
            children.extend(number);
        }
    }
    Ok(children)
}

/// The fields of `/proc/PID/stat` behind the program's name, which is in brackets and may have blanks.
fn fields(stat: &str) -> Vec<&str> {
    let rest = stat.rsplit_once(')').map(|(_, rest)| rest);
    rest.unwrap_or_default().split_whitespace().collect()
}

fn sectors_written() -> Result<u64> {
    let folder = std::fs::metadata(std::env::temp_dir()).context("look at the stores' folder")?;
    let device = folder.dev();
    let path = format!(
        "/sys/dev/block/{}:{}/stat",
        libc::major(device),
        libc::minor(device)
    );
    // A file system in memory has no such device: nothing is counted.
    let stat = std::fs::read_to_string(path).unwrap_or_default();
    let sectors = stat.split_whitespace().nth(6);
    Ok(sectors.and_then(|word| word.parse().ok()).unwrap_or(0))
}

fn ticks_a_second() -> u64 {
    // SAFETY: a plain system call.
    let ticks = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    u64::try_from(ticks).unwrap_or(100).max(1)
}

fn used_by(process: u32) -> Result<Duration> {
    let path = format!("/proc/{process}/stat");
    let stat = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let fields = fields(&stat);
    let ticks = |nth: usize| fields.get(nth).and_then(|field| field.parse::<u64>().ok());
    let ticks = ticks(11).unwrap_or_default() + ticks(12).unwrap_or_default();
    Ok(Duration::from_millis(ticks * 1000 / ticks_a_second()))
}

fn used(who: i32) -> Result<Duration> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call fills the whole struct, which zeros are valid for as well.
    let usage = unsafe {
        if libc::getrusage(who, usage.as_mut_ptr()) != 0 {
            return Err(std::io::Error::last_os_error()).context("getrusage");
        }
        usage.assume_init()
    };
    let time = |time: libc::timeval| {
        let micros = time.tv_sec * 1_000_000 + time.tv_usec;
        Duration::from_micros(micros.unsigned_abs())
    };
    Ok(time(usage.ru_utime) + time(usage.ru_stime))
}
