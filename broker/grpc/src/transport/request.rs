//! Reads the length-prefixed messages of a request. Memory is leased before it is filled.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tokio::time::timeout;

use super::Encoded;
use crate::limits::Limits;
use crate::status::{Result, exhausted};
use crate::v2::{Code, Status};

/// How long a message may take once it has begun.
const MESSAGE_WITHIN: Duration = Duration::from_secs(30);
/// How long it may make no progress.
const STALL: Duration = Duration::from_secs(5);

pub(crate) struct RequestStream {
    body: Incoming,
    unread: Bytes,
}

impl RequestStream {
    pub(crate) fn new(body: Incoming) -> Self {
        let unread = Bytes::new();
        Self { body, unread }
    }

    /// Waits for more bytes. Returns false at the end of the stream.
    pub(crate) async fn has_more(&mut self) -> bool {
        while self.unread.is_empty() {
            match self.body.frame().await {
                Some(Ok(frame)) => self.unread = frame.into_data().unwrap_or_default(),
                Some(Err(_)) | None => return false,
            }
        }
        true
    }

    /// Reads a message of at most `max` bytes. A longer one is rejected with `too_large`.
    pub(crate) async fn read(
        &mut self,
        limits: &Limits,
        max: usize,
        too_large: Code,
    ) -> Result<Encoded> {
        let read = async {
            let mut prefix = self.take(5).await?;
            let (is_compressed, length) = (prefix.get_u8() != 0, prefix.get_u32() as usize);
            let rejection = if is_compressed {
                Code::Unsupported.because("gRPC message compression is not supported")
            } else if length > max {
                too_large.because(format!(
                    "the request has {length} bytes; the limit is {max}"
                ))
            } else if let Some(lease) = limits.take_request(length) {
                let bytes = self.take(length).await?;
                return Ok(Encoded { bytes, lease, max });
            } else {
                exhausted("request bytes in flight")
            };
            // Some clients lose a response that arrives while they are still sending.
            let mut left = length;
            while left > 0
                && let Ok(piece) = self.piece(left).await
            {
                left -= piece.len();
            }
            Err(rejection)
        };
        let read = timeout(MESSAGE_WITHIN, read).await;
        read.unwrap_or_else(|_elapsed| Err(too_slow()))
    }

    /// Waits for the end of a unary request, which some clients send in a frame of its own. After
    /// an earlier response that frame is a stream error, and 1,024 of those close the connection.
    /// Further bytes are discarded instead of being buffered during a long poll.
    pub(crate) async fn finish(mut self) {
        drop(timeout(STALL, self.has_more()).await);
    }

    /// The next 1 to `max` bytes.
    async fn piece(&mut self, max: usize) -> Result<Bytes> {
        if self.unread.is_empty() {
            match timeout(STALL, self.has_more()).await {
                Ok(true) => {}
                Ok(false) => return Err(Code::BadRequest.because("the request is incomplete")),
                Err(_elapsed) => return Err(too_slow()),
            }
        }
        Ok(self.unread.split_to(max.min(self.unread.len())))
    }

    /// The next `length` bytes. They are copied only if they span HTTP/2 frames.
    async fn take(&mut self, length: usize) -> Result<Bytes> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let first = self.piece(length).await?;
        if first.len() == length {
            return Ok(first);
        }
        let mut all = BytesMut::with_capacity(length);
        all.extend_from_slice(&first);
        while all.len() < length {
            all.extend_from_slice(&self.piece(length - all.len()).await?);
        }
        Ok(all.freeze())
    }
}

fn too_slow() -> Status {
    Code::RequestTimeout.because(format!(
        "the request stalled for {STALL:?}, or took longer than {MESSAGE_WITHIN:?}"
    ))
}

/// Number and encoded length of each top-level field, up to the first malformed one.
pub(crate) fn field_lengths(mut bytes: &[u8]) -> impl Iterator<Item = (u32, usize)> {
    std::iter::from_fn(move || {
        let before = Some(bytes.len()).filter(|length| *length > 0)?;
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
        Some((number, before - bytes.len()))
    })
}
