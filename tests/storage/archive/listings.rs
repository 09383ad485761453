//! Listings that need more than one page.

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::wait::wait_ok;

use super::{FILLER, objects, options, start};
use crate::restored::{replace, restore, wait_backed_up};
use crate::traffic::{STEP, WITHIN};

/// The objects in one page.
const PAGE: usize = 1000;

/// The group's own objects follow a full page of others. The restore begins while it is throttled.
pub(super) fn beyond_a_page() -> Result<()> {
    let (s3, mut cluster, mut broker) = start(options(1).with("backupWindowHours", "1"))?;
    let status = wait_backed_up(&mut broker)?;
    let prefix = status["prefix"].as_str().context("no prefix")?;
    let url = status["url"].as_str().context("no URL")?;
    for number in 0..PAGE {
        for directory in ["backup", "pack"] {
            s3.put(&format!("{prefix}/{directory}/0.{number}"), b"foreign")?;
        }
    }
    s3.put(&format!("{prefix}/pack/{:020}-0-0", 1), b"orphan")?;
    calls::send(&mut broker, &calls::send_request(FILLER, 0, "", b"last"))?;
    wait_ok("the orphan to go", WITHIN, 5 * STEP, || {
        let count = objects(&s3, &mut broker, "pack")?.len();
        ensure!(count == PAGE, "{count} objects");
        Ok(())
    })?;

    wait_backed_up(&mut broker)?;
    s3.proxy.throttle(std::time::Duration::from_secs(4));
    let log_id = restore(&mut cluster, url, &[])?;
    let mut broker = replace(&mut cluster, &log_id)?;
    ensure!(calls::max_offset(&mut broker, FILLER, 0)? == 1);
    cluster.passed()
}
