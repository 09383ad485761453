//! Keys that decide which members a group has, which of them this is, and which shall lead.

use super::peers::{self, PeerAddress};
use super::values::Values;
use super::{ConfigError, ListenConfig, items, refused};

/// The id of this member, and all members. Without `dLegerPeers`, or without `enableDLegerCommitLog`, the member is a group of
/// its own, so that a plain RocketMQ configuration works.
pub(super) fn membership(
    values: &mut Values,
    listen: &ListenConfig,
) -> Result<(u64, Vec<PeerAddress>), ConfigError> {
    let switched_on = values.flag("enableDLegerCommitLog");
    let listed = values.optional("dLegerPeers").map(str::to_owned);
    let listed = listed.filter(|_| switched_on);
    check_controller(values, listed.is_some())?;
    check_role(values, listed.is_some())?;
    let Some(list) = listed else {
        let why = match switched_on {
            true => "dLegerPeers is not set",
            false => "enableDLegerCommitLog is not true",
        };
        let port = listen.port.checked_add(30_000).unwrap_or(listen.port - 3);
        let peer = PeerAddress {
            id: 0,
            host: "127.0.0.1".to_owned(),
            port,
        };
        values.warnings.push(format!(
            "{why}: this member runs as a single-member group, without replication"
        ));
        values.set("dLegerPeers", peer.to_string());
        values.set("dLegerSelfId", "n0");
        return Ok((0, vec![peer]));
    };
    let peers = peers::parse(&list)
        .map_err(|what| ConfigError::about("dLegerPeers", &list, &format!(": {what}")))?;
    let self_text = values.text("dLegerSelfId").to_owned();
    let self_id = peers::parse_id(&self_text)
        .map_err(|what| ConfigError::about("dLegerSelfId", &self_text, &format!(": {what}")))?;
    let me = own_entry(&peers, self_id)?;
    let ports = [listen.port, listen.port - 2];
    if ports.contains(&me.port) {
        let what = format!(
            " and the Raft port {} of '{me}' in dLegerPeers collide: listenPort and listenPort - 2 must differ from it",
            me.port
        );
        let port = listen.port.to_string();
        return Err(ConfigError::about("listenPort", &port, &what));
    }
    Ok((self_id, peers))
}

/// The host at which the other members reach this one, as `dLegerPeers` names it.
pub(super) fn listed_host(values: &Values) -> Option<String> {
    let peers = peers::parse(values.text("dLegerPeers")).ok();
    let peers = peers.filter(|_| values.flag("enableDLegerCommitLog"))?;
    let self_id = peers::parse_id(values.text("dLegerSelfId")).ok()?;
    let me = peers.into_iter().find(|peer| peer.id == self_id);
    me.map(|me| me.host)
}

/// In RocketMQ `brokerRole` decides whether a broker copies from a master. Here it has no effect. But a slave that is no member
/// of a group is refused: it would be a second leader of its broker name, without the master's messages.
fn check_role(values: &Values, is_member: bool) -> Result<(), ConfigError> {
    let role = values.text("brokerRole");
    match role.to_ascii_uppercase().as_str() {
        "ASYNC_MASTER" | "SYNC_MASTER" => Ok(()),
        "SLAVE" if is_member => Ok(()),
        "SLAVE" => {
            let id = values.text("brokerId").parse::<u32>().unwrap_or(1).max(1);
            let steps = migration(values, "brokerRole and brokerId", &format!("n{id}"));
            let what = format!(": RaftMQ has no slaves. {steps}");
            Err(ConfigError::about("brokerRole", role, &what))
        }
        _ => Err(values.rejected("brokerRole", "ASYNC_MASTER, SYNC_MASTER or SLAVE")),
    }
}

/// In controller mode the brokers of one name have no configured role. Here each would lead a
/// group of its own, with a different log.
fn check_controller(values: &Values, is_member: bool) -> Result<(), ConfigError> {
    const KEY: &str = "enableControllerMode";
    if is_member || !values.flag(KEY) {
        return Ok(());
    }
    let self_id = "n0  # n1 and n2 on the other members";
    let steps = migration(values, "enableControllerMode and controllerAddr", self_id);
    let what = format!(
        ": there is no controller, so brokers of one name would not replicate. For a single \
         broker, remove this key. {steps}"
    );
    Err(ConfigError::about(KEY, "true", &what))
}

/// How to turn this config into that of a group member.
fn migration(values: &Values, replaced: &str, self_id: &str) -> String {
    format!(
        "A group has three members that elect their leader; docs/configuration.md has the migration \
         steps. Replace {replaced} with these lines, with each member's host:\n\
         enableDLegerCommitLog=true\n\
         dLegerGroup={}\n\
         dLegerPeers=n0-HOST0:40911;n1-HOST1:40911;n2-HOST2:40911\n\
         dLegerSelfId={self_id}",
        values.text("brokerName")
    )
}

/// The entry of this member in the list.
pub(super) fn own_entry(peers: &[PeerAddress], self_id: u64) -> Result<&PeerAddress, ConfigError> {
    peers.iter().find(|peer| peer.id == self_id).ok_or_else(|| {
        let ids: Vec<String> = peers.iter().map(|peer| format!("n{}", peer.id)).collect();
        let allowed = format!("an id of dLegerPeers: {}", ids.join(", "));
        refused("dLegerSelfId", &format!("n{self_id}"), &allowed)
    })
}

/// `preferredLeaderId`: members that shall lead when they can, all of them in the group.
pub(super) fn preferred_leaders(
    values: &mut Values,
    peers: &[PeerAddress],
) -> Result<Vec<u64>, ConfigError> {
    let text = values.text("preferredLeaderId").to_owned();
    let mut preferred = Vec::new();
    for id in items(&text, ';') {
        let id = peers::parse_id(id)
            .map_err(|what| ConfigError::about("preferredLeaderId", &text, &format!(": {what}")))?;
        preferred.push(id);
        if !peers.iter().any(|peer| peer.id == id) {
            values.warnings.push(format!(
                "configuration key preferredLeaderId: n{id} is not in dLegerPeers; it takes effect when that member is added"
            ));
        }
    }
    Ok(preferred)
}
