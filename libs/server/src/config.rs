//! What the config engines of broker and nameserver share: the table of keys, and the warnings.
//!
//! Each server stores its own values. They also differ on purpose in what they do with a number
//! that is out of range: a broker clamps it, and a nameserver ignores it.

use std::fmt;

use raftmq_proto::properties_file::{self, Parsed};
use raftmq_remoting::mentions_secret;

/// Replaces a secret wherever settings are shown.
pub const HIDDEN: &str = "******";

/// The broker's and the nameserver's name for one setting. Each is an alias on the other server.
const LOG_FILES: [&str; 2] = ["logKeepFiles", "logFilesMax"];

/// What a server does with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// Takes effect at startup.
    Applied,
    /// A request may also change it. No file, listener or safety property depends on such a key.
    Changeable,
    /// Its feature does not exist yet, which causes a warning.
    Later,
    /// Belongs to something that RaftMQ does in another way, which causes a warning.
    NotApplicable,
    /// Tunes RocketMQ's Java internals, and is accepted silently.
    Silent,
}

/// One row of a [`Table`].
#[derive(Debug, Clone, Copy)]
pub struct Key<K> {
    /// The name as RocketMQ spells it.
    pub name: &'static str,
    /// The type of its value.
    pub kind: K,
    /// The default as text; empty if there is none, or the server has it elsewhere.
    pub default: &'static str,
    /// What is done with it.
    pub usage: Use,
    /// Whether the members of a broker group may differ in it. In other keys they should agree.
    pub is_own: bool,
    /// Whether an invalid value stops the start, because its default could delete messages or
    /// change who is a member, who votes, or who has access.
    pub is_strict: bool,
}

impl<K> Key<K> {
    /// See [`is_own`](Self::is_own).
    #[must_use]
    pub const fn own(mut self) -> Self {
        self.is_own = true;
        self
    }

    /// See [`is_strict`](Self::is_strict).
    #[must_use]
    pub const fn strict(mut self) -> Self {
        self.is_strict = true;
        self
    }

    /// Whether the key takes effect.
    pub fn is_obeyed(&self) -> bool {
        matches!(self.usage, Use::Applied | Use::Changeable)
    }

    /// Whether a request may change the key.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_change(&self) -> Result<(), &'static str> {
        match self.usage {
            Use::Changeable => Ok(()),
            Use::Applied => Err(RESTART),
            Use::Later | Use::NotApplicable | Use::Silent => Err("it has no effect in RaftMQ"),
        }
    }
}

/// How to change a key that is read only at startup.
pub const RESTART: &str = "set it in the config file, and restart the server";

/// One row of a [`Table`].
pub const fn key<K>(name: &'static str, kind: K, default: &'static str, usage: Use) -> Key<K> {
    Key {
        name,
        kind,
        default,
        usage,
        is_own: false,
        is_strict: false,
    }
}

/// The keys that a server knows.
#[derive(Debug)]
pub struct Table<K: 'static> {
    /// All keys.
    pub keys: &'static [Key<K>],
    /// Other spellings, and the name that each stands for.
    pub aliases: &'static [(&'static str, &'static str)],
}

impl<K> Table<K> {
    /// The key of exactly this name.
    pub fn find(&self, name: &str) -> Option<&'static Key<K>> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// The name that `written` stands for, and whether the letter case had to be ignored.
    pub fn resolve<'a>(&self, written: &'a str) -> (&'a str, bool) {
        let names = self.keys.iter().map(|key| (key.name, key.name));
        let mut spellings = names.chain(self.aliases.iter().copied());
        let found = spellings.find(|(spelling, _)| spelling.eq_ignore_ascii_case(written));
        found.map_or((written, false), |(spelling, name)| {
            (name, spelling != written)
        })
    }

    /// A warning if the file has both names for the number of log files, and `written` is the one
    /// to ignore. The server's own name wins, as it did when the other one was unknown.
    pub fn overridden(&self, written: &str, file: &Parsed) -> Option<Warning> {
        let (name, _) = self.resolve(written);
        let is_own = |key: &str| key.eq_ignore_ascii_case(name);
        let has_own = || file.entries.iter().any(|entry| is_own(&entry.key));
        (LOG_FILES.contains(&name) && !is_own(written) && has_own()).then(|| {
            Warning::new(format!("configuration key {written} is ignored, because {name} is set too; remove one of them"))
        })
    }
}

/// A setting that has no effect, or not the one that its author expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// What is wrong.
    pub problem: String,
    /// For an invalid value: what a server that starts does instead. A running one rejects it.
    pub fallback: Option<String>,
}

impl Warning {
    /// A problem that is no reason to reject a change.
    pub fn new(problem: String) -> Warning {
        Warning {
            problem,
            fallback: None,
        }
    }

    /// A value that cannot be used as it is.
    pub fn invalid(problem: String, fallback: &str) -> Warning {
        Warning {
            problem,
            fallback: Some(fallback.to_owned()),
        }
    }

    /// A key that is not in the table.
    pub fn unknown(name: &str) -> Warning {
        Warning::new(format!(
            "configuration key {name} is not known; it has no effect"
        ))
    }

    /// The warning for a flag that is neither `true` nor `false`. As in Java, it is then false.
    pub fn of_flag(name: &str, text: &str) -> Option<Warning> {
        let is_valid = properties_file::boolean(text) || text.eq_ignore_ascii_case("false");
        let problem = || format!("configuration key {name} = '{text}' is not true or false");
        (!is_valid).then(|| Warning::invalid(problem(), "using false"))
    }

    /// The syntax problems of a file. One that may quote a secret names only its line.
    pub fn of_syntax(file: &Parsed) -> impl Iterator<Item = Warning> {
        file.problems.iter().map(|problem| {
            Warning::new(match mentions_secret(&problem.what) {
                true => format!(
                    "configuration line {} is not UTF-8; it is read as ISO-8859-1",
                    problem.line
                ),
                false => format!("configuration {problem}"),
            })
        })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.fallback {
            Some(fallback) => write!(f, "{}; {fallback}", self.problem),
            None => f.write_str(&self.problem),
        }
    }
}

/// Checks the syntax of a request that changes settings.
///
/// # Errors
/// The remark with which to reject it.
pub fn check_request(request: &Parsed) -> Result<(), String> {
    request.problems.first().map_or(Ok(()), |problem| {
        Err(format!("line {} of the request is not UTF-8, or has a \\u that is not followed by four hex digits", problem.line))
    })
}
