//! Writes length-prefixed messages, and accounts for them until they have left.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use hyper::body::{Body, Frame};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response};
use tokio::sync::mpsc;

use super::Connection;
use crate::limits::{KIB, Lease, Limits};
use crate::rpc::Delivery;
use crate::status::{Result, exhausted};

/// A response up to this size is covered by its call's slot, so an outcome is never withheld.
const SMALL_RESPONSE: usize = KIB;

/// Encoded messages.
#[derive(Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    /// The popped messages among them.
    pub(crate) delivery: Option<Delivery>,
}

impl Frames {
    pub(crate) fn of(message: &impl prost::Message) -> Self {
        Self::of_all(std::slice::from_ref(message))
    }

    pub(crate) fn of_all(messages: &[impl prost::Message]) -> Self {
        let total = messages.iter().map(|message| 5 + message.encoded_len());
        let mut bytes = Vec::with_capacity(total.sum());
        for message in messages {
            let start = bytes.len() + 5;
            bytes.resize(start, 0);
            message.encode_raw(&mut bytes);
            let length = u32::try_from(bytes.len() - start).unwrap_or(u32::MAX);
            bytes[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        let delivery = None;
        Self { bytes, delivery }
    }
}

/// Frames that wait to be written. HTTP/2 drops them once they are, or when the stream is reset.
pub(crate) struct Chunk {
    frames: Frames,
    written: usize,
    connection: Arc<Connection>,
    ticket: u64,
    _bytes: Option<(Lease, Lease)>,
    _call: Option<Lease>,
}

impl Chunk {
    /// Takes `call`, the slot of the call that these frames end, only on success.
    pub(crate) fn new(
        frames: Frames,
        connection: &Arc<Connection>,
        limits: &Limits,
        call: &mut Option<Lease>,
    ) -> Result<Self> {
        let length = frames.bytes.len();
        let bytes = if length <= SMALL_RESPONSE && call.is_some() {
            None
        } else {
            let own = connection.unsent_bytes.take(length);
            let leases = own.zip(limits.responses.take(length));
            Some(leases.ok_or_else(|| exhausted("unsent responses"))?)
        };
        Ok(Self {
            frames,
            written: 0,
            connection: Arc::clone(connection),
            ticket: connection.begin_write(),
            _bytes: bytes,
            _call: call.take(),
        })
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.chunk().len()
    }

    fn chunk(&self) -> &[u8] {
        self.frames.bytes.get(self.written..).unwrap_or_default()
    }

    fn advance(&mut self, count: usize) {
        self.written += count;
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.connection.end_write(self.ticket);
        if !self.has_remaining()
            && let Some(delivery) = self.frames.delivery.take()
        {
            delivery.written();
        }
    }
}

/// An item of a streamed response.
#[allow(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation per response"
)]
pub(crate) enum Part {
    Data(Chunk),
    End(tonic::Status),
}

#[allow(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation per response"
)]
pub(crate) enum ResponseBody {
    Single(Chunk),
    /// Ends with UNAVAILABLE if the senders are dropped before [`Part::End`].
    Stream(mpsc::Receiver<Part>),
    TrailersOk,
    Ended,
}

impl ResponseBody {
    pub(crate) fn into_response(self) -> Response<Self> {
        let mut response = Response::new(self);
        let grpc = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(CONTENT_TYPE, grpc);
        response
    }

    /// A response that consists of a gRPC status.
    pub(crate) fn failure(status: &tonic::Status) -> Response<Self> {
        let mut response = Self::Ended.into_response();
        response.headers_mut().extend(trailers(status));
        response
    }
}

fn trailers(status: &tonic::Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // Fails only for invalid header values, and the message is percent-encoded.
    drop(status.add_header(&mut trailers));
    trailers
}

impl Body for ResponseBody {
    type Data = Chunk;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Chunk>, Infallible>>> {
        if let Self::Stream(parts) = &mut *self {
            let status = match ready!(parts.poll_recv(context)) {
                Some(Part::Data(chunk)) => return Poll::Ready(Some(Ok(Frame::data(chunk)))),
                Some(Part::End(status)) => status,
                None => tonic::Status::unavailable("the stream was closed"),
            };
            *self = Self::Ended;
            return Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))));
        }
        Poll::Ready(match std::mem::replace(&mut *self, Self::Ended) {
            Self::Single(chunk) => {
                *self = Self::TrailersOk;
                Some(Ok(Frame::data(chunk)))
            }
            Self::TrailersOk => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                Some(Ok(Frame::trailers(trailers)))
            }
            Self::Stream(_) | Self::Ended => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Ended)
    }
}
