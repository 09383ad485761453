//! Changes `brokerPermission` on behalf of `updateBrokerConfig`, and follows the replicated value.

use std::sync::{Arc, Weak};
use std::time::Duration;

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::properties_file;
use tokio::time::timeout;

use super::{REPLICATED_WITHIN, Settings};
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::base::time::{next_tick, now_ms};
use crate::features::cluster::permission::{self, KEY};

/// Marks the request that a follower sends to the leader, so that it is not passed on again.
const FOR_LEADER_FIELD: &str = "raftmqForLeader";
/// Shorter than an election, so a new leader enforces the permission from the start.
const FOLLOW_PERIOD: Duration = Duration::from_millis(200);

impl Settings {
    /// Sets the permission of the whole group. `value` has been validated.
    pub(super) async fn set_permission(
        &self,
        value: &str,
        request: &RemotingCommand,
    ) -> Result<(), Refusal> {
        let may_forward = request.ext_fields.get(FOR_LEADER_FIELD).is_none();
        if !self.cx.group.serves() && may_forward {
            return self.set_permission_at_leader(value).await;
        }
        let bits = properties_file::integer(value);
        let bits = bits
            .ok_or_else(|| Refusal::invalid(format!("{KEY} = '{value}' is not allowed: 0 to 7")))?;
        let replicated = permission::replicate(&self.cx.group, bits, self.cx.config.permission);
        let late = |_elapsed| Refusal::unknown(format!("no quorum has acknowledged the new {KEY}"));
        match timeout(REPLICATED_WITHIN, replicated).await.map_err(late)? {
            Err(deposed) if deposed.ask_leader && may_forward => {
                return self.set_permission_at_leader(value).await;
            }
            outcome => outcome?,
        }
        self.adopt_permission().await;
        self.cx.await_routes().await;
        Ok(())
    }

    async fn set_permission_at_leader(&self, value: &str) -> Result<(), Refusal> {
        let change = RemotingCommand::request(request::UPDATE_BROKER_CONFIG)
            .with_field(FOR_LEADER_FIELD, "true")
            .with_body(properties_file::format(KEY, value).into_bytes());
        self.ask_leader(change, KEY).await.map(drop)
    }

    /// Keeps the settings in step with the replicated permission, until the member has stopped.
    pub(crate) async fn follow_permission(this: Weak<Settings>) {
        while let Some(this) = this.upgrade() {
            this.adopt_permission().await;
            drop(this);
            next_tick(FOLLOW_PERIOD).await;
        }
    }

    async fn adopt_permission(&self) {
        // One at a time, or a value that was read earlier could be stored later.
        let _adopting = self.adopting_permission.lock().await;
        let wanted = permission::effective(&self.cx.group, self.cx.config.permission);
        let settings = Arc::clone(self.cx.settings());
        if self.cx.config.send.get().permission == wanted {
            return;
        }
        tracing::info!(
            configured = self.cx.config.permission,
            "{KEY} is {wanted}, as set for the whole group by updateBrokerConfig or \
             retireBrokerGroup"
        );
        drop(spawn_blocking(move || settings.set_permission(wanted, now_ms())).await);
    }
}
