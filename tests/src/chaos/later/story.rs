//! What clients did with messages that come later than they are sent, and what consumers saw of them.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::clock::Nanos;
use crate::history::{FoundKey, Key};

/// Names one storing of a message. A message that a consumer gives back is stored anew, as failed once more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// The message.
    pub key: Key,
    /// How often it was given back.
    pub tries: i32,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tries {
            0 => write!(f, "{}", self.key),
            tries => write!(f, "{}, given back {tries} times,", self.key),
        }
    }
}

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Done, says the broker.
    Done,
    /// Not done, says the broker.
    Refused(String),
    /// It may or may not be done.
    Unknown(String),
}

/// One request, made once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Not later than the true start.
    pub called: Nanos,
    /// Not earlier than the true end.
    pub answered: Nanos,
    /// How it ended.
    pub answer: Answer,
}

impl Call {
    /// Whether the broker said that it is done.
    pub fn is_done(&self) -> bool {
        self.answer == Answer::Done
    }

    /// Whether the broker said that it is not done.
    pub fn is_refused(&self) -> bool {
        matches!(self.answer, Answer::Refused(_))
    }
}

/// A message that has to wait for its time: sent with a delay, or given back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delayed {
    /// The message.
    pub id: Id,
    /// Where it is to come.
    pub topic: String,
    /// How long after `call` began, at the earliest.
    pub delay: Duration,
    /// The send, or the giving back.
    pub call: Call,
    /// Its recall, if there was one.
    pub recall: Option<Call>,
}

/// A transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Its message.
    pub key: Key,
    /// The send of its half message.
    pub half: Call,
    /// How long after the commit the message is to come, at the earliest.
    pub delay: Duration,
}

/// An attempt to end a transaction, by the producer itself or because the broker asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// The transaction's message.
    pub key: Key,
    /// Commit or rollback.
    pub commits: bool,
    /// The request.
    pub call: Call,
}

/// A message that a consumer got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival {
    /// Topic.
    pub topic: String,
    /// Queue.
    pub queue: i32,
    /// Offset in the queue.
    pub offset: i64,
    /// Offset in the commit log.
    pub physical_offset: i64,
    /// The key, or the text found in its place.
    pub key: FoundKey,
    /// How often it was given back, as the record says.
    pub tries: i32,
    /// Whether the body is the one that was sent.
    pub intact: bool,
    /// When the consumer got it.
    pub seen: Nanos,
}

/// Everything that happened, in no order.
#[derive(Debug, Clone, Default)]
pub struct Story {
    /// Messages that wait for their time.
    pub delayed: Vec<Delayed>,
    /// Transactions.
    pub transactions: Vec<Transaction>,
    /// Attempts to end them.
    pub ends: Vec<End>,
    /// What came to consumers.
    pub arrivals: Vec<Arrival>,
    /// Messages that were trimmed before a consumer reached them.
    pub skipped: usize,
    /// Whether retention is on: the log may be trimmed, and transactions may expire.
    pub trims: bool,
    /// What no consumer may meet.
    pub complaints: Vec<String>,
}

/// A story that several threads write.
#[derive(Debug, Clone, Default)]
pub struct Notes(Arc<Mutex<Story>>);

impl Notes {
    /// To write or read.
    pub fn open(&self) -> MutexGuard<'_, Story> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
