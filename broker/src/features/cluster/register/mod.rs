//! Registers this member and the group's topics at the nameservers (requests 103, 104).
//!
//! One task per nameserver, so that one that is dead, slow or unknown does not delay the others. A member registers once its role
//! is known, at once when its role or a topic changes, and every `registerNameServerPeriod`. The leader is broker id 0, a
//! follower its member id plus one. The term travels as the data version's state version, by which nameservers recognize a
//! deposed leader.
//!
//! With a leader endpoint, the leader is broker id 0 under the endpoint's address, and under its own address it keeps its broker
//! id as a follower: consumers then stay connected to every member, and a new leader knows them.

mod discovery;
mod known_topics;
mod nameserver;
mod ownership;
mod pages;
mod registration;
mod session;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use raftmq_raft::{Group, Role};
use raftmq_remoting::Client;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::Instrument as _;

use crate::base::runtime::spawn;
use crate::config::NameserverConfig;
pub(crate) use known_topics::KnownTopics;
use nameserver::{unregister, until_replaced};
pub(crate) use registration::{BrokerInfo, Changes};
use registration::{Registration, prepare};
use sessions::Sessions;

/// How long a new leader may take to register before the old one leaves all the same.
const REPLACED_WITHIN: Duration = Duration::from_secs(2);

/// The running tasks: one that prepares registrations, and one that runs the sessions.
pub(crate) struct Registrar {
    pub(crate) known: Arc<KnownTopics>,
    info: BrokerInfo,
    client: Arc<Client>,
    current: watch::Receiver<Option<Arc<Registration>>>,
    role: watch::Receiver<Role>,
    preparing: JoinHandle<()>,
    sessions: JoinHandle<Vec<String>>,
    /// Dropping it ends the sessions.
    stop: oneshot::Sender<()>,
}

impl Registrar {
    /// Starts registering.
    pub(crate) fn start(
        info: BrokerInfo,
        config: NameserverConfig,
        group: Group,
        client: Arc<Client>,
        changes: Changes,
        registered: Arc<KnownTopics>,
    ) -> Registrar {
        let (tell, current) = watch::channel(None);
        let role = group.role();
        let preparing = spawn(prepare(info.clone(), group.clone(), changes, tell));
        let sessions = Sessions {
            config,
            client: Arc::clone(&client),
            group,
            known: Arc::clone(&registered),
            current: current.clone(),
        };
        let (stop, stopped) = oneshot::channel();
        Registrar {
            known: registered,
            info,
            client,
            current,
            role,
            preparing,
            sessions: spawn(sessions.run(stopped)),
            stop,
        }
    }

    /// Stops registering and takes this member out of the routes, at every nameserver that answers. If this member was registered
    /// as the leader and another one leads, it unregisters from each nameserver once that knows the new leader: without a leader
    /// in the route, producers have nowhere to send.
    pub(crate) async fn leave(self) {
        drop(self.stop);
        self.preparing.abort();
        // The tasks hold the group, and with it the store's lock.
        drop(self.preparing.await);
        let listed = self.sessions.await.unwrap_or_default();
        let Some(last) = self.current.borrow().clone() else {
            return;
        };
        let Role {
            leader, serving, ..
        } = *self.role.borrow();
        let replaced = leader.is_some_and(|leader| leader != self.info.self_id);
        let led = replaced && last.role.broker_id == 0;
        let mut role = last.role;
        if led {
            // Broker id 0 is another member's by now. RocketMQ's 4.x nameservers remove by id, whichever member has it.
            role.broker_id = self.info.follower_id();
            role.by_endpoint = false;
        }
        let mut leaving = tokio::task::JoinSet::new();
        for address in listed {
            let info = last.info.clone();
            let client = Arc::clone(&self.client);
            let leave = async move {
                if led {
                    drop(timeout(REPLACED_WITHIN, until_replaced(&address, &info, &client)).await);
                }
                unregister(&address, &info, &client, role, serving).await;
            };
            leaving.spawn(leave.in_current_span());
        }
        leaving.join_all().await;
    }
}
