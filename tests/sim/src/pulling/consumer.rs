//! A consumer that follows the broker's responses as the published clients do, and is redeployed.

use std::cell::Cell;
use std::future::pending;

use futures::future::join_all;
use raftmq_proto::body::{ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{Header, PullMessageRequestHeader, PullMessageResponseHeader};
use raftmq_proto::message::{pull_sys_flag, record};

use super::ledger::{Pulled, Reader};
use super::process::Process;
use super::{CONSUMERS, Kind, QUEUES_MAX, Site, topic};
use crate::replay::message;

const HOLD_MS: i64 = 400;

/// Runs one process after the other, until the faults are healed.
pub(super) async fn run(site: Site, id: usize) {
    let (own_offsets, mut era) = (Default::default(), 0);
    let is_steady = site.percent(20);
    site.sleep_ms(0, 1_500).await;
    loop {
        let consumer = Consumer {
            id,
            kind: CONSUMERS[id],
            process: Process::start(&site, era),
            own_offsets: &own_offsets,
        };
        let redeployment = async {
            site.sleep_ms(300, 4_000).await;
            if is_steady || site.shared().is_healed {
                pending::<()>().await;
            }
        };
        let queues = (0..QUEUES_MAX).map(|queue| consumer.consume(queue));
        tokio::select! {
            biased;
            () = redeployment => {}
            () = consumer.send_heartbeats() => {}
            _ = join_all(queues) => {}
        }
        era = consumer.process.era.get();
        drop(consumer);
        site.shared().ledger.count("redeployments", 1);
        let longest = if site.percent(40) { 4_000 } else { 200 };
        site.sleep_ms(10, longest).await;
    }
}

struct Consumer<'a> {
    id: usize,
    kind: Kind,
    process: Process,
    /// What a consumer that does not commit has saved, by queue.
    own_offsets: &'a [Cell<Option<i64>>; QUEUES_MAX as usize],
}

impl Consumer<'_> {
    async fn send_heartbeats(&self) {
        let (message_model, instance) = match self.kind {
            Kind::Broadcasting => (MessageModel::Broadcasting, 0),
            _ => (MessageModel::Clustering, self.process.number),
        };
        let data = HeartbeatData {
            client_id: format!("consumer-{}@{instance}", self.id),
            consumer_data_set: vec![ConsumerData {
                group_name: self.kind.group().to_owned(),
                message_model,
                subscription_data_set: vec![SubscriptionData {
                    topic: topic().to_owned(),
                    sub_string: "*".to_owned(),
                    ..SubscriptionData::default()
                }],
                ..ConsumerData::default()
            }],
            ..HeartbeatData::default()
        };
        self.process.send_heartbeats(&data).await;
    }

    async fn consume(&self, queue: i32) {
        let site = &self.process.site;
        while self.process.route().await.queues <= queue {
            site.sleep_ms(100, 400).await;
        }
        loop {
            let Some(mut offset) = self.start(queue).await else {
                continue;
            };
            let mut is_saved = false;
            loop {
                let Some((next, is_moved)) = self.pull(queue, offset).await else {
                    self.process.back_off().await;
                    // Clients commit by a timer, so a new leader may get that before any pull.
                    is_saved = is_saved || self.save(queue, offset).await;
                    continue;
                };
                is_saved &= next == offset;
                offset = next;
                if !is_saved && (is_moved || site.percent(40)) {
                    is_saved = self.save(queue, offset).await;
                }
                // A client then drops the queue, and takes it again at its next rebalance.
                if is_moved {
                    break;
                }
                site.sleep_ms(10, 150).await;
            }
        }
    }

    fn reader(&self, queue: i32) -> Reader {
        let consumer = self.id;
        Reader { consumer, queue }
    }

    fn request(&self, code: i32, queue: i32) -> RemotingCommand {
        RemotingCommand::request(code)
            .with_field("consumerGroup", self.kind.group())
            .with_field("topic", topic())
            .with_field("queueId", queue.to_string())
    }

    /// `None` if a request has failed.
    async fn start(&self, queue: i32) -> Option<i64> {
        if !self.kind.commits() {
            return Some(self.own_offsets[queue as usize].get().unwrap_or(0));
        }
        let (site, reader) = (&self.process.site, self.reader(queue));
        let is_new = site.shared().ledger.is_new(reader);
        let query = self.request(request::QUERY_CONSUMER_OFFSET, queue);
        // Unlike older ones, this client asks again if the member has no leader.
        let query = in_language(LanguageCode::RUST, query);
        let found = self.process.call(self.process.route().await, query).await?;
        let offset = match (found.code, self.kind) {
            (response::SUCCESS, _) => offset_in(&found),
            (response::QUERY_NOT_FOUND, Kind::OneWay) => 0,
            (response::QUERY_NOT_FOUND, _) => {
                let lookup = self.request(request::GET_MAX_OFFSET, queue);
                let end = offset_in(&self.process.invoke(lookup).await?);
                site.shared().ledger.chose_end(reader, end, is_new);
                end
            }
            _ => {
                self.process.back_off().await;
                return None;
            }
        };
        site.shared().ledger.started(reader, offset);
        Some(offset)
    }

    /// The next offset, and whether the response was `PULL_OFFSET_MOVED`.
    async fn pull(&self, queue: i32, offset: i64) -> Option<(i64, bool)> {
        let (sys_flag, subscription) = match self.kind {
            Kind::OneWay if offset > 0 => (pull_sys_flag::COMMIT_OFFSET, None),
            Kind::External => (pull_sys_flag::SUBSCRIPTION, Some("*".to_owned())),
            _ => (0, None),
        };
        let header = PullMessageRequestHeader {
            consumer_group: self.kind.group().to_owned(),
            topic: topic().to_owned(),
            queue_id: queue,
            queue_offset: offset,
            max_msg_nums: self.process.site.range(4, 32) as i32,
            sys_flag: sys_flag | pull_sys_flag::SUSPEND,
            commit_offset: offset,
            suspend_timeout_millis: HOLD_MS,
            subscription,
            ..PullMessageRequestHeader::default()
        };
        let pull = RemotingCommand::request(request::PULL_MESSAGE).with_header(&header);
        let route = self.process.route().await;
        let pulled = self.process.call(route, pull).await?;
        let codes = [
            response::SUCCESS,
            response::PULL_NOT_FOUND,
            response::PULL_RETRY_IMMEDIATELY,
            response::PULL_OFFSET_MOVED,
        ];
        if !codes.contains(&pulled.code) {
            return None;
        }
        let header = PullMessageResponseHeader::decode(&pulled.ext_fields).expect("a header");
        let (next, body) = (header.next_begin_offset, pulled.body.into_bytes());
        let number = |it: Result<record::RecordRef<'_>, _>| message(it.ok()?.body());
        let messages = record::records(&body).map(|it| number(it).expect("a known message").0);
        let outcome = Pulled {
            process: self.process.number,
            route,
            offset,
            next,
            is_at_end: pulled.code == response::PULL_NOT_FOUND,
            is_removed: next > offset && pulled.remark.as_deref() == Some("OFFSET_TOO_SMALL"),
            messages: messages.collect(),
        };
        let ledger = &mut self.process.site.shared().ledger;
        ledger.pulled(self.reader(queue), &outcome);
        Some((next, pulled.code == response::PULL_OFFSET_MOVED))
    }

    /// Returns whether the offset is known to be saved.
    async fn save(&self, queue: i32, offset: i64) -> bool {
        let commit = self.request(request::UPDATE_CONSUMER_OFFSET, queue);
        let mut commit = commit.with_field("commitOffset", offset.to_string());
        match self.kind {
            Kind::Confirming => {
                // A Java client that waits for the response counts as a tool.
                let commit = in_language(LanguageCode::RUST, commit);
                if self.process.site.shared().scenario.adopts {
                    let ledger = &mut self.process.site.shared().ledger;
                    ledger.commits_at_source(self.reader(queue), offset);
                }
                let is_saved = self.process.invoke(commit).await.is_some();
                let ledger = &mut self.process.site.shared().ledger;
                if is_saved {
                    ledger.committed(self.reader(queue), offset);
                }
                is_saved
            }
            Kind::OneWay => {
                // The Go client does not wait for the response either, but sets no one-way flag.
                match self.process.number % 2 {
                    0 => commit.language = LanguageCode::GO,
                    _ => commit.mark_oneway(),
                }
                drop(self.process.send(self.process.route().await, commit));
                false
            }
            Kind::Broadcasting | Kind::External => {
                self.own_offsets[queue as usize].set(Some(offset));
                true
            }
        }
    }
}

fn in_language(language: LanguageCode, request: RemotingCommand) -> RemotingCommand {
    RemotingCommand {
        language,
        ..request
    }
}

pub(super) fn offset_in(response: &RemotingCommand) -> i64 {
    let offset = response.ext_fields.get("offset");
    offset.and_then(|it| it.parse().ok()).expect("an offset")
}
