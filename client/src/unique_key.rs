//! Unique keys of messages (property `UNIQ_KEY`), in the layout that RocketMQ's tools take apart.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use raftmq_proto::message::id::{UniqueIdParts, unique_id};
use raftmq_proto::random::random;

use crate::identity::local_ip;
use crate::local_time::{LocalTime, now_ms};

/// Hands out unique keys; one per client instance.
#[derive(Debug)]
pub(crate) struct UniqueKeys {
    ip: IpAddr,
    pid: u16,
    seed: u32,
    counter: AtomicU32,
    /// The latest second since the epoch, and its start in milliseconds of the local month.
    second: Mutex<(i64, u32)>,
}

impl UniqueKeys {
    pub(crate) fn new() -> UniqueKeys {
        UniqueKeys {
            ip: local_ip(),
            pid: std::process::id() as u16,
            seed: random() as u32,
            counter: AtomicU32::new(0),
            second: Mutex::new((i64::MIN, 0)),
        }
    }

    pub(crate) fn next(&self) -> String {
        unique_id(&UniqueIdParts {
            ip: self.ip,
            pid: self.pid,
            seed: self.seed,
            since_month_start_ms: self.ms_of_month(now_ms()),
            // 16 bits wrap after 65,536 keys in one millisecond, far beyond what a client can send.
            counter: self.counter.fetch_add(1, Ordering::Relaxed) as u16,
        })
    }

    /// The C library's conversion is slow, so it is done once a second.
    fn ms_of_month(&self, epoch_ms: i64) -> u32 {
        let (now, mut second) = (epoch_ms.div_euclid(1000), self.second.lock());
        if second.0 != now {
            *second = (
                now,
                LocalTime::from_epoch_ms(now * 1000).ms_of_month() as u32,
            );
        }
        second.1 + epoch_ms.rem_euclid(1000) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_that_of_the_c_library_whichever_way_the_clock_moves() {
        let keys = UniqueKeys::new();
        for ms in [0, 1, 999, 1_000, 40 * 86_400_000 + 7, 500].map(|ms| 1_790_000_000_000 + ms) {
            let expected = LocalTime::from_epoch_ms(ms).ms_of_month() as u32;
            assert_eq!(keys.ms_of_month(ms), expected);
        }
    }

    #[test]
    fn keys_differ_and_have_rocketmq_s_length() {
        let keys = UniqueKeys::new();
        let all: std::collections::HashSet<_> = (0..10_000).map(|_| keys.next()).collect();
        assert_eq!(all.len(), 10_000);
        assert!(
            all.iter()
                .all(|key| key.len() == if keys.ip.is_ipv4() { 32 } else { 56 })
        );
    }
}
