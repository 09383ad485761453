//! Makes the `:authority` of the Python and C++ SDKs acceptable to the HTTP/2 library.
//!
//! Given several addresses, gRPC's C core sends all of them, as in `a:8081,b:8081`, and the library
//! resets such streams. The server never uses the value, so its punctuation is overwritten in
//! transit. The length stays, which keeps the HPACK tables of both sides in step.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
/// The name as an HPACK literal without Huffman coding, which is how the C core writes it. Its
/// first byte is a line feed, which no header value may contain.
const NAME: &[u8] = b"\x0a:authority";
/// A length of 127 or more continues in the following bytes.
const LONG: u8 = 127;

/// A connection, from its HTTP/2 preface on.
pub(super) struct LenientAuthority<S>(S, Scanner);

impl<S> LenientAuthority<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(stream, Scanner::new())
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for LenientAuthority<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        self.1.scan(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for LenientAuthority<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

struct Scanner {
    /// The part of the next frame header that has arrived.
    header: Vec<u8>,
    payload_left: usize,
    is_header_block: bool,
    field: Field,
}

#[derive(Clone, Copy)]
enum Field {
    /// Bytes of [`NAME`] that have matched.
    Name(usize),
    Length,
    /// The length so far, and the shift of its next seven bits.
    LongLength(usize, u32),
    /// Bytes that are left.
    Value(usize),
}

impl Scanner {
    fn new() -> Self {
        Self {
            header: Vec::with_capacity(FRAME_HEADER_BYTES),
            payload_left: PREFACE_BYTES,
            is_header_block: false,
            field: Field::Name(0),
        }
    }

    fn scan(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let wanted = match self.payload_left {
                0 => FRAME_HEADER_BYTES - self.header.len(),
                left => left,
            };
            let piece;
            (piece, bytes) = bytes.split_at_mut(wanted.min(bytes.len()));
            if self.payload_left > 0 {
                self.payload_left -= piece.len();
                if self.is_header_block {
                    self.field = piece.iter_mut().fold(self.field, Field::next);
                }
                continue;
            }
            self.header.extend_from_slice(piece);
            if let [high, middle, low, kind, _, _, _, _, _] = *self.header {
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.is_header_block = matches!(kind, HEADERS | CONTINUATION);
                self.header.clear();
            }
        }
    }
}

impl Field {
    fn next(self, byte: &mut u8) -> Self {
        match self {
            Self::Name(matched) if *byte != NAME[matched] => Self::Name((*byte == NAME[0]).into()),
            Self::Name(matched) if matched + 1 < NAME.len() => Self::Name(matched + 1),
            Self::Name(_) => Self::Length,
            Self::Length if *byte == LONG => Self::LongLength(LONG.into(), 0),
            Self::Length if (1..LONG).contains(byte) => Self::Value((*byte).into()),
            Self::LongLength(length, shift) if shift <= 7 => {
                let length = length + (usize::from(*byte & LONG) << shift);
                match *byte > LONG {
                    true => Self::LongLength(length, shift + 7),
                    false => Self::Value(length),
                }
            }
            // Empty, Huffman-coded, or longer than any header list.
            Self::Length | Self::LongLength(..) => Self::Name(0),
            Self::Value(left) => {
                if !byte.is_ascii_alphanumeric() {
                    *byte = b'-';
                }
                match left {
                    1 => Self::Name(0),
                    _ => Self::Value(left - 1),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, length: &[u8], value: &str) -> Vec<u8> {
        let payload = [b"\x40", NAME, length, value.as_bytes(), b"\x40\x01a\x01:"].concat();
        let size = (payload.len() as u32).to_be_bytes();
        [&size[1..], &[kind, 4, 0, 0, 0, 1], &payload].concat()
    }

    #[test]
    fn only_the_authority_changes_wherever_the_reads_end() {
        let stream = |short: &str| {
            let data = frame(0, &[8], "a:1,b:2,");
            let long = frame(HEADERS, &[LONG, 0x81, 1], &short.repeat(32));
            [
                vec![b':'; PREFACE_BYTES],
                frame(HEADERS, &[8], short),
                data,
                long,
            ]
            .concat()
        };
        for read in 1..400 {
            let (mut scanner, mut bytes) = (Scanner::new(), stream("a:1,b:2,"));
            bytes.chunks_mut(read).for_each(|piece| scanner.scan(piece));
            assert_eq!(bytes, stream("a-1-b-2-"), "{read}");
        }
    }
}
