//! Liveness on small disks. The log turns over all the time while timers and a transaction stay
//! pending. After each round, delays, transaction checks and retention have to resume unaided.

mod filler;

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::clocks::{self, ClockHistory, DAY_MS, GroupTime, YEAR_MS};
use super::kind::Kind;
use super::schedule::Round;
use crate::calls;
use crate::clock::Nanos;
use crate::cluster::Options;
use crate::figures::say;
use crate::pending::Pending;
use crate::segments;
use crate::subject::Subject;
use crate::wait::wait_ok;
use crate::wire::{Connection, Request};
use filler::Filler;

const DISK_BYTES: u64 = 256 << 20;
const SEGMENT_BYTES: u64 = 4 << 20;

/// Topic of messages that are delivered during the run.
const PROBES: &str = "ChaosProbes";
/// Topic of timers that are due beyond every clock jump.
const FAR: &str = "ChaosFar";
const FAR_MS: i64 = YEAR_MS + DAY_MS / 2;
/// Topic of timers that a jump of a year fires, if group time follows it.
const NEAR: &str = "ChaosNear";
const NEAR_MS: i64 = 2 * DAY_MS;
/// More than the default `fileReservedTime`.
const EXPIRED_MS: i64 = 4 * DAY_MS;
const UPDATE_BROKER_CONFIG: i32 = 25;

/// Enough to fill a disk on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const STEP: Duration = Duration::from_millis(50);

/// Small disks with the default cleaning thresholds and retention time.
pub fn options(options: Options) -> Options {
    let options = Options {
        disk_bytes: Some(DISK_BYTES),
        segment_bytes: SEGMENT_BYTES,
        ..options
    };
    options
        .prompt_retention()
        .with("cleanFileForciblyEnable", "true")
        .with("maxMessageSize", &filler::BODY_BYTES.to_string())
        .with("timerMaxDelaySec", &((YEAR_MS + DAY_MS) / 1000).to_string())
}

/// The pending messages of a run, and the traffic that pushes them out of the log.
pub struct Liveness {
    /// The member that the probes use. It must not be a standby, which gets no transaction checks.
    pub address: String,
    filler: Option<Filler>,
    /// Timers that stay pending until the end of the run.
    far: Vec<Pending>,
    /// Resolved and replaced whenever the log has been trimmed past it.
    open: Open,
    resolved: usize,
    /// Messages in [`NEAR`] after the last jump of group time.
    fired: i64,
    /// Bytes of log before the current round.
    retained: u64,
}

/// Messages whose producer holds on to their original log position.
struct Open {
    timer: Pending,
    transaction: Pending,
}

impl Open {
    fn send(address: &str) -> Result<Open> {
        Ok(Open {
            timer: Pending::delayed(address, NEAR, "TIMER_DELAY_MS", NEAR_MS)?,
            transaction: Pending::transaction(address, PROBES, NEAR_MS)?,
        })
    }

    fn resolve(&self) -> Result<()> {
        self.timer.recall().context("recall after a trim")?;
        self.transaction.commit().context("commit after a trim")
    }
}

impl Liveness {
    /// Sends the pending messages, and fills the disks until the log is trimmed.
    pub fn start(subject: &mut dyn Subject, has_standby: bool) -> Result<Liveness> {
        let pace = if has_standby {
            filler::SLOW
        } else {
            filler::FAST
        };
        for topic in [PROBES, FAR, NEAR, filler::TOPIC] {
            subject.create_topic(topic, 1)?;
        }
        let address = subject.addresses().swap_remove(0);
        let mut liveness = Liveness {
            far: vec![far_timer(&address)?, far_timer(&address)?],
            open: Open::send(&address)?,
            filler: Some(Filler::start(subject.addresses(), pace)),
            address,
            resolved: 0,
            fired: 0,
            retained: 0,
        };
        liveness.fill_until(|| require_trimmed(subject, 0))?;
        liveness.retained = liveness.log_bytes()?;
        Ok(liveness)
    }

    /// Checks the group after a round, once its members, producers and store times have recovered.
    pub fn check(&mut self, subject: &dyn Subject, round: &Round) -> Result<()> {
        let time = GroupTime::during(round);
        let start = self.log_position("storeLogStart")?;
        if round.has(Kind::Clock) && time == GroupTime::Correct && !round.has(Kind::DiskFull) {
            let kept = self.log_bytes()?;
            ensure!(
                kept >= self.retained / 3,
                "one wrong clock left only {kept} bytes of the log"
            );
        }
        self.probe_deliveries()?;
        self.fill_until(|| require_trimmed(subject, start))?;

        ensure!(self.delivered(FAR)? == 0, "a timer fired a year early");
        self.far.push(far_timer(&self.address)?);
        if matches!(time, GroupTime::Ahead(ms) if ms >= NEAR_MS) {
            // By group time, the timer may have been due and the transaction expired.
            self.fired = self.delivered(NEAR)?;
            self.open = Open::send(&self.address)?;
        }
        ensure!(
            self.delivered(NEAR)? == self.fired,
            "a timer fired days early"
        );
        if start > self.open.transaction.position()? {
            self.open.resolve()?;
            self.resolved += 1;
            self.open = Open::send(&self.address)?;
        }
        self.retained = self.log_bytes()?;
        Ok(())
    }

    fn probe_deliveries(&self) -> Result<()> {
        let level = Pending::delayed(&self.address, PROBES, "DELAY", 1)?;
        let timer = Pending::delayed(&self.address, PROBES, "TIMER_DELAY_MS", 200)?;
        let transaction = Pending::transaction(&self.address, PROBES, 0)?;
        transaction.commit_when_checked()?;
        timer.wait_delivered().context("a timer")?;
        level.wait_delivered().context("a delay level")
    }

    /// Stops the filler and requires retention by age, also of segments that were written while all
    /// clocks were a year ahead. Afterwards the log is short, and no further trim is due.
    ///
    /// A bucket rejects requests with a wrong time, and a trim has to confirm the bucket's copies.
    /// So with an archive, the log expires by a shorter retention, and not by a later time.
    pub fn expire_log(
        &mut self,
        subject: &dyn Subject,
        history: &mut ClockHistory,
        has_archive: bool,
    ) -> Result<()> {
        if self.resolved == 0 {
            let position = self.open.transaction.position()?;
            self.fill_until(|| require_trimmed(subject, position))?;
        }
        self.open.resolve()?;
        let begin = Nanos::now();
        for ahead_ms in [YEAR_MS, 0] {
            clocks::set_all(subject, ahead_ms)?;
            let target = self.log_end()? + 3 * SEGMENT_BYTES;
            self.fill_until(|| {
                ensure!(self.log_end()? >= target, "the log does not grow");
                Ok(())
            })?;
        }
        self.filler = None;
        self.probe_deliveries()
            .context("after all clocks were a year ahead")?;
        let expired = self.log_end()? - 2 * SEGMENT_BYTES;
        let age = |ahead_ms, hours| match has_archive {
            true => self.retain(hours),
            false => clocks::set_all(subject, ahead_ms),
        };
        age(EXPIRED_MS, 0)?;
        wait_ok("retention by age", WITHIN, STEP, || {
            require_trimmed(subject, expired)
        })?;
        age(0, 72)?;
        history.record(begin, GroupTime::Ahead(YEAR_MS));
        Ok(())
    }

    fn retain(&self, hours: u32) -> Result<()> {
        let change = Request::new(UPDATE_BROKER_CONFIG).body(format!("fileReservedTime={hours}"));
        wait_ok("a change of the retention", WITHIN, STEP, || {
            calls::call(&mut Connection::open(&self.address)?, &change).map(drop)
        })
    }

    /// Recalls the oldest timer and advances the clocks: every other one has to be delivered once.
    pub fn finish(self, subject: &dyn Subject) -> Result<()> {
        ensure!(self.delivered(FAR)? == 0, "a timer fired early");
        let (recalled, due) = self.far.split_first().context("no timer")?;
        recalled.recall()?;
        clocks::set_all(subject, FAR_MS + DAY_MS)?;
        due.iter().try_for_each(Pending::wait_delivered)?;
        recalled.require_copies(0)?;
        say(format!(
            "  {} MiB trimmed on disks of {} MiB; {} far timers delivered, {} open transactions committed",
            self.log_position("storeLogStart")? >> 20,
            DISK_BYTES >> 20,
            due.len(),
            self.resolved + 1
        ));
        Ok(())
    }

    fn fill_until(&self, condition: impl FnMut() -> Result<()>) -> Result<()> {
        let filler = self.filler.as_ref().context("the filler has stopped")?;
        filler.unpaced(|| wait_ok("the log to turn over", WITHIN, STEP, condition))
    }

    /// Messages ever delivered to a topic, trimmed ones included.
    fn delivered(&self, topic: &str) -> Result<i64> {
        wait_ok("the end of a queue", WITHIN, STEP, || {
            calls::max_offset(&mut Connection::open(&self.address)?, topic, 0)
        })
    }

    /// The positions at which the log starts and ends.
    pub fn log_range(&self) -> Result<Range<u64>> {
        Ok(self.log_position("storeLogStart")?..self.log_end()?)
    }

    fn log_bytes(&self) -> Result<u64> {
        let start = self.log_position("storeLogStart")?;
        Ok(self.log_end()? - start)
    }

    fn log_end(&self) -> Result<u64> {
        self.log_position("commitLogMaxOffset")
    }

    fn log_position(&self, key: &str) -> Result<u64> {
        wait_ok(key, WITHIN, STEP, || {
            Ok(calls::runtime_info(&mut Connection::open(&self.address)?, key)?.parse()?)
        })
    }
}

fn far_timer(address: &str) -> Result<Pending> {
    Pending::delayed(address, FAR, "TIMER_DELAY_MS", FAR_MS)
}

/// Requires that every member has deleted the segment file that held `position`.
pub fn require_trimmed(subject: &dyn Subject, position: u64) -> Result<()> {
    for member in 0..subject.members() {
        let starts = segments::starts(&subject.store(member).join("commitlog"))?;
        let first = *starts.first().context("no segment")?;
        ensure!(
            first > position,
            "the segments of member {member} begin at {first}, not after {position}"
        );
    }
    Ok(())
}
