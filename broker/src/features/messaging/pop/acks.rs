//! Requests that use a receipt handle: acks, changes of the invisible time, and renewals.

use std::iter::once;
use std::sync::Arc;

use raftmq_pop::rows::RETRY_QUEUES;
use raftmq_pop::{HandleError, Receipt};
use raftmq_proto::body::{BatchAck, BatchAckMessageRequestBody};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
};
use raftmq_proto::reason::Reason;
use tokio::sync::oneshot;

use super::Pops;
use super::job::{Job, Receipts};
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, header, is_from_front, json_body};
use crate::features::messaging::receive::changed;
use crate::features::messaging::receive::receipts::{
    handle_fault, invisible_time, malformed, receipt,
};
use crate::features::messaging::traces::Consumed;

/// Entries, and messages, of one batch.
const BATCH_MAX: usize = 8192;
/// Bytes of its body.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) fn rejection(receipt: Receipt, error: HandleError) -> Refusal {
    let (Receipt { queue, offset, .. }, why) = (receipt, handle_fault(error));
    let text = format!("the receipt handle for offset {offset} of queue {queue} {why}");
    Refusal::new(response::NO_MESSAGE, text)
}

impl Pops {
    fn check_queue(&self, group: &str, topic: &str, queue: i32) -> Result<(), Refusal> {
        self.check_level()?;
        let config = self.cx.existing_topic(topic)?;
        let known = self.cx.state().group(group);
        known.ok_or_else(|| Refusal::no_group(group))?;
        // Open messages outlast a reduction of the topic's queues.
        let queues = config.read_queue_nums;
        if (0..queues).contains(&queue)
            || queue >= RETRY_QUEUES
            || self.cx.state().next_offset(topic, queue) > 0
        {
            return Ok(());
        }
        let text = format!(
            "queueId[{queue}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{queues}]"
        );
        Err(Refusal::illegal(text).because(Reason::ReceiptHandle))
    }

    /// Handles `ACK_MESSAGE` (200051).
    pub(crate) async fn ack(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let header: AckMessageRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        self.check_queue(group, topic, header.queue_id)?;
        let (receipt, _) = receipt(request, &header.extra_info, header.queue_id, header.offset)?;
        let (reply, outcome) = oneshot::channel();
        let (job, how) = match header.dead_letter {
            Some(true) => (Job::DeadLetter(receipt, reply), Consumed::Failed),
            _ => (Job::Ack(Box::new(once(receipt)), reply), Consumed::Acked),
        };
        self.send(group, topic, job)?;
        changed(outcome).await?;
        self.traces
            .consumed(request, by.address, (group, topic), [(receipt, how)]);
        Ok(RemotingCommand::success())
    }

    /// Handles `BATCH_ACK_MESSAGE` (200151). It succeeds only if every handle does.
    pub(crate) async fn batch_ack(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let (mut waiting, mut result) = (Vec::new(), Ok(()));
        for (batch, receipts) in batches(request)? {
            let (reply, outcome) = oneshot::channel();
            match self.send_batch(&batch, Job::Ack(receipts, reply)) {
                Ok(()) => waiting.push(changed(outcome)),
                rejected => result = result.and(rejected),
            }
        }
        for outcome in futures::future::join_all(waiting).await {
            // The next leader must get the whole batch.
            result = match outcome {
                Err(refusal) if refusal.ask_leader => return Err(refusal),
                outcome => result.and(outcome),
            };
        }
        result.map(|()| RemotingCommand::success())
    }

    /// Handles `RAFT_POP_RENEW` (41004). A handle that is not current any more needs no renewal.
    /// `note` is told of each batch.
    pub(crate) fn renew(
        self: &Arc<Self>,
        request: &RemotingCommand,
        note: impl Fn(&BatchAck),
    ) -> Outcome {
        for (batch, receipts) in batches(request)? {
            note(&batch);
            drop(self.send_batch(&batch, Job::Renew(receipts)));
        }
        Ok(RemotingCommand::success())
    }

    fn send_batch(self: &Arc<Self>, batch: &BatchAck, job: Job) -> Result<(), Refusal> {
        self.check_queue(&batch.consumer_group, &batch.topic, batch.queue_id)?;
        self.send(&batch.consumer_group, &batch.topic, job)
    }

    /// Handles `CHANGE_MESSAGE_INVISIBLETIME` (200053).
    pub(crate) async fn change(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Result<ChangeInvisibleTimeResponseHeader, Refusal> {
        let header: ChangeInvisibleTimeRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        self.check_queue(group, topic, header.queue_id)?;
        let (receipt, revive_qid) =
            receipt(request, &header.extra_info, header.queue_id, header.offset)?;
        let (reply, outcome) = oneshot::channel();
        let job = Job::Change {
            receipt,
            invisible_ms: invisible_time(header.invisible_time, 0)?,
            suspend: header.suspend,
            reply,
        };
        self.send(group, topic, job)?;
        let pop_time = changed(outcome).await?;
        // Only a push consumer's change means a failure. A simple consumer may ask for more time.
        if revive_qid == raftmq_grpc::RENEWED && !header.suspend {
            self.traces.consumed(
                request,
                by.address,
                (group, topic),
                [(receipt, Consumed::Failed)],
            );
        }
        Ok(ChangeInvisibleTimeResponseHeader {
            pop_time,
            invisible_time: header.invisible_time,
            revive_qid,
        })
    }
}

fn batches(request: &RemotingCommand) -> Result<Vec<(BatchAck, Receipts)>, Refusal> {
    let too_large = || {
        Refusal::invalid(format!(
            "a batch may have at most {BATCH_MAX} entries, {BATCH_MAX} messages and \
             {BATCH_BYTES_MAX} bytes"
        ))
    };
    if request.body.len() > BATCH_BYTES_MAX {
        return Err(too_large());
    }
    let body: BatchAckMessageRequestBody = json_body(request, "batch of acks")?;
    if body.acks.is_empty() {
        return Err(Refusal::new(response::NO_MESSAGE, "the batch has no acks"));
    }
    let (mut left, expires) = (BATCH_MAX, is_from_front(request));
    let expand = |batch: BatchAck| {
        let offsets = || {
            batch
                .offsets()
                .ok_or_else(|| malformed("invalid bit set or offset"))
        };
        let count = offsets()?.take(left + 1).count().max(1);
        left = left.checked_sub(count).ok_or_else(too_large)?;
        let (queue, pop_time) = (batch.queue_id, batch.pop_time);
        let receipts = offsets()?.map(move |offset| Receipt {
            queue,
            offset,
            pop_time,
            expires,
        });
        Ok((batch, Box::new(receipts) as Receipts))
    };
    body.acks.into_iter().map(expand).collect()
}
