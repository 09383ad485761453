//! TLS for all ports: settings, certificates that reload, and bounded handshakes.
//!
//! | link | settings | type |
//! |---|---|---|
//! | ports for clients | `tls.server.*` | [`Acceptor`] |
//! | the gRPC port | those, and `grpcTls*` | [`Acceptor`] |
//! | connections to brokers and nameservers | `tls.client.*` | [`Connector`] |
//! | the Raft port, in both directions | `raftTls*` | [`MemberTls`] |
//!
//! Each of them polls its files on a thread of its own, so a handshake never waits for a disk. A
//! reload affects new connections only. Sessions are never resumed: each connection is verified.

mod client;
mod encrypted;
mod failure;
pub mod generate;
mod handshakes;
mod java;
mod members;
mod pem;
mod reload;
mod server;
mod settings;
mod stream;
mod suites;
#[cfg(test)]
mod tests;
mod verify;

pub use client::{ClientSettings, Connector};
pub use handshakes::Handshakes;
pub use java::java_properties;
pub use members::{MemberFiles, MemberMode, MemberTls};
pub use server::{Acceptor, Mode, PlainConnection};
pub use settings::Settings;
pub use stream::{Stream, is_handshake};

/// A setting or a file that cannot be used. The text is one line, and holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    setting: Option<&'static str>,
    text: String,
}

impl Error {
    fn new(text: impl std::fmt::Display) -> Self {
        Self {
            setting: None,
            text: text.to_string(),
        }
    }

    fn of(setting: &'static str, text: impl std::fmt::Display) -> Self {
        Self {
            setting: Some(setting),
            text: format!("{setting} {text}"),
        }
    }

    /// The setting to correct, if there is one.
    pub fn setting(&self) -> Option<&'static str> {
        self.setting
    }
}
