//! Decodes a request within the memory quota.
//!
//! Two bytes on the wire can become a whole struct. Invariant: nothing is decoded before the
//! request's lease covers its encoded bytes and an upper bound of its decoded size.

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::limits::{Lease, Limits};
use crate::status::Result;
use crate::v2::{self, Code};

/// A request may decode to this multiple of the limit on its encoded size.
const EXPANSION_MAX: usize = 8;
/// What the allocator adds to an allocation at most.
const ALLOCATION_OVERHEAD: usize = 32;

/// A message as it was read.
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    pub(super) lease: Lease,
    /// The limit on the length of `bytes`.
    pub(crate) max: usize,
}

impl Encoded {
    /// The caller keeps the lease as long as the message, or anything that is built from it.
    pub(crate) fn decode<M: Layout>(self, limits: &Limits) -> Result<(M, Lease)> {
        let (bytes, mut lease, max) = (self.bytes, self.lease, EXPANSION_MAX * self.max);
        let decoded = decoded_size(&bytes, M::FIELDS);
        let decoded =
            decoded.ok_or_else(|| Code::BadRequest.because("the request is malformed"))?;
        if decoded > max {
            return Err(Code::PayloadTooLarge.because(format!(
                "the request has too many fields: it decodes to {decoded} bytes; the limit is {max}"
            )));
        }
        limits.resize_request(&mut lease, bytes.len() + decoded)?;
        let message = M::decode(bytes).map_err(|it| Code::BadRequest.because(it.to_string()))?;
        Ok((message, lease))
    }
}

/// How a message's fields use the heap. `build.rs` implements it for every message of the API.
pub(crate) trait Layout: prost::Message + Default {
    const FIELDS: &[Field];
}

/// A field's number, where its values are stored, and what they are.
pub(crate) type Field = (u32, Holder, Content);

/// With the size of an element.
pub(crate) enum Holder {
    Inline,
    List(usize),
    Map(usize),
}

pub(crate) enum Content {
    /// One number, or several packed ones of at least a byte each.
    Numbers,
    Text,
    /// A slice of the encoded bytes.
    Shared,
    Message(&'static [Field]),
}

/// All maps of the API are from string to string.
const MAP_ENTRY: &[Field] = &[
    (1, Holder::Inline, Content::Text),
    (2, Holder::Inline, Content::Text),
];

include!(concat!(env!("OUT_DIR"), "/layouts.rs"));

/// The most heap memory that decoding needs. No message contains itself, which bounds the depth.
///
/// `None` for malformed bytes. They must not reach the decoder, which notices that a field
/// overruns its parent only after it has decoded the field.
fn decoded_size(mut bytes: &[u8], fields: &[Field]) -> Option<usize> {
    let (mut size, mut previous) = (0, None);
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let mut value: &[u8] = &[];
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
            (value, bytes) = bytes.split_at_checked(length)?;
        } else {
            skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
        }
        let Some((_, holder, content)) = fields.iter().find(|field| field.0 == number) else {
            continue;
        };
        let (elements, heap) = match content {
            Content::Numbers => (value.len().max(1), 0),
            Content::Text => (1, value.len() + ALLOCATION_OVERHEAD),
            Content::Shared => (1, 0),
            Content::Message(fields) => (1, decoded_size(value, fields)?),
        };
        // A collection may be half empty, and starts with room for several elements.
        let (element, initial) = match *holder {
            Holder::Inline => (0, 0),
            Holder::List(element) => (element, 2),
            Holder::Map(element) => (element, 10),
        };
        let is_first = previous.replace(number) != Some(number);
        size += heap + element * (2 * elements + if is_first { initial } else { 0 });
    }
    Some(size)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::limits::{KIB, MIB};
    use crate::v2::{Address, Endpoints, Message, MessageQueue, SendMessageRequest};

    fn decode<M: Layout>(limits: &Limits, bytes: Vec<u8>) -> Result<(M, Lease)> {
        let lease = limits.take_request(bytes.len()).unwrap();
        let (bytes, max) = (bytes.into(), 256 * KIB);
        Encoded { bytes, lease, max }.decode(limits)
    }

    fn addresses(count: usize) -> Vec<u8> {
        let endpoints = Endpoints {
            addresses: vec![Address::default(); count],
            ..Endpoints::default()
        };
        endpoints.encode_to_vec()
    }

    #[test]
    fn the_lease_covers_the_decoded_message() {
        let limits = Limits::new();
        for count in [1, 5, 1025] {
            let (it, lease) = decode::<Endpoints>(&limits, addresses(count)).unwrap();
            assert!(lease.amount() >= it.addresses.capacity() * size_of::<Address>());
        }
        let packed = MessageQueue {
            accept_message_types: vec![1; 1025],
            ..MessageQueue::default()
        };
        let (it, lease) = decode::<MessageQueue>(&limits, packed.encode_to_vec()).unwrap();
        assert!(lease.amount() >= it.accept_message_types.capacity() * size_of::<i32>());
    }

    #[test]
    fn a_body_counts_once_and_a_string_twice() {
        let lease = |message| {
            let messages = vec![message];
            let bytes = SendMessageRequest { messages }.encode_to_vec();
            let decoded = decode::<SendMessageRequest>(&Limits::new(), bytes);
            decoded.unwrap().1.amount() / (100 * KIB)
        };
        let (body, text) = (vec![0; 100 * KIB].into(), "a".repeat(100 * KIB));
        assert_eq!(
            lease(Message {
                body,
                ..Message::default()
            }),
            1
        );
        let user_properties = [(String::new(), text)].into();
        assert_eq!(
            lease(Message {
                user_properties,
                ..Message::default()
            }),
            2
        );
    }

    #[test]
    fn nothing_is_decoded_beyond_a_limit() {
        let limits = Limits::new();
        let code = |bytes| decode::<Endpoints>(&limits, bytes).unwrap_err().code();
        assert_eq!(code(addresses(100_000)), Code::PayloadTooLarge);
        let _all = limits.take_request(96 * MIB).unwrap();
        assert_eq!(code(addresses(2000)), Code::TooManyRequests);
    }

    #[test]
    fn a_field_that_overruns_its_parent_is_malformed() {
        // A broker of two bytes, whose endpoints claim the 100 bytes after it.
        let bytes = [vec![4 << 3 | 2, 2, 3 << 3 | 2, 100], addresses(50)].concat();
        assert_eq!(decoded_size(&bytes, MessageQueue::FIELDS), None);
    }
}
