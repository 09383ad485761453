//! Messages: how they are stored, batched, flagged, named and numbered.

pub mod batch;
pub mod compression;
pub mod id;
pub mod name;
pub mod properties;
pub mod pull_sys_flag;
pub mod receipt;
pub mod record;
pub mod sys_flag;

/// The code under which a consume queue files a message with these tags: Java's
/// `String.hashCode`, sign-extended; 0 without tags.
///
/// A message has one tag: the TAGS property is taken whole. Java hashes UTF-16 units, so
/// characters outside of the basic plane count twice.
pub fn tags_code(tags: &str) -> i64 {
    tags.encode_utf16()
        .fold(0i32, |hash, unit| {
            hash.wrapping_mul(31).wrapping_add(unit.into())
        })
        .into()
}

/// Jump consistent hashing of the key's Java hash code, with the generator that Guava uses. A
/// message group or lite topic therefore has the same queue as in RocketMQ.
pub fn consistent_hash(key: &str, buckets: usize) -> usize {
    let (mut state, mut bucket) = (tags_code(key).cast_unsigned(), 0);
    loop {
        state = state
            .wrapping_mul(2_862_933_555_777_941_757)
            .wrapping_add(1);
        let random = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1u32 << 31);
        let next = (bucket + 1) as f64 / random;
        if next < 0.0 || next >= buckets as f64 {
            return bucket;
        }
        bucket = next as usize;
    }
}

#[cfg(test)]
mod tests {
    use super::tags_code;

    #[test]
    fn tags_code_is_javas_hash() {
        assert_eq!(tags_code(""), 0);
        assert_eq!(tags_code("TagA"), 2_598_919);
        assert_eq!(tags_code("a"), 97);
        // "polygenelubricants".hashCode() is Integer.MIN_VALUE.
        assert_eq!(tags_code("polygenelubricants"), i64::from(i32::MIN));
        // U+1F600 is the units D83D DE00.
        assert_eq!(tags_code("\u{1F600}"), 0xD83D * 31 + 0xDE00);
    }
}
