//! Limits on the number and bytes of forwarded requests and their responses.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tonic::body::Body;
use tonic::codegen::http;

use super::ForwardError;
use crate::GroupOptions;

/// Frames up to this size are bounded by their number only, so large ones cannot crowd them out.
pub(super) const SMALL_FRAME: usize = 4 * 1024;

/// A limit on the number of requests.
pub(super) struct Places {
    free: Semaphore,
    limit: usize,
    key: &'static str,
}

impl Places {
    /// The places for short requests, and those for long polls.
    pub(super) fn of(options: &GroupOptions) -> [Places; 2] {
        let limits = [
            (options.forward_max, "raftForwardMax"),
            (options.held_max, "longPollsMax"),
        ];
        limits.map(|(limit, key)| Places {
            free: Semaphore::new(limit),
            limit,
            key,
        })
    }

    pub(super) fn take(&self) -> Result<SemaphorePermit<'_>, ForwardError> {
        self.free.try_acquire().map_err(|_full| self.busy())
    }

    pub(super) fn busy(&self) -> ForwardError {
        let Places { limit, key, .. } = *self;
        ForwardError::Busy { limit, key }
    }

    pub(super) fn used(&self) -> usize {
        self.limit - self.free.available_permits()
    }
}

/// A limit on bytes of which long polls get half, so that short requests always find capacity.
pub(super) struct Limiter {
    all: Arc<Semaphore>,
    held: Arc<Semaphore>,
}

/// Capacity of a [`Limiter`], returned on drop.
#[derive(Default)]
pub(super) struct Permit {
    _all: Option<OwnedSemaphorePermit>,
    _held: Option<OwnedSemaphorePermit>,
}

impl Limiter {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(limit)),
            held: Arc::new(Semaphore::new(limit.div_ceil(2))),
        }
    }

    pub(super) fn take_bytes(&self, bytes: usize, held: bool) -> Option<Permit> {
        if bytes <= SMALL_FRAME {
            return Some(Permit::default());
        }
        let bytes = u32::try_from(bytes).ok()?;
        let take = |from: &Arc<Semaphore>| from.clone().try_acquire_many_owned(bytes).ok();
        Some(Permit {
            _held: if held { Some(take(&self.held)?) } else { None },
            _all: Some(take(&self.all)?),
        })
    }
}

/// Ties the permit in a response's extensions to its encoded bytes. tonic copies a message and
/// drops it at once; the copy then waits in the HTTP/2 send buffer for as long as the peer takes.
pub(crate) fn charge_until_written(mut response: http::Response<Body>) -> http::Response<Body> {
    let Some(permit) = response.extensions_mut().remove::<Arc<Permit>>() else {
        return response;
    };
    let charge = move |bytes| {
        let _permit = permit.clone();
        Bytes::from_owner(Charged { bytes, _permit })
    };
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&charge))))
}

struct Charged {
    bytes: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_is_charged_until_its_encoded_bytes_are_dropped() {
        const LARGE: usize = 1 << 20;
        let limiter = Limiter::new(2 * LARGE);
        let mut response = http::Response::new(Body::new("encoded".to_owned()));
        let permit = limiter.take_bytes(LARGE, true).unwrap();
        response.extensions_mut().insert(Arc::new(permit));
        let unsent = charge_until_written(response).into_body().frame().await;
        assert!(limiter.take_bytes(LARGE, true).is_none());
        assert!(limiter.take_bytes(SMALL_FRAME, true).is_some());
        assert!(limiter.take_bytes(LARGE, false).is_some());
        drop(unsent);
        assert!(limiter.take_bytes(LARGE, true).is_some());
    }
}
