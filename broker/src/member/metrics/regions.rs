//! The metrics of a standby region.

use raftmq_raft::Group;
use raftmq_server::Page;

pub(super) fn write_regions(page: &mut Page, group: &Group) {
    let status = group.region_status();
    let help = "0 until the first takeover, and higher after each.";
    page.gauge("raftmq_generation", help, &[], status.generation);
    if !status.members.is_empty() {
        let help = "1 while a switchover is in progress.";
        page.gauge("raftmq_switchover", help, &[], status.switchover.is_some());
    }
    // The leader reports all standby members, and each of them itself.
    let is_reported = |id| group.role().borrow().serving || id == group.self_id();
    for member in status.members.iter().filter(|it| is_reported(it.id)) {
        let id = member.id.to_string();
        let labels = [("member", &*id), ("region", &*member.region)];
        if let Some(lag) = member.lag {
            metrics! { page, &labels;
                gauge "raftmq_standby_lag_seconds" = lag.as_secs_f64(),
                    "Replication lag of a standby member in seconds. It grows while there is no \
                     contact.";
            }
        }
        if let Some(bytes) = member.lag_bytes {
            let help = "Replication lag of a standby member in bytes.";
            page.gauge("raftmq_standby_lag_bytes", help, &labels, bytes);
        }
    }
}
