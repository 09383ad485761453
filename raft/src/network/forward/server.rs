//! Serves forwarding connections on the broker's runtime, so that reading, copying and writing
//! clients' frames never occupies a Raft thread.

use std::convert::Infallible;
use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::{Forwarder, charge_until_written};
use crate::network::MESSAGE_BYTES_MAX;
use crate::network::accept::Accepted;
use crate::pb;

/// A gRPC server for the `Forward` method only: it must not keep the Raft core or the store alive.
#[derive(Clone)]
pub(in crate::network) struct ForwardServer {
    server: Server,
    forwarder: Arc<Forwarder>,
}

impl ForwardServer {
    pub(in crate::network) fn new(server: Server, forwarder: Arc<Forwarder>) -> Self {
        Self { server, forwarder }
    }

    /// The socket stays registered with the Raft runtime, which only reports its readiness. So it
    /// fails, like all of this member's connections, when that runtime shuts down.
    pub(in crate::network) fn spawn(self, connection: Accepted) {
        let Self { server, forwarder } = self;
        let runtime = forwarder.runtime.clone();
        let service = service_fn(move |request| call(forwarder.clone(), request));
        let incoming = futures::stream::iter([std::io::Result::Ok(connection)]);
        runtime.spawn(async move {
            if let Err(error) = server.serve_with_incoming(service, incoming).await {
                tracing::warn!(%error, "cannot serve a forwarding connection");
            }
        });
    }
}

async fn call(
    forwarder: Arc<Forwarder>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    if !request.uri().path().ends_with("/Forward") {
        return Ok(Status::unimplemented("this connection is for forwarding only").into_http());
    }
    let method = service_fn(move |request: Request<pb::ForwardRequest>| {
        let forwarder = forwarder.clone();
        async move {
            let hello = request.get_ref().hello.as_ref();
            forwarder.identity.check(hello, request.remote_addr())?;
            forwarder.answer(request.into_inner()).await
        }
    });
    let mut grpc = Grpc::new(ProstCodec::default()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Ok(charge_until_written(grpc.unary(method, request).await))
}
