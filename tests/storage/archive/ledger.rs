//! A topic's acknowledged messages, and reads that compare with them.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::archive::{noise, retain};
use raftmq_tests::calls::{self, response};
use raftmq_tests::record::Record;
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;

use crate::traffic::{STEP, WITHIN};

pub(super) const GROUP: &str = "Readers";
pub(super) const BODY_BYTES: usize = 1024;
const BATCH: usize = 100;

/// A topic with one queue.
pub(super) struct Ledger {
    pub(super) topic: &'static str,
    /// Distinguishes the bodies from those of an earlier topic of the same name.
    salt: u64,
    /// The physical offset of each message.
    pub(super) positions: Vec<i64>,
}

impl Ledger {
    /// Without a `reserve.time`, the topic has the default retention.
    pub(super) fn create(
        broker: &mut Connection,
        topic: &'static str,
        time: Option<&str>,
    ) -> Result<Ledger> {
        match time {
            Some(time) => retain(broker, topic, 1, time)?,
            None => calls::create_topic(broker, topic, 1)?,
        }
        Ok(Ledger {
            topic,
            salt: raftmq_tests::clock::Nanos::now().0 << 20,
            positions: Vec::new(),
        })
    }

    /// The offset of the next message.
    pub(super) fn end(&self) -> i64 {
        self.positions.len().try_into().unwrap_or(i64::MAX)
    }

    fn body(&self, offset: i64) -> Vec<u8> {
        noise(self.salt.wrapping_add_signed(offset), BODY_BYTES)
    }

    /// Each message has its offset as its key.
    pub(super) fn send(&mut self, broker: &mut Connection, count: usize) -> Result<()> {
        let offsets: Vec<i64> = (self.end()..).take(count).collect();
        for batch in offsets.chunks(BATCH) {
            let item = |it: &i64| (calls::keys_property(&it.to_string()), self.body(*it));
            let request = calls::batch_request(self.topic, 0, batch.iter().map(item));
            let sent = calls::send(broker, &request)?;
            ensure!(sent.offset == self.end(), "{} was sent: {sent:?}", batch[0]);
            let positions = sent.ids.iter().map(|id| id.physical_offset);
            self.positions.extend(positions);
        }
        Ok(())
    }

    /// Requires that a record is the one that was acknowledged for an offset.
    pub(super) fn require(&self, offset: i64, record: &Record<'_>) -> Result<()> {
        let position = self.positions.get(usize::try_from(offset)?);
        let found = (record.topic, record.queue_offset, record.physical_offset);
        let wanted = (self.topic, offset, *position.context("a phantom")?);
        ensure!(found == wanted, "{found:?} instead of {wanted:?}");
        let is_same = record.body_intact && record.body == self.body(offset);
        ensure!(is_same, "{wanted:?} has another body");
        Ok(())
    }

    /// One pull, which must skip nothing. Returns the next offset; the inner error is a rejection.
    pub(super) fn pull(&self, broker: &mut Connection, from: i64) -> Result<Result<i64>> {
        let pulled = match calls::pull(broker, GROUP, self.topic, 0, from, Duration::ZERO) {
            Ok(pulled) => pulled,
            Err(error) => return Ok(Err(error)),
        };
        let mut next = from;
        for record in pulled.records()? {
            self.require(next, &record)?;
            next += 1;
        }
        ensure!(
            pulled.next == next && pulled.code != response::PULL_OFFSET_MOVED,
            "a pull of {} at {from} got code {} and was moved to {}, instead of {next}",
            self.topic,
            pulled.code,
            pulled.next
        );
        Ok(Ok(next))
    }

    /// Reads these offsets, and retries what fails.
    pub(super) fn read(&self, broker: &mut Connection, offsets: Range<i64>) -> Result<()> {
        let mut from = offsets.start;
        while from < offsets.end {
            let what = format!("offset {from} of {}", self.topic);
            from = wait_ok(&what, WITHIN, STEP, || match self.pull(broker, from) {
                Ok(Ok(next)) if next == from => anyhow::bail!("the pull was empty"),
                Ok(outcome) => outcome.map(Ok),
                Err(anomaly) => Ok(Err(anomaly)),
            })??;
        }
        Ok(())
    }

    /// Requires that the queue has exactly the messages from this offset on.
    pub(super) fn require_from(&self, broker: &mut Connection, min: i64) -> Result<()> {
        let found = calls::min_offset(broker, self.topic, 0)?;
        ensure!(found == min, "{} starts at {found}, not {min}", self.topic);
        self.read(broker, min..self.end())
    }

    /// When a message was stored.
    pub(super) fn time(&self, broker: &mut Connection, offset: i64) -> Result<i64> {
        let pulled = calls::pull(broker, GROUP, self.topic, 0, offset, Duration::ZERO)?;
        let records = pulled.records()?;
        Ok(records.first().context("no message")?.store_timestamp)
    }
}
