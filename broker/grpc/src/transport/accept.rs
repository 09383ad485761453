//! Accepts connections.

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use raftmq_remoting::{log_limited, raise_limit};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::connection;
use crate::front::Shared;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections on one socket until it is dropped.
#[derive(Debug)]
pub struct Acceptor {
    _task: AbortOnDropHandle<()>,
}

impl Acceptor {
    pub(crate) fn start(front: Arc<Shared>, listener: std::net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let _task = AbortOnDropHandle::new(tokio::spawn(accept(front, listener)));
        Ok(Self { _task })
    }
}

async fn accept(front: Arc<Shared>, listener: TcpListener) {
    // As on remoting ports, the highest file descriptors are left to the store.
    let descriptors = raise_limit().map_or(u64::MAX, |limit| limit - (limit / 4).min(1024));
    loop {
        let (stream, mut peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                log_limited!(warn, %error, "accept failed on the gRPC port");
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        peer.set_ip(peer.ip().to_canonical());
        let Some(draining) = front.admit() else {
            log_limited!(info, %peer, "gRPC connection rejected: starting, stopping or no quorum");
            continue;
        };
        let has_descriptor = u64::try_from(stream.as_raw_fd()).is_ok_and(|fd| fd < descriptors);
        let Some(slot) = front.limits.connections.take(1).filter(|_| has_descriptor) else {
            log_limited!(warn, %peer, limit = front.limits.connections.limit(),
                "gRPC connection rejected: too many are open, or too few file descriptors are left");
            continue;
        };
        let shared = Arc::clone(&front);
        front.connections.spawn(async move {
            Box::pin(connection::serve(shared, stream, peer, draining)).await;
            drop(slot);
        });
    }
}
