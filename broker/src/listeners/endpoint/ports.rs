//! The ports that follow leadership together.

use std::io;
use std::net::{SocketAddr, TcpListener};

use raftmq_grpc::Acceptor;
use raftmq_remoting::Server;

use crate::listeners::grpc::EndpointPort;
use crate::listeners::ports::ClientPorts;
use crate::listeners::start_error::StartError;

/// Each kind has an endpoint of its own, so that members can differ in `leaderEndpointGrpcPort`
/// during an upgrade and still share the remoting sockets.
pub(crate) enum Ports {
    Remoting(Box<ClientPorts>),
    Grpc(EndpointPort),
}

/// What accepts connections on the ports.
pub(super) struct Serving {
    pub(super) servers: Vec<Server>,
    /// gRPC connections outlast a leadership, because some SDKs take minutes to reopen their
    /// Telemetry stream. The front forwards for them.
    _acceptor: Option<Acceptor>,
}

impl Ports {
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Remoting(ports) => ports.addresses().into(),
            Self::Grpc(port) => vec![port.address],
        }
    }

    pub(super) fn bind(&self) -> Result<Vec<TcpListener>, StartError> {
        Ok(match self {
            Self::Remoting(ports) => ports.bind()?.into(),
            Self::Grpc(port) => vec![port.bind()?],
        })
    }

    /// Serves duplicates of the sockets, one for each of the [`addresses`](Self::addresses).
    pub(super) fn serve(&self, sockets: &[TcpListener]) -> Result<Serving, StartError> {
        let socket = |nth: usize| match sockets.get(nth) {
            Some(socket) => socket.try_clone(),
            None => Err(io::Error::other("the socket is already closed")),
        };
        Ok(match self {
            Self::Remoting(ports) => {
                let socket = |nth| socket(nth).map_err(|error| ports.unusable(nth, error));
                Serving {
                    servers: ports.serve([socket(0)?, socket(1)?])?.into(),
                    _acceptor: None,
                }
            }
            Self::Grpc(port) => {
                let acceptor = socket(0).and_then(|socket| port.front.serve(socket));
                Serving {
                    servers: Vec::new(),
                    _acceptor: Some(acceptor.map_err(|error| port.unusable(error))?),
                }
            }
        })
    }
}
