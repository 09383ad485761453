//! Remoting over TCP: a server and a client for RocketMQ's request frames.
//!
//! The crate knows frames, connections and which request an answer belongs to. What a request means is
//! the [`Handler`]'s business. RocketMQ: `NettyRemotingServer`, `NettyRemotingClient`.
//!
//! ```text
//!  socket ─▶ reader task ─▶ frames ─▶ Handler::handle(request, responder)     a request of the peer
//!                                └──▶ in-flight table ─▶ Connection::request  an answer to a request of ours
//!  socket ◀─ writer task ◀─ write queue ◀─ Responder::reply | Connection::{request, send_oneway}
//! ```
//!
//! Two tasks per connection and none per request. The reader takes as many frames as a read brought; the writer takes
//! as many commands as are queued and puts them into one vectored write. Large bodies are never
//! copied, except by TLS. Both tasks can move to an [`EventLoop`].
//!
//! Everything a peer can make grow has a bound: the frame, the number and bytes of requests being worked on (the reader
//! pauses), held requests, unsent answers (the connection is closed), silence (idle close) and the number of
//! connections, which leave file descriptors to the store. All server connections of a process
//! also share one memory [`Budget`].

mod audit;
mod budget;
mod client;
mod connection;
#[cfg(unix)]
mod descriptors;
mod error;
mod frames;
mod greeting;
pub mod hedge;
mod input;
mod log_limit;
mod pace;
mod pending;
mod placement;
mod pool;
mod preface;
mod proxies;
mod responder;
mod server;
mod session;
mod transport;
mod write_queue;

pub use audit::{audit, mentions_secret};
pub use budget::Budget;
pub use client::{Client, ClientOptions};
pub use connection::Connection;
#[cfg(unix)]
pub use descriptors::raise_limit;
pub use error::ClientError;
pub use greeting::{Greeted, Protocol, Remote, greet};
pub use log_limit::LogLimit;
pub use placement::EventLoop;
pub use proxies::{BadProxy, Proxies};
pub use responder::Responder;
pub use server::{Server, ServerOptions, StopNotice, listen};
pub use session::{Push, Pushed, Session};
pub use write_queue::weight;

use raftmq_proto::frame::RemotingCommand;

/// Takes the requests of peers, on a server or on the client side of a connection.
pub trait Handler: Send + Sync + 'static {
    /// Handles one request.
    ///
    /// Called on the connection's read task, in the order of arrival: it must not block. Longer work is spawned, or
    /// completed later through the responder, which may be sent to any thread.
    fn handle(&self, request: RemotingCommand, responder: Responder);

    /// The loop that completes this request, if handling it is quick and never blocks. Connections
    /// that send nothing else may run there.
    fn event_loop(&self, request: &RemotingCommand) -> Option<&EventLoop> {
        let _ = request;
        None
    }

    /// A connection is open and its peer address known. Called before its first request.
    fn opened(&self, connection: &Connection) {
        let _ = connection;
    }

    /// A connection that was reported as opened is gone. Called once, after its last request.
    fn closed(&self, connection: &Connection) {
        let _ = connection;
    }
}
