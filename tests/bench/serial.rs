//! The serial cost: the CPU time of the busiest thread that more cores do not multiply. It sets a
//! broker group's ceiling, and can be measured on two cores.

use std::collections::BTreeMap;
use std::time::Duration;

/// The threads of the shared runtime, of which there is one for each core.
const SHARED: &str = "broker";
/// The event loop, and the threads that it hands work to.
const RAFT: &str = "raft-n";

/// Each thread's name and CPU time, by process and thread ID.
pub(crate) struct Threads(BTreeMap<(u32, String), (String, Duration)>);

/// CPU times during a piece of work.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Serial {
    /// Of the busiest thread on any member.
    pub(crate) busiest: Duration,
    /// Of all threads that one member's loop hands work to. Apply and the writes to each follower
    /// move between those threads, but each is serial, so this sum is their upper bound.
    pub(crate) handed_over: Duration,
}

impl Threads {
    /// Threads that exit meanwhile are left out.
    pub(crate) fn now(processes: &[u32]) -> Threads {
        let of = |process: &u32| {
            let (process, tasks) = (*process, std::fs::read_dir(format!("/proc/{process}/task")));
            tasks.into_iter().flatten().filter_map(move |task| {
                let task = task.ok()?;
                let read = |file| std::fs::read_to_string(task.path().join(file)).ok();
                let nanos = read("schedstat")?.split(' ').next()?.parse().ok()?;
                let name = read("comm")?.trim().to_owned();
                let id = task.file_name().into_string().ok()?;
                Some(((process, id), (name, Duration::from_nanos(nanos))))
            })
        };
        Threads(processes.iter().flat_map(of).collect())
    }

    /// `None` if the processes are not RaftMQ's.
    pub(crate) fn since(&self, before: &Threads) -> Option<Serial> {
        let mut serial = Serial::default();
        let mut members = BTreeMap::<u32, Vec<Duration>>::new();
        for (key, (name, total)) in self.0.iter().filter(|(_, (name, _))| name != SHARED) {
            let time = total.saturating_sub(before.0.get(key).map_or(Duration::ZERO, |it| it.1));
            serial.busiest = serial.busiest.max(time);
            if name.starts_with(RAFT) {
                members.entry(key.0).or_default().push(time);
            }
        }
        let without_loop = |mut times: Vec<Duration>| {
            times.sort_unstable();
            times.iter().rev().skip(1).sum()
        };
        serial.handed_over = members.into_values().map(without_loop).max()?;
        Some(serial)
    }
}
