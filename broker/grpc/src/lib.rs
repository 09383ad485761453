//! RocketMQ's gRPC API, translated to the broker's requests.
//!
//! A [`Front`] serves every topic of the cluster. It decides nothing that has to survive it:
//! receipt handles, transaction IDs and recall handles name their broker group, so they work
//! through any front.
//!
//! ```text
//! socket ─▶ transport ─▶ rpc ─▶ cluster ─▶ Member          a broker group in this process
//!                         │        └─────▶ remoting        any other broker group
//!                         └─▶ clients: registration, pushed commands, renewal
//! ```

mod call;
mod caller;
mod clients;
mod cluster;
mod front;
mod handle;
mod limits;
mod member;
mod message;
mod phrases;
mod rpc;
mod status;
mod time;
mod transport;

pub use front::{Front, Options};
pub use handle::RENEWED;
pub use member::{Member, Reply};
pub use transport::Acceptor;

/// The messages of the API, and a client.
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod v2 {
    pub use prost_types::{Duration, Timestamp};

    include!(concat!(env!("OUT_DIR"), "/apache.rocketmq.v2.rs"));
}
