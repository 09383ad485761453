//! The broker group's regions (requests 41018 and 41019).

use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::region::{
    ADDRESSES_FIELD, GroupRegions, MemberRegion, REGION_FIELD, Switchover, WAIT_FIELD,
    WAIT_SECONDS_DEFAULT, WAIT_SECONDS_MAX,
};
use raftmq_raft::{ProposeError, RegionMember, SwitchError};
use tokio::time::timeout;

use super::Admin;
use crate::base::request::{Outcome, Refusal, json_response};
use crate::features::cluster::peers::Peers;

const ORDERED_WITHIN: Duration = Duration::from_millis(2500);

impl Admin {
    /// Handles `RAFT_REGION_STATUS` (41018).
    pub(crate) async fn region_status(&self, request: &RemotingCommand) -> Outcome {
        let status = self.cx.group.region_status();
        let wants_addresses = request.ext_fields.get(ADDRESSES_FIELD).is_some();
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let member = |member: RegionMember| async move {
            MemberRegion {
                id: member.id,
                region: member.region,
                is_voter: member.is_voter,
                is_standby: member.is_standby,
                lag_ms: member.lag.map(ms),
                lag_bytes: member.lag_bytes,
                wrong_clock_ms: member.wrong_clock_ms,
                client_address: match wants_addresses && member.is_standby {
                    true => Peers(&self.cx.group).client_address(member.id).await,
                    false => None,
                },
            }
        };
        let switchover = |(region, progress)| Switchover { region, progress };
        json_response(&GroupRegions {
            broker_name: self.cx.names.broker.clone(),
            generation: status.generation,
            members: join_all(status.members.into_iter().map(member)).await,
            switchover: status.switchover.map(switchover),
            lag_max_ms: status.lag_max.map(ms),
            is_lag_limited: status.is_lag_limited,
            is_raft_secured: status.is_secured,
        })
    }

    /// Handles `RAFT_SWITCH_REGION` (41019). The leader carries the order out in the background.
    pub(crate) async fn switch_region(&self, request: &RemotingCommand) -> Outcome {
        let region = request.ext_fields.get(REGION_FIELD);
        let region =
            region.ok_or_else(|| Refusal::invalid("the request does not specify a region"))?;
        let seconds = match request.ext_fields.get(WAIT_FIELD) {
            None => WAIT_SECONDS_DEFAULT,
            Some(text) => {
                let seconds = text.parse().ok().filter(|it| *it <= WAIT_SECONDS_MAX);
                seconds.ok_or_else(|| {
                    Refusal::invalid(format!(
                        "{WAIT_FIELD} = '{text:.32}' is not allowed: 0 to {WAIT_SECONDS_MAX}"
                    ))
                })?
            }
        };
        self.settings.require_protected_configs().await?;
        let wait = Duration::from_secs(seconds);
        let ordered = self.cx.group.switch_region(region, wait);
        match timeout(ORDERED_WITHIN, ordered).await {
            Ok(Ok(())) => self.region_status(request).await,
            Ok(Err(SwitchError::Propose(error))) => Err(error.into()),
            Ok(Err(error)) => Err(Refusal::invalid(error)),
            Err(_elapsed) => Err(ProposeError::Unknown.into()),
        }
    }
}
