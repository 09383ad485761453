//! What a request does, and to what.

use crate::Error;

/// A set of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}", self.names().join("|"))]
pub struct Actions(u8);

const NAMES: [(&str, Actions); 7] = [
    ("Pub", Actions::PUB),
    ("Sub", Actions::SUB),
    ("Create", Actions::CREATE),
    ("Update", Actions::UPDATE),
    ("Delete", Actions::DELETE),
    ("Get", Actions::GET),
    ("List", Actions::LIST),
];

impl Actions {
    /// No action.
    pub const NONE: Actions = Actions(0);
    /// Send messages.
    pub const PUB: Actions = Actions(1);
    /// Consume messages.
    pub const SUB: Actions = Actions(2);
    /// Create a resource.
    pub const CREATE: Actions = Actions(4);
    /// Change a resource.
    pub const UPDATE: Actions = Actions(8);
    /// Delete a resource.
    pub const DELETE: Actions = Actions(16);
    /// Read a resource.
    pub const GET: Actions = Actions(32);
    /// List resources.
    pub const LIST: Actions = Actions(64);
    /// Every action.
    pub const ALL: Actions = Actions(127);

    /// The union.
    #[must_use]
    pub const fn or(self, other: Actions) -> Actions {
        Actions(self.0 | other.0)
    }

    /// Whether the sets have an action in common.
    pub const fn intersects(self, other: Actions) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn parse(names: &[String]) -> Result<Actions, Error> {
        const ALLOWED: &str = "Pub, Sub, Create, Update, Delete, Get, List or All";
        if names.is_empty() {
            return Err(Error(format!("the actions are empty; use {ALLOWED}")));
        }
        names.iter().try_fold(Actions::NONE, |all, name| {
            let mut known = NAMES.into_iter().chain([("All", Actions::ALL)]);
            match known.find(|(it, _)| it.eq_ignore_ascii_case(name.trim())) {
                Some((_, action)) => Ok(all.or(action)),
                None => Err(Error::not_allowed("action", name, ALLOWED)),
            }
        })
    }

    pub(crate) fn names(self) -> Vec<String> {
        if self == Actions::ALL {
            return vec!["All".to_owned()];
        }
        let present = NAMES.iter().filter(|(_, action)| self.intersects(*action));
        present.map(|(name, _)| (*name).to_owned()).collect()
    }
}

/// What a request acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
pub enum Resource<'a> {
    /// A topic.
    #[display("Topic:{_0}")]
    Topic(&'a str),
    /// A consumer group.
    #[display("Group:{_0}")]
    Group(&'a str),
    /// The cluster, which stands for the brokers themselves.
    #[display("Cluster:{_0}")]
    Cluster(&'a str),
}
