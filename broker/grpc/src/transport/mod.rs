//! gRPC over HTTP/2: sockets, TLS, and the framing of messages.

mod accept;
mod authority;
mod connection;
mod decode;
mod request;
mod response;

pub use accept::Acceptor;
pub(crate) use connection::{Connection, DRAIN_WITHIN};
pub(crate) use decode::Encoded;
pub(crate) use request::{RequestStream, field_lengths};
pub(crate) use response::{Chunk, Frames, Part, ResponseBody};
