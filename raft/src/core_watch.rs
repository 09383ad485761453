//! Follows the Raft core: publishes this member's role, has the connections follow the membership, and reports the core's end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::network::{Links, PeerAddress};
use crate::regions::Layout;
use crate::role::{Role, RoleState};
use crate::types::{Membership, Node, Raft, Vote};

/// How long the Raft core may take to report why it ended, after the apply task has ended.
const REASON_WITHIN: Duration = Duration::from_millis(500);

/// The task that follows the Raft core, and what it publishes.
pub(crate) struct CoreWatch {
    pub(crate) id: u64,
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) links: Arc<Links>,
    /// Members as the configuration has them.
    pub(crate) configured: BTreeMap<u64, Node>,
    /// The term of the last applied entry. The apply task owns the sender, so the channel closes when that task ends.
    pub(crate) applied_term: watch::Receiver<u64>,
    /// The newest leader that was heard. The server for other members owns the sender.
    pub(crate) newest: watch::Receiver<Option<Vote>>,
    /// Whether group time is known. A leader does not serve before.
    pub(crate) clock_synchronized: watch::Receiver<bool>,
    pub(crate) role: watch::Sender<Role>,
    pub(crate) fatal: watch::Sender<Option<Arc<str>>>,
    /// The group is being shut down: the end of the core is no failure.
    pub(crate) closing: Arc<AtomicBool>,
}

impl CoreWatch {
    /// Runs until the Raft core or its apply task has ended, and then reports why.
    pub(crate) async fn run(mut self) {
        let mut server = self.raft.server_metrics();
        let mut reported = None;
        let mut told = None;
        let mut apply_ended = false;
        loop {
            let (mut role, membership) = {
                let applied_term = *self.applied_term.borrow_and_update();
                let newest = *self.newest.borrow_and_update();
                let metrics = server.borrow_and_update();
                (
                    Role::new(self.id, &metrics, applied_term, newest),
                    metrics.membership_config.clone(),
                )
            };
            role.serving &= *self.clock_synchronized.borrow_and_update();
            self.publish(role);
            if reported.as_ref() != Some(membership.log_id()) {
                reported = Some(*membership.log_id());
                if membership.log_id().is_some() {
                    connect_members(&self.links, membership.membership());
                    self.report_disagreement(membership.membership(), &mut told);
                }
            }
            tokio::select! {
                changed = server.changed() => if changed.is_err() { break },
                changed = self.applied_term.changed() => if changed.is_err() {
                    apply_ended = true;
                    break;
                },
                Ok(()) = self.newest.changed() => {}
                Ok(()) = self.clock_synchronized.changed() => {}
            }
        }
        if apply_ended {
            // The core normally ends with the reason, unless the apply task panicked.
            let ended = async { while server.changed().await.is_ok() {} };
            let _late = tokio::time::timeout(REASON_WITHIN, ended).await;
        }
        let last = *self.role.borrow();
        self.publish(Role {
            leader: None,
            state: RoleState::Learner,
            serving: false,
            ..last
        });
        if self.closing.load(Ordering::Acquire) {
            return;
        }
        let reason = match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => format!("the Raft core stopped: {fatal}"),
            Ok(()) if apply_ended => "the Raft apply task stopped: it panicked".to_owned(),
            Ok(()) => "the Raft core stopped: it panicked".to_owned(),
        };
        tracing::error!(group = %self.group, member = self.id, "{reason}");
        set_reason(&self.fatal, &reason);
    }

    /// Publishes the role, and logs what operators should see of a change.
    fn publish(&self, role: Role) {
        self.role.send_if_modified(|known| {
            let changed = *known != role;
            if changed
                && (known.leader, known.state, known.term) != (role.leader, role.state, role.term)
            {
                tracing::info!(group = %self.group, member = self.id, term = role.term,
                    leader = ?role.leader, state = ?role.state, "role changed");
            }
            *known = role;
            changed
        });
    }

    /// Logs a configuration that differs from the membership in the log. The membership counts; the configuration should be
    /// corrected before an operator relies on it. One change of members is several membership entries, most with the same
    /// members; `told` are the members for which a difference was logged last, so that it is logged once.
    fn report_disagreement(&self, membership: &Membership, told: &mut Option<BTreeMap<u64, Node>>) {
        let nodes: BTreeMap<u64, Node> = membership
            .nodes()
            .map(|(id, node)| (*id, Node::new(&node.addr)))
            .collect();
        if nodes == self.configured {
            *told = None;
            return;
        }
        if told.as_ref() == Some(&nodes) {
            return;
        }
        let show = |nodes: &BTreeMap<u64, Node>| {
            let nodes: Vec<String> = nodes
                .iter()
                .map(|(id, node)| format!("n{id}-{}", node.addr))
                .collect();
            nodes.join(";")
        };
        tracing::info!(group = %self.group, member = self.id,
            "dLegerPeers is {}, but the group's membership is {}, which takes precedence",
            show(&self.configured), show(&nodes));
        *told = Some(nodes);
    }
}

/// Reports why this member cannot go on, or has to be started again. The first reason counts.
pub(crate) fn set_reason(told: &watch::Sender<Option<Arc<str>>>, reason: &str) {
    told.send_if_modified(|known| {
        let first = known.is_none();
        known.get_or_insert_with(|| reason.into());
        first
    });
}

/// Points the connections at the members of a newer membership.
pub(crate) fn connect_members(links: &Links, membership: &Membership) {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let place = |(id, node): (&u64, &Node)| {
        let (address, voter) = (node.addr.clone(), voters.contains(id));
        (*id, PeerAddress { address, voter })
    };
    links.set_members(membership.nodes().map(place).collect());
    links.layout.send_replace(Arc::new(Layout::of(membership)));
}
