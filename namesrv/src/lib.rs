//! The nameserver: brokers tell it where they are and which topics they have, clients ask it for routes.
//!
//! It keeps everything in memory except the key-value configuration. Nameservers do not know of each other: every broker
//! tells every nameserver everything, and a client uses one at a time.
//!
//! ```text
//!  connection ─▶ Processor (the only match on request code) ─▶ RouteTable   pure: takes the time, decides
//!                                                          ├─▶ KvConfig     a file, written whole
//!                                                          └─▶ Config       keys of the conf file
//!  scan task  ─▶ RouteTable::expire
//!  KnownGroups: saves the name of each group that registers in the KvConfig
//!  Security: checks each request first, and follows the ACL file
//! ```

pub mod config;
mod known_groups;
pub mod kv_config;
mod metrics;
pub mod process;
mod processor;
pub mod route_table;
mod security;
mod server;

pub use config::Config;
pub use server::{NameServer, StartError};
