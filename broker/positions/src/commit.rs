//! Whether an offset commit counts.

use crate::{Origin, ResetStage};

/// What the leader knows when a consumer's commit arrives. Later commits change these facts, so the
/// [`Sender`] is determined at once, even if the commit has to wait.
#[derive(Debug, Clone, Copy, Default)]
pub struct Arrival {
    /// The offset to commit.
    pub offset: i64,
    /// The consumer group's offset.
    pub committed: Option<i64>,
    /// How far the group has pulled from this leader.
    pub pulled: Option<i64>,
    /// See [`Origin`].
    pub origin: Origin,
    /// Whether the consumer was the last to begin pulling the queue, or is alone in its group.
    pub is_owner: bool,
    /// The offset of an operator's reset, until a consumer pulls below it. Some consumers keep
    /// committing the position that they had before, which must not undo a skip.
    pub floor: i64,
}

/// Whose commit it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A consumer whose offset may be from another history.
    Foreign,
    /// A tool, which sets the offset that it names.
    Tool,
    /// The queue's owner, which has moved back on purpose.
    Owner,
    /// Any other consumer, or the broker in its place.
    Consumer,
}

impl Arrival {
    /// Classifies the consumer.
    pub fn sender(&self) -> Sender {
        let is_beyond = |safe: Option<i64>| self.offset > safe.max(self.committed).unwrap_or(0);
        let is_back = Some(self.offset) < self.committed && self.offset >= self.floor;
        match self.origin {
            Origin::InDoubt { cut } if is_beyond(cut) => Sender::Foreign,
            Origin::Returning if is_beyond(self.pulled) => Sender::Foreign,
            _ if is_back && self.is_owner => Sender::Owner,
            _ => Sender::Consumer,
        }
    }
}

/// The facts for [`commit`].
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    /// See [`Sender`].
    pub sender: Sender,
    /// The offset to commit.
    pub offset: i64,
    /// The consumer group's offset.
    pub committed: Option<i64>,
    /// The offset after the queue's last message.
    pub max: i64,
    /// See [`ResetStage`].
    pub reset: ResetStage,
}

/// The result of [`commit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The group's offset rises to it.
    Advance,
    /// The group's offset falls to it.
    Rewind,
    /// The group is reset to it, which also redirects its running consumers.
    Reset,
    /// The group has come that far already. A queue's former owner commits late like this.
    Late,
    /// It has no effect, because of a fork or a reset.
    Ignore,
    /// The queue does not have the offset. The group would skip the messages that arrive next.
    Reject,
}

/// Decides an offset commit.
pub fn commit(it: &Commit) -> Effect {
    let is_back = Some(it.offset) < it.committed;
    let is_overruled = it.reset.overrules(it.offset);
    match it.sender {
        Sender::Foreign => Effect::Ignore,
        _ if !(0..=it.max).contains(&it.offset) => Effect::Reject,
        Sender::Tool if is_back || is_overruled => Effect::Reset,
        _ if is_overruled => Effect::Ignore,
        Sender::Owner if is_back => Effect::Rewind,
        _ if Some(it.offset) <= it.committed => Effect::Late,
        _ => Effect::Advance,
    }
}
