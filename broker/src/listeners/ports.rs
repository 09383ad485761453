//! The two ports on which clients reach a member: the main port, and two below it the fast port, which serves no request that may be held.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use raftmq_remoting::{Server, ServerOptions, listen};

use crate::config::NodeConfig;
use crate::dispatch::Dispatch;
use crate::listeners::remoting::Port;
use crate::listeners::start_error::StartError;

/// How far the main port and the fast port are below the configured port.
const BELOW: [u16; 2] = [0, 2];

/// The configuration key of the leader endpoint.
pub(crate) const ENDPOINT_KEY: &str = "leaderEndpoint";

/// Sockets that listen on the two ports.
pub(crate) type Pair = [TcpListener; 2];

/// The ports for clients, and what answers there.
pub(crate) struct ClientPorts {
    /// The configuration key of the port.
    key: &'static str,
    options: [ServerOptions; 2],
    dispatch: Arc<Dispatch>,
}

impl ClientPorts {
    /// The main port is that of `options`, and `key` is the configuration key that sets it.
    pub(crate) fn new(
        node: &NodeConfig,
        options: ServerOptions,
        key: &'static str,
        dispatch: &Arc<Dispatch>,
    ) -> ClientPorts {
        let options = BELOW.map(|below| {
            let mut bind = options.bind;
            bind.set_port(bind.port() - below);
            ServerOptions {
                bind,
                idle: node.listen.idle,
                held_max: node.pull.get().held_max,
                tls: Some(node.tls.acceptor.clone()),
                proxies: node.tls.proxies.clone(),
                ..options.clone()
            }
        });
        ClientPorts {
            key,
            options,
            dispatch: Arc::clone(dispatch),
        }
    }

    pub(crate) fn addresses(&self) -> [SocketAddr; 2] {
        self.options.each_ref().map(|options| options.bind)
    }

    /// Binds both and listens.
    pub(crate) fn bind(&self) -> Result<Pair, StartError> {
        let one =
            |nth: usize| listen(&self.options[nth]).map_err(|error| self.unusable(nth, error));
        Ok([one(0)?, one(1)?])
    }

    /// Answers clients that connect to the sockets.
    pub(crate) fn serve(&self, pair: Pair) -> Result<[Server; 2], StartError> {
        let one = |nth: usize, listener: TcpListener| {
            let port = Port {
                dispatch: Arc::clone(&self.dispatch),
                fast: BELOW[nth] > 0,
                is_endpoint: self.key == ENDPOINT_KEY,
            };
            Server::serve(listener, self.options[nth].clone(), Arc::new(port))
                .map_err(|error| self.unusable(nth, error))
        };
        let [main, fast] = pair;
        Ok([one(0, main)?, one(1, fast)?])
    }

    /// Why the main port, or the fast one, cannot be listened on.
    pub(crate) fn unusable(&self, nth: usize, source: std::io::Error) -> StartError {
        StartError::Bind {
            address: self.options[nth].bind,
            key: self.key,
            below: BELOW[nth],
            source,
        }
    }
}
