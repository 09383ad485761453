//! The requests that a member sends to a nameserver.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftmq_proto::body::DataVersion;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetKVConfigRequestHeader, QueryDataVersionRequestHeader, RegisterBrokerRequestHeader,
    UnRegisterBrokerRequestHeader,
};
use raftmq_proto::message::record::body_crc;
use raftmq_proto::properties_file;
use raftmq_remoting::Client;
use tokio::time::sleep;

use super::pages::Update;
use super::registration::{BrokerInfo, RegisteredRole, Registration};
use crate::features::cluster::servers::{self, Servers};

/// How long one nameserver may take.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Extension field of requests 103 and 104: rises with every registration of an address, so that a late unregistration cannot
/// undo a newer registration. RocketMQ's nameservers ignore it.
const REGISTRATION_VERSION: &str = "registrationVersion";
/// How long a nameserver may take to answer when this member leaves.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two questions whether the new leader has registered.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Why this member is not registered, or not with all topics.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Call(#[from] servers::Failure),
    #[error("{0}")]
    NameTaken(String),
    #[error("registration waits until this member has replicated the log's ID")]
    CatchingUp,
}

/// The nameserver at an address.
pub(super) fn at<'a>(client: &'a Client, address: &'a String) -> Servers<'a> {
    Servers::one(client, address, CALL_TIMEOUT)
}

/// Reads a value of the nameserver's KV config.
pub(super) async fn kv_value(
    nameserver: Servers<'_>,
    namespace: &str,
    key: &str,
) -> Result<Option<String>, Failure> {
    let header = GetKVConfigRequestHeader {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
    };
    let get = RemotingCommand::request(request::GET_KV_CONFIG).with_header(&header);
    let absent = [
        response::QUERY_NOT_FOUND,
        response::REQUEST_CODE_NOT_SUPPORTED,
    ];
    let found = nameserver.find(get, &absent).await?;
    Ok(found.and_then(|it| it.1.ext_fields.get("value").map(str::to_owned)))
}

/// Whether the nameserver keeps the topics that a registration omits. This can change at run time.
pub(super) async fn merges_topics(nameserver: Servers<'_>) -> Result<bool, Failure> {
    let query = RemotingCommand::request(request::GET_NAMESRV_CONFIG);
    let reply = nameserver.ask(query).await?;
    let config = properties_file::parse(&reply.body.to_bytes());
    let deletes = config.entries.iter().any(|entry| {
        entry.key == "deleteTopicWithBrokerRegistration" && properties_file::boolean(&entry.value)
    });
    Ok(reply.code == response::SUCCESS && !deletes)
}

/// Whether the nameserver has this topic version for all addresses of this member.
pub(super) async fn has_version(
    nameserver: Servers<'_>,
    registration: &Registration,
    version: DataVersion,
) -> Result<bool, Failure> {
    let info = &registration.info;
    for (own, broker_id) in info.places(registration.role) {
        let header = QueryDataVersionRequestHeader {
            broker_name: info.names.broker.clone(),
            broker_addr: own.to_owned(),
            cluster_name: info.names.cluster.clone(),
            broker_id,
        };
        let query = RemotingCommand::request(request::QUERY_DATA_VERSION)
            .with_header(&header)
            .with_body(version.to_json());
        let reply = nameserver.ask(query).await?;
        if reply.ext_fields.get("changed") != Some("false") {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Takes this member out of the routes of one nameserver.
pub(super) async fn unregister(
    address: &String,
    info: &BrokerInfo,
    client: &Client,
    role: RegisteredRole,
    still_leads: bool,
) {
    for (own, broker_id) in info.places(role) {
        // The endpoint's address belongs to the next leader by now. RocketMQ's nameservers do not check the term of an
        // unregistration: they would remove that leader.
        if broker_id == 0 && role.by_endpoint && !still_leads {
            continue;
        }
        let header = UnRegisterBrokerRequestHeader {
            broker_name: info.names.broker.clone(),
            broker_addr: own.to_owned(),
            cluster_name: info.names.cluster.clone(),
            broker_id,
        };
        let command = RemotingCommand::request(request::UNREGISTER_BROKER)
            .with_header(&header)
            .with_field(REGISTRATION_VERSION, registration_version().to_string())
            .with_field("stateVersion", role.term.to_string());
        match Servers::one(client, address, LEAVE_TIMEOUT)
            .ask(command)
            .await
        {
            Ok(_left) => tracing::info!(nameserver = address, own, "unregistered"),
            Err(error) => {
                tracing::info!(
                    nameserver = address,
                    own,
                    %error,
                    "cannot unregister from the nameserver"
                )
            }
        }
    }
}

/// Registers the leader's address first: it matters most.
pub(super) async fn register(
    nameserver: Servers<'_>,
    registration: &Registration,
    update: &Update,
    permission: i32,
    compress: bool,
) -> Result<(), Failure> {
    let info = &registration.info;
    let mut outcome = Ok(());
    for nth in 0..update.page_count() {
        let page = update.page(nth, permission, compress);
        for (own, broker_id) in info.places(registration.role) {
            let header = RegisterBrokerRequestHeader {
                broker_name: info.names.broker.clone(),
                broker_addr: own.to_owned(),
                cluster_name: info.names.cluster.clone(),
                ha_server_addr: info.ha_address.clone(),
                broker_id,
                heartbeat_timeout_millis: None,
                enable_acting_master: Some(false),
                compressed: Some(page.compressed),
                body_crc32: i32::try_from(body_crc(&page.body)).unwrap_or(0),
            };
            let mut command = RemotingCommand::request(request::REGISTER_BROKER)
                .with_header(&header)
                .with_field(REGISTRATION_VERSION, registration_version().to_string())
                .with_field("logId", registration.log_id.as_deref().unwrap_or_default())
                .with_body(page.body.clone());
            if let Some(alternate) = info.alternate_of(own) {
                command = command.with_field("alternateAddr", alternate);
            }
            match nameserver.call(command).await {
                // A full nameserver still updates the routes that it has, on later pages too.
                Err(it @ servers::Failure::Rejected(..)) => {
                    outcome = outcome.and_then(|()| Err(it.into()))
                }
                other => drop(other?),
            }
        }
    }
    outcome
}

/// Returns once the nameserver names another member than this one as the group's leader.
pub(super) async fn until_replaced(address: &String, info: &BrokerInfo, client: &Client) {
    loop {
        let cluster = Servers::one(client, address, LEAVE_TIMEOUT)
            .cluster()
            .await
            .ok();
        let leader = cluster.as_ref().and_then(|cluster| {
            let group = cluster.broker_addr_table.get(&info.names.broker)?;
            group.broker_addrs.get(&0)
        });
        if leader.is_some_and(|leader| *leader != info.address)
            && leader != info.alternate.own.as_ref()
        {
            return;
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// The next registration version: the clock, in microseconds, which rises across restarts too; or one more than the last, if
/// the clock was set back.
fn registration_version() -> i64 {
    static LAST: AtomicI64 = AtomicI64::new(0);
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let clock = i64::try_from(since.as_micros()).unwrap_or(i64::MAX);
    let next = |last: i64| clock.max(last.saturating_add(1));
    let last = LAST.fetch_update(Relaxed, Relaxed, |last| Some(next(last)));
    next(last.unwrap_or_else(|last| last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_versions_rise_within_a_microsecond_too() {
        let versions: Vec<i64> = (0..1000).map(|_| registration_version()).collect();
        assert!(versions.is_sorted_by(|one, next| one < next));
    }
}
