//! The kinds of faults.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, bail};

/// Kinds of faults, as the command line names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// `kill -9` of one member.
    Kill,
    /// `kill -9` of two members at once: nothing can be acknowledged meanwhile.
    KillTwo,
    /// `kill -9` of all members at once.
    KillAll,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// One member is cut off from the others; clients still reach it.
    Partition,
    /// One member cannot hear the others, or they cannot hear it.
    OneWay,
    /// Two members do not see each other, and the third sees both: each member sees a majority, no
    /// two the same.
    Ring,
    /// What a member and the others send each other arrives late.
    Slow,
    /// The connections between a member and the others are reset again and again.
    Reset,
    /// The connections between a member and the others stand and carry nothing.
    HalfOpen,
    /// A member's wall clock jumps, and later back.
    Clock,
    /// One member's disk, or every member's, has no room.
    DiskFull,
    /// One member's flushes, or every member's, take long.
    SlowFlush,
    /// A member leaves the group and another one comes in.
    Members,
    /// Leadership is handed over in order.
    Transfer,
    /// A member is killed and restarts with an empty disk.
    Wipe,
    /// A member is killed and restarts without its vote file.
    LostVote,
    /// SIGSTOP for longer than request timeouts, then SIGCONT.
    LongPause,
    /// The leader is paused and deposed. It resumes while its successor is down and the third
    /// member has lost its state.
    StaleLeader,
    /// The wall clocks of two members, or of all, jump together, and later back.
    MajorityClock,
    /// The link between two [regions](super::regions) is cut.
    CutRegions,
    // The partial faults begin here.
    /// A member is killed, and a bit flips in a file of its store.
    BitFlip,
    /// A member is killed, and a file of its store is truncated.
    Truncate,
    /// A segment of a running member is truncated.
    TruncateLive,
    /// Entries that only the leader and one follower have are corrupted on that follower, and the
    /// followers start before the leader.
    CorruptTail,
    /// A follower restarts from an older copy of its store.
    OldCopy,
    /// A member's flushes do not return.
    HungFlush,
    /// A member's writes and flushes do not return.
    FrozenDisk,
    /// Full-size packets between a member and the others are dropped, and small ones arrive.
    LargePackets,
    /// Packets to a member's Raft port are dropped, or its packets to the others' Raft ports.
    OnePort,
    /// All packets to and from one of two nameservers are dropped.
    SilentNameserver,
}

impl Kind {
    /// All that need no second region.
    pub const ALL: [Kind; 30] = [
        Kind::Kill,
        Kind::KillTwo,
        Kind::KillAll,
        Kind::Pause,
        Kind::Partition,
        Kind::OneWay,
        Kind::Ring,
        Kind::Slow,
        Kind::Reset,
        Kind::HalfOpen,
        Kind::Clock,
        Kind::DiskFull,
        Kind::SlowFlush,
        Kind::Members,
        Kind::Transfer,
        Kind::Wipe,
        Kind::LostVote,
        Kind::LongPause,
        Kind::StaleLeader,
        Kind::MajorityClock,
        Kind::BitFlip,
        Kind::Truncate,
        Kind::TruncateLive,
        Kind::CorruptTail,
        Kind::OldCopy,
        Kind::HungFlush,
        Kind::FrozenDisk,
        Kind::LargePackets,
        Kind::OnePort,
        Kind::SilentNameserver,
    ];

    /// As the command line names it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::KillTwo => "kill-two",
            Kind::KillAll => "kill-all",
            Kind::Pause => "pause",
            Kind::Partition => "partition",
            Kind::OneWay => "one-way",
            Kind::Ring => "ring",
            Kind::Slow => "slow",
            Kind::Reset => "reset",
            Kind::HalfOpen => "half-open",
            Kind::Clock => "clock",
            Kind::DiskFull => "disk-full",
            Kind::SlowFlush => "slow-flush",
            Kind::Members => "members",
            Kind::Transfer => "transfer",
            Kind::Wipe => "wipe",
            Kind::LostVote => "lost-vote",
            Kind::LongPause => "long-pause",
            Kind::StaleLeader => "stale-leader",
            Kind::MajorityClock => "majority-clock",
            Kind::CutRegions => "cut-regions",
            Kind::BitFlip => "bit-flip",
            Kind::Truncate => "truncate",
            Kind::TruncateLive => "truncate-live",
            Kind::CorruptTail => "corrupt-tail",
            Kind::OldCopy => "old-copy",
            Kind::HungFlush => "hung-flush",
            Kind::FrozenDisk => "frozen-disk",
            Kind::LargePackets => "large-packets",
            Kind::OnePort => "one-port",
            Kind::SilentNameserver => "silent-nameserver",
        }
    }

    /// Whether it leaves a store corrupt or outdated, a disk hung, or a part of a network working.
    pub fn is_partial(self) -> bool {
        self >= Kind::BitFlip
    }

    /// Whether it can be injected into Apache RocketMQ, too.
    pub fn applies_to_original(self) -> bool {
        !self.is_partial()
            && !matches!(
                self,
                Kind::Members
                    | Kind::Transfer
                    | Kind::SlowFlush
                    | Kind::Wipe
                    | Kind::LostVote
                    | Kind::StaleLeader
            )
    }

    /// Whether it needs the proxy on the links between members.
    pub fn needs_links(self) -> bool {
        matches!(self, Kind::Slow | Kind::Reset | Kind::HalfOpen)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Kind> {
        let found = Kind::ALL.into_iter().find(|kind| kind.name() == text);
        let Some(kind) = found else {
            bail!(
                "'{text}' is no fault; allowed are {}",
                Kind::ALL.map(Kind::name).join(",")
            );
        };
        Ok(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_found_by_their_names() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse::<Kind>().expect("its own name"), kind);
        }
        let error = "flood".parse::<Kind>().expect_err("no fault").to_string();
        assert!(
            error.contains("'flood' is no fault; allowed are kill,"),
            "{error}"
        );
    }
}
