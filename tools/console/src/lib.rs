//! The web console: static pages, and the JSON API that they use.
//!
//! It is a client of the cluster, and has no rights of its own: each request is signed as the user
//! who has logged in, so permissions and audit lines are the brokers'.
//!
//! ```text
//! process → server → api → sessions → monitor → brokers → http
//! ```

mod api;
mod assets;
mod brokers;
mod http;
mod monitor;
mod origin;
pub mod process;
mod remembered;
mod server;
mod sessions;

use std::sync::Arc;

use raftmq_client::Security;

pub use server::serve;

/// Kills the process of the member with this ID, and has it restarted later. It may block.
pub type KillMember = Arc<dyn Fn(u64) -> anyhow::Result<()> + Send + Sync>;

/// The settings of a console.
#[derive(Clone, Default)]
pub struct Options {
    /// Nameserver addresses, separated by semicolons.
    pub name_servers: String,
    /// TLS for connections to the cluster, without credentials.
    pub security: Security,
    /// Rejects every change, whoever has logged in.
    pub read_only: bool,
    /// Host names by which browsers may reach the console, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    /// Only for a local try cluster, and only on a loopback address.
    pub kill_member: Option<KillMember>,
}
