//! Takes the pod of a silent member out of its Kubernetes Services, and puts it back.
//!
//! The kubelet of a lost node reports nothing, so its pod would get new connections until the node
//! controller marks it as not ready. The leader makes that same change, only earlier. A running
//! kubelet overwrites it, so a healthy pod cannot stay withdrawn, even without a leader.
//!
//! Invariant: nothing else waits for this service, and so no send waits for the API server.

pub(crate) mod api_server;
pub mod pods;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_raft::Group;
use tokio::time::{Instant, sleep};

use super::leader::{LeaderService, Leadership};
use crate::config::NodeConfig;
use pods::{Change, Contact, PodError, Pods, Readiness};

const TICK: Duration = Duration::from_millis(100);
/// How often the pods are read while no member's contact changes.
const PERIOD: Duration = Duration::from_secs(10);
/// The least time from the start of a failed pass to the next one.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// See the module's description.
pub(crate) struct Withdrawal {
    group: Group,
    api: Box<dyn Pods>,
    members: Vec<u64>,
    silent_after: Duration,
    status: Mutex<Status>,
}

/// The outcome of the leader's last pass.
#[derive(Clone, Default)]
pub(crate) struct Status {
    pub(crate) withdrawn: usize,
    pub(crate) failure: Option<String>,
}

impl Withdrawal {
    /// `None` without `kubernetesPods`.
    pub(crate) fn new(
        group: &Group,
        node: &NodeConfig,
        api: impl FnOnce(BTreeMap<u64, String>) -> Box<dyn Pods>,
    ) -> Option<Arc<Withdrawal>> {
        (!node.pods.is_empty()).then(|| {
            Arc::new(Withdrawal {
                group: group.clone(),
                api: api(node.pods.clone()),
                members: node.pods.keys().copied().collect(),
                silent_after: 2 * node.raft.election_max,
                status: Mutex::default(),
            })
        })
    }

    /// Empty unless this member leads.
    pub(crate) fn status(&self) -> Status {
        match self.group.serves() {
            true => self.status.lock().clone(),
            false => Status::default(),
        }
    }

    fn contacts(&self, led_for: Duration) -> BTreeMap<u64, Contact> {
        let progress = self.group.progress();
        let contact = |id: u64| match progress.iter().find(|it| it.id == id).map(|it| it.silent) {
            _ if id == self.group.self_id() => Contact::Heard,
            Some(silent) if silent.unwrap_or(led_for) >= self.silent_after => Contact::Silent,
            Some(Some(_)) => Contact::Heard,
            Some(None) | None => Contact::Unknown,
        };
        self.members.iter().map(|id| (*id, contact(*id))).collect()
    }

    /// Returns the number of withdrawn pods. Until a pass has succeeded, it also patches this
    /// member's own pod, so that a missing right is reported before a node is lost.
    async fn pass(
        &self,
        contacts: &BTreeMap<u64, Contact>,
        has_worked: bool,
    ) -> Result<usize, PodError> {
        let pods = pods::reconcile(&*self.api, contacts).await?;
        let Some(own) = pods.iter().find(|it| it.member == self.group.self_id()) else {
            let text = "the pod that kubernetesPods names for the leader does not exist";
            return Err(PodError::Failed(text.to_owned()));
        };
        if !has_worked {
            self.api.change(own, Change::Fence).await?;
        }
        Ok(pods
            .iter()
            .filter(|it| it.readiness == Readiness::Withdrawn)
            .count())
    }

    async fn watch(&self) {
        *self.status.lock() = Status::default();
        let began = Instant::now();
        let (mut handled, mut due, mut has_worked) = (BTreeMap::new(), began, false);
        loop {
            sleep(TICK).await;
            let (contacts, now) = (self.contacts(began.elapsed()), Instant::now());
            // Without a quorum, this member may be the one that is cut off.
            if !self.group.holds_lease() || (contacts == handled && now < due) {
                continue;
            }
            match self.pass(&contacts, has_worked).await {
                Ok(withdrawn) => {
                    *self.status.lock() = Status {
                        withdrawn,
                        failure: None,
                    };
                    (due, has_worked) = (now + PERIOD, true);
                }
                Err(PodError::Conflict) => due = now,
                Err(PodError::Failed(cause)) => {
                    if self.status.lock().failure.replace(cause.clone()).is_none() {
                        tracing::warn!(cause, "cannot withdraw the pods of silent members");
                    }
                    (due, has_worked) = (now + RETRY_AFTER, false);
                }
            }
            handled = contacts;
        }
    }
}

impl LeaderService for Withdrawal {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.watch().await })
    }
}
