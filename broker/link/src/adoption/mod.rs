//! A new broker group takes over the name, the queues and the offsets of a running RocketMQ broker,
//! which is called the source.
//!
//! ```text
//! Waiting ◀─▶ Shadow ─▶ Relaying ─── the cut ──▶ Draining ─▶ Finished
//!    ▲                     ↕
//!    └──────────────── Returning
//! ```
//!
//! Invariants:
//!
//! 1. Before the cut only the source assigns offsets, and each copy has the offset of its original.
//! 2. At the cut the group has every message that was acknowledged or delivered through it.
//! 3. After the cut, whatever appears in a queue of the source is appended to the same queue here.
//! 4. Only an operator discards copies, or passes an [`Issue`].

pub mod check;
pub mod content;
mod drain;
pub mod export;
mod queue;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::message::name;
use raftmq_proto::properties_file;
use serde::{Deserialize, Serialize};

pub use drain::{Pending, REVIVE_GROUP, Timers};
pub use queue::{Bounds, Copying, Progress, difference, pull_request};

/// Field of `RAFT_ADOPTION_STATUS` that asks for the [`Status::cuts`] of a topic.
pub const TOPIC_FIELD: &str = "topic";
/// The setting that makes RocketMQ reject all sends. It ignores `brokerPermission` for most topics.
pub const SEAL_KEY: &str = "startAcceptSendRequestTimeStamp";
/// The first day of the year 3000.
pub const SEAL_VALUE: &str = "32503680000000";
/// The name under which the group is a producer at the source.
pub const CLIENT_ID: &str = "raftmq-adoption";
/// As an abandoned item: the whole source, if it does not respond.
pub const SOURCE: &str = "source";
/// As an abandoned item: the clients that are still connected only to the source.
pub const CLIENTS: &str = "clients";
/// Most issues in a status, and most abandoned topics.
pub const ITEMS_MAX: usize = 1000;
/// RocketMQ 4.9.4 as a response's `version`.
pub const VERSION_4_9_4: i32 = 401;
/// See [`Row::mib_per_second`].
pub const DEFAULT_MIB_PER_SECOND: u32 = 100;

const SOURCES_MAX: usize = 16;
const NOTES_MAX: usize = 32;
const NAME_MAX: usize = 300;
const NAMED_ITEMS: [&str; 6] = ["Topic", "Group", "Setting", "User", "Broker", "Nameserver"];
const PLAIN_ITEMS: [&str; 8] = [
    "expired",
    "skipped",
    "delayed",
    "timers",
    "transactions",
    "pops",
    CLIENTS,
    SOURCE,
];

/// A broker's settings or statistics, by name.
pub type Settings = BTreeMap<String, String>;

/// See the module's description.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// The group is in no route, and copies nothing.
    #[default]
    Waiting,
    /// It copies the source, and is in no route.
    Shadow,
    /// It gives the routes back to the source.
    Returning,
    /// It has the routes, and passes its clients' requests to the source.
    Relaying,
    /// It serves the clients, and collects the source's pending messages as they become due.
    Draining,
    /// It no longer contacts the source.
    Finished,
}

impl Stage {
    /// Whether the source owns the queues.
    pub fn is_before_cut(self) -> bool {
        self < Stage::Draining
    }

    /// Whether the group registers at the nameservers.
    pub fn is_routed(self) -> bool {
        self > Stage::Shadow
    }

    /// Whether the group copies messages.
    pub fn copies(self) -> bool {
        !matches!(self, Stage::Waiting | Stage::Finished)
    }

    fn leads_to(self, next: Stage) -> bool {
        use Stage::{Draining, Finished, Relaying, Returning, Shadow, Waiting};
        matches!(
            (self, next),
            (Waiting, Shadow)
                | (Shadow | Returning, Waiting | Relaying)
                | (Relaying, Returning | Draining)
                | (Draining, Finished)
        )
    }
}

impl std::fmt::Display for Stage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// The replicated state of an adoption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Row {
    /// Its stage.
    pub stage: Stage,
    /// The addresses of the source's master and replicas.
    pub sources: BTreeSet<String>,
    /// The last known master.
    pub master: Option<String>,
    /// The group's history in which an operator has last run the command.
    pub history: String,
    /// The limit for copying, if it is not the default.
    pub mib_per_second: Option<u32>,
    /// The topics that are not copied.
    pub abandoned_topics: BTreeSet<String>,
    /// Whether clients may have a route to the group.
    pub was_routed: bool,
    /// The time of the cut by the source's clock; 0 if it is unknown.
    pub cut_ms: i64,
    /// For how long the cut held requests, up to its proposal.
    pub paused_ms: u64,
    /// The latest events in which messages may have been lost or repeated.
    pub notes: Vec<String>,
}

/// Body of `RAFT_ADOPT` (41039). The response is a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Change {
    /// The next stage. The adoption keeps its stage while something is in the way.
    pub stage: Option<Stage>,
    /// Replaces [`Row::sources`], unless it is empty.
    pub sources: BTreeSet<String>,
    /// Replaces [`Row::mib_per_second`].
    pub mib_per_second: Option<u32>,
    /// For how long the cut may hold requests, if that is not the default.
    pub pause_ms: Option<u16>,
    /// The [items](Issue::item) that the operator gives up. Only topics are remembered.
    pub abandoned: BTreeSet<String>,
    /// Whether to copy the topics again that no longer match the source.
    pub recopy: bool,
}

/// Something that the next stage would lose or change.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Issue {
    /// The word for `--abandon`; empty if it cannot be abandoned.
    pub item: String,
    /// The cause and the remedy.
    pub text: String,
}

/// The response to `RAFT_ADOPTION_STATUS` (41038).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The name of both sides.
    pub broker_name: String,
    /// The replicated state.
    #[serde(flatten)]
    pub row: Row,
    /// Messages that were copied.
    pub copied: u64,
    /// Messages that were left after the last round of copying; `None` if that is unknown.
    pub lag: Option<u64>,
    /// Sends that the source acknowledged after the cut. They are copied, but out of order.
    pub strays: u64,
    /// What needs an operator.
    pub issues: Vec<Issue>,
    /// What the requested stage waits for, apart from the issues.
    pub awaited: Vec<Issue>,
    /// Whether the requested change has no outcome yet. Repeating the request waits for it.
    pub is_changing: bool,
    /// By queue of the requested topic, the offset up to which both sides are equal.
    pub cuts: Vec<(i32, u64)>,
}

impl Issue {
    /// See the fields.
    pub fn new(item: impl Into<String>, text: impl Into<String>) -> Issue {
        Issue {
            item: item.into(),
            text: text.into(),
        }
    }

    /// An issue of one topic.
    pub fn of_topic(topic: &str, text: &str) -> Issue {
        Issue::new(format!("Topic:{topic}"), format!("topic {topic}: {text}"))
    }
}

impl std::fmt::Display for Issue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.item.is_empty() {
            true => f.write_str(&self.text),
            false => write!(f, "{} [{}]", self.text, self.item),
        }
    }
}

impl Change {
    /// Checks the values by themselves.
    ///
    /// # Errors
    /// Names the value, and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        let is_item = |item: &str| match item.split_once(':') {
            Some((kind, it)) => NAMED_ITEMS.contains(&kind) && (1..NAME_MAX).contains(&it.len()),
            None => PLAIN_ITEMS.contains(&item),
        };
        if let Some(item) = self.abandoned.iter().find(|it| !is_item(it)) {
            let (named, plain) = (NAMED_ITEMS.join(":NAME, "), PLAIN_ITEMS.join(", "));
            return Err(format!(
                "'{item:.80}' cannot be abandoned: use {named}:NAME, {plain}"
            ));
        }
        let is_address = |address: &str| {
            let (host, port) = address.rsplit_once(':').unwrap_or_default();
            (1..NAME_MAX).contains(&host.len()) && port.parse::<u16>().is_ok()
        };
        if let Some(address) = self.sources.iter().find(|it| !is_address(it)) {
            return Err(format!(
                "'{address:.80}' is no address of a broker: use HOST:PORT"
            ));
        }
        match (self.sources.len(), self.mib_per_second) {
            (count, _) if count > SOURCES_MAX => Err(format!(
                "the source has {count} brokers, the limit is {SOURCES_MAX}"
            )),
            (_, Some(0)) => Err("a rate of 0 MiB/s is not allowed: use 1 or more".to_owned()),
            _ => Ok(()),
        }
    }
}

impl Row {
    /// The row with a change's settings, but still in its stage.
    ///
    /// # Errors
    /// The change is invalid, or its stage does not follow this one.
    pub fn with(&self, change: &Change) -> Result<Row, String> {
        change.check()?;
        let (mut row, stage) = (self.clone(), self.stage);
        let next = change.stage.unwrap_or(stage);
        if next != stage && !stage.leads_to(next) {
            return Err(format!(
                "the adoption cannot go from stage {stage} to stage {next}"
            ));
        }
        if !change.sources.is_empty() {
            row.sources.clone_from(&change.sources);
        }
        row.mib_per_second = change.mib_per_second.or(row.mib_per_second);
        let topics = change
            .abandoned
            .iter()
            .filter_map(|it| it.strip_prefix("Topic:"));
        row.abandoned_topics.extend(topics.map(str::to_owned));
        if row.abandoned_topics.len() > ITEMS_MAX {
            return Err(format!("at most {ITEMS_MAX} topics can be abandoned"));
        }
        if row.sources.is_empty() && next.copies() {
            return Err("the addresses of the source are missing".to_owned());
        }
        Ok(row)
    }

    /// Enters a stage.
    pub fn enter(&mut self, stage: Stage) {
        assert!(self.stage.leads_to(stage), "stages are not skipped");
        self.stage = stage;
        self.was_routed |= stage.is_routed();
        if stage == Stage::Waiting {
            self.abandoned_topics.clear();
        }
    }

    /// Adds a note, and forgets the oldest ones.
    pub fn note(&mut self, text: &str) {
        self.notes.push(format!("{text:.600}"));
        self.notes
            .drain(..self.notes.len().saturating_sub(NOTES_MAX));
    }
}

/// Whether a topic has messages of applications, and not a broker's own state.
pub fn is_carried(topic: &str, cluster: &str, broker: &str) -> bool {
    let is_internal = name::is_system_topic(topic)
        || topic.starts_with("RMQ_SYS_ROCKSDB_")
        || [cluster, broker, &name::reply_topic(cluster)].contains(&topic);
    !is_internal || [name::TRACE_TOPIC, name::TRANS_CHECK_MAX_TIME_TOPIC].contains(&topic)
}

/// Reads the response to `GET_BROKER_CONFIG`.
pub fn settings_of(body: &[u8]) -> Settings {
    let entries = properties_file::parse(body).entries.into_iter();
    entries.map(|it| (it.key, it.value)).collect()
}

/// A setting's value; empty if it is absent.
pub fn setting<'a>(settings: &'a Settings, key: &str) -> &'a str {
    settings.get(key).map_or("", |it| it.trim())
}

/// Whether a broker with these settings is the master of the source.
///
/// # Errors
/// It does not belong to the source.
pub fn is_master(settings: &Settings, broker: &str) -> Result<bool, String> {
    match setting(settings, "brokerName") {
        _ if settings.contains_key("raftJoin") => Err("it is a member of RaftMQ".to_owned()),
        name if name != broker => Err(format!("its brokerName is '{name:.128}', not {broker}")),
        _ => Ok(setting(settings, "brokerId") == "0" && setting(settings, "brokerRole") != "SLAVE"),
    }
}
