//! What the servers report about their setup. A failed request stays in the result as its cause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join, join_all};
use raftmq_client::Admin;
use raftmq_proto::address;
use raftmq_proto::body::{BrokerData, ClusterInfo, GroupMembers, SecurityStatus};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;

use crate::security;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Why something could not be checked, and how to make that possible.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unknown {
    pub(super) cause: String,
    pub(super) fix: String,
}

impl Unknown {
    pub(super) fn new(cause: impl Into<String>, fix: impl Into<String>) -> Unknown {
        Unknown {
            cause: cause.into(),
            fix: fix.into(),
        }
    }

    pub(super) fn unreported(what: &str) -> Unknown {
        let fix = "upgrade the server, or check this by hand";
        Unknown::new(format!("no valid {what} is reported"), fix)
    }
}

pub(super) type Known<T> = Result<T, Unknown>;
pub(super) type Table = BTreeMap<String, String>;

/// A member or a nameserver.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) name: String,
    pub(super) settings: Known<Table>,
    /// Empty for a nameserver.
    pub(super) runtime: Known<Table>,
    pub(super) security: Known<SecurityStatus>,
}

impl Server {
    fn unknown(name: String, unknown: Unknown) -> Server {
        Server {
            name,
            settings: Err(unknown.clone()),
            runtime: Err(unknown.clone()),
            security: Err(unknown),
        }
    }

    pub(super) fn setting(&self, key: &str) -> Known<&str> {
        value(&self.settings, key)
    }
}

pub(super) fn value<'a>(table: &'a Known<Table>, key: &str) -> Known<&'a str> {
    let found = table.as_ref().map_err(Clone::clone)?.get(key);
    found
        .map(|it| it.trim())
        .ok_or_else(|| Unknown::unreported(key))
}

#[derive(Clone)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) status: Known<GroupMembers>,
    pub(super) members: Vec<Server>,
}

#[derive(Clone)]
pub(in crate::command::live) struct Facts {
    pub(super) groups: Vec<Group>,
    pub(super) nameservers: Vec<Server>,
}

impl Facts {
    pub(in crate::command::live) async fn of(admin: &Admin, info: &ClusterInfo) -> Facts {
        let groups = info.broker_addr_table.values().map(|it| group(admin, it));
        let addresses = admin.instance().name_servers().addresses();
        let nameservers = addresses.iter().map(|it| nameserver(admin, it));
        let (groups, nameservers) = join(join_all(groups), join_all(nameservers)).await;
        Facts {
            groups,
            nameservers,
        }
    }

    /// Adds the servers that are known to exist and were not queried, so that no check passes
    /// without them. Returns the learners among them: standby members are never in the routes.
    pub(super) fn add_missing(&mut self, absent_groups: &[String]) -> Vec<String> {
        let unregistered = Unknown::new(
            "not registered at the nameserver",
            "start it, or check its namesrvAddr",
        );
        let mut learners = Vec::new();
        for group in &mut self.groups {
            let ids = group.members.iter();
            let ids: Known<Vec<_>> = ids.map(|it| value(&it.runtime, "raftMemberId")).collect();
            // A member that did not tell its ID leaves the checks incomplete anyway.
            let (Ok(ids), Ok(status)) = (ids, &group.status) else {
                continue;
            };
            let missing = status.members.iter();
            let missing = Vec::from_iter(missing.filter(|it| !ids.contains(&&*it.id.to_string())));
            for member in missing {
                let name = format!("n{} of {}", member.id, group.name);
                if member.role == "learner" {
                    learners.push(name);
                } else {
                    let server = Server::unknown(name, unregistered.clone());
                    group.members.push(server);
                }
            }
        }
        let none = (self.groups.is_empty() && absent_groups.is_empty()).then(|| "(any)".to_owned());
        for name in absent_groups.iter().chain(&none) {
            self.groups.push(Group {
                name: name.clone(),
                status: Err(unregistered.clone()),
                members: vec![Server::unknown(name.clone(), unregistered.clone())],
            });
        }
        // By count, because members and tools may know one nameserver under different addresses.
        let members = self.groups.iter().flat_map(|it| &it.members);
        let lists = members.filter_map(|it| it.setting("namesrvAddr").ok());
        let longest = lists.map(|it| BTreeSet::from_iter(address::of_list(it)));
        let given = BTreeSet::from_iter(self.nameservers.iter().map(|it| it.name.as_str()));
        if let Some(listed) = longest.max_by_key(BTreeSet::len)
            && listed.len() > given.len()
        {
            let others = Vec::from_iter(listed.difference(&given).copied()).join(", ");
            let unknown = Unknown::new(
                "in the brokers' namesrvAddr, but not given to mqadmin",
                "list all nameservers in -n or NAMESRV_ADDR",
            );
            self.nameservers.push(Server::unknown(others, unknown));
        }
        learners
    }
}

fn known<T>(admin: &Admin, result: raftmq_client::Result<T>) -> Known<T> {
    result.map_err(|error| {
        let fix = security::remedy(&error, admin.instance().security());
        let fix = fix.unwrap_or_else(|| "check that the server runs and is up to date".to_owned());
        Unknown::new(error.to_string(), fix)
    })
}

async fn security_status(admin: &Admin, address: &str) -> Known<SecurityStatus> {
    let request = RemotingCommand::request(request::RAFT_SECURITY_STATUS);
    let response = known(admin, admin.invoke(address, request, TIMEOUT).await)?;
    SecurityStatus::from_json(&response.body.into_bytes())
        .map_err(|_malformed| Unknown::unreported("security status"))
}

async fn nameserver(admin: &Admin, address: &str) -> Server {
    let settings = admin.name_server_settings(address);
    let (settings, security) = join(settings, security_status(admin, address)).await;
    Server {
        name: address.to_owned(),
        settings: known(admin, settings),
        runtime: Ok(Table::new()),
        security,
    }
}

async fn member(admin: &Admin, address: &str) -> (Server, Known<GroupMembers>) {
    let (settings, runtime, security, status) = tokio::join!(
        admin.broker_settings(address),
        admin.broker_runtime(address),
        security_status(admin, address),
        admin.member_status(address)
    );
    let server = Server {
        name: address.to_owned(),
        settings: known(admin, settings),
        runtime: known(admin, runtime).map(|it| it.table),
        security,
    };
    (server, known(admin, status))
}

async fn group(admin: &Admin, data: &BrokerData) -> Group {
    let addresses = BTreeSet::from_iter(data.broker_addrs.values());
    let requests = addresses.into_iter().map(|it| member(admin, it));
    let (mut members, statuses): (Vec<_>, Vec<_>) = join_all(requests).await.into_iter().unzip();
    // The leader endpoint is a second address of one of the members.
    for key in ["leaderEndpoint", "alternateLeaderEndpoint"] {
        let endpoint = members.iter().find_map(|it| it.setting(key).ok());
        if let Some(endpoint) = endpoint.map(ToOwned::to_owned)
            && members.len() > 1
        {
            members.retain(|it| it.name != endpoint);
        }
    }
    let status = statuses.into_iter().reduce(Result::or);
    Group {
        name: data.broker_name.clone(),
        status: status.unwrap_or_else(|| Err(Unknown::unreported("member"))),
        members,
    }
}
