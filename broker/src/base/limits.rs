//! Limits on the tables that clients can grow. `docs/limits.md` lists them.
//!
//! Only growth is rejected, and only before it is proposed. Apply knows no limits, so a store that
//! is past one still opens, serves and shrinks.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub, SubAssign};

use raftmq_proto::code::response;
use raftmq_remoting::log_limited;

use crate::base::request::Refusal;

const MIB: usize = 1024 * 1024;

/// Bytes are those of the topic table in JSON.
pub(crate) const TOPICS: Limit = Limit {
    what: "topics",
    max: Usage::new(60_000, 12 * MIB),
    remedy: "delete unused topics (mqadmin deleteTopic) or add a broker group",
};
/// A reserve on top of [`TOPICS`], so that existing consumer groups can still retry messages. The
/// table must fit in one frame: tools fetch it, and Apache's nameserver receives it, in one piece.
pub(crate) const TOPICS_WITH_RESERVE: Limit = Limit {
    what: "topics including retry and dead-letter topics",
    max: Usage::new(80_000, 15 * MIB),
    ..TOPICS
};
/// Queues have a fixed size.
pub(crate) const QUEUES: Limit = Limit {
    what: "queues of all topics",
    max: Usage::new(1_000_000, usize::MAX),
    ..TOPICS
};
/// Bytes of JSON. Tools fetch this table and [`READ_BANS`] in one frame.
pub(crate) const GROUPS: Limit = Limit {
    what: "subscription groups",
    max: Usage::new(30_000, 14 * MIB),
    remedy: "delete unused groups and their offsets (mqadmin deleteSubGroup -r true)",
};
pub(crate) const READ_BANS: Limit = Limit {
    what: "topics forbidden to a group",
    max: Usage::new(10_000, MIB),
    remedy: "make some readable again, or delete their groups",
};
pub(crate) const OFFSETS: Limit = Limit {
    what: "consumer offsets",
    max: Usage::new(2_000_000, 128 * MIB),
    ..GROUPS
};
pub(crate) const PULL_POSITIONS: Limit = Limit {
    what: "tracked pull positions",
    ..OFFSETS
};
pub(crate) const RESETS: Limit = Limit {
    what: "open offset resets",
    max: Usage::new(500_000, 64 * MIB),
    remedy: "start their consumers, or delete unused groups (mqadmin deleteSubGroup -r true)",
};
pub(crate) const LOCKS: Limit = Limit {
    what: "queue locks",
    max: Usage::new(262_144, 32 * MIB),
    remedy: "stop unused orderly consumers or add a broker group",
};
pub(crate) const LOCKS_PER_GROUP: Limit = Limit {
    what: "queue locks of one group",
    max: Usage::new(65_536, usize::MAX),
    remedy: "split the consumer group",
};
/// A registration is one connection in one producer or consumer group.
pub(crate) const REGISTRATIONS: Limit = Limit {
    what: "client registrations",
    max: Usage::new(1_000_000, 128 * MIB),
    remedy: "shut down unused producers and consumers",
};
pub(crate) const REGISTRATIONS_PER_CONNECTION: Limit = Limit {
    what: "client registrations of one connection",
    max: Usage::new(8192, usize::MAX),
    ..REGISTRATIONS
};
pub(crate) const SUBSCRIPTIONS: Limit = Limit {
    what: "subscriptions",
    max: Usage::new(250_000, 64 * MIB),
    remedy: "subscribe to fewer topics or shorten the filters",
};
pub(crate) const SUBSCRIPTIONS_PER_GROUP: Limit = Limit {
    what: "subscriptions of one group",
    max: Usage::new(65_536, 8 * MIB),
    ..SUBSCRIPTIONS
};

/// A number of entries, and the bytes of their variable-length parts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) count: usize,
    pub(crate) bytes: usize,
}

impl Usage {
    pub(crate) const fn new(count: usize, bytes: usize) -> Usage {
        Usage { count, bytes }
    }

    pub(crate) const fn one(bytes: usize) -> Usage {
        Usage::new(1, bytes)
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage::new(self.count + other.count, self.bytes + other.bytes)
    }
}

impl Sub for Usage {
    type Output = Usage;

    fn sub(self, other: Usage) -> Usage {
        Usage::new(
            self.count.saturating_sub(other.count),
            self.bytes.saturating_sub(other.bytes),
        )
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        *self = *self + other;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Usage) {
        *self = *self - other;
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Usage>>(all: I) -> Usage {
        all.fold(Usage::default(), Add::add)
    }
}

/// How much of a limit is used.
#[derive(Debug, Clone)]
pub(crate) struct Level {
    /// The label in metrics.
    pub(crate) name: String,
    used: usize,
    max: usize,
    unit: &'static str,
    remedy: &'static str,
}

impl Level {
    pub(crate) fn new(name: &str, (used, max): (usize, usize), remedy: &'static str) -> Level {
        Level {
            name: name.to_owned(),
            used,
            max,
            unit: "",
            remedy,
        }
    }

    pub(crate) fn ratio(&self) -> f64 {
        self.used as f64 / self.max as f64
    }

    /// What `doctor` says from 90 % on.
    pub(crate) fn warning(&self) -> Option<String> {
        let (name, used, max, unit) = (&self.name, self.used, self.max, self.unit);
        let text = || format!("{name} has {used} of {max}{unit} ({})", self.remedy);
        (self.ratio() >= 0.9).then(text)
    }
}

/// The capacity of one table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit {
    what: &'static str,
    pub(crate) max: Usage,
    remedy: &'static str,
}

impl Limit {
    /// The level of the count or of the bytes, whichever is higher.
    pub(crate) fn level(&self, name: &str, used: Usage) -> Level {
        let count = Level::new(name, (used.count, self.max.count), self.remedy);
        let bytes = Level {
            unit: " bytes",
            ..Level::new(name, (used.bytes, self.max.bytes), self.remedy)
        };
        match bytes.ratio() > count.ratio() {
            true => bytes,
            false => count,
        }
    }

    pub(crate) fn fits(&self, usage: Usage) -> bool {
        usage.count <= self.max.count && usage.bytes <= self.max.bytes
    }

    /// Returns the usage with `more` added. See [`replace`](Self::replace).
    pub(crate) fn grow(&self, used: Usage, more: Usage) -> Result<Usage, Refusal> {
        self.replace(used, Usage::default(), more)
    }

    /// Returns the usage once `old` is replaced by `new`, unless it would grow beyond the limit.
    ///
    /// The code is `NO_PERMISSION`: producers then try another broker group, and no client takes
    /// it for a failover. It is logged too, because one-way requests get no response.
    pub(crate) fn replace(&self, used: Usage, old: Usage, new: Usage) -> Result<Usage, Refusal> {
        let Limit { what, max, remedy } = self;
        let total = used - old + new;
        let excess = if new.count > old.count && total.count > max.count {
            format!("{} needed, {} allowed", total.count, max.count)
        } else if new.bytes > old.bytes && total.bytes > max.bytes {
            format!("{} bytes needed, {} allowed", total.bytes, max.bytes)
        } else {
            return Ok(total);
        };
        let remark = format!("limit reached for {what}: {excess}; {remedy}");
        log_limited!(warn, "{remark}");
        Err(Refusal::forbidden(remark))
    }
}

/// Whether a change was rejected by a [`Limit`], rather than by a transient failure.
pub(crate) fn is_reached(refusal: &Refusal) -> bool {
    refusal.code == response::NO_PERMISSION
}

/// Rejects a single value of more than `max` bytes.
pub(crate) fn check_length(what: &str, bytes: usize, max: usize) -> Result<(), Refusal> {
    if bytes > max {
        let remark = format!("{what} is too long: {bytes} bytes, {max} allowed");
        return Err(Refusal::invalid(remark));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fuller_dimension_warns_from_nine_tenths_on() {
        let warning = |count, bytes| READ_BANS.level("bans", Usage::new(count, bytes)).warning();
        assert_eq!(warning(8999, MIB / 2), None);
        assert!(
            warning(9000, 0)
                .unwrap()
                .starts_with("bans has 9000 of 10000 (make")
        );
        assert!(
            warning(9000, MIB)
                .unwrap()
                .contains("1048576 of 1048576 bytes")
        );
    }

    #[test]
    fn only_growth_beyond_the_limit_is_rejected() {
        let (max, one) = (READ_BANS.max, Usage::one);
        assert_eq!(READ_BANS.grow(max - one(9), one(9)), Ok(max));
        let remark = |used, more| READ_BANS.grow(used, more).unwrap_err().remark;
        assert!(remark(max, one(0)).contains("10001 needed, 10000 allowed"));
        assert!(remark(max - one(9), one(10)).contains("1048577 bytes needed, 1048576 allowed"));
        assert!(READ_BANS.replace(max + max, one(9), one(9)).is_ok());
        assert!(READ_BANS.replace(max + max, one(9), one(10)).is_err());
    }
}
