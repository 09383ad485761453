//! Encodes events as the entries that RocketMQ's clients write and its tools read. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use raftmq_pop::Receipt;
use raftmq_proto::message::record::{NewRecord, RecordError, RecordRef};
use raftmq_proto::message::{id, name, properties};
use raftmq_proto::trace::{BROKER_PREFIX, entry};

/// A longer ID, tag or list of keys is left out.
const TEXT_MAX: usize = 480;
/// Entries of one record. With [`TEXT_MAX`], their IDs and keys fit its properties.
const ENTRIES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(crate) enum Consumed {
    /// With the number of the attempt, from 1.
    Delivered(u32),
    Acked,
    Failed,
}

#[derive(Clone)]
pub(super) enum What {
    /// The record's position, and how long the send took.
    Sent(u64, Duration),
    /// Consumer group and topic come first.
    Consumed(Arc<(String, String)>, Receipt, Consumed),
}

#[derive(Clone)]
pub(super) struct Event {
    pub(super) client: IpAddr,
    pub(super) time_ms: i64,
    pub(super) what: What,
}

#[derive(Default)]
pub(super) struct Batch {
    /// Entries, with the keys that find them. Tools take a record's born host for the client.
    by_client: BTreeMap<IpAddr, Vec<(String, String)>>,
    time_ms: i64,
    pub(super) events: u64,
}

impl Batch {
    pub(super) fn add(&mut self, event: &Event, message: &RecordRef<'_>, region: &str) {
        let text = |name| {
            message
                .property(name)
                .filter(|it| it.len() <= TEXT_MAX)
                .unwrap_or_default()
        };
        let (id, keys, time) = (
            text(properties::UNIQ_KEY),
            text(properties::KEYS),
            event.time_ms.to_string(),
        );
        let entry = match &event.what {
            What::Sent(position, took) => {
                // The numbers of RocketMQ's message types.
                let (topic, kind) = match message.topic() {
                    name::TRANS_HALF_TOPIC => (text(properties::REAL_TOPIC), "1"),
                    name::TIMER_TOPIC | name::SCHEDULE_TOPIC => (text(properties::REAL_TOPIC), "3"),
                    topic => (topic, "0"),
                };
                let host = message.store_host();
                // A gRPC producer's group is its topic.
                entry(&[
                    "Pub",
                    &time,
                    region,
                    topic,
                    topic,
                    id,
                    text(properties::TAGS),
                    keys,
                    &host.to_string(),
                    &message.body().len().to_string(),
                    &took.as_millis().to_string(),
                    kind,
                    &id::offset_message_id(host, *position),
                    "true",
                ])
            }
            What::Consumed(names, Receipt { pop_time, .. }, how) => {
                let request = format!("{BROKER_PREFIX}{}-{pop_time}", names.0);
                let took = event.time_ms.saturating_sub(*pop_time).max(0).to_string();
                let after = |success, code| {
                    entry(&[
                        "SubAfter", &request, id, &took, success, keys, code, &time, &names.0,
                    ])
                };
                match how {
                    Consumed::Delivered(attempt) => {
                        let retries = attempt.saturating_sub(1).to_string();
                        // Java's split drops empty fields at the end, and its decoder needs this one.
                        let keys = if keys.is_empty() { "null" } else { keys };
                        entry(&[
                            "SubBefore",
                            &time,
                            region,
                            &names.0,
                            &request,
                            id,
                            &retries,
                            keys,
                        ])
                    }
                    Consumed::Acked => after("true", "0"),
                    Consumed::Failed => after("false", "4"),
                }
            }
        };
        self.by_client
            .entry(event.client)
            .or_default()
            .push((entry, format!("{id} {keys}")));
        (self.time_ms, self.events) = (event.time_ms, self.events + 1);
    }

    /// The records, and how many they are.
    pub(super) fn records(
        &self,
        topic: &str,
        store_host: SocketAddr,
    ) -> Result<(BytesMut, u32), RecordError> {
        let (mut records, mut count) = (BytesMut::new(), 0);
        for (client, entries) in &self.by_client {
            for entries in entries.chunks(ENTRIES_MAX) {
                let body = String::from_iter(entries.iter().map(|it| it.0.as_str()));
                let keys = BTreeSet::from_iter(
                    entries.iter().flat_map(|it| it.1.split_ascii_whitespace()),
                );
                let record = NewRecord {
                    born_host: SocketAddr::new(*client, 0),
                    born_timestamp: self.time_ms,
                    properties: &properties::encode([(
                        properties::KEYS,
                        &*Vec::from_iter(keys).join(" "),
                    )]),
                    ..NewRecord::new(store_host, topic, body.as_bytes())
                };
                record.encode(&mut records)?;
                count += 1;
            }
        }
        Ok((records, count))
    }
}
