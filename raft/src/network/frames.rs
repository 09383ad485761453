//! Messages on a plain connection: entries on their way to a follower, and its answers.
//!
//! ```text
//!   both ends first   PREFACE
//!   then              length (4 bytes, big-endian) │ message (protobuf)      0: "still here"
//! ```

use std::io::{self, IoSlice};
use std::pin::Pin;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use smallvec::SmallVec;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tonic::Status;

use super::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MESSAGE_BYTES_MAX};
use crate::pb;

/// The first bytes of a plain connection, in both directions. gRPC connections begin with HTTP/2's
/// preface.
pub(super) const PREFACE: [u8; 8] = *b"RAFTMQ\0\x01";

const LENGTH_BYTES: usize = 4;
/// Bytes read at once; a longer message is read as a whole.
const READ_BYTES: usize = 64 * 1024;
/// Entries of at least this length are sent from where they are, without a copy.
const COPIED_BYTES_MAX: usize = 4096;
/// Protobuf key of the field `entries` in an `AppendRequest`: number 5, length-delimited.
const ENTRIES_KEY: u8 = 5 << 3 | 2;

/// How long the other end may send nothing, or accept nothing, before the connection is given up.
const SILENCE_MAX: std::time::Duration = KEEPALIVE_INTERVAL.saturating_add(KEEPALIVE_TIMEOUT);

/// The reading half of a connection.
pub(super) struct Frames<R> {
    reading: R,
    buffer: BytesMut,
    /// Postponing one timer is cheaper than setting one for each read.
    silence: Pin<Box<Sleep>>,
    /// Longest message that is taken.
    limit: usize,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(super) fn new(reading: R, limit: usize) -> Self {
        Frames {
            reading,
            buffer: BytesMut::new(),
            silence: Box::pin(sleep(SILENCE_MAX)),
            limit,
        }
    }

    /// Accepts messages of up to [`MESSAGE_BYTES_MAX`] from now on.
    pub(super) fn trust(&mut self) {
        self.limit = MESSAGE_BYTES_MAX;
    }

    /// The next message; `None` at the end. Nothing is lost when the future is dropped.
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        loop {
            match self.frame().await {
                Ok(Some(frame)) if frame.is_empty() => {}
                Ok(Some(frame)) => {
                    let message = M::decode(frame);
                    return message
                        .map(Some)
                        .map_err(|error| Status::invalid_argument(error.to_string()));
                }
                Ok(None) => return Ok(None),
                Err(error) => return Err(broken(&error)),
            }
        }
    }

    async fn frame(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            let missing = match self.buffer.first_chunk::<LENGTH_BYTES>() {
                None => LENGTH_BYTES,
                Some(length) => {
                    let length = u32::from_be_bytes(*length) as usize;
                    if length > self.limit {
                        let text = format!("a message of {length} bytes exceeds the frame limit");
                        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                    }
                    let end = LENGTH_BYTES + length;
                    if self.buffer.len() >= end {
                        let frame = self.buffer.split_to(end).freeze();
                        return Ok(Some(frame.slice(LENGTH_BYTES..)));
                    }
                    end - self.buffer.len()
                }
            };
            if self.buffer.capacity() - self.buffer.len() < missing {
                self.buffer.reserve(missing.max(READ_BYTES));
            }
            let read = tokio::select! {
                biased;
                read = self.reading.read_buf(&mut self.buffer) => read?,
                () = &mut self.silence => return Err(io::ErrorKind::TimedOut.into()),
            };
            if read == 0 {
                let whole = self.buffer.is_empty();
                return if whole {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
            self.silence.as_mut().reset(Instant::now() + SILENCE_MAX);
        }
    }
}

pub(super) fn broken(error: &io::Error) -> Status {
    Status::unavailable(format!("the connection is broken: {error}"))
}

/// Says that this end is still here. To be called every [`KEEPALIVE_INTERVAL`].
pub(super) async fn pulse<W: AsyncWrite + Unpin>(writing: &mut W) -> io::Result<()> {
    write(writing, &[Bytes::from_static(&[0; LENGTH_BYTES])]).await
}

/// Sends an answer.
pub(super) async fn answer<W: AsyncWrite + Unpin>(
    writing: &mut W,
    reply: &pb::AppendReply,
) -> io::Result<()> {
    let mut frame = BytesMut::new();
    begin(&mut frame, reply, 0);
    write(writing, &[frame.freeze()]).await
}

/// Sends entries; long ones are not copied.
pub(super) async fn append<W: AsyncWrite + Unpin>(
    writing: &mut W,
    mut request: pb::AppendRequest,
) -> io::Result<()> {
    let entries = std::mem::take(&mut request.entries);
    write(writing, &pieces(&request, entries)).await
}

/// Begins a frame with the encoded `message`, behind which the caller puts `to_come` more bytes of
/// it.
fn begin(frame: &mut BytesMut, message: &impl Message, to_come: usize) {
    let length = message.encoded_len() + to_come;
    frame.reserve(LENGTH_BYTES + length.min(COPIED_BYTES_MAX));
    // Longer ones than MESSAGE_BYTES_MAX are refused by the receiver.
    frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(frame);
}

fn pieces(request: &pb::AppendRequest, entries: Vec<Bytes>) -> Vec<Bytes> {
    let field = |entry: &Bytes| 1 + prost::length_delimiter_len(entry.len()) + entry.len();
    let mut piece = BytesMut::new();
    begin(&mut piece, request, entries.iter().map(field).sum());
    let mut pieces = Vec::new();
    for entry in entries {
        piece.put_u8(ENTRIES_KEY);
        prost::encoding::encode_varint(entry.len() as u64, &mut piece);
        if entry.len() < COPIED_BYTES_MAX {
            piece.put_slice(&entry);
        } else {
            pieces.push(piece.split().freeze());
            pieces.push(entry);
        }
    }
    if !piece.is_empty() {
        pieces.push(piece.freeze());
    }
    pieces
}

async fn write<W: AsyncWrite + Unpin>(writing: &mut W, pieces: &[Bytes]) -> io::Result<()> {
    let mut slices: SmallVec<[IoSlice<'_>; 2]> =
        pieces.iter().map(|piece| IoSlice::new(piece)).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let written = timeout(SILENCE_MAX, writing.write_vectored(rest)).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut rest, written);
    }
    writing.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(entries: Vec<Bytes>) -> pb::AppendRequest {
        pb::AppendRequest {
            previous: Some(pb::LogId { term: 3, index: 8 }),
            entries,
            ..pb::AppendRequest::default()
        }
    }

    /// Short and long entries arrive as they were, however the bytes are cut on their way.
    #[tokio::test]
    async fn messages_arrive_whole() {
        let lengths = [
            0,
            1,
            127,
            128,
            COPIED_BYTES_MAX - 1,
            COPIED_BYTES_MAX,
            300_000,
        ];
        let entry = |length: &usize| Bytes::from(vec![*length as u8; *length]);
        let sent = [
            request(Vec::new()),
            request(lengths.iter().map(entry).collect()),
            request(vec![entry(&70_000)]),
        ];
        for cut in [1, 7, 100_000] {
            let (mut near, far) = tokio::io::duplex(cut);
            let mut frames = Frames::new(far, MESSAGE_BYTES_MAX);
            let messages = sent.clone();
            let writer = tokio::spawn(async move {
                for message in messages {
                    pulse(&mut near).await.unwrap();
                    append(&mut near, message).await.unwrap();
                }
            });
            for expected in &sent {
                assert_eq!(frames.next().await.unwrap().as_ref(), Some(expected));
            }
            assert!(frames.next::<pb::AppendRequest>().await.unwrap().is_none());
            writer.await.unwrap();
        }
    }

    /// A length beyond the limit is refused before there is memory for it, and half a message is no
    /// end.
    #[tokio::test]
    async fn bad_frames_are_refused() {
        let mut long = Frames::new(&[0, 0, 1, 1, 9][..], 256);
        let refused = long.next::<pb::AppendReply>().await.unwrap_err();
        assert!(refused.message().contains("257 bytes"), "{refused}");
        let mut half = Frames::new(&[0, 0, 0, 4, 9][..], 256);
        assert!(half.next::<pb::AppendReply>().await.is_err());
        let mut rubbish = Frames::new(&[0, 0, 0, 1, 9][..], 256);
        let refused = rubbish.next::<pb::AppendReply>().await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    }

    /// The other end is given up when it has said nothing for long; its pulse is enough.
    #[tokio::test]
    async fn silence_ends_a_connection() {
        let (mut near, far) = tokio::io::duplex(64);
        let mut frames = Frames::new(far, 256);
        let reply = pb::AppendReply {
            recovering: true,
            ..pb::AppendReply::default()
        };
        pulse(&mut near).await.unwrap();
        answer(&mut near, &reply).await.unwrap();
        for expected in [Some(reply), None] {
            frames.silence.as_mut().reset(Instant::now());
            let next = frames.next().await;
            assert_eq!(next.ok().flatten(), expected, "what came is read first");
        }
    }
}
