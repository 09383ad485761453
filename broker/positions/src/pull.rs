//! Whether a pull is served or redirected.

use crate::Origin;

/// Who pulls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Caller {
    /// A consumer that shares the queues with the others of its group.
    Clustering,
    /// A consumer that reads all queues, and stores its offsets itself.
    Broadcasting,
    /// A client whose consumer group has sent no heartbeat.
    #[default]
    Unannounced,
    /// A topic link, which compares the source's messages with its copies.
    Link,
    /// A system group. Tools name their offsets on purpose.
    System,
}

/// The member that has the pull.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Member {
    /// The leader.
    #[default]
    Leader,
    /// A follower that can leave the pull to the leader.
    Follower,
    /// A follower that has to respond itself. Its queues may lag behind the leader's.
    Alone,
}

/// What reading a queue has shown.
#[derive(Debug, Clone, Copy)]
pub struct Queue {
    /// The offset of its first message.
    pub min: i64,
    /// The offset after its last message.
    pub max: i64,
    /// Where a resize holds the consumer group, to keep each key's order.
    pub gate: Option<i64>,
}

/// The facts for [`pull`]. It is called before the queue is read, and again with `queue`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pull {
    /// See [`Caller`].
    pub caller: Caller,
    /// See [`Member`].
    pub member: Member,
    /// The requested offset.
    pub offset: i64,
    /// Whether it is a long poll, as running consumers send them.
    pub waits: bool,
    /// Whether the connection has sent a heartbeat with a client ID.
    pub has_id: bool,
    /// The consumer group's offset.
    pub committed: Option<i64>,
    /// An open reset that the consumer has [yet to follow](crate::Reset::pulled_from).
    pub reset: Option<(i64, Reason)>,
    /// See [`Origin`].
    pub origin: Origin,
    /// Whether the connection has just looked this offset up, and so has chosen it here.
    pub looked_up: bool,
    /// The queue's offset at the first fork that the consumer has not come back from. It counts
    /// only without a [`group_offset`](Self::group_offset).
    pub at_fork: Option<i64>,
    /// See [`Queue`].
    pub queue: Option<Queue>,
}

/// Why a consumer is redirected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// An operator has reset its group.
    Reset,
    /// Its offset is from a deleted topic of that name.
    TopicDeleted,
    /// Its offset may be from another history.
    Fork,
    /// The messages at its offset were removed.
    BelowMin,
    /// The queue does not have its offset yet.
    BeyondEnd,
}

impl Reason {
    /// The label of each reason in metrics and log messages, in the order of the variants.
    pub const NAMES: [&str; 5] = ["reset", "topic_deleted", "fork", "below_min", "beyond_end"];
}

/// The result of [`pull`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The pull gets what is at its offset.
    Serve,
    /// The same, but only the messages below this offset.
    ServeUntil(i64),
    /// The consumer drops what it has buffered, and resumes at this offset.
    Move(i64, Reason),
    /// It pulls at this offset next, and keeps the rest. After a [`Move`](Self::Move), a consumer
    /// with its own offsets would lose its buffered messages, or read its old offset again.
    Continue(i64, Reason),
    /// The leader has to decide.
    AskLeader,
    /// The pull is rejected for now, with this remark.
    Retry(&'static str),
}

const RESET_NEEDS_LEADER: &str =
    "after a reset or the topic's deletion, only the leader can check this offset; try again";
const NO_HEARTBEAT: &str = "after a takeover or a restore, a broadcasting consumer is served once \
    its heartbeat has arrived; try again";
const NO_LEADER: &str =
    "after a takeover or a restore, only the leader can check this offset; try again";

impl Pull {
    /// The committed offset, if it tells how far this consumer has come.
    pub fn group_offset(&self) -> Option<i64> {
        (self.committed).filter(|_| self.caller != Caller::Broadcasting)
    }

    /// The last offset that is safe in every history, if the pull is beyond it.
    fn safe_offset(&self) -> Option<i64> {
        let Origin::InDoubt { cut } = self.origin else {
            return None;
        };
        // The group's offset, even if the fork is later: the retries of what the consumer has sent
        // back since then may be in the other history only.
        let safe = self.group_offset().or(self.at_fork)?;
        (self.offset > safe && Some(self.offset) > cut && !self.looked_up).then_some(safe)
    }
}

/// Decides a pull.
pub fn pull(it: &Pull) -> Verdict {
    use Caller::{Broadcasting, Clustering, Link, System, Unannounced};
    let is_consumer = !matches!(it.caller, Link | System);
    let safe = it.safe_offset().filter(|_| is_consumer);
    match (it.reset, safe, it.queue) {
        // Resets.
        (Some(_), ..) if it.member == Member::Follower => Verdict::AskLeader,
        (Some((offset, reason)), ..) if it.member == Member::Leader => {
            Verdict::Move(offset, reason)
        }
        (Some(_), ..) => Verdict::Retry(RESET_NEEDS_LEADER),
        // Forks.
        _ if is_consumer && it.origin != Origin::Here && it.member == Member::Follower => {
            Verdict::AskLeader
        }
        // It may only have reconnected, and would then repeat everything since the fork.
        (_, Some(_), _) if it.caller == Broadcasting && !it.has_id => Verdict::Retry(NO_HEARTBEAT),
        (_, Some(_), _) if it.member != Member::Leader => Verdict::Retry(NO_LEADER),
        (_, Some(safe), _) if it.group_offset().is_some() => Verdict::Move(safe, Reason::Fork),
        (_, Some(safe), _) => Verdict::Continue(safe, Reason::Fork),
        // The bounds of the queue.
        (.., Some(queue)) if it.offset < queue.min => Verdict::Move(queue.min, Reason::BelowMin),
        (.., Some(queue)) if it.offset > queue.max && it.member == Member::Leader => {
            // A running consumer has that offset from a history that this log does not know, such
            // as the one before a reinstallation. So it has not read beyond its group's offset. A
            // single pull at a chosen offset is sent to the end, as in RocketMQ.
            let offset = match it.waits && matches!(it.caller, Clustering | Broadcasting) {
                true => it.group_offset().unwrap_or(0),
                false => queue.max,
            };
            Verdict::Move(offset.max(queue.min).min(queue.max), Reason::BeyondEnd)
        }
        // Resizes. Consumers that commit no offsets would never be released.
        (.., Some(queue)) if matches!(it.caller, Clustering | Unannounced) => {
            queue.gate.map_or(Verdict::Serve, Verdict::ServeUntil)
        }
        _ => Verdict::Serve,
    }
}
