//! The diagnosis of working consumers claims nothing that did not happen.

use raftmq_proto::diagnosis::Verdict;

use crate::history::Check;
use crate::violation;

/// Consumers are redeployed, partitioned and slow, so their queues do stall. `committed` is an
/// offset that the group had confirmed in that queue before the request, and was not moved from.
pub fn check(found: &Verdict, committed: Option<i64>) -> Check {
    let is_true = match &*found.id {
        "queue_blocked" => found.value("offset").parse().ok() >= committed.or(Some(0)),
        "queue_unread" | "consumers_offline" => true,
        _ => false,
    };
    match is_true {
        true => Ok(()),
        false => violation!(
            "true_diagnosis",
            "{found:?}, but {committed:?} was committed"
        ),
    }
}
