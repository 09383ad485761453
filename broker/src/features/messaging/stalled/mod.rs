//! Restarts the pulls of consumers that still wait for a member that has died.
//!
//! Most clients wait 30 s for the response to a pull, even if its connection has closed. There are
//! two remedies; [`Remedy`] says which one helps which client, and `lostPullRemedy` turns them off.
//!
//! - A [`witness`] fails the pulls that the dead member had reported.
//! - A rebalance starts new pulls. The leader hides the consumers from their group's client list,
//!   which makes them release their queues, and then lists them again.
//!
//! Invariant: no queue changes its owner, as a hidden client leaves a placeholder in the list. A
//! consumer that was only slow loses nothing either: it continues at its committed offset.

mod candidates;
mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raftmq_proto::body::perm;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::message::name;
use raftmq_remoting::log_limited;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::base::request::{Outcome, Refusal};
use crate::features::clients::Clients;
use crate::features::clients::hidden::Mask;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::messaging::pop::Pops;
use crate::features::messaging::pull::PullProcessor;
use witness::Witness;

/// Time for consumers to pull again by themselves. It also lets a supervisor restart the dead
/// member, or a load balancer close its connections; a request sent there earlier would time out.
const GRACE: Duration = Duration::from_secs(1);
/// After this time the lost pulls have timed out.
const PULL_TIMEOUT: Duration = Duration::from_secs(30);
/// Consumers are hidden until none has requested the list for this long, once for each topic.
const QUIET: Duration = Duration::from_millis(200);
const HIDDEN_MAX: Duration = Duration::from_secs(10);
/// A member that takes this long to respond is frozen or its host is gone; a killed one refuses.
const SILENT_AFTER: Duration = Duration::from_millis(90);
/// Clients wait this long for a heartbeat to a silent member, for each topic that a rebalance
/// changes. A Go consumer pauses as long after a failed pull.
const CLIENT_WAIT: Duration = Duration::from_secs(3);
/// A rebalance may take this long to show, with several such waits.
const REBALANCE_TIME: Duration = Duration::from_secs(10);
/// A client requests the list from a random broker group of its topic, so it is notified repeatedly.
const NOTICES: u32 = 4;
/// The pulls that a follower forwarded are lost within this time of each other.
const LOSS_TIME: Duration = Duration::from_millis(50);
/// Rebalances for one fault. A custom allocation strategy may leave a queue unread on purpose.
const REBALANCES_MAX: u32 = 3;

/// Since this version the Java client fails its pulls when their connection closes.
const V5_1_3: i32 = 439;

/// What restarts a client's lost pulls.
#[derive(Default)]
struct Remedy {
    witness: bool,
    rebalance: bool,
    /// It mostly recovers without a rebalance, which may cause redeliveries.
    is_last_resort: bool,
}

impl Remedy {
    fn of(language: LanguageCode, version: i32) -> Remedy {
        match language {
            // A rebalance suffices after a kill, but not while a member is silent.
            // Newer versions pull again by themselves. A rare race between their threads delays one
            // queue by 30 s, which is no reason to redeliver messages in the whole group.
            LanguageCode::JAVA => Remedy {
                witness: version < V5_1_3,
                rebalance: version < V5_1_3,
                is_last_resort: true,
            },
            // It pauses after a failed pull, so a rebalance is faster unless a member is silent.
            LanguageCode::GO => Remedy {
                witness: true,
                rebalance: true,
                is_last_resort: false,
            },
            // It takes a queue again only after the old pull has ended, and spins until then.
            LanguageCode::CPP => Remedy {
                witness: true,
                ..Remedy::default()
            },
            _ => Remedy::default(),
        }
    }
}

/// The leader's service that restarts stalled consumers.
pub(crate) struct StalledConsumers {
    clients: Arc<Clients>,
    pulls: Arc<PullProcessor>,
    pops: Arc<Pops>,
    pub(crate) witness: Arc<Witness>,
    /// Consumer groups that have lost a forwarded pull.
    lost: Mutex<BTreeSet<String>>,
    has_lost: Notify,
}

impl StalledConsumers {
    pub(crate) fn new(pulls: Arc<PullProcessor>, pops: Arc<Pops>) -> Self {
        let remedies = pulls.cx.config.pull.get().remedies;
        Self {
            clients: Arc::clone(&pulls.clients),
            witness: Arc::new(Witness::new(Arc::clone(&pulls.clients), remedies.witness)),
            pulls,
            pops,
            lost: Mutex::default(),
            has_lost: Notify::new(),
        }
    }

    /// Responds to another member's request of this module.
    pub(crate) fn respond(&self, request: &RemotingCommand) -> Outcome {
        candidates::respond(&self.clients, request)
            .or_else(|| self.witness.respond(request))
            .ok_or_else(|| Refusal::invalid("invalid raftmqStalled field or request body"))
    }

    /// Notes a pull that a follower forwarded and no longer waits for. Behind a load balancer, the
    /// death of a follower loses pulls without a failover.
    pub(crate) fn pull_lost(&self, request: &RemotingCommand) {
        let state = self.pulls.cx.state();
        let group = request.ext_fields.get("consumerGroup");
        // Only groups that exist, which bounds the set.
        if let Some(group) = group.filter(|group| state.group(group).is_some())
            && Remedy::of(request.language, request.version).rebalance
        {
            self.lost.lock().insert(group.to_owned());
            self.has_lost.notify_one();
        }
    }

    /// A suspect is a consumer group, and the time since which it should have pulled every queue.
    async fn watch(&self) {
        if !self.pulls.cx.config.pull.get().remedies.rebalance {
            return std::future::pending().await;
        }
        self.lost.lock().clear();
        let mut suspects = BTreeMap::new();
        if !self.pulls.cx.group.was_handed_leadership() {
            // Pulls that waited for the election arrived before it ended.
            let now = Instant::now();
            let since = now.checked_sub(GRACE).unwrap_or(now);
            let groups = candidates::list(&self.clients, None).await.into_keys();
            suspects.extend(groups.map(|group| (group, since)));
        }
        let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            for (group, since) in std::mem::take(&mut suspects) {
                if busy.insert(group.clone()) {
                    running.push(async move {
                        self.restart(&group, since).await;
                        group
                    });
                } else {
                    // It waits until the group's earlier restart has ended.
                    suspects.insert(group, since);
                }
            }
            tokio::select! {
                Some(group) = running.next() => drop(busy.remove(&group)),
                () = self.has_lost.notified() => {
                    sleep(LOSS_TIME).await;
                    let (groups, now) = (std::mem::take(&mut *self.lost.lock()), Instant::now());
                    // Consumers that have not stalled then show it by pulling again.
                    self.pulls.resume_groups(&groups);
                    suspects.extend(groups.into_iter().map(|group| (group, now)));
                }
            }
        }
    }

    /// Rebalances a consumer group until it pulls again.
    async fn restart(&self, group: &str, since: Instant) {
        let (begun, mut rebalances) = (Instant::now(), 0);
        let mut not_before = begun;
        while rebalances < REBALANCES_MAX && since.elapsed() < PULL_TIMEOUT {
            let listed = async {
                let asked = Instant::now();
                let found = candidates::list(&self.clients, Some(group))
                    .await
                    .remove(group);
                (found, asked.elapsed() >= SILENT_AFTER)
            };
            let ((Some(found), has_silent), ()) = tokio::join!(listed, sleep(GRACE)) else {
                return;
            };
            if !self.clients.notifies(group) || !self.is_stalled(group, &found.topics, since) {
                return;
            }
            // Time for a witness, or the client itself, to recover.
            let (patience, quiet) = match (found.is_last_resort, has_silent) {
                (true, _) => (2 * GRACE, QUIET),
                (false, true) => (2 * GRACE + CLIENT_WAIT, QUIET + CLIENT_WAIT),
                (false, false) => (GRACE, QUIET),
            };
            // It does not count while the consumers cannot reach the broker group.
            if Instant::now() >= not_before.max(begun + patience)
                // Without a quorum, consumers could not take their queues again.
                && self.pulls.cx.group.holds_lease()
                && self.rebalance(group, found.ids, quiet).await
            {
                rebalances += 1;
                not_before = Instant::now() + REBALANCE_TIME;
                log_limited!(info, group, "rebalanced consumers whose pulls were lost");
            }
        }
    }

    fn is_stalled(&self, group: &str, topics: &BTreeSet<String>, since: Instant) -> bool {
        let is_unread = |topic: &str, queue_id| {
            let last = self.pulls.offsets.last_pull(group, topic, queue_id);
            last.is_none_or(|last| last < since)
        };
        let state = self.pulls.cx.state();
        // A new consumer group finds the route of its retry topic up to 30 s after it started.
        let topics = topics.iter().filter(|topic| !name::is_retry_topic(topic));
        topics
            .filter(|topic| !self.pops.is_popped(group, topic))
            .filter_map(|topic| state.topic(topic).map(|config| (topic, config)))
            .filter(|(_, config)| perm::is_readable(config.perm))
            .any(|(topic, config)| (0..config.read_queue_nums).any(|id| is_unread(topic, id)))
    }

    /// Makes these consumers release their queues and take them again. False if none responded.
    async fn rebalance(&self, group: &str, ids: BTreeSet<String>, quiet: Duration) -> bool {
        let hiding = Hiding::begin(&self.clients, group, ids);
        let notices = async {
            for _ in 0..NOTICES {
                candidates::notify(&self.clients, group);
                sleep(QUIET / (2 * NOTICES)).await;
            }
        };
        let mut responded = false;
        let until_quiet = async {
            while timeout(quiet, hiding.mask.applied.notified()).await.is_ok() {
                responded = true;
            }
        };
        // A group that rebalances all the time is never quiet.
        let ((), _elapsed) = tokio::join!(notices, timeout(HIDDEN_MAX, until_quiet));
        responded
    }
}

impl LeaderService for StalledConsumers {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.watch().await })
    }
}

/// Hides consumers until it is dropped, which the end of a leadership does too.
struct Hiding<'a> {
    clients: &'a Clients,
    group: &'a str,
    mask: Arc<Mask>,
}

impl<'a> Hiding<'a> {
    fn begin(clients: &'a Clients, group: &'a str, ids: BTreeSet<String>) -> Self {
        let applied = Notify::new();
        let mask = Arc::new(Mask { ids, applied });
        let hidden = &clients.hidden;
        hidden.lock().insert(group.to_owned(), Arc::clone(&mask));
        Self {
            clients,
            group,
            mask,
        }
    }
}

impl Drop for Hiding<'_> {
    fn drop(&mut self) {
        self.clients.hidden.lock().remove(self.group);
        candidates::notify(self.clients, self.group);
    }
}
