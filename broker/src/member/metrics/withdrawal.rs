//! The metrics of a member with `kubernetesPods`.

use raftmq_server::Page;

use crate::features::cluster::withdrawal::Status;

pub(super) fn write_withdrawal(page: &mut Page, status: &Status) {
    metrics! { page, &[];
        gauge "raftmq_pods_withdrawn" = status.withdrawn,
            "Pods that the leader keeps out of their Kubernetes Services.";
        gauge "raftmq_pod_withdrawal_failing" = status.failure.is_some(),
            "Whether the leader cannot read or patch the pods of its group.";
    }
}
