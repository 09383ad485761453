//! With a healthy network and healthy disks, a lost leader is replaced within a bound.

use crate::history::{Check, Violation};
use crate::os::{MS, Nanos};

/// After a kill, when the leader's host refuses connections.
const KILLED_WITHIN: Nanos = 150 * MS;
/// After silence: the lease and an election timeout, and two more of those for split votes.
const SILENT_WITHIN: Nanos = 1500 * MS;

/// A time without a leader.
pub struct Outage {
    /// The member that led.
    pub leader: usize,
    pub since: Nanos,
    pub is_killed: bool,
}

pub fn check(outage: &Outage, now: Nanos) -> Check {
    let within = match outage.is_killed {
        true => KILLED_WITHIN,
        false => SILENT_WITHIN,
    };
    if now <= outage.since + within {
        return Ok(());
    }
    Err(Violation {
        invariant: "failover_time",
        what: format!(
            "n{} has no successor after {} ms",
            outage.leader,
            within / MS
        ),
    })
}
