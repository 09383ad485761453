//! Receipt handles, transaction IDs and recall handles. Each names its broker group.
//!
//! The checksums catch mistakes, such as a handle of another consumer group, which a broker could
//! not tell from a repeated ack. They are not access control.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use raftmq_proto::message::receipt::ReceiptHandle;

use crate::status::{Result, quoted};
use crate::v2::Code;

/// Marks the receipt handles of push consumers, in the otherwise unused field `revive_qid`.
pub const RENEWED: i32 = 1;

fn checksum(scope: &[&str], text: &str) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for part in scope.iter().chain([&text]) {
        hasher.update(part.as_bytes());
        hasher.update(b" ");
    }
    hasher.finalize()
}

/// The text before a valid checksum, and that checksum.
fn verify<'a>(scope: &[&str], sealed: &'a str) -> Option<(&'a str, u32)> {
    let (text, sum) = sealed.rsplit_once(' ')?;
    let sum = sum.parse().ok()?;
    (sum == checksum(scope, text)).then_some((text, sum))
}

/// A receipt handle as gRPC clients get it: remoting's eight fields, the name of a lite topic if
/// the offset is one of that, and a checksum.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub(crate) handle: ReceiptHandle,
    pub(crate) lite_topic: Option<Arc<str>>,
    /// All but the checksum. A broker ignores the name.
    pub(crate) text: String,
    pub(crate) checksum: u32,
}

impl Receipt {
    pub(crate) fn new(
        group: &str,
        topic: &str,
        handle: ReceiptHandle,
        lite_topic: Option<Arc<str>>,
    ) -> Self {
        let text = match &lite_topic {
            Some(name) => format!("{handle} {name}"),
            None => handle.to_string(),
        };
        Self {
            checksum: checksum(&[group, topic], &text),
            handle,
            lite_topic,
            text,
        }
    }

    pub(crate) fn parse(group: &str, topic: &str, sealed: &str) -> Result<Self> {
        let receipt = verify(&[group, topic], sealed).and_then(|(text, checksum)| {
            Some(Self {
                handle: ReceiptHandle::parse(text)?,
                lite_topic: text.split(' ').nth(8).map(Arc::from),
                text: text.to_owned(),
                checksum,
            })
        });
        receipt.ok_or_else(|| {
            Code::InvalidReceiptHandle.because(format!(
                "receipt handle {} was not issued to consumer group {group} for topic {topic}",
                quoted(sealed)
            ))
        })
    }

    pub(crate) fn sealed(&self) -> String {
        format!("{} {}", self.text, self.checksum)
    }
}

/// Where a half message is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TransactionId<'a> {
    pub(crate) broker: &'a str,
    pub(crate) queue_offset: i64,
    pub(crate) position: i64,
}

impl<'a> TransactionId<'a> {
    pub(crate) fn parse(topic: &str, sealed: &'a str) -> Result<Self> {
        let id = verify(&[topic], sealed).and_then(|(text, _)| {
            let mut fields = text.splitn(3, ' ');
            Some(Self {
                queue_offset: fields.next()?.parse().ok()?,
                position: fields.next()?.parse().ok()?,
                broker: fields.next()?,
            })
        });
        id.ok_or_else(|| {
            Code::InvalidTransactionId.because(format!(
                "transaction ID {} was not issued for topic {topic}",
                quoted(sealed)
            ))
        })
    }

    pub(crate) fn sealed(&self, topic: &str) -> String {
        let text = format!("{} {} {}", self.queue_offset, self.position, self.broker);
        format!("{text} {}", checksum(&[topic], &text))
    }
}

/// The broker group in a recall handle, which is `v1 TOPIC BROKER …` in Base64.
pub(crate) fn recall_broker(handle: &str) -> Result<String> {
    let text = URL_SAFE.decode(handle.trim()).ok();
    let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
    let broker = text.and_then(|text| Some(text.strip_prefix("v1 ")?.split(' ').nth(1)?.into()));
    broker.ok_or_else(|| {
        Code::BadRequest.because(format!("recall handle {} is invalid", quoted(handle)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_is_valid_only_unchanged_and_in_its_subscription() {
        let handle = ReceiptHandle::parse("5 1700000000000 60000 0 0 a 3 7").unwrap();
        let receipt = Receipt::new("g", "t", handle, None);
        let sealed = receipt.sealed();
        assert_eq!(sealed.split(' ').count(), 9);
        assert_eq!(Receipt::parse("g", "t", &sealed), Ok(receipt));
        assert!(Receipt::parse("h", "t", &sealed).is_err());
        assert!(Receipt::parse("g", "u", &sealed).is_err());
        assert!(Receipt::parse("g", "t", &sealed.replace(" 3 7 ", " 3 8 ")).is_err());
        assert!(Receipt::parse("g", "t", "").is_err());
    }

    #[test]
    fn a_receipt_carries_its_lite_topic() {
        let handle = ReceiptHandle::parse("7 1700000000000 60000 0 0 a 0 7").unwrap();
        let receipt = Receipt::new("g", "t", handle, Some("42".into()));
        let sealed = receipt.sealed();
        assert_eq!(Receipt::parse("g", "t", &sealed), Ok(receipt));
        for other in [" 43 ", " "] {
            assert!(Receipt::parse("g", "t", &sealed.replace(" 42 ", other)).is_err());
        }
    }

    #[test]
    fn a_transaction_id_is_valid_only_for_its_topic() {
        let id = TransactionId {
            broker: "a",
            queue_offset: 4,
            position: 4096,
        };
        let sealed = id.sealed("t");
        assert_eq!(TransactionId::parse("t", &sealed), Ok(id));
        assert!(TransactionId::parse("u", &sealed).is_err());
    }
}
