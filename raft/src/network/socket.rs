//! Chooses between TCP and the connections of a simulation.

use std::io;
use std::net::SocketAddr;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::either::Either;
use tonic::transport::Uri;

use super::tcp;
use crate::sim;

pub(crate) type Socket = Either<TcpStream, sim::Connection>;
/// The connections that others make.
pub(crate) type Listener = BoxStream<'static, io::Result<Socket>>;

/// Opens the port at which members reach this one. Also returns the address that it has got.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<(Listener, SocketAddr)> {
    if let Some(world) = sim::world() {
        let mut port = world.listen(address)?;
        let accepted = stream::poll_fn(move |context| port.poll_recv(context));
        return Ok((accepted.map(Either::Right).map(Ok).boxed(), address));
    }
    let port = tcp::listen(address).await?;
    let address = port.local_addr()?;
    Ok((tcp::incoming(port).map_ok(Either::Left).boxed(), address))
}

pub(super) async fn connect(address: Uri) -> io::Result<Socket> {
    let Some(world) = sim::world() else {
        return tcp::connect(address).await.map(Either::Left);
    };
    let authority = address.authority().map_or("", |it| it.as_str());
    let connecting = world.connect(authority.parse().map_err(io::Error::other)?);
    let connected = timeout(tcp::CONNECT_TIMEOUT, connecting).await?;
    connected.map(Either::Right)
}

pub(super) fn peer_addr(socket: &Socket) -> io::Result<SocketAddr> {
    match socket {
        Either::Left(tcp) => tcp.peer_addr(),
        Either::Right(simulated) => Ok(simulated.peer_addr()),
    }
}
