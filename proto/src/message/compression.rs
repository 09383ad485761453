//! Compressed bodies. Producers compress and consumers decompress; a broker only passes the
//! bytes and flags on.

use std::borrow::Cow;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use lz4_flex::frame::FrameDecoder;
use ruzstd::decoding::StreamingDecoder;
use thiserror::Error;

use super::sys_flag::{COMPRESSED, COMPRESSION_TYPE_MASK};

/// How a body is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// LZ4 frame.
    Lz4,
    /// Zstandard frame.
    Zstd,
    /// zlib stream (RFC 1950).
    Zlib,
}

impl CompressionType {
    /// The type bits of a message's system flags.
    pub fn sys_flag_bits(self) -> i32 {
        match self {
            CompressionType::Lz4 => 0x100,
            CompressionType::Zstd => 0x200,
            CompressionType::Zlib => 0x300,
        }
    }

    /// The type that system flags name. Clients of 4.x set no type bits and mean zlib.
    ///
    /// # Errors
    /// When the bits name no type.
    pub fn of(sys_flag: i32) -> Result<Self, CompressionError> {
        match sys_flag & COMPRESSION_TYPE_MASK {
            0 | 0x300 => Ok(CompressionType::Zlib),
            0x100 => Ok(CompressionType::Lz4),
            0x200 => Ok(CompressionType::Zstd),
            bits => Err(CompressionError::UnknownType { bits }),
        }
    }
}

/// Why a body cannot be decompressed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum CompressionError {
    /// The stream is damaged or cut off.
    #[error("cannot decompress the data: {0}")]
    Corrupt(String),
    /// The decompressed data is longer than the caller allows.
    #[error("the decompressed data exceeds {max} bytes")]
    TooLong {
        /// Most bytes allowed.
        max: usize,
    },
    /// The type bits name no type.
    #[error("compression type bits {bits:#x} are unknown")]
    UnknownType {
        /// The bits found.
        bits: i32,
    },
    /// The type is known but not built in. Never returned: all known types are built in.
    #[error("compression type {0:?} is not supported")]
    Unsupported(CompressionType),
}

impl CompressionError {
    fn corrupt(reason: impl ToString) -> Self {
        CompressionError::Corrupt(reason.to_string())
    }
}

/// Compresses into a zlib stream at a level from 0 (none) to 9; RocketMQ uses 5.
pub fn compress_zlib(bytes: &[u8], level: u32) -> Vec<u8> {
    let out = Vec::with_capacity(bytes.len() / 2 + 16);
    let mut encoder = ZlibEncoder::new(out, Compression::new(level.min(9)));
    encoder
        .write_all(bytes)
        .expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail")
}

/// Decompresses a zlib stream into at most `max` bytes.
///
/// # Errors
/// When the stream is damaged or longer.
pub fn decompress_zlib(bytes: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    read_all(ZlibDecoder::new(bytes), bytes.len(), max)
}

/// Reads what a decoder makes of `packed` bytes, at most `max`.
fn read_all(decoder: impl Read, packed: usize, max: usize) -> Result<Vec<u8>, CompressionError> {
    let limit = u64::try_from(max).unwrap_or(u64::MAX).saturating_add(1);
    // `max` limits the output. The memory reserved ahead also depends on the input's size: a short
    // input must not reserve much.
    let mut out = Vec::with_capacity(packed.saturating_mul(4).min(max));
    decoder
        .take(limit)
        .read_to_end(&mut out)
        .map_err(CompressionError::corrupt)?;
    if out.len() > max {
        return Err(CompressionError::TooLong { max });
    }
    Ok(out)
}

/// A message's body as its producer wrote it: decompressed when `sys_flag` says so, into at most
/// `max` bytes.
///
/// # Errors
/// When the data is damaged or longer, or the flags name no type.
pub fn decompress_body(
    sys_flag: i32,
    body: &[u8],
    max: usize,
) -> Result<Cow<'_, [u8]>, CompressionError> {
    if sys_flag & COMPRESSED == 0 {
        return Ok(Cow::Borrowed(body));
    }
    let plain = match CompressionType::of(sys_flag)? {
        CompressionType::Zlib => decompress_zlib(body, max),
        CompressionType::Lz4 => read_all(FrameDecoder::new(body), body.len(), max),
        CompressionType::Zstd => {
            let decoder = StreamingDecoder::new(body).map_err(CompressionError::corrupt)?;
            read_all(decoder, body.len(), max)
        }
    };
    plain.map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use lz4_flex::frame::FrameEncoder;
    use proptest::prelude::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    #[test]
    fn size_is_capped() {
        let bomb = compress_zlib(&vec![0; 1_000_000], 5);
        assert!(bomb.len() < 2_000);
        assert_eq!(
            decompress_zlib(&bomb, 999_999),
            Err(CompressionError::TooLong { max: 999_999 })
        );
        assert_eq!(decompress_zlib(&bomb, 1_000_000).unwrap().len(), 1_000_000);
    }

    fn compress(by: CompressionType, bytes: &[u8]) -> Vec<u8> {
        match by {
            CompressionType::Zlib => compress_zlib(bytes, 5),
            CompressionType::Lz4 => {
                let mut encoder = FrameEncoder::new(Vec::new());
                encoder.write_all(bytes).unwrap();
                encoder.finish().unwrap()
            }
            CompressionType::Zstd => compress_to_vec(bytes, CompressionLevel::Fastest),
        }
    }

    #[test]
    fn flags_choose_the_type() {
        use CompressionType::{Lz4, Zlib, Zstd};
        // Clients of 4.x set no type bits.
        for (by, bits) in [(Zlib, 0), (Zlib, 0x300), (Lz4, 0x100), (Zstd, 0x200)] {
            let body = compress(by, b"hello");
            let flag = COMPRESSED | bits;
            assert_eq!(decompress_body(flag, &body, 5).unwrap(), &b"hello"[..]);
            assert_eq!(
                decompress_body(flag, &body, 4),
                Err(CompressionError::TooLong { max: 4 }),
                "{by:?}"
            );
            let within = body.len() - 6;
            let cut_off = decompress_body(flag, &body[..within], 5);
            assert!(
                matches!(cut_off, Err(CompressionError::Corrupt(_))),
                "{by:?}: {cut_off:?}"
            );
            assert_eq!(decompress_body(0, &body, 0).unwrap(), body);
        }
        let body = compress_zlib(b"hello", 5);
        let unknown = decompress_body(COMPRESSED | 0x400, &body, 10);
        assert_eq!(unknown, Err(CompressionError::UnknownType { bits: 0x400 }));
    }

    proptest! {
        #[test]
        fn round_trip(bytes in prop::collection::vec(any::<u8>(), 0..500), level in 0u32..12) {
            let packed = compress_zlib(&bytes, level);
            prop_assert_eq!(decompress_zlib(&packed, bytes.len()).unwrap(), bytes);
        }

        #[test]
        fn any_bytes_decompress_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            for bits in [0x100, 0x200, 0x300] {
                drop(decompress_body(COMPRESSED | bits, &bytes, 1000));
            }
        }
    }
}
