//! Finishes a change of voters that an earlier leader left half done.

use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Members;
use crate::regions::Order;
use crate::role::Role;

/// Time from the beginning of a leadership to the first look for a half-done change, and between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Finishes joint consensus that an earlier leader began, for as long as the Raft core runs. Until then every entry needs a
/// quorum of the old voters and one of the new.
pub(crate) async fn finish_changes(members: Arc<Members>, mut role: watch::Receiver<Role>) {
    while role.wait_for(|role| role.serving).await.is_ok() {
        sleep(LOOK_EVERY).await;
        let membership = members.membership();
        let half_done = membership.get_joint_config().len() > 1;
        // A former voter can be elected if it does not know that its removal is committed. In a
        // standby region, it would lead without being in any route.
        let is_removed = !membership
            .voter_ids()
            .any(|id| id == members.options.self_id);
        if (half_done || is_removed)
            && role.borrow().serving
            && let Ok(_lock) = members.change_lock.try_lock()
            && let Some(voters) = membership.get_joint_config().last()
        {
            if !voters.contains(&members.options.self_id) {
                // A leader must not remove itself. The next leader finishes the change.
                for next in voters {
                    if members.transfer.run(Some(*next)).await.is_ok() {
                        break;
                    }
                }
                continue;
            }
            let change = ChangeMembers::ReplaceAllVoters(voters.clone());
            let is_switchover = Order::of(&members.store.state).is_some();
            let outcome = members.commit_keeping(change, is_switchover).await;
            tracing::info!(group = %members.options.group, ?outcome,
                "completing a membership change that a previous leader started");
        }
    }
}
