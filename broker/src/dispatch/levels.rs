//! How close a member is to each of its limits, for `raftmq_limit_usage_ratio` and `doctor`.

use raftmq_remoting::Budget;

use super::Dispatch;
use crate::base::limits::Level;

const MORE_POLLS: &str = "raise longPollsMax";

impl Dispatch {
    /// The tables that only a leader changes are missing on a follower.
    pub(crate) fn levels(&self) -> Vec<Level> {
        let options = &self.cx.config.raft;
        let [requests, polls] = self.cx.group.forwarded();
        let (requests, polls) = ((requests, options.forward_max), (polls, options.held_max));
        let mut levels = vec![
            Level::new("long_polls", self.pulls.held_share(), MORE_POLLS),
            Level::new("forwarded_long_polls", polls, MORE_POLLS),
            Level::new("forwarded_requests", requests, "raise raftForwardMax"),
        ];
        let (mut open, max) = Budget::process().connections();
        for (name, used, max) in self.front.get().into_iter().flat_map(|it| it.usage()) {
            // Both protocols take their file descriptors from the same limit.
            open += if name == "connections" { used } else { 0 };
            let remedy = "spread the gRPC clients over more members";
            levels.push(Level::new(&format!("grpc_{name}"), (used, max), remedy));
        }
        let remedy = "raise ulimit -n, or add a broker group";
        levels.push(Level::new("connections", (open, max), remedy));
        levels.extend(self.clients.registry().levels());
        if self.cx.group.serves() {
            levels.extend(self.cx.metadata.levels());
            levels.extend(self.offsets.levels());
            levels.extend(self.pops.levels(MORE_POLLS));
            levels.push(self.locks.level());
        }
        levels
    }
}
