//! A client as a handler sees it, whichever protocol it speaks.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftmq_proto::frame::RemotingCommand;
use tokio_util::sync::CancellationToken;

use crate::{ClientError, Connection};

/// One sequence for the whole process: a handler may serve several ports, and key one table by ID.
pub(crate) fn next_id() -> u64 {
    static IDS: AtomicU64 = AtomicU64::new(1);
    IDS.fetch_add(1, Ordering::SeqCst)
}

/// The response to a pushed request.
pub type Pushed<'a> =
    Pin<Box<dyn Future<Output = Result<RemotingCommand, ClientError>> + Send + 'a>>;

/// Translates the server's requests for a client that does not speak remoting.
pub trait Push: Send + Sync + 'static {
    /// As [`Connection::send_oneway`].
    ///
    /// # Errors
    /// The request cannot reach the client.
    fn send_oneway(&self, request: RemotingCommand) -> Result<(), ClientError>;

    /// As [`Connection::request`].
    fn request(&self, request: RemotingCommand, within: Duration) -> Pushed<'_>;
}

/// Identity, push channel and cancellation of a client. Clones share them.
#[derive(Clone)]
pub struct Session(Kind);

#[derive(Clone)]
enum Kind {
    Remoting(Connection),
    Translated(Arc<Translated>),
}

struct Translated {
    id: u64,
    peer: SocketAddr,
    source: SocketAddr,
    push: Box<dyn Push>,
    closed: CancellationToken,
}

impl From<Connection> for Session {
    fn from(connection: Connection) -> Self {
        Self(Kind::Remoting(connection))
    }
}

impl Session {
    /// The session of a client of another protocol. It lasts until [`close`](Self::close).
    pub fn translated(peer: SocketAddr, source: SocketAddr, push: impl Push) -> Self {
        Self(Kind::Translated(Arc::new(Translated {
            id: next_id(),
            peer,
            source,
            push: Box::new(push),
            closed: CancellationToken::new(),
        })))
    }

    /// The connection of a remoting client.
    pub fn connection(&self) -> Option<&Connection> {
        match &self.0 {
            Kind::Remoting(connection) => Some(connection),
            Kind::Translated(_) => None,
        }
    }

    /// Unique in this process, and larger than that of every older session.
    pub fn id(&self) -> u64 {
        match &self.0 {
            Kind::Remoting(connection) => connection.id(),
            Kind::Translated(session) => session.id,
        }
    }

    /// The client's address.
    pub fn peer(&self) -> SocketAddr {
        match &self.0 {
            Kind::Remoting(connection) => connection.peer(),
            Kind::Translated(session) => session.peer,
        }
    }

    /// See [`Connection::source`].
    pub fn source(&self) -> SocketAddr {
        match &self.0 {
            Kind::Remoting(connection) => connection.source(),
            Kind::Translated(session) => session.source,
        }
    }

    /// See [`Connection::is_trusted_proxy`]. False for other protocols.
    pub fn is_trusted_proxy(&self) -> bool {
        self.connection().is_some_and(Connection::is_trusted_proxy)
    }

    /// Whether the session has not ended.
    pub fn is_open(&self) -> bool {
        match &self.0 {
            Kind::Remoting(connection) => connection.is_open(),
            Kind::Translated(session) => !session.closed.is_cancelled(),
        }
    }

    /// Ends the session.
    pub fn close(&self) {
        match &self.0 {
            Kind::Remoting(connection) => connection.close(),
            Kind::Translated(session) => session.closed.cancel(),
        }
    }

    /// Completes when the session has ended.
    pub async fn closed(&self) {
        match &self.0 {
            Kind::Remoting(connection) => connection.closed().await,
            Kind::Translated(session) => session.closed.cancelled().await,
        }
    }

    /// Pushes a request that expects no response.
    ///
    /// # Errors
    /// See [`Connection::send_oneway`].
    pub fn send_oneway(&self, request: RemotingCommand) -> Result<(), ClientError> {
        match &self.0 {
            Kind::Remoting(connection) => connection.send_oneway(request),
            Kind::Translated(session) => session.push.send_oneway(request),
        }
    }

    /// Pushes a request and waits for its response.
    ///
    /// # Errors
    /// See [`Connection::request`].
    pub async fn request(
        &self,
        request: RemotingCommand,
        within: Duration,
    ) -> Result<RemotingCommand, ClientError> {
        match &self.0 {
            Kind::Remoting(connection) => connection.request(request, within).await,
            Kind::Translated(session) => session.push.request(request, within).await,
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Session({}, {})", self.id(), self.peer())
    }
}
