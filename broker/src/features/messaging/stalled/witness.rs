//! Fails the pulls that a dead member held.
//!
//! Clients match responses by their `opaque`, on whichever connection they arrive. So each member
//! reports the latest pull of each queue to the others. When it falls silent, they fail these
//! pulls, and the client pulls again. A pull that was not reported yet stays lost.
//!
//! Invariant: the response goes only to the client that sent the pull. In another client the same
//! `opaque` may belong to a send-back or an offset query, where an error can lose messages. Client
//! IDs are not unique, so a pull is failed only over a connection that
//!
//! - was the only one of its client ID and consumer group when the report arrived, and
//! - has carried a heartbeat with the same signature as the pull's connection.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::Connection;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::{PULL_TIMEOUT, Remedy};
use crate::base::time::next_tick;
use crate::features::clients::Clients;
use crate::features::cluster::peers::{Peers, Stalled};

/// Bounds the rate of reports, and with it their cost.
const REPORT_PAUSE: Duration = Duration::from_millis(5);
/// An empty report shows that the member is alive.
const KEEPALIVE: Duration = Duration::from_millis(100);
/// By then a load balancer has dropped a frozen member, where the next pull would be lost too.
const SILENCE: Duration = Duration::from_millis(1400);
/// Pulls in one report. Each takes about 1.3 KiB at most, and `longPollsMax` are kept per member.
const REPORT_MAX: usize = 16_384;
/// Time between two searches for reported pulls that have timed out.
const EXPIRY_PERIOD: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Report {
    /// Differs for each start of a member, as a restarted one must not vouch for its old pulls.
    run: u64,
    /// By a hash of connection and queue.
    pulls: HashMap<u64, Pull>,
}

#[derive(Serialize, Deserialize)]
struct Pull {
    group: String,
    client_id: String,
    signature: i64,
    opaque: i32,
}

/// What one run of another member has reported.
struct Reported {
    heard: Instant,
    /// When each pull was reported, and this member's connection to its client.
    pulls: HashMap<u64, (Instant, Connection, Pull)>,
}

/// Reports this member's pulls, and keeps those of the others.
pub(crate) struct Witness {
    clients: Arc<Clients>,
    is_enabled: bool,
    hasher: RandomState,
    unreported: Mutex<HashMap<u64, Pull>>,
    has_unreported: Notify,
    others: Mutex<HashMap<u64, Reported>>,
}

impl Witness {
    pub(crate) fn new(clients: Arc<Clients>, is_enabled: bool) -> Self {
        Self {
            clients,
            is_enabled,
            hasher: RandomState::new(),
            unreported: Mutex::default(),
            has_unreported: Notify::new(),
            others: Mutex::default(),
        }
    }

    /// Notes a request of a client of this member.
    pub(crate) fn note(&self, request: &RemotingCommand, connection: u64) {
        let is_pull = matches!(
            request.code,
            request::PULL_MESSAGE | request::LITE_PULL_MESSAGE
        );
        if !is_pull || !self.is_enabled || !Remedy::of(request.language, request.version).witness {
            return;
        }
        let fields = ["consumerGroup", "topic", "queueId"].map(|it| request.ext_fields.get(it));
        let pull = fields[0].and_then(|group| {
            let registry = self.clients.registry();
            let consumers = registry.consumer_group(group)?;
            Some(Pull {
                group: group.to_owned(),
                client_id: consumers.member(connection)?.client_id.clone(),
                signature: *consumers.signatures(connection).first()?,
                opaque: request.opaque,
            })
        });
        let mut unreported = self.unreported.lock();
        if let Some(pull) = pull.filter(|_| unreported.len() < REPORT_MAX) {
            unreported.insert(self.hasher.hash_one((connection, fields)), pull);
            self.has_unreported.notify_one();
        }
    }

    /// Responds to another member's report; `None` for any other request.
    pub(crate) fn respond(&self, request: &RemotingCommand) -> Option<RemotingCommand> {
        if !matches!(Stalled::of(request)?, Stalled::Report) {
            return None;
        }
        if !self.is_enabled {
            return Some(RemotingCommand::success());
        }
        let report: Report = serde_json::from_slice(&request.body.to_bytes()).ok()?;
        let (mut others, now) = (self.others.lock(), Instant::now());
        let known = others.entry(report.run).or_insert_with(|| Reported {
            heard: now,
            pulls: HashMap::new(),
        });
        known.heard = now;
        let kept_max = self.clients.cx.config.pull.get().held_max;
        for (key, pull) in report.pulls {
            known.pulls.remove(&key);
            if known.pulls.len() < kept_max
                && let Some(connection) = self.connection_of(&pull)
            {
                known.pulls.insert(key, (now, connection, pull));
            }
        }
        Some(RemotingCommand::success())
    }

    fn connection_of(&self, pull: &Pull) -> Option<Connection> {
        let registry = self.clients.registry();
        let consumers = registry.consumer_group(&pull.group)?;
        consumers
            .sole_member(&pull.client_id)?
            .connection
            .connection()
            .cloned()
    }

    /// Checked late, as the heartbeat may reach this member after the report.
    fn is_sender(&self, connection: &Connection, pull: &Pull) -> bool {
        let registry = self.clients.registry();
        let consumers = registry.consumer_group(&pull.group);
        consumers.is_some_and(|it| it.signatures(connection.id()).contains(&pull.signature))
    }

    /// Runs as long as the member does.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.is_enabled {
            tokio::join!(self.report(), self.watch());
        }
    }

    async fn report(&self) {
        let run = self.hasher.hash_one(());
        loop {
            self.has_unreported.notified().await;
            let mut last_pull = Instant::now();
            while last_pull.elapsed() < PULL_TIMEOUT {
                let pulls = std::mem::take(&mut *self.unreported.lock());
                let group = self.clients.cx.group.clone();
                // A dead member must not delay the reports to a live one.
                self.clients.cx.runtime.spawn(async move {
                    Peers(&group).report_pulls(Report { run, pulls }).await;
                });
                sleep(REPORT_PAUSE).await;
                if timeout(KEEPALIVE, self.has_unreported.notified())
                    .await
                    .is_ok()
                {
                    last_pull = Instant::now();
                }
            }
        }
    }

    async fn watch(&self) {
        let mut expiry = Instant::now();
        loop {
            next_tick(KEEPALIVE).await;
            let now = Instant::now();
            let expires = now >= expiry;
            if expires {
                expiry = now + EXPIRY_PERIOD;
            }
            self.others.lock().retain(|_, member| {
                let is_alive = now < member.heard + SILENCE;
                if expires || !is_alive {
                    member.pulls.retain(|_, (at, ..)| now < *at + PULL_TIMEOUT);
                }
                if !is_alive {
                    for (_, connection, pull) in member.pulls.values() {
                        if self.is_sender(connection, pull) {
                            fail(connection, pull.opaque);
                        }
                    }
                }
                is_alive
            });
        }
    }
}

fn fail(connection: &Connection, opaque: i32) {
    let remark = "the member that held this pull does not respond".to_owned();
    let mut response = RemotingCommand::failure(response::FLOW_CONTROL, remark);
    response.opaque = opaque;
    // The pull of a client that cannot be reached times out.
    drop(connection.send_response(response));
}
