//! Delayed, retried and transactional messages during a rolling upgrade.

use anyhow::{Result, ensure};
use raftmq_tests::chaos::clocks::{self, ClockHistory, DAY_MS};
use raftmq_tests::chaos::judge::Findings;
use raftmq_tests::chaos::later::{self, Later};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::pending::Pending;

const TOPIC: &str = "Upgrade_Pending";

/// A stream of short delays and transactions, and three messages that the earlier version stores
/// and the current one has to resolve.
pub(crate) struct PendingLoad {
    stream: Later,
    timer: Pending,
    recalled: Pending,
    transaction: Pending,
}

impl PendingLoad {
    pub(crate) fn options(options: Options) -> Options {
        later::options(Options {
            faulty: true,
            ..options
        })
    }

    pub(crate) fn start(cluster: &mut Cluster) -> Result<PendingLoad> {
        cluster.create_topic(TOPIC, 1)?;
        let address = cluster.members[0].address();
        let timer = || Pending::delayed(&address, TOPIC, "TIMER_DELAY_MS", DAY_MS);
        Ok(PendingLoad {
            timer: timer()?,
            recalled: timer()?,
            transaction: Pending::transaction(&address, TOPIC, DAY_MS)?,
            stream: Later::start(cluster, false)?,
        })
    }

    /// Judges the stream and resolves the three messages. Leaves the clocks a day ahead.
    pub(crate) fn finish(self, cluster: &Cluster) -> Result<()> {
        let mut findings = Findings::default();
        self.stream
            .finish(cluster, &ClockHistory::default(), &mut findings)?;
        ensure!(findings.list.is_empty(), "{:?}", findings.list);
        self.transaction.commit()?;
        self.recalled.recall()?;
        self.timer.require_copies(0)?;
        clocks::set_all(cluster, DAY_MS)?;
        self.timer.wait_delivered()?;
        self.recalled.require_copies(0)
    }
}
