//! What a simulation replaces: a member's sockets, its threads, and the time that its disk takes.
//!
//! Everything else is the code that is deployed. Only builds with debug assertions can have a
//! [`World`]. In all others [`world`] is a constant, so the compiler removes what depends on it.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_proto::frame::RemotingCommand;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::{Done, Group, Step};

/// The simulated surroundings of the member whose task is running.
pub trait World: Send + Sync {
    /// Opens a port, at which the connections of other members arrive.
    fn listen(&self, address: SocketAddr) -> io::Result<mpsc::UnboundedReceiver<Connection>>;
    /// Connects to the port of another member.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>>;
    /// Responds to a request to another cluster.
    fn invoke(&self, request: &RemotingCommand) -> BoxFuture<'static, RemotingCommand>;
    /// Takes a step on its way to [`submit`]. It may delay the step, as a busy machine would.
    fn intercept(&self, group: &Group, step: Step, done: Done);
    /// The bytes after which a service begins another step.
    fn step_bytes(&self) -> usize;
    /// How long a piece of work that waits for the disk is going to take.
    fn disk_latency(&self) -> Duration;
    /// Counts an event, to show that seeds reach it.
    fn count(&self, event: &'static str);
    /// Whether a safeguard is disabled, to show that the simulation detects its absence.
    fn skips(&self, safeguard: Safeguard) -> bool;
}

/// A protection that a simulation can disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A member without its vote learns the current term.
    TermRecovery,
    /// A member whose last entries were corrupt does not vote.
    LostTail,
    /// A member believes others that it had more entries.
    Witnesses,
    /// Members of different generations reject each other.
    Generations,
    /// A leader responds only after the rows on which the response depends are applied.
    RowsBeforeResponses,
    /// A new leader loads the unacknowledged messages of POP consumers.
    OpenMessages,
    /// A consumer group that is known to consume a topic starts at the beginning of a new queue.
    KnownStarts,
    /// A pull at an offset that may be from another history is redirected.
    ForeignPulls,
    /// A commit of such an offset has no effect.
    ForeignCommits,
    /// The leader records that a consumer's offset is of this history.
    Visits,
}

/// One end of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send {
    /// The other end.
    fn peer_addr(&self) -> SocketAddr;
}

/// See [`Duplex`].
pub type Connection = Pin<Box<dyn Duplex>>;

static WORLD: OnceLock<Box<dyn World>> = OnceLock::new();

/// Sets the world of this process. The first one counts.
///
/// # Panics
/// In a build without debug assertions, whose members would use real sockets.
pub fn install(simulated: impl World + 'static) {
    WORLD.get_or_init(|| Box::new(simulated));
    world().expect("a simulation needs debug assertions: use the profile dev or checked");
}

/// `None` outside of a simulation.
#[inline]
pub fn world() -> Option<&'static dyn World> {
    match cfg!(debug_assertions) {
        true => WORLD.get().map(Box::as_ref),
        false => None,
    }
}

/// See [`World::skips`].
#[inline]
pub fn skips(safeguard: Safeguard) -> bool {
    world().is_some_and(|world| world.skips(safeguard))
}

/// A service's limit for one step. It is lower in a simulation, which has small segments.
#[inline]
pub fn step_bytes(deployed: usize) -> usize {
    world().map_or(deployed, World::step_bytes)
}

/// See [`World::count`].
#[inline]
pub(crate) fn count(event: &'static str) {
    world().inspect(|world| world.count(event));
}

/// The load from which work is handed to other threads. A simulation has far less load.
#[inline]
pub(crate) fn threshold(deployed: usize, simulated: usize) -> usize {
    world().map_or(deployed, |_| simulated)
}

/// Continues with a step that [`World::intercept`] has taken.
pub fn submit(group: &Group, step: Step, done: Done) {
    group.admit(step.into(), done);
}
