//! One pass over a group's pods, which withdraws silent members and restores the others.
//!
//! Invariant: at most a minority of the pods is withdrawn, however late a deposed leader's request
//! arrives. Every change names the version that was read, and a pass changes the version of all
//! other pods before it withdraws one. Of two concurrent passes, one therefore either has seen the
//! other's withdrawal, or fails. This needs neither terms nor clocks.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

/// Whether a pod is in its Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// It is.
    Ready,
    /// A leader has taken it out.
    Withdrawn,
    /// Kubernetes has taken it out, and only Kubernetes puts it back.
    NotReady,
}

/// A member's pod as it was read.
#[derive(Debug, Clone)]
pub struct Pod {
    /// The member's ID.
    pub member: u64,
    /// Its `resourceVersion`.
    pub version: String,
    /// Whether it is in its Services.
    pub readiness: Readiness,
}

/// What a leader does to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Takes it out of its Services.
    Withdraw,
    /// Puts it back.
    Restore,
    /// Changes only its version.
    Fence,
}

/// Why a pass has ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodError {
    /// The pod has changed since it was read.
    Conflict,
    /// Anything else, as a text for operators.
    Failed(String),
}

/// The API server, which the simulation replaces.
pub trait Pods: Send + Sync {
    /// `None` if the member has no pod at present.
    fn read(&self, member: u64) -> BoxFuture<'_, Result<Option<Pod>, PodError>>;

    /// Changes a pod, if it still has the version that was read.
    fn change<'a>(&'a self, pod: &'a Pod, change: Change) -> BoxFuture<'a, Result<(), PodError>>;
}

/// What the leader knows of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Heard,
    Silent,
    /// It is too early in this leadership to tell, or the member is not in the group.
    Unknown,
}

/// The changes of one pass, in order. Each pod is changed at most once.
fn plan<'a>(pods: &'a [Pod], contacts: &BTreeMap<u64, Contact>) -> Vec<(&'a Pod, Change)> {
    let is = |pod: &Pod, readiness, contact| {
        pod.readiness == readiness && contacts.get(&pod.member) == Some(&contact)
    };
    let is_back = |pod: &Pod| is(pod, Readiness::Withdrawn, Contact::Heard);
    let (back, others): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| is_back(pod));
    let mut changes = Vec::from_iter(back.into_iter().map(|pod| (pod, Change::Restore)));
    let withdrawn = others
        .iter()
        .filter(|it| it.readiness == Readiness::Withdrawn);
    if 2 * (withdrawn.count() + 1) < contacts.len()
        && let Some(lost) = pods
            .iter()
            .find(|it| is(it, Readiness::Ready, Contact::Silent))
    {
        let fenced = others.into_iter().filter(|it| it.member != lost.member);
        changes.extend(fenced.map(|pod| (pod, Change::Fence)));
        changes.push((lost, Change::Withdraw));
    }
    changes
}

/// Repeats passes until nothing is left to change, and returns the pods.
pub(super) async fn reconcile(
    api: &dyn Pods,
    contacts: &BTreeMap<u64, Contact>,
) -> Result<Vec<Pod>, PodError> {
    // A missing pod cannot be fenced. If it is read after the silent one, then a pass that finds
    // its replacement fences the silent one later than this pass has read it.
    let mut members = Vec::from_iter(contacts);
    members.sort_by_key(|(_, contact)| **contact != Contact::Silent);
    for _ in 0..contacts.len() {
        let mut pods = Vec::new();
        for (member, _) in &members {
            pods.extend(api.read(**member).await?);
        }
        let changes = plan(&pods, contacts);
        if changes.is_empty() {
            return Ok(pods);
        }
        for (pod, change) in changes {
            api.change(pod, change).await?;
            let member = pod.member;
            match change {
                Change::Withdraw => tracing::warn!(member, "withdrew the pod of a silent member"),
                Change::Restore => tracing::info!(member, "restored the pod of a member"),
                Change::Fence => {}
            }
        }
    }
    Err(PodError::Failed(
        "changes of the pods' status do not last".to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::Change::{Fence, Restore, Withdraw};
    use super::Contact::{Heard, Silent, Unknown};
    use super::Readiness::{NotReady, Ready, Withdrawn};
    use super::*;

    /// The leader is member 0.
    fn changes(others: [(Readiness, Contact); 2]) -> Vec<(u64, Change)> {
        let members = (0..).zip([(Ready, Heard)].into_iter().chain(others));
        let (pods, contacts): (Vec<_>, _) = members
            .map(|(member, (readiness, contact))| {
                let version = String::new();
                (
                    Pod {
                        member,
                        version,
                        readiness,
                    },
                    (member, contact),
                )
            })
            .unzip();
        Vec::from_iter(
            plan(&pods, &contacts)
                .iter()
                .map(|(pod, it)| (pod.member, *it)),
        )
    }

    #[test]
    fn a_withdrawal_follows_a_change_of_every_other_pod() {
        for (third, change) in [
            ((Ready, Heard), Fence),
            ((Ready, Silent), Fence),
            ((Withdrawn, Heard), Restore),
        ] {
            let mut all = changes([(Ready, Silent), third]);
            assert_eq!(all.pop(), Some((1, Withdraw)));
            all.sort_by_key(|(member, _)| *member);
            assert_eq!(all, [(0, Fence), (2, change)]);
        }
    }

    #[test]
    fn a_majority_is_not_withdrawn_and_kubernetes_is_not_overruled() {
        assert_eq!(changes([(Ready, Silent), (Withdrawn, Silent)]), []);
        assert_eq!(changes([(Ready, Silent), (Withdrawn, Unknown)]), []);
        assert_eq!(changes([(NotReady, Heard), (NotReady, Silent)]), []);
        assert_eq!(changes([(Ready, Unknown), (Ready, Heard)]), []);
    }
}
