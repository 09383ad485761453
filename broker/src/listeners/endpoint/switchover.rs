//! Each region has its own endpoint, and clients keep the old one until they poll their route. So
//! during a switchover, the members of the region without the leader accept there, and forward.

use raftmq_remoting::StopNotice;
use tokio::time::sleep;

use super::{Keeper, RETRY_PAUSE_MAX};

impl Keeper {
    /// Also true between two leaders, so that the endpoint has no gap.
    pub(super) fn stands_in(&self) -> bool {
        let leader = self.group.role().borrow().leader;
        let is_other_nearby = |id| id != self.group.self_id() && !self.group.is_distant(id);
        *self.group.switching().borrow()
            && !leader.is_some_and(is_other_nearby)
            && !self.nobody_can_lead()
    }

    /// Returns the term in which this member serves next; `None` once its group has stopped.
    pub(super) async fn stand_in_until_leading(&self) -> Option<u64> {
        let (mut roles, mut quorum) = (self.group.role(), self.group.quorum_state());
        let mut switching = self.group.switching();
        loop {
            let role = *roles.borrow_and_update();
            if role.serving {
                return Some(role.term);
            }
            let (is_open, mut has_failed) = (self.servers.lock().is_some(), false);
            match (self.stands_in(), is_open) {
                (true, false) => match self.try_open().await {
                    Ok(servers) => *self.servers.lock() = Some(servers),
                    Err(_) => has_failed = true,
                },
                (false, true) => {
                    let notice = self.notice();
                    let is_nearby = role.leader.is_some_and(|id| !self.group.is_distant(id));
                    self.stop_serving(StopNotice {
                        replaced: notice.replaced && is_nearby,
                        ..notice
                    });
                }
                _ => {}
            }
            tokio::select! {
                changed = roles.changed() => changed.ok()?,
                changed = quorum.changed() => changed.ok()?,
                changed = switching.changed() => changed.ok()?,
                () = sleep(RETRY_PAUSE_MAX), if has_failed => {}
            }
        }
    }
}
