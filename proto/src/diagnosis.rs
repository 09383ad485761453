//! The JSON in which a leader diagnoses consumer groups and messages. Tools supply the wording.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// Field of `CONSUMER_SEND_MSG_BACK`: do nothing if the dead letter was resent before. The
/// response then has a body.
pub const ONCE_FIELD: &str = "raftmqOnce";
/// Field that a member adds to a renewal or an offset commit: the ID of its client.
pub const HOLDER_FIELD: &str = "raftmqConsumer";
/// Clients choose some of the values. Longer ones are truncated to this many characters.
const VALUE_CHARS_MAX: usize = 400;

/// The response to each of the three requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The causes of trouble in consumer groups.
    pub findings: Vec<Verdict>,
    /// The diagnosed consumer groups that have a connected consumer.
    pub connected: BTreeSet<String>,
    /// The messages that have the key.
    pub messages: Vec<Message>,
    /// What the leader could not check, and why.
    pub unchecked: BTreeSet<String>,
}

/// A statement about a consumer group or a message. `docs/doctor.md` lists them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Verdict {
    /// Its identifier.
    pub id: String,
    /// The evidence, by name.
    pub values: BTreeMap<String, String>,
    /// Otherwise it is advice, or the state of a message.
    pub is_problem: bool,
}

impl Verdict {
    /// One that is not a problem.
    pub fn new(id: &str, values: &[(&str, &dyn Display)]) -> Verdict {
        let named = Verdict {
            id: id.to_owned(),
            ..Verdict::default()
        };
        values
            .iter()
            .fold(named, |it, more| it.with(more.0, more.1))
    }

    /// Adds a value.
    #[must_use]
    pub fn with(mut self, name: &str, value: &dyn Display) -> Verdict {
        let text = value.to_string().chars().take(VALUE_CHARS_MAX).collect();
        self.values.insert(name.to_owned(), text);
        self
    }

    /// A value, or the empty string.
    pub fn value(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }
}

/// What has happened to one message.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Message {
    /// The ID that its producer gave it, or else its offset message ID.
    pub msg_id: String,
    /// Queue ID, queue offset and physical offset, if it is in its topic.
    pub place: Option<(i32, u64, u64)>,
    /// One for each consumer group, or one for all while the message is in no queue.
    pub states: Vec<Verdict>,
    /// The time in ms, the kind of event, and the consumer group if it concerns only one.
    pub events: Vec<(i64, String, Option<String>)>,
}

/// A value as one word of a POSIX shell, for a command that a user may copy.
pub fn shell_word(value: &str) -> String {
    match value
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c))
    {
        true => value.to_owned(),
        false => format!("'{}'", value.replace('\'', "'\\''")),
    }
}
