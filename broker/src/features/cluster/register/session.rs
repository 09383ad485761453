//! Keeps one nameserver up to date: decides when to register, and which topics to send.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::body::DataVersion;
use raftmq_raft::Group;
use raftmq_remoting::{Client, Connection};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::KnownTopics;
use super::nameserver::{Failure, at, has_version, merges_topics, register, unregister};
use super::ownership::Claim;
use super::pages::Update;
use super::registration::{RegisteredRole, Registration};
use crate::base::runtime::spawn_blocking;
use crate::config::NameserverConfig;
use crate::features::cluster::servers;
use crate::features::cluster::{lifecycle, permission};

/// Backoff after a failure. It is short: a restarted nameserver may get a follower's registration
/// first, and then its route has no leader until the leader registers again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often a lasting failure is logged.
const REPORT_PERIOD: Duration = Duration::from_secs(60);
/// Up to this many topics, sending all is cheaper than asking what the nameserver has.
const SMALL_TABLE: usize = 128;

/// This member's registration at one nameserver.
pub(super) struct Session {
    pub(super) address: String,
    pub(super) config: NameserverConfig,
    /// The addresses of all nameservers, this one included.
    pub(super) nameservers: watch::Receiver<Vec<String>>,
    pub(super) client: Arc<Client>,
    pub(super) group: Group,
    pub(super) standing: Arc<Standing>,
}

/// Whether a nameserver accepts this member.
pub(super) struct Standing {
    /// Whether this member may be in the routes. Otherwise it must not unregister: RocketMQ's 4.x
    /// nameservers remove by name and broker ID, which would hit the owner of the name.
    pub(super) listed: AtomicBool,
    /// The other log that owns the broker name. It is remembered so that this member does not race
    /// it for the name when a nameserver loses its disk.
    pub(super) rival: Mutex<Option<String>>,
}

/// The last complete registration.
struct Sent {
    connection: Connection,
    role: RegisteredRole,
    version: DataVersion,
    large: bool,
    permission: i32,
    /// When all topics are sent again, which restores routes that were deleted at the nameserver.
    refresh_at: Instant,
}

impl Session {
    /// Registers after every change and periodically. Reports each outcome to `known`.
    pub(super) async fn run(
        self,
        known: Arc<KnownTopics>,
        mut current: watch::Receiver<Option<Arc<Registration>>>,
    ) {
        let mut pause = RETRY_PAUSE;
        let mut reported = None;
        let mut nameservers = self.nameservers.clone();
        // The last registration that the nameserver may have received.
        let mut advertised: Option<Arc<Registration>> = None;
        let mut sent: Option<Sent> = None;
        let mut last: Option<Arc<Registration>> = None;
        loop {
            let registration = current.borrow_and_update().clone();
            let name = registration.as_ref().map(|now| &now.info.names.broker);
            if let Some(before) = std::mem::replace(&mut last, registration.clone())
                && name != Some(&before.info.names.broker)
            {
                known.forget(&self.address);
                (sent, advertised) = (None, None);
                *self.standing.rival.lock() = None;
                if self.standing.listed.swap(false, Relaxed) {
                    // In a retired broker group, no other leader replaces the endpoint's entry.
                    let retires = lifecycle::retirement(&self.group.store().state).is_some();
                    unregister(
                        &self.address,
                        &before.info,
                        &self.client,
                        before.role,
                        retires && self.group.serves(),
                    )
                    .await;
                }
            }
            let mut next = Instant::now() + self.config.period;
            if let Some(registration) = registration {
                let outcome = match self.check_owner(&registration).await {
                    Ok(()) => {
                        // Before the registration, which gives producers their route.
                        known.confirm_name();
                        let former = advertised.replace(Arc::clone(&registration));
                        let address = &registration.info.address;
                        if let Some(former) = former.filter(|one| one.info.address != *address) {
                            // The new address goes first, so that the route has no gap.
                            drop(self.send(&registration, None).await);
                            self.withdraw(&former).await;
                            sent = None;
                        }
                        self.send(&registration, sent.take()).await
                    }
                    Err(failure) => Err(failure),
                };
                self.report(outcome.as_ref().err(), &mut reported);
                match &outcome {
                    Ok(sent) => known.note(&self.address, sent.version.counter),
                    Err(_) => known.forget(&self.address),
                }
                if let Err(Failure::NameTaken(why)) = &outcome {
                    known.note_conflict(why);
                }
                sent = outcome.ok();
                (next, pause) = match &sent {
                    Some(sent) => (sent.refresh_at, RETRY_PAUSE),
                    None => (Instant::now() + pause, (pause * 2).min(RETRY_PAUSE_MAX)),
                };
            }
            // A nameserver removes a broker when its connection closes.
            let forgotten = async {
                match &sent {
                    Some(sent) => sent.connection.closed().await,
                    None => std::future::pending().await,
                }
                sleep(RETRY_PAUSE).await;
            };
            tokio::select! {
                changed = current.changed() => if changed.is_err() { return },
                Ok(()) = nameservers.changed() => {}
                () = forgotten => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Removes the entry of an address that this member no longer advertises. When it expired, the
    /// nameserver would close the connection, and so remove the new address too.
    async fn withdraw(&self, former: &Registration) {
        // RocketMQ's 4.x nameservers remove by broker ID, and a route must not lose its leader.
        let role = RegisteredRole {
            broker_id: former.info.follower_id(),
            by_endpoint: false,
            ..former.role
        };
        unregister(&self.address, &former.info, &self.client, role, false).await;
    }

    /// Fails if the broker name belongs to another log.
    async fn check_owner(&self, registration: &Registration) -> Result<(), Failure> {
        let rival = &self.standing.rival;
        let claim = Claim {
            client: &self.client,
            name: &registration.info.names.broker,
            log_id: registration.log_id.as_deref(),
        };
        let mut owner = claim
            .owner(&self.address)
            .await?
            .or_else(|| rival.lock().clone());
        let nameservers = &self.nameservers.borrow().clone();
        if owner.is_none() {
            let log = self.group.store().log.clone();
            let flush = async { matches!(spawn_blocking(move || log.flush()).await, Ok(Ok(()))) };
            owner = claim.acquire(&self.address, nameservers, flush).await?;
        }
        let Some(owner) = owner.filter(|owner| Some(&**owner) != claim.log_id) else {
            *rival.lock() = None;
            let stage = lifecycle::adoption_stage(&self.group.store().state);
            return match stage.filter(|it| it.is_routed() && self.group.serves()) {
                Some(stage) => claim.announce(&self.address, stage).await,
                None => Ok(()),
            };
        };
        // A serving leader has applied the ID if the log has one; a follower may be behind.
        if claim.log_id.is_none() && registration.role.broker_id != 0 {
            return Err(Failure::CatchingUp);
        }
        if self.standing.listed.swap(false, Relaxed) {
            // Unlike unregistering, this removes only our own addresses from the routes.
            self.client.close(&self.address);
        }
        let conflict = claim.conflict(&owner, nameservers);
        *rival.lock() = claim.log_id.and(Some(owner));
        Err(Failure::NameTaken(conflict))
    }

    async fn send(&self, registration: &Registration, last: Option<Sent>) -> Result<Sent, Failure> {
        let (client, address) = (&*self.client, &self.address);
        let (role, state) = (registration.role, &self.group.store().state);
        let connection = client.connection(address).await;
        let connection = connection.map_err(|it| servers::Failure::Unreachable(it.to_string()))?;
        let permission_now = || permission::effective(&self.group, registration.info.permission);
        let permission = permission_now();
        let mut base = last.filter(|last| {
            let is_same = last.role == role && last.permission == permission;
            last.large && is_same && last.connection.id() == connection.id()
        });
        // A nameserver also acknowledges registrations that it ignores as stale.
        if let Some(last) = &base
            && !(merges_topics(at(client, address)).await?
                && has_version(at(client, address), registration, last.version).await?)
        {
            base = None;
        }
        let changes = base
            .as_ref()
            .filter(|base| Instant::now() < base.refresh_at);
        let changes =
            changes.and_then(|base| Some((state.topics_since(base.version)?, base.refresh_at)));
        let ((mut version, topics), refresh_at) = changes.unwrap_or_else(|| {
            // The version is read first, so a topic that changes in between is sent again.
            let all = (state.topic_version(), state.topics());
            (all, Instant::now() + self.config.period)
        });
        if permission != permission_now() {
            // Nameservers would not accept another permission under this version later.
            return Box::pin(self.send(registration, None)).await;
        }
        version.state_version = i64::try_from(role.term).unwrap_or(i64::MAX);
        let large = base.is_some() || topics.len() > SMALL_TABLE;
        let update = Update {
            version,
            topics,
            paged: base.is_some() || (large && merges_topics(at(client, address)).await?),
            refresh: base.is_some_and(|base| base.version == version),
        };
        self.standing.listed.store(true, Relaxed);
        register(
            at(client, address),
            registration,
            &update,
            permission,
            self.config.compressed,
        )
        .await?;
        Ok(Sent {
            connection,
            role,
            version,
            large,
            permission,
            refresh_at,
        })
    }

    /// Logs an outcome when it changes, and a failure again from time to time.
    fn report(&self, failure: Option<&Failure>, last: &mut Option<(Option<Failure>, Instant)>) {
        if let Some((reported, at)) = last
            && reported.as_ref() == failure
            && (failure.is_none() || at.elapsed() < REPORT_PERIOD)
        {
            return;
        }
        *last = Some((failure.cloned(), Instant::now()));
        let nameserver = &self.address;
        match failure {
            None => tracing::info!(nameserver, "registered"),
            Some(why @ Failure::CatchingUp) => tracing::info!(nameserver, "{why}"),
            Some(Failure::NameTaken(why)) => tracing::error!(nameserver, "not registered: {why}"),
            Some(error) => {
                let error = error.to_string();
                tracing::warn!(nameserver, error, "not registered; retrying");
            }
        }
    }
}
