//! What this member registers: its role, its addresses and the ID of its log.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::table::FEATURE_LEVEL_STEPS;
use raftmq_raft::{Group, Role};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::base::names::{Names, follower_id};
use crate::config::advertised::Advertised;
use crate::config::alternate::Alternate;
use crate::features::cluster::addresses::Access;
use crate::features::cluster::leader::broker_name;
use crate::features::cluster::lifecycle::Lifecycle;

/// A deposed leader lets the new one register first: without a broker id 0 producers have nowhere to send.
const DEPOSED_PAUSE: Duration = Duration::from_millis(300);
/// How long a new leader waits for the system topics before it registers. In a new group it creates them first: a send that came
/// earlier would find no default topic from which to create its own.
const MADE_WITHIN: Duration = Duration::from_secs(1);
/// Changes of topics within this time make one registration.
const GATHER: Duration = Duration::from_millis(20);

/// What a member tells the nameservers about itself.
#[derive(Debug, Clone)]
pub(crate) struct BrokerInfo {
    pub(crate) names: Names,
    pub(crate) address: String,
    pub(crate) ha_address: String,
    /// The leader endpoint's address, where there is one.
    pub(crate) endpoint: Option<String>,
    pub(crate) alternate: Alternate,
    pub(crate) self_id: u64,
    /// `brokerPermission` as configured.
    pub(crate) permission: i32,
}

/// The role a member registers with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RegisteredRole {
    pub(super) broker_id: i64,
    pub(super) term: u64,
    /// Whether clients reach this member, as the leader, over the leader endpoint.
    pub(super) by_endpoint: bool,
}

/// What makes a registration necessary, beside the role.
pub(crate) struct Changes {
    /// Notified after every change of a topic.
    pub(crate) topics: Arc<Notify>,
    /// Changes together with a topic.
    pub(crate) lifecycle: Arc<Lifecycle>,
    /// Whether this member is reached over the endpoint.
    pub(crate) access: watch::Receiver<Access>,
    /// This member's own address.
    pub(crate) advertised: watch::Receiver<Advertised>,
}

impl BrokerInfo {
    pub(super) fn follower_id(&self) -> i64 {
        follower_id(self.self_id)
    }

    /// The alternate of one of the [`places`](Self::places).
    pub(super) fn alternate_of(&self, place: &str) -> Option<&str> {
        match place == self.address {
            true => self.alternate.own.as_deref(),
            false => self.alternate.endpoint.as_deref(),
        }
    }

    /// Addresses to register, and the broker id of each.
    pub(super) fn places(&self, role: RegisteredRole) -> Vec<(&str, i64)> {
        match &self.endpoint {
            Some(endpoint) if role.by_endpoint => {
                vec![
                    (endpoint, role.broker_id),
                    (&self.address, self.follower_id()),
                ]
            }
            _ => vec![(&self.address, role.broker_id)],
        }
    }
}

/// What all nameservers are told, besides the topics.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) info: BrokerInfo,
    pub(super) role: RegisteredRole,
    pub(super) log_id: Option<String>,
}

/// The role to register. `None` until it is known: for a leader, until it serves and knows whether it can listen at the endpoint;
/// for a follower, until it knows its leader.
fn registered_role(raft_role: &Role, access: Access, info: &BrokerInfo) -> Option<RegisteredRole> {
    let term = raft_role.term;
    if raft_role.serving {
        let by_endpoint = match access {
            Access::None => false,
            Access::Open(open) if open == term => true,
            Access::Denied(denied) if denied == term => false,
            Access::Closed | Access::Open(_) | Access::Denied(_) => return None,
        };
        return Some(RegisteredRole {
            broker_id: 0,
            term,
            by_endpoint,
        });
    }
    raft_role.leader.filter(|leader| *leader != info.self_id)?;
    Some(RegisteredRole {
        broker_id: info.follower_id(),
        term,
        by_endpoint: false,
    })
}

/// Publishes a registration whenever the member's role, its address or a topic changes.
pub(super) async fn prepare(
    mut info: BrokerInfo,
    group: Group,
    mut changes: Changes,
    tell: watch::Sender<Option<Arc<Registration>>>,
) {
    let mut raft_role = group.role();
    let mut removed = group.removed();
    let mut listed = group.listed();
    let mut told: Option<RegisteredRole> = None;
    let mut other_name = None;
    let mut log_id = None;
    loop {
        let access = *changes.access.borrow_and_update();
        let advertised = changes.advertised.borrow_and_update().clone();
        (info.address, info.ha_address) = (advertised.address(), advertised.ha_address());
        let gone = *removed.borrow_and_update()
            | !*listed.borrow_and_update()
            | changes.lifecycle.is_hidden();
        let role = registered_role(&raft_role.borrow_and_update(), access, &info).filter(|_| !gone);
        if gone && told.take().is_some() {
            tell.send_replace(None);
        }
        if let Some(role) = role {
            let is_outdated = || {
                registered_role(&raft_role.borrow(), *changes.access.borrow(), &info) != Some(role)
            };
            let deposed = told.is_some_and(|told| told.broker_id == 0) && role.broker_id != 0;
            if deposed {
                sleep(DEPOSED_PAUSE).await;
                if is_outdated() {
                    continue;
                }
            }
            if role.broker_id == 0 && told != Some(role) {
                let own = &info.names.broker;
                let made = async {
                    let state = &group.store().state;
                    while state.topic(own).is_none()
                        || (state.feature_level() >= FEATURE_LEVEL_STEPS
                            && broker_name::log_id(&group).is_none())
                    {
                        changes.topics.notified().await;
                    }
                };
                drop(timeout(MADE_WITHIN, made).await);
                if is_outdated() {
                    continue;
                }
            }
            if told != Some(role) {
                tracing::info!(
                    broker_id = role.broker_id,
                    term = role.term,
                    endpoint = role.by_endpoint,
                    "registering this member's role with the nameservers"
                );
            }
            told = Some(role);
            // The ID is read first: once it is applied, so is the group's name.
            log_id = log_id.or_else(|| broker_name::log_id(&group));
            let info = named(&info, &group, role, &mut other_name);
            tell.send_replace(Some(Arc::new(Registration {
                info,
                role,
                log_id: log_id.clone(),
            })));
        }
        tokio::select! {
            changed = raft_role.changed() => if changed.is_err() { return },
            changed = removed.changed() => if changed.is_err() { return },
            changed = listed.changed() => if changed.is_err() { return },
            // Without an endpoint the channel has no sender, and this branch is disabled.
            Ok(()) = changes.access.changed() => {}
            Ok(()) = changes.advertised.changed() => {}
            () = changes.topics.notified() => sleep(GATHER).await,
        }
    }
}

/// This member's data with the broker name of its group, see [`broker_name`]. `told`: the other name that was logged last.
fn named(
    info: &BrokerInfo,
    group: &Group,
    role: RegisteredRole,
    told: &mut Option<String>,
) -> BrokerInfo {
    let mut info = info.clone();
    let own = &info.names.broker;
    let other = broker_name::of_group(group).filter(|name| role.broker_id != 0 && name != own);
    if other.is_some() && other != *told {
        tracing::error!(
            own,
            leader = other,
            "brokerName differs between the members of this broker group, so this member registers \
             under the leader's; set the same brokerName on all members"
        );
    }
    told.clone_from(&other);
    if let Some(name) = other {
        info.names.broker = name;
    }
    info
}

#[cfg(test)]
mod tests {
    use raftmq_raft::RoleState;

    use super::*;

    fn role(state: RoleState, leader: Option<u64>, serving: bool) -> Role {
        Role {
            term: 7,
            leader,
            state,
            serving,
        }
    }

    fn info(endpoint: Option<&str>) -> BrokerInfo {
        BrokerInfo {
            names: Names {
                cluster: "C".to_owned(),
                broker: "B".to_owned(),
            },
            address: "own:1".to_owned(),
            ha_address: "own:2".to_owned(),
            endpoint: endpoint.map(str::to_owned),
            alternate: Alternate::default(),
            self_id: 2,
            permission: 6,
        }
    }

    /// A leader is registered at the address where it listens: not before it listens at the endpoint, and at its own address if
    /// it cannot.
    #[test]
    fn a_leader_is_registered_where_it_listens() {
        let info = info(Some("all:9"));
        let leads = role(RoleState::Leader, Some(2), true);
        let places = |raft_role: &Role, access| {
            registered_role(raft_role, access, &info).map(|role| info.places(role).to_vec())
        };
        for not_yet in [Access::Closed, Access::Open(6), Access::Denied(6)] {
            assert_eq!(places(&leads, not_yet), None);
        }
        assert_eq!(
            places(&leads, Access::Open(7)).unwrap(),
            [("all:9", 0), ("own:1", 3)]
        );
        assert_eq!(places(&leads, Access::Denied(7)).unwrap(), [("own:1", 0)]);
        let follows = role(RoleState::Follower, Some(0), false);
        assert_eq!(places(&follows, Access::Open(7)).unwrap(), [("own:1", 3)]);
    }

    #[test]
    fn a_role_is_registered_only_once_it_is_known() {
        let registered = |raft_role: Role| {
            registered_role(&raft_role, Access::None, &info(None))
                .map(|role| (role.broker_id, role.term))
        };
        assert_eq!(
            registered(role(RoleState::Leader, Some(2), true)),
            Some((0, 7))
        );
        assert_eq!(registered(role(RoleState::Leader, Some(2), false)), None);
        assert_eq!(
            registered(role(RoleState::Follower, Some(0), false)),
            Some((3, 7))
        );
        assert_eq!(registered(role(RoleState::Follower, None, false)), None);
        assert_eq!(registered(role(RoleState::Candidate, None, false)), None);
    }
}
