//! A leader that cannot use the bucket transfers leadership to a member that can. Otherwise wrong
//! keys, a wrong clock or a lost mount on one host would fill the disks of all.

use std::time::{Duration, Instant};

use raftmq_proto::frame::RemotingCommand;
use tokio::time::sleep;

use super::Archive;
use crate::base::request::{Outcome, Refusal};
use crate::base::runtime::spawn;
use crate::features::cluster::peers::{MEMBER_FIELD, Peers};

const PERIOD: Duration = Duration::from_secs(5);
/// Longer than a bucket's usual hiccups. It also bounds how often leadership moves.
const PATIENCE: Duration = Duration::from_secs(30);
/// The leader waits a little longer for the response.
const PROBE_WITHIN: Duration = Duration::from_millis(1500);

impl Archive {
    /// Tells the leader whether this member reaches the archive right now.
    pub(super) async fn probe(&self) -> Outcome {
        match self.check_bucket(PROBE_WITHIN).await {
            Some(Ok(())) => {
                let id = self.cx.group.self_id().to_string();
                Ok(RemotingCommand::success().with_field(MEMBER_FIELD, id))
            }
            Some(Err(error)) => Err(Refusal::error(error)),
            None => Err(Refusal::error("the broker group has no archive")),
        }
    }

    /// Runs until the leadership ends.
    pub(super) async fn hand_over_if_cut_off(&self) {
        let (group, mut worked) = (&self.cx.group, Instant::now());
        loop {
            sleep(PERIOD).await;
            let checked = match self.obstacle() {
                Some(_) => self.check_bucket(super::CHECK_WITHIN).await,
                None => None,
            };
            let Some(Err(error)) = checked else {
                worked = Instant::now();
                continue;
            };
            if worked.elapsed() < PATIENCE || group.region_status().switchover.is_some() {
                continue;
            }
            for to in Peers(group).with_archive().await {
                if group.is_standby(to) || !group.is_fit_to_lead(to).await {
                    continue;
                }
                tracing::warn!(to, error, "transferring leadership to use the archive");
                // On its own task: this one is dropped when the transfer succeeds.
                let own = group.clone();
                let transfer = spawn(async move { own.transfer_leader(Some(to)).await });
                if let Ok(Err(error)) = transfer.await {
                    tracing::warn!(to, %error, "the leadership transfer failed");
                    worked = Instant::now();
                }
            }
        }
    }
}
