//! Decompresses bodies. No compressed format is readable by all clients of both protocols.

use std::io::Read as _;

use flate2::read::MultiGzDecoder;
use raftmq_proto::message::compression::{CompressionError, decompress_body};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// Decompresses into at most `max` bytes. RocketMQ stores gzip under the flag for zlib, and some
/// SDKs send zlib as GZIP, so the first bytes decide between these two.
pub(super) fn inflate(sys_flag: i32, body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    if !body.starts_with(GZIP_MAGIC) {
        return Ok(decompress_body(sys_flag, body, max)?.into_owned());
    }
    let mut plain = Vec::new();
    let mut decoder = MultiGzDecoder::new(body).take(max as u64 + 1);
    match decoder.read_to_end(&mut plain) {
        Ok(length) if length <= max => Ok(plain),
        Ok(_) => Err(CompressionError::TooLong { max }),
        Err(error) => Err(CompressionError::Corrupt(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;
    use raftmq_proto::message::compression::compress_zlib;
    use raftmq_proto::message::sys_flag::COMPRESSED;

    use super::*;

    #[test]
    fn gzip_and_zlib_are_inflated_up_to_the_limit() {
        let (plain, mut gzip) = (vec![7; 1000], Vec::new());
        let mut encoder = GzEncoder::new(&*plain, Compression::fast());
        encoder.read_to_end(&mut gzip).unwrap();
        for packed in [gzip, compress_zlib(&plain, 5)] {
            assert_eq!(inflate(COMPRESSED, &packed, 1000).unwrap(), plain);
            let too_long = Err(CompressionError::TooLong { max: 999 });
            assert_eq!(inflate(COMPRESSED, &packed, 999), too_long);
            assert!(inflate(COMPRESSED, &packed[..12], 1000).is_err());
        }
    }
}
