//! Users, policies and ACL files: who may do what. One engine serves RocketMQ's ACL 1.0 and 2.0.
//!
//! ```text
//!  ACL files ─▶ Watcher ─▶ Files ─┐
//!  users of the config file ──────┼─▶ Rules ─▶ User::allows
//!  replicated rows ───────────────┘     └────▶ Rules::plan ─▶ writes for the log
//! ```
//!
//! Only [`Watcher`] and [`read_tools_file`] do I/O, and nothing reads a clock.

mod account;
mod action;
mod address;
mod change;
mod copy;
mod files;
mod plain;
mod policy;
mod report;
mod rows;
mod rules;
#[cfg(test)]
mod tests;
mod user;
mod watcher;
mod yaml;

pub use account::AccountUpdate;
pub use action::{Actions, Resource};
pub use change::Change;
pub use files::{FileVersion, Files};
pub use rows::{Row, Tables, Version};
pub use rules::{Local, Rules};
pub use user::{User, check_credentials};
pub use watcher::{POLL_PERIOD, Watcher, read_tools_file};

/// Most stored users. Also the most stored accounts, and the most accounts in one file.
pub const USERS_MAX: usize = 20_000;
/// Most policy entries of all stored users. Also the most permissions in one file.
pub const ENTRIES_MAX: usize = 100_000;
/// Most bytes in the rows of one user or account. One log entry must be able to delete them all.
pub const USER_BYTES_MAX: usize = 2 << 20;
/// Most bytes in all rows. Also the most bytes in all files.
pub const BYTES_MAX: usize = 16 << 20;

/// Why a file, a row or a change is not acceptable. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// An error with this message.
    pub fn new(text: impl Into<String>) -> Error {
        Error(text.into())
    }

    /// The value of the field `what` is not among the `allowed` ones.
    fn not_allowed(what: &str, value: &str, allowed: &str) -> Error {
        Error(format!("{what} {} is not {allowed}", shown(value)))
    }
}

/// A value for a message. It ends at the first whitespace: with wrong indentation, YAML joins the
/// next line to a value, and that line may hold a secret.
fn shown(value: &str) -> String {
    let word = value.split_whitespace().next().unwrap_or_default();
    let word: String = word.escape_debug().take(80).collect();
    let rest = if word == value.trim() { "" } else { "..." };
    format!("'{word}{rest}'")
}
