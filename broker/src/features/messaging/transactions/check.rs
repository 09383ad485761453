//! Asks producers how their transactions ended (request 39). RocketMQ: `TransactionalMessageServiceImpl.check`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::CheckTransactionStateRequestHeader;
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_proto::message::{id, properties};
use raftmq_proto::table;
use raftmq_raft::{Step, is_future};
use raftmq_store::State;
use raftmq_store::pending::PendingRow;

use super::{Claim, Transactions};
use crate::base::access::{Action, Resource};
use crate::base::request::{PendingRequest, Refusal};
use crate::base::runtime::spawn_blocking;
use crate::base::time::millis;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::peers::Peers;
use crate::queues;
use crate::queues::MessageCopy;

/// Open transactions that are read at a time.
const CHUNK: usize = 256;
/// Bytes after which a chunk is full: relocated half messages are read into memory.
const CHUNK_BYTES: usize = 8 * 1024 * 1024;

/// Value of a row: how often the producer was asked.
pub(super) fn value(checks: u32) -> [u8; 4] {
    checks.to_be_bytes()
}

/// How often the producer of a row was asked.
pub(super) fn count_of(row: &PendingRow) -> u32 {
    let checks = row.value.first_chunk();
    checks.map_or(0, |checks| u32::from_be_bytes(*checks))
}

/// An open transaction.
pub(super) struct Open {
    pub(super) half: u64,
    pub(super) row: PendingRow,
    pub(super) checks: u32,
    pub(super) record: Bytes,
    claim: Claim,
}

/// What is to be done about a transaction.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Nothing,
    Ask,
    GiveUp,
}

/// How long a producer has to end its transaction before the leader asks about it, in ms.
pub(super) fn immunity(half: &RecordRef<'_>, timeout: Duration) -> i64 {
    let own = half.property(properties::CHECK_IMMUNITY_TIME_IN_SECONDS);
    let own = own.and_then(|text| text.trim().parse::<i64>().ok());
    match own.filter(|seconds| *seconds >= 0) {
        Some(seconds) => seconds.saturating_mul(1000),
        None => millis(timeout),
    }
}

impl Transactions {
    fn next(&self, record: &RecordRef<'_>, checks: u32, now_ms: i64, elected: Instant) -> Next {
        // Since it was stored, as the producer's clock may be ahead of this one or days behind it.
        let mut age = now_ms.saturating_sub(record.store_timestamp());
        if is_future(record.store_timestamp(), now_ms) {
            // It was stored before group time stepped back, so it is at least this old.
            let waited = self.cx.group.clock().steady_since().max(elected).elapsed();
            age = millis(waited);
        }
        let reserved = millis(self.cx.config.retention.get().options.reserved);
        if checks >= self.cx.config.transactions.get().check_max || age > reserved {
            Next::GiveUp
        } else if age > immunity(record, self.cx.config.transactions.get().timeout) {
            Next::Ask
        } else {
            Next::Nothing
        }
    }

    /// Checks all open transactions once.
    async fn check(&self, leadership: &Leadership, elected: Instant) {
        let mut from = Vec::new();
        let (mut absent, mut present) = (HashSet::new(), HashMap::new());
        loop {
            let (state, claims) = (self.cx.state().clone(), Arc::clone(&self.claims));
            let open = spawn_blocking(move || {
                // Transactions are claimed before they are read, so none of those read has ended by now.
                read(&state, from, |half| claims.try_claim(half))
            });
            let Ok((open, next)) = open.await else { return };
            let now_ms = self.cx.now_ms();
            let (mut asked, mut given_up) = (Vec::new(), Vec::new());
            for open in open {
                let next = RecordRef::parse(&open.record)
                    .map(|r| self.next(&r, open.checks, now_ms, elected));
                match next {
                    Ok(Next::Nothing) => {}
                    Ok(Next::Ask) => asked.push(open),
                    Ok(Next::GiveUp) | Err(_) => given_up.push(open),
                }
            }
            let asked = self.reachable(asked, &mut present).await;
            let counted = self.count(asked, leadership).await;
            self.give_up(given_up, leadership).await;
            // Asking may take long. By now all transactions are free, for their producers to end them.
            self.ask_producers(counted, &mut absent).await;
            match next {
                Some(next) => from = next,
                None => return,
            }
        }
    }

    /// Leaves out the transactions of gRPC producers, whose group is their topic, while none is
    /// connected. Some SDKs are without a stream for longer than all checks take.
    async fn reachable(
        &self,
        mut open: Vec<Open>,
        present: &mut HashMap<String, bool>,
    ) -> Vec<Open> {
        let unknown = open.iter().filter_map(grpc_group);
        let unknown: BTreeSet<_> = unknown.filter(|it| !present.contains_key(*it)).collect();
        let lookups = Vec::from_iter(unknown.iter().map(|group| self.has_producer(group)));
        let found = join_all(lookups).await;
        present.extend(unknown.into_iter().map(str::to_owned).zip(found));
        open.retain(|open| grpc_group(open).is_none_or(|group| present.get(group) == Some(&true)));
        open
    }

    async fn has_producer(&self, group: &str) -> bool {
        if !self.clients.registry().producers(group).is_empty() {
            return true;
        }
        Peers(&self.cx.group).has_producer(group).await
    }

    /// Counts a check of each transaction and frees it. Returns the half messages about which producers are to be asked.
    async fn count(&self, open: Vec<Open>, leadership: &Leadership) -> Vec<(u64, u32, Bytes)> {
        if open.is_empty() {
            return Vec::new();
        }
        let count = |open: &Open| open.row.update(value(open.checks + 1));
        let step = Step {
            writes: open.iter().map(count).collect(),
            ..Step::default()
        };
        if let Err(error) = leadership.apply(step).await {
            tracing::debug!(%error, "cannot start transaction checks");
            return Vec::new();
        }
        let free = |open: Open| {
            drop(open.claim);
            (open.half, open.checks + 1, open.record)
        };
        open.into_iter().map(free).collect()
    }

    /// Asks the producer groups concurrently: finding that one has no producer takes the response
    /// of every member. `absent`: the groups of which no member had a producer in this round.
    async fn ask_producers(&self, counted: Vec<(u64, u32, Bytes)>, absent: &mut HashSet<String>) {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for (half, checks, record) in counted {
            match question(half, checks, &record) {
                Some((group, question)) => by_group.entry(group).or_default().push(question),
                None => {
                    tracing::error!(half, "cannot check a half message that has no target queue")
                }
            }
        }
        let mut groups = Vec::new();
        for (group, questions) in &by_group {
            groups.push(self.ask_group(group, questions, !absent.contains(group)));
        }
        for (group, is_present) in by_group.keys().zip(join_all(groups).await) {
            if !is_present && absent.len() < CHUNK {
                absent.insert(group.clone());
            }
        }
    }

    /// Asks one producer each time, as any of a group can respond. If none is connected here, the
    /// other members ask theirs, as producers may not know yet that this member leads. Returns
    /// whether the others are still worth asking.
    async fn ask_group(
        &self,
        group: &str,
        questions: &[RemotingCommand],
        mut relays: bool,
    ) -> bool {
        for question in questions {
            if self.ask_here(group, question) || !relays {
                continue;
            }
            relays = Peers(&self.cx.group).relay_check(question).await;
            if !relays {
                tracing::info!(
                    group,
                    "no producer of the group is connected, so its transactions are not checked"
                );
            }
        }
        relays
    }

    /// Asks a producer that is connected to this member; false if there is none.
    pub(crate) fn ask_here(&self, group: &str, question: &RemotingCommand) -> bool {
        let mut producers = self.clients.registry().producers(group);
        // Any user can join any producer group, and a check contains the message.
        let topic = question.ext_fields.get("topic").unwrap_or_default();
        producers.retain(|producer| {
            let topic = Resource::Topic(topic.into());
            let guard = &self.clients.guard;
            !guard.is_outdated() && guard.allows(&producer.principal, Action::Pub, topic)
        });
        let begin = usize::try_from(self.cx.now_ms()).unwrap_or_default() % producers.len().max(1);
        let (before, from) = producers.split_at(begin);
        let mut producers = from.iter().chain(before);
        producers.any(|producer| producer.connection.send_oneway(question.clone()).is_ok())
    }

    /// Handles request 39 from the leader: asks a producer that is connected here.
    pub(crate) fn pass_on(&self, pending: &PendingRequest) -> Result<RemotingCommand, Refusal> {
        let body = pending.request.body.to_bytes();
        let half = RecordRef::parse(&body)?;
        let group = half.property(properties::PGROUP).unwrap_or_default();
        if self.ask_here(group, &pending.request) {
            return Ok(RemotingCommand::success());
        }
        Err(Refusal::error(format!(
            "no producer of group {group} is connected to this member"
        )))
    }
}

/// The producer group of a transaction, if that is its topic.
fn grpc_group(open: &Open) -> Option<&str> {
    let record = RecordRef::parse(&open.record).ok()?;
    let group = record.property(properties::PGROUP);
    group.filter(|_| group == record.property(properties::REAL_TOPIC))
}

/// Up to [`CHUNK`] open transactions from a key on, without those that another task has claimed, and the
/// key from which on there may be more.
fn read(
    state: &State,
    from: Vec<u8>,
    claim: impl Fn(u64) -> Option<Claim>,
) -> (Vec<Open>, Option<Vec<u8>>) {
    let rows = match state.rows(table::TRANSACTIONS, &from, CHUNK) {
        Ok(rows) => rows,
        Err(error) => {
            tracing::warn!(%error, "cannot read the open transactions");
            return (Vec::new(), None);
        }
    };
    let open = |half| {
        let claim = claim(half)?;
        // The transaction may have ended or moved before it was claimed, so its row is read again.
        let row = state.open_transaction(half).ok()??;
        let checks = count_of(&row);
        let record = queues::pending_record(state, &row);
        let record =
            record.inspect_err(|error| tracing::warn!(%error, "cannot read a half message"));
        Some(Open {
            half,
            row,
            checks,
            record: record.ok()?,
            claim,
        })
    };
    let (table, mut chunk, mut bytes) = (table::TRANSACTIONS, Vec::new(), 0);
    for (nth, (key, value)) in (1..).zip(rows) {
        let half = PendingRow { table, key, value }.origin();
        chunk.extend(open(half).inspect(|open| bytes += open.record.len()));
        if nth == CHUNK || bytes >= CHUNK_BYTES {
            return (chunk, Some(table::record_key(&[], half + 1)));
        }
    }
    (chunk, None)
}

/// The question about a half message, and the producer group that can answer it.
fn question(half: u64, checks: u32, bytes: &[u8]) -> Option<(String, RemotingCommand)> {
    let half_message = RecordRef::parse(bytes).ok()?;
    let mut copy = MessageCopy::to_real_queue(half_message)?;
    copy.annotate(properties::TRANSACTION_CHECK_TIMES, checks);
    copy.annotate(properties::WAIT, false);
    let mut body = copy.messages(half_message.store_host()).ok()?.records;
    record::stamp_queue_offset(&mut body, half_message.queue_offset());
    record::stamp_physical_offset(&mut body, half);
    record::stamp_store_timestamp(&mut body, half_message.store_timestamp());
    let group = half_message.property(properties::PGROUP)?.to_owned();
    let unique_key = half_message
        .property(properties::UNIQ_KEY)
        .map(str::to_owned);
    let header = CheckTransactionStateRequestHeader {
        topic: Some(copy.topic.to_string()),
        tran_state_table_offset: i64::try_from(half_message.queue_offset()).ok()?,
        commit_log_offset: i64::try_from(half).ok()?,
        msg_id: unique_key.clone(),
        transaction_id: unique_key,
        offset_msg_id: Some(id::offset_message_id(half_message.store_host(), half)),
    };
    let question = RemotingCommand::request(request::CHECK_TRANSACTION_STATE).with_header(&header);
    Some((group, question.with_body(body.freeze())))
}

impl LeaderService for Transactions {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let elected = Instant::now();
            loop {
                tokio::time::sleep(self.cx.config.transactions.get().check_interval).await;
                self.check(&leadership, elected).await;
                self.forget_trimmed(&leadership).await;
            }
        })
    }
}
