//! A bucket that stalls, fails or loses responses.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftmq_tests::archive::{log_range, status, wait_status, wait_trimmed};
use raftmq_tests::calls::{self, Refusal, response};
use raftmq_tests::cluster::Options;
use raftmq_tests::s3::Mode;
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::Connection;

use super::ledger::{GROUP, Ledger};
use super::{FILLER, ZEROS, admin, evict, finish, options, seal, start, wait_packs};
use crate::traffic::{MIB, STEP, WITHIN, wait_doctor};

/// Sends and local reads continue, nothing unarchived is trimmed, and no consumer is moved.
pub(super) fn under_load() -> Result<()> {
    let (s3, cluster, mut broker) = start(options(3))?;
    let broker = &mut broker;
    let mut packs = 0;
    for (mode, topic) in [
        (Mode::Stalled, "Stalled"),
        (Mode::Failing, "Failing"),
        (Mode::LosingResponses, "Lost"),
    ] {
        let mut ledger = Ledger::create(broker, topic, Some("1"))?;
        ledger.send(broker, 100)?;
        evict(broker)?;
        s3.proxy.set_mode(mode);
        let (start, requests) = (log_range(broker)?.0, s3.proxy.counts().requests);
        let mut end = 0;
        for _ in 0..2 {
            ledger.send(broker, 100)?;
            end = seal(broker)?;
        }
        wait_for("a request to the bucket", WITHIN, STEP, || {
            (s3.proxy.counts().requests > requests).then_some(())
        })?;
        let next = ledger.pull(broker, 0)?.unwrap_or(0);
        ensure!(next == 0, "{mode:?}: {next} messages were read");
        ledger.read(broker, 100..300)?;
        ensure!(log_range(broker)?.0 == start, "{mode:?}: it was trimmed");
        let status = status(broker)?;
        ensure!(status["backlogBytes"] != 0, "{status}");

        s3.proxy.set_mode(Mode::Healthy);
        wait_trimmed(broker, end)?;
        ledger.require_from(broker, 0)?;
        packs += 3;
    }
    wait_packs(&s3, broker, packs)?;
    wait_status(broker, "no error", |it| it["uploadError"].is_null())?;
    finish(cluster)
}

/// The disk fills during an outage, and recovers without a restart. The second time,
/// `archiveDropWhenFull` trades history for sends, and counts exactly what is lost.
pub(super) fn full_disk() -> Result<()> {
    let options = Options {
        disk_bytes: Some(150 * MIB),
        ..options(1).with("cleanFileForciblyEnable", "true")
    };
    let (s3, cluster, mut broker) = start(options)?;
    let broker = &mut broker;
    let mut ledger = Ledger::create(broker, "Orders", Some("1"))?;
    ledger.send(broker, 100)?;
    evict(broker)?;
    s3.proxy.set_mode(Mode::Failing);
    until_full(broker, &mut ledger)?;
    wait_doctor(&cluster, "HTTP 503")?;
    ledger.read(broker, 100..ledger.end())?;
    s3.proxy.set_mode(Mode::Healthy);
    evict_when_possible(broker)?;
    ledger.require_from(broker, 0)?;

    let archived = ledger.end();
    s3.proxy.set_mode(Mode::Stalled);
    until_full(broker, &mut ledger)?;
    admin(
        &cluster,
        "updateBrokerConfig -k archiveDropWhenFull -v true",
    )?;
    wait_status(broker, "a loss", |it| it["droppedMessages"] != 0)?;
    wait_ok("a send", WITHIN, STEP, || calls::send(broker, &filler()))?;
    // The next segment fills the disk again, which could otherwise leave a second gap.
    admin(
        &cluster,
        "updateBrokerConfig -k archiveDropWhenFull -v false",
    )?;
    s3.proxy.set_mode(Mode::Healthy);
    evict_when_possible(broker)?;
    let dropped = status(broker)?["droppedMessages"].as_i64();
    let resumes = archived + dropped.context("no count")?;
    ledger.read(broker, 0..archived)?;
    let gap = calls::pull(broker, GROUP, ledger.topic, 0, archived, Duration::ZERO)?;
    let moved = (gap.code, gap.next);
    ensure!(
        moved == (response::PULL_RETRY_IMMEDIATELY, resumes),
        "{moved:?}, not {resumes}"
    );
    ledger.read(broker, resumes..ledger.end())?;
    finish(cluster)
}

fn filler() -> raftmq_tests::wire::Request {
    calls::send_request(FILLER, 0, "", &ZEROS)
}

fn evict_when_possible(broker: &mut Connection) -> Result<()> {
    let end = wait_ok("room for a segment", WITHIN, STEP, || seal(broker))?;
    wait_trimmed(broker, end)
}

/// Leaves messages of the ledger in every segment.
fn until_full(broker: &mut Connection, ledger: &mut Ledger) -> Result<()> {
    for _ in 0..100 {
        if let Err(error) = ledger.send(broker, 10).and_then(|()| seal(broker)) {
            let Refusal { code, remark } = error.downcast()?;
            ensure!(code == response::SERVICE_NOT_AVAILABLE, "{code}: {remark}");
            // The next look at the disks adds the cause.
            let cause = || {
                let error = calls::send(broker, &filler()).err()?;
                format!("{error:#}")
                    .contains("not in the archive yet")
                    .then_some(())
            };
            return wait_for("a rejection that names the archive", WITHIN, STEP, cause);
        }
    }
    bail!("no send was rejected")
}
