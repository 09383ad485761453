//! Where a consumer group starts in a queue.

/// Where a consumer wants to start if its group has no offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// Nowhere: it only asks for the committed offset.
    Committed,
    /// It does not say, as with pulling consumers. They apply `consumeFromWhere` themselves.
    Unstated,
    /// At the first message, as a POP request may state.
    First,
    /// At the last message, which is the default of POP.
    Last,
}

/// The facts for [`start`].
#[derive(Debug, Clone, Copy)]
pub struct Start {
    /// See [`Wish`].
    pub wish: Wish,
    /// The consumer group's offset.
    pub committed: Option<i64>,
    /// The group consumed the topic before, so it is not new however long it was offline.
    pub is_known: bool,
    /// The queue has never had a message, or its first message is still there and recent.
    pub is_young: bool,
    /// The offset of the queue's first message.
    pub min: i64,
    /// The offset after its last message.
    pub max: i64,
}

/// The result of [`start`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// At the group's offset.
    Committed(i64),
    /// At this offset, which has to be committed before the consumer learns it.
    Known(i64),
    /// A new group starts at this offset.
    New(i64),
    /// The client applies its own setting.
    ClientChooses,
}

/// Decides where a consumer starts.
pub fn start(it: &Start) -> Begin {
    match (it.committed, it.wish) {
        (Some(offset), _) => Begin::Committed(offset),
        (None, Wish::Committed) => Begin::ClientChooses,
        (None, Wish::First) => Begin::New(it.min),
        _ if it.is_known => Begin::Known(it.min),
        // The last two rules are RocketMQ's.
        _ if it.is_young => Begin::New(it.min),
        (None, Wish::Last) => Begin::New(it.min.max(it.max - 1)),
        (None, Wish::Unstated) => Begin::ClientChooses,
    }
}
