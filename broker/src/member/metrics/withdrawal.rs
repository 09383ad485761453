//! The metrics of a member with `kubernetesPods`.

use raftmq_server::Page;

use crate::features::cluster::withdrawal::Status;

pub(super) fn write_withdrawal(page: &mut Page, status: &Status) {
    let help = "Pods that the leader keeps out of their Kubernetes Services.";
    page.gauge("raftmq_pods_withdrawn", help, &[], status.withdrawn);
    let help = "Whether the leader cannot read or patch the pods of its group.";
    page.gauge(
        "raftmq_pod_withdrawal_failing",
        help,
        &[],
        status.failure.is_some(),
    );
}
