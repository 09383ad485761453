//! The receipt handle of a popped message, as remoting clients build it from the response.

use std::fmt;

/// `revive_qid` of an orderly pop.
pub const ORDERLY: i32 = 999;

/// Identifies one delivery of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptHandle {
    /// The lowest offset that the pop took from this queue.
    pub start_offset: u64,
    /// When the message was delivered or its invisible time changed, in ms.
    pub pop_time: i64,
    /// In ms.
    pub invisible_time: i64,
    /// [`ORDERLY`] or 0.
    pub revive_qid: i32,
    /// 0, or RocketMQ's kind of retry topic.
    pub retry: u8,
    /// The broker group.
    pub broker_name: String,
    /// The queue.
    pub queue_id: i32,
    /// The message's offset in the queue.
    pub offset: u64,
}

impl ReceiptHandle {
    /// Reads the eight space-separated fields, and ignores further ones.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        Some(Self {
            start_offset: fields.next()?.parse().ok()?,
            pop_time: fields.next()?.parse().ok()?,
            invisible_time: fields.next()?.parse().ok()?,
            revive_qid: fields.next()?.parse().ok()?,
            retry: fields.next()?.parse().ok()?,
            broker_name: fields.next()?.to_owned(),
            queue_id: fields.next()?.parse().ok()?,
            offset: fields.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for ReceiptHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} {} {} {} {} {} {}",
            self.start_offset,
            self.pop_time,
            self.invisible_time,
            self.revive_qid,
            self.retry,
            self.broker_name,
            self.queue_id,
            self.offset
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_partial_handles() {
        let text = "5 1700000000000 60000 0 0 broker-a 3 7";
        let handle = ReceiptHandle::parse(&format!("{text} 4096")).unwrap();
        assert_eq!((handle.queue_id, handle.offset), (3, 7));
        assert_eq!(handle.to_string(), text);
        for bad in ["", "5 1 2 0 0 broker-a 3", "5 1 2 0 0 broker-a 3 -7"] {
            assert_eq!(ReceiptHandle::parse(bad), None, "{bad}");
        }
    }
}
