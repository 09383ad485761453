//! Waits until a broker group has messages for a subscription.
//!
//! A broker wakes only as many notifications as it has messages for, and a remote one cannot be
//! cancelled. An abandoned notification would therefore swallow a wake-up. So a front has at most
//! one in flight per subscription and broker group, and its waiting receives take turns at it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header as _, NotificationRequestHeader, NotificationResponseHeader};
use raftmq_proto::lite::CONSUMER_FIELD;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Filter;
use crate::call::Call;
use crate::caller::Caller;
use crate::cluster::REQUEST_WITHIN;
use crate::front::Shared;
use crate::status::{self, Result, exhausted, malformed};
use crate::time::{millis, now_ms};

/// Also bounds the delay if another front's abandoned notification swallows a wake-up.
const POLL_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) filter: Filter,
    pub(super) broker: Arc<str>,
    /// A notification is sent with the credentials of one of its receives.
    pub(super) user: String,
    /// The ID of a lite consumer, as each has its own lite topics.
    pub(super) lite_client: Option<String>,
}

#[derive(Default)]
pub(crate) struct Notifications(Mutex<HashMap<Key, Weak<Watch>>>);

/// Lives as long as a receive waits or its notification is in flight.
struct Watch {
    front: Arc<Shared>,
    key: Key,
    in_flight: tokio::sync::Mutex<Option<JoinHandle<Result<bool>>>>,
}

/// Returns when a pop is likely to find a message. Cancel-safe.
pub(super) async fn wait(call: &Call, key: Key) -> Result<()> {
    let watch = watch(&call.front, key);
    let mut in_flight = watch.in_flight.lock().await;
    loop {
        let start = || tokio::spawn(Arc::clone(&watch).notification(call.caller.detached()));
        let task = in_flight.get_or_insert_with(start);
        let outcome = task.await;
        *in_flight = None;
        if outcome.map_err(malformed)?? {
            return Ok(());
        }
    }
}

fn watch(front: &Arc<Shared>, key: Key) -> Arc<Watch> {
    let mut watches = front.notifications.0.lock();
    if let Some(watch) = watches.get(&key).and_then(Weak::upgrade) {
        return watch;
    }
    let watch = Arc::new(Watch {
        front: Arc::clone(front),
        key: key.clone(),
        in_flight: tokio::sync::Mutex::default(),
    });
    watches.insert(key, Arc::downgrade(&watch));
    watch
}

impl Watch {
    async fn notification(self: Arc<Self>, caller: Caller) -> Result<bool> {
        let (key, cluster) = (&self.key, &self.front.cluster);
        let slot = self.front.limits.pops.take(1);
        let _slot = slot.ok_or_else(|| exhausted("long polls"))?;
        let header = NotificationRequestHeader {
            consumer_group: key.group.clone(),
            topic: key.topic.clone(),
            queue_id: -1,
            poll_time: millis(POLL_TIME),
            born_time: now_ms(),
            exp_type: Some(key.filter.kind.to_owned()),
            exp: Some(key.filter.expression.to_string()),
            ..NotificationRequestHeader::default()
        };
        let mut request = RemotingCommand::request(request::NOTIFICATION).with_header(&header);
        if let Some(client) = &key.lite_client {
            request.ext_fields.insert(CONSUMER_FIELD, "true");
            request.ext_fields.insert("clientId", client);
        }
        let deadline = Instant::now() + POLL_TIME + REQUEST_WITHIN;
        let response = cluster.invoke(&key.broker, request, &caller, deadline);
        let response = status::check(response.await?)?;
        let found = NotificationResponseHeader::decode(&response.ext_fields).map_err(malformed)?;
        match found.polling_full {
            true => Err(exhausted("long polls")),
            false => Ok(found.has_msg),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watches = self.front.notifications.0.lock();
        // A successor may have taken the key already.
        if watches
            .get(&self.key)
            .is_some_and(|it| it.strong_count() == 0)
        {
            watches.remove(&self.key);
        }
    }
}
