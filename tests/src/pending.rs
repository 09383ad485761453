//! Single timers and transactions that a test leaves pending, and resolves after a trim or an
//! upgrade with nothing but what their send returned.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::calls::{self, PATIENCE, Sent, request};
use crate::clock::Nanos;
use crate::later::{self, Half};
use crate::readback::read_topic;
use crate::wait::wait_ok;
use crate::wire::{Connection, Request};

const PRODUCERS: &str = "PendingProducers";
const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// An acknowledged message for queue 0 of a topic that consumers cannot see yet.
#[derive(Debug)]
pub struct Pending {
    address: String,
    topic: String,
    key: String,
    sent: Sent,
}

impl Pending {
    /// Sends a message with a delay property, such as `DELAY` or `TIMER_DELAY_MS`.
    pub fn delayed(address: &str, topic: &str, property: &str, value: i64) -> Result<Pending> {
        Pending::send(address, topic, (property, value), |properties| {
            calls::send_request(topic, 0, properties, b"delayed")
        })
    }

    /// Sends a half message that the broker must not check for `immunity_ms`.
    pub fn transaction(address: &str, topic: &str, immunity_ms: i64) -> Result<Pending> {
        let immunity = ("CHECK_IMMUNITY_TIME_IN_SECONDS", immunity_ms / 1000);
        Pending::send(address, topic, immunity, |properties| {
            later::half_request(PRODUCERS, topic, 0, properties, b"transactional")
        })
    }

    fn send(
        address: &str,
        topic: &str,
        (name, value): (&str, i64),
        request: impl Fn(&str) -> Request,
    ) -> Result<Pending> {
        wait_ok(&format!("a send with {name}"), WITHIN, STEP, || {
            // A key per attempt, so that an attempt with an unknown outcome is no duplicate.
            let (key, value) = (format!("{:032X}", Nanos::now().0), value.to_string());
            let properties =
                later::properties(&[("KEYS", &key), ("UNIQ_KEY", &key), (name, &value)]);
            Ok(Pending {
                sent: calls::send(&mut Connection::open(address)?, &request(&properties))?,
                address: address.to_owned(),
                topic: topic.to_owned(),
                key,
            })
        })
    }

    /// The commit log position at which it was first stored.
    pub fn position(&self) -> Result<u64> {
        let id = self.sent.ids.first().context("a send without an id")?;
        Ok(u64::try_from(id.physical_offset)?)
    }

    /// Requires that its queue holds it exactly `expected` times.
    pub fn require_copies(&self, expected: usize) -> Result<()> {
        let contents = read_topic(&self.address, &self.topic, 1)?;
        let messages = contents.queues.values().flat_map(|queue| &queue.messages);
        let found = messages
            .filter(|message| message.key.as_ref() == Err(&self.key))
            .count();
        ensure!(
            found == expected,
            "{found} copies instead of {expected}: {self:?}"
        );
        Ok(())
    }

    /// Waits until its queue holds it exactly once.
    pub fn wait_delivered(&self) -> Result<()> {
        wait_ok("a delivery", WITHIN, STEP, || self.require_copies(1))
    }

    /// Recalls a timer.
    pub fn recall(&self) -> Result<()> {
        let handle = self
            .sent
            .recall_handle
            .as_ref()
            .context("no recall handle")?;
        let recall = later::recall_request(&self.topic, handle);
        wait_ok("a recall", WITHIN, STEP, || {
            calls::call(&mut Connection::open(&self.address)?, &recall).map(drop)
        })
    }

    /// Commits a transaction and waits for its delivery.
    pub fn commit(&self) -> Result<()> {
        self.require_copies(0)?;
        self.commit_as(Half::of(&self.sent)?, false)
    }

    fn commit_as(&self, half: Half, from_check: bool) -> Result<()> {
        let commit = later::end_request(PRODUCERS, half, later::COMMIT)
            .with("fromTransactionCheck", from_check);
        wait_ok("a transaction commit", WITHIN, STEP, || {
            // A repeated commit is rejected, so the delivery decides and not the response.
            let response = Connection::open(&self.address)?.call(&commit, PATIENCE)?;
            self.require_copies(1).context(response.remark)
        })
    }

    /// Connects as a producer and commits in response to the broker's check.
    pub fn commit_when_checked(&self) -> Result<()> {
        self.commit_as(wait_check(&self.address, PRODUCERS, &self.key)?, true)
    }
}

/// Connects as a producer of `group` and waits until the broker checks the transaction with this
/// unique key. Returns how the check names the half message.
pub fn wait_check(address: &str, group: &str, unique_key: &str) -> Result<Half> {
    let mut connection = Connection::open(address)?;
    connection.write(&later::producer_heartbeat("pending@1", group))?;
    wait_ok("a transaction check", WITHIN, STEP, || {
        let check = connection.read_request(STEP)?.context("no request")?;
        ensure!(check.code == request::CHECK_TRANSACTION_STATE);
        ensure!(check.text("transactionId")? == unique_key);
        Half::asked(&check)
    })
}
