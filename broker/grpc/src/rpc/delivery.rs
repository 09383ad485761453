//! Popped messages on their way to a client. Unless they are written, they are released.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header as _, PopMessageResponseHeader};
use raftmq_proto::lite::NAME_PROPERTY;
use raftmq_proto::message::receipt::ReceiptHandle;
use raftmq_proto::message::record::records;
use tokio::time::Instant;

use super::attempts::Attempt;
use super::change_request;
use crate::caller::Caller;
use crate::clients::Client;
use crate::front::Shared;
use crate::handle::{RENEWED, Receipt};
use crate::limits::MIB;
use crate::message::outbound;
use crate::status::{Result, malformed};
use crate::v2::{Message, Resource};

/// A response takes no further message once its decompressed bodies reach this size.
const BODY_BYTES_MAX: usize = 8 * MIB;

/// What a receive has asked for.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) is_renewed: bool,
    /// The records' offsets are those of their lite topics.
    pub(super) is_lite: bool,
}

/// The pop that a message came from.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) broker: Arc<str>,
    pub(crate) pop_time: i64,
    pub(crate) invisible_time: i64,
    pub(crate) popped: Instant,
    is_renewed: bool,
    pub(crate) caller: Caller,
}

impl Origin {
    pub(crate) fn receipt(&self, queue_id: i32, offset: u64, lite: Option<Arc<str>>) -> Receipt {
        let handle = ReceiptHandle {
            start_offset: offset,
            pop_time: self.pop_time,
            invisible_time: self.invisible_time,
            revive_qid: if self.is_renewed { RENEWED } else { 0 },
            broker_name: self.broker.to_string(),
            queue_id,
            offset,
            ..ReceiptHandle::default()
        };
        Receipt::new(&self.group, &self.topic, handle, lite)
    }
}

pub(crate) struct Delivery {
    front: Arc<Shared>,
    origin: Arc<Origin>,
    records: Bytes,
    /// One for each record that is still to be released.
    receipts: Vec<Receipt>,
    renewed_for: Option<Arc<Client>>,
    attempt: Option<Attempt>,
}

impl Delivery {
    pub(super) fn new(
        front: Arc<Shared>,
        (group, topic, broker): (String, String, Arc<str>),
        kind: Kind,
        caller: Caller,
        attempt: Option<Attempt>,
        response: RemotingCommand,
    ) -> Result<Self> {
        let header = PopMessageResponseHeader::decode(&response.ext_fields).map_err(malformed)?;
        let origin = Arc::new(Origin {
            group,
            topic,
            broker,
            pop_time: header.pop_time,
            invisible_time: header.invisible_time,
            popped: Instant::now(),
            is_renewed: kind.is_renewed,
            caller,
        });
        let bytes = response.body.into_bytes();
        let receipts = records(&bytes).map(|record| {
            let record = record.map_err(malformed)?;
            if !kind.is_lite {
                return Ok(origin.receipt(record.queue_id(), record.queue_offset(), None));
            }
            let name = record.property(NAME_PROPERTY);
            let name = name.ok_or_else(|| malformed("a message lacks its lite topic"))?;
            Ok(origin.receipt(0, record.queue_offset(), Some(name.into())))
        });
        Ok(Self {
            receipts: receipts.collect::<Result<_>>()?,
            front,
            origin,
            records: bytes,
            renewed_for: None,
            attempt,
        })
    }

    /// Converts as many messages as fit one response, and releases the others.
    pub(super) fn take_messages(&mut self, topic: &Resource) -> Vec<Message> {
        let bytes = std::mem::take(&mut self.records);
        let (mut messages, mut body_bytes) = (Vec::with_capacity(self.receipts.len()), 0);
        for (record, receipt) in records(&bytes).flatten().zip(&self.receipts) {
            let mut message = outbound(&record, &bytes, topic.clone());
            if let Some(system) = &mut message.system_properties {
                system.receipt_handle = Some(receipt.sealed());
            }
            body_bytes += message.body.len();
            messages.push(message);
            if body_bytes >= BODY_BYTES_MAX {
                break;
            }
        }
        self.release_from(messages.len());
        messages
    }

    /// Begins before the write, because the first ack may overtake the end of it.
    pub(super) fn renew_for(&mut self, client: Arc<Client>) {
        client.renewals.lock().add(&self.origin, &self.receipts);
        self.renewed_for = Some(client);
    }

    pub(crate) fn written(mut self) {
        self.receipts.clear();
    }

    /// Makes messages visible at once. Their next delivery repeats the attempt's number.
    fn release_from(&mut self, first: usize) {
        let receipts = self.receipts.split_off(first);
        if receipts.is_empty() {
            return;
        }
        if let Some(client) = &self.renewed_for {
            let mut renewals = client.renewals.lock();
            receipts.iter().for_each(|it| renewals.remove(it));
        }
        if self.attempt.as_ref().is_some_and(Attempt::is_repeated) {
            return;
        }
        let (cluster, origin) = (Arc::clone(&self.front.cluster), Arc::clone(&self.origin));
        self.front.spawn_delivery(async move {
            let releases = receipts.iter().map(|receipt| {
                let request = change_request(&origin.group, &origin.topic, receipt, 0, true);
                cluster.request(&origin.broker, request, &origin.caller)
            });
            // After a failure, the message returns when its invisible time ends.
            join_all(releases).await;
        });
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.release_from(0);
    }
}
