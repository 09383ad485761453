//! Takes each call to its handler.

mod ack;
mod attempts;
mod binding;
mod delivery;
mod names;
mod notifications;
mod producer;
mod receive;
mod route;
mod send;
mod settings;
mod subscribe;
mod telemetry;

use std::sync::Arc;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};

use crate::call::Call;
use crate::front::Shared;
use crate::limits::{KIB, MIB};
use crate::status::{self, Result, exhausted};
use crate::transport::{Chunk, Connection, Encoded, Frames, RequestStream, ResponseBody};
use crate::v2::{Code, HeartbeatResponse, Status};
pub(crate) use ack::change_request;
pub(crate) use attempts::Attempts;
use delivery::Kind;
pub(crate) use delivery::{Delivery, Origin};
pub(crate) use names::Filter;
pub(crate) use notifications::Notifications;
pub(crate) use settings::{defining_topic, polling_info};

const SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
/// For every request except a send and a sync.
const REQUEST_MAX: usize = 256 * KIB;
/// Holds the longest names of the highest `lite.sub.client.quota`.
const SYNC_MAX: usize = 7 * MIB;
/// What a send may have in addition to `maxMessageSize`.
const SEND_OVERHEAD: usize = MIB;

#[derive(Clone, Copy)]
enum Method {
    Send,
    Ack,
    Receive,
    Sync,
    /// Its future is boxed, so that the task of a send or an ack stays small.
    Other(for<'a> fn(&'a Call, Encoded) -> BoxFuture<'a, Result<Frames>>),
}

macro_rules! other {
    ($handler:path) => {
        Method::Other(|call, request| {
            Box::pin(async move {
                let (request, _lease) = request.decode(&call.front.limits)?;
                Ok(Frames::of(&$handler(call, request).await?))
            })
        })
    };
}

fn method(name: &str) -> Option<Method> {
    Some(match name {
        "SendMessage" => Method::Send,
        "AckMessage" => Method::Ack,
        "ReceiveMessage" => Method::Receive,
        "ChangeInvisibleDuration" => other!(ack::change_invisible_duration),
        "ForwardMessageToDeadLetterQueue" => other!(ack::forward_to_dead_letters),
        "QueryRoute" => other!(route::query_route),
        "QueryAssignment" => other!(route::query_assignment),
        "EndTransaction" => other!(producer::end_transaction),
        "RecallMessage" => other!(producer::recall),
        "Heartbeat" => other!(telemetry::heartbeat),
        "NotifyClientTermination" => other!(telemetry::terminate),
        "SyncLiteSubscription" => Method::Sync,
        _ => return None,
    })
}

pub(crate) async fn serve(
    front: Arc<Shared>,
    connection: Arc<Connection>,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let (head, body) = request.into_parts();
    let mut slot = front.limits.calls.take(1);
    if slot.is_none() {
        return ResponseBody::failure(&transport_status(exhausted("calls in flight")));
    }
    let (path, stream) = (head.uri.path(), RequestStream::new(body));
    let name = path.strip_prefix(SERVICE).unwrap_or_default();
    let call = Call::new(
        Arc::clone(&front),
        Arc::clone(&connection),
        name,
        &head.headers,
    );
    if name == "Telemetry" {
        return match call.and_then(|call| telemetry::open(call, stream, slot)) {
            Ok(body) => body.into_response(),
            Err(status) => ResponseBody::failure(&transport_status(status)),
        };
    }
    let Some(method) = method(name) else {
        let text = format!("method {} is not implemented", status::quoted(path));
        return ResponseBody::failure(&tonic::Status::unimplemented(text));
    };
    drop(head);
    let mut chunk = |frames| Chunk::new(frames, &connection, &front.limits, &mut slot);
    let outcome = respond(method, call, stream).await.and_then(|frames| {
        chunk(frames).map_err(|status| match method {
            // The messages are stored, so the status must not say that nothing was done.
            Method::Send => {
                Code::InternalServerError.because(format!("outcome unknown: {}", status.message))
            }
            _ => status,
        })
    });
    match outcome.or_else(|status| chunk(rejection(method, status))) {
        Ok(chunk) => ResponseBody::Single(chunk).into_response(),
        Err(status) => ResponseBody::failure(&transport_status(status)),
    }
}

async fn respond(method: Method, call: Result<Call>, mut stream: RequestStream) -> Result<Frames> {
    let call = call?;
    let (max, too_large) = match method {
        Method::Send => (
            call.front.cluster.body_max() + SEND_OVERHEAD,
            Code::MessageBodyTooLarge,
        ),
        Method::Sync => (SYNC_MAX, Code::PayloadTooLarge),
        _ => (REQUEST_MAX, Code::PayloadTooLarge),
    };
    let request = stream.read(&call.front.limits, max, too_large).await?;
    stream.finish().await;
    match method {
        Method::Send => Ok(Frames::of(&send::send(&call, request).await?)),
        Method::Ack => Ok(Frames::of(&ack::ack(&call, request).await?)),
        Method::Receive => Box::pin(receive::receive(&call, request)).await,
        Method::Sync => Ok(Frames::of(
            &Box::pin(subscribe::sync(&call, request)).await?,
        )),
        Method::Other(handler) => handler(&call, request).await,
    }
}

fn rejection(method: Method, status: Status) -> Frames {
    let status = status.phrased();
    match method {
        Method::Receive => receive::frames(status, Vec::new()),
        // Every response has its status in field 1.
        _ => Frames::of(&HeartbeatResponse {
            status: Some(status),
        }),
    }
}

/// For failures that no response message can carry.
fn transport_status(status: Status) -> tonic::Status {
    let code = match status.code() {
        Code::TooManyRequests => tonic::Code::ResourceExhausted,
        Code::Unauthorized => tonic::Code::PermissionDenied,
        Code::Unsupported => tonic::Code::Unimplemented,
        _ if status.code < Code::InternalError.into() => tonic::Code::InvalidArgument,
        _ => tonic::Code::Internal,
    };
    tonic::Status::new(code, status.phrased().message)
}
