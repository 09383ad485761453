//! Finds the members of standby regions, which register at no nameserver.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{BrokerData, from_json};
use raftmq_proto::code::{request, response::REQUEST_CODE_NOT_SUPPORTED};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::region::{ADDRESSES_FIELD, GroupRegions};

/// The leader waits 1 s for its members.
const RESPOND_WITHIN: Duration = Duration::from_secs(2);

/// The standby members of some broker groups.
#[derive(Default)]
pub(super) struct Standbys {
    pub(super) addresses: Vec<String>,
    /// Those that their leader cannot reach, which have no known address.
    missing: Vec<String>,
    /// All of them, by broker group and ID.
    ids: BTreeSet<(String, u64)>,
    /// The broker groups that did not list their members, each with the reason.
    unlisted: Vec<(String, Error)>,
}

impl Standbys {
    pub(super) async fn of(admin: &Admin, groups: &[&BrokerData]) -> Standbys {
        let (mut found, mut lookups) = (Standbys::default(), Vec::new());
        for group in groups.iter().filter(|it| !it.broker_addrs.is_empty()) {
            let request = RemotingCommand::request(request::RAFT_REGION_STATUS)
                .with_field(ADDRESSES_FIELD, "true");
            let ask = |address| Box::pin(admin.invoke(address, request.clone(), RESPOND_WITHIN));
            let requests = Vec::from_iter(group.broker_addrs.values().map(String::as_str).map(ask));
            lookups.push(async move { (group, select_ok(requests).await.map(|it| it.0)) });
        }
        for (group, outcome) in join_all(lookups).await {
            let name = &group.broker_name;
            let regions: GroupRegions = match outcome {
                Ok(response) => from_json(&response.body.to_bytes()).unwrap_or_default(),
                // RocketMQ has no regions, and a silent broker group fails the command anyway.
                Err(Error::Connection { .. }) => continue,
                Err(Error::Refused { code, .. }) if code == REQUEST_CODE_NOT_SUPPORTED => continue,
                Err(error) => {
                    found.unlisted.push((name.clone(), error));
                    continue;
                }
            };
            for member in regions.members.into_iter().filter(|it| it.is_standby) {
                found.ids.insert((name.clone(), member.id));
                match member.client_address {
                    // During a switchover, both regions register.
                    Some(it) if group.broker_addrs.values().any(|listed| *listed == it) => {}
                    Some(address) => found.addresses.push(address),
                    None => found.missing.push(format!("n{} of {name}", member.id)),
                }
            }
        }
        found
    }

    pub(super) fn warn_of_unlisted(&self) {
        for (name, error) in &self.unlisted {
            eprintln!("warning: any standby members of {name} are left out: {error}");
        }
    }

    /// Fails if a change for all members has missed one. A member that is down is in no route.
    pub(super) async fn require_all(
        mut self,
        admin: &Admin,
        groups: &[&BrokerData],
    ) -> anyhow::Result<()> {
        self.warn_of_unlisted();
        let mut lookups = Vec::new();
        for group in groups {
            lookups.push(async {
                admin
                    .member_status(group.broker_addrs.values().next()?)
                    .await
                    .ok()
            });
        }
        for (group, status) in groups.iter().zip(join_all(lookups).await) {
            for member in status.into_iter().flat_map(|it| it.members) {
                let (name, id) = (&group.broker_name, member.id);
                let is_listed = group
                    .broker_addrs
                    .contains_key(&id.saturating_add(1).cast_signed());
                if !member.answers && !is_listed && !self.ids.contains(&(name.clone(), id)) {
                    self.missing.push(format!("n{id} of {name}"));
                }
            }
        }
        anyhow::ensure!(
            self.missing.is_empty(),
            "member {} was not reached; repeat the command once it runs",
            self.missing.join(" and ")
        );
        Ok(())
    }

    /// The addresses, with a warning for each that is unknown.
    pub(super) fn reported(self) -> Vec<String> {
        self.warn_of_unlisted();
        for member in self.missing {
            eprintln!(
                "warning: standby member {member} was not reached; repeat this with -b for it"
            );
        }
        self.addresses
    }
}
