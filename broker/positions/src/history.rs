//! Whether a consumer's offset is from this history of the log.
//!
//! After a fork, the queue offsets of the other history are assigned again, and a request does not
//! say in which history its offset was reached. So a consumer is in doubt in each queue until the
//! leader has served one of its pulls there.

/// What is known about the history in which a consumer reached its offset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// It is this one, or there is no fork.
    #[default]
    Here,
    /// It is this one, but that is only recorded for the connection, not yet for its client ID.
    Unrecorded,
    /// The consumer was moved back, and may still commit the offset that it had before.
    Returning,
    /// It may be another one.
    InDoubt {
        /// The queue's offset at the cut of an adoption, if no other fork is in question. An
        /// adoption copies later retries too, so a consumer up to that offset misses nothing.
        cut: Option<i64>,
    },
}

/// The replicated record of a consumer in one queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Visit {
    /// The consumer has no offset from a history that forked below this log position.
    pub since: u64,
    /// The last offset of a connection that was in doubt, until it is there again; else 0. Clients
    /// may keep that offset meanwhile: they commit it, and resume at it after a restart.
    pub stale: i64,
}

impl Visit {
    /// The record after a pull that the leader has decided at the log position `now`.
    #[must_use]
    pub fn after(self, pull: &crate::Pull, verdict: crate::Verdict, now: u64) -> Visit {
        let is_in_doubt = matches!(pull.origin, Origin::InDoubt { .. });
        let is_proven = match pull.caller {
            // A link reads on only after it has compared the source's messages with its copies.
            crate::Caller::Link if is_in_doubt => self.stale != 0 && pull.offset > self.stale,
            _ => verdict == crate::Verdict::Serve,
        };
        Visit {
            since: if is_proven && is_in_doubt {
                now
            } else {
                self.since
            },
            stale: match is_proven {
                false => pull.offset,
                true if pull.offset < self.stale => self.stale,
                true => 0,
            },
        }
    }
}
