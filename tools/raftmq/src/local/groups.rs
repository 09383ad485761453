//! Starts the broker groups of a cluster, and finds their leaders.

use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::cluster::Cluster;
use super::layout::{MEMBERS, Server, group_name};
use super::process::{Process, poll};
use super::servers::{self, BOOT_LIMIT};

/// Begins the line that [`list`] adds for a member that has rejected the request.
const DENIED: &str = "set RAFTMQ_ACCESS_KEY and RAFTMQ_SECRET_KEY to query ";

/// A row of `mqadmin clusterList`.
#[derive(Debug, PartialEq, Eq)]
struct Row<'a> {
    broker_id: &'a str,
    port: &'a str,
    is_active: bool,
    /// A member with access control rejects a tool without an account.
    is_denied: bool,
}

fn rows(list: &str, group: u32) -> Vec<Row<'_>> {
    let name = group_name(group);
    let rows = list
        .lines()
        .filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [_, group, broker_id, address, .., active] if group == name => Some(Row {
                broker_id,
                port: address.rsplit(':').next()?,
                is_active: active == "true",
                is_denied: list.contains(&format!("{DENIED}{address}\n")),
            }),
            _ => None,
        });
    rows.collect()
}

/// The active member, given each member's port. The leader endpoint has none of these ports.
fn leader_of(rows: &[Row<'_>], ports: &[String]) -> Option<usize> {
    let mut active = rows
        .iter()
        .filter(|row| row.is_active || row.is_denied && row.broker_id == "0");
    active.find_map(|row| ports.iter().position(|port| port == row.port))
}

/// The leader, once it and all members of its region are registered. If the members do not tell
/// who is behind the leader endpoint, any of them stands for it.
fn leader_of_complete(rows: &[Row<'_>], ports: &[String]) -> Option<usize> {
    let any = || {
        ports
            .iter()
            .position(|port| rows.iter().any(|row| row.is_denied && row.port == port))
    };
    let leader = leader_of(rows, ports).or_else(any)?;
    let region = ports
        .chunks(MEMBERS as usize)
        .nth(leader / MEMBERS as usize)?;
    let has_all = region
        .iter()
        .all(|port| rows.iter().any(|row| row.port == port));
    (has_all && rows.iter().any(|row| row.broker_id == "0")).then_some(leader)
}

fn ports(cluster: &Cluster, group: u32) -> Vec<String> {
    let brokers = cluster.layout.brokers();
    brokers.map(|server| cluster.port(server, group)).collect()
}

fn mqadmin(cluster: &Cluster, arguments: &[&str]) -> Result<Output> {
    let output = cluster.tool("mqadmin", arguments)?.output();
    output.context("cannot run mqadmin")
}

/// The output of `mqadmin clusterList`.
pub(super) fn list(cluster: &Cluster) -> Result<String> {
    let output = mqadmin(cluster, &["clusterList"])?;
    if !output.status.success() {
        bail!(
            "cannot query nameserver {}",
            cluster.layout.namesrv_address()
        );
    }
    let mut list = String::from_utf8_lossy(&output.stdout).into_owned();
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        if let Some((address, _)) = line.split_once(": CODE: ") {
            list.extend([DENIED, address, "\n"]);
        }
    }
    Ok(list)
}

pub(super) fn leader(cluster: &Cluster, group: u32) -> Option<Server> {
    let member = leader_of(&rows(&list(cluster).ok()?, group), &ports(cluster, group))?;
    Some(Server::Broker(member as u32))
}

/// Starts the servers that are not running, and waits until every group serves.
pub(super) fn start(cluster: &Cluster) -> Result<Vec<(Server, Process)>> {
    let layout = &cluster.layout;
    let mut started = Vec::new();
    for server in layout.servers() {
        let process = servers::start(cluster, server)?;
        if server == Server::Namesrv {
            servers::wait_booted(cluster, &[(server, process)])?;
        }
        started.push((server, process));
    }
    let wait_for_region = |region| {
        let mut members = started.clone();
        members.retain(|(it, _)| matches!(it, Server::Broker(id) if id / MEMBERS == region));
        servers::wait_booted(cluster, &members)
    };
    wait_for_region(0)?;
    for group in layout.groups() {
        let leader = wait_registered(cluster, group)?;
        for member in layout.members().skip(MEMBERS as usize) {
            add_member(cluster, group, leader, member)?;
        }
    }
    // A joining member boots only after it has been added.
    wait_for_region(1)?;
    if layout.options.groups > 1 {
        // A group with another leader works as well, so this may time out.
        let is_preferred = |it| leader(cluster, it) == Some(Server::Broker(it % MEMBERS));
        poll(Duration::from_secs(10), || {
            layout.groups().all(is_preferred).then_some(())
        });
    }
    Ok(started)
}

/// Returns the leader.
fn wait_registered(cluster: &Cluster, group: u32) -> Result<Server> {
    let (layout, ports) = (&cluster.layout, ports(cluster, group));
    let check = || leader_of_complete(&rows(&list(cluster).ok()?, group), &ports);
    if let Some(leader) = poll(BOOT_LIMIT, check) {
        return Ok(Server::Broker(leader as u32));
    }
    eprint!("{}", list(cluster).unwrap_or_default());
    bail!(
        "{} has not registered a leader and two followers with nameserver {} within {} s; \
         logs are in {}/logs",
        group_name(group),
        layout.namesrv_address(),
        BOOT_LIMIT.as_secs(),
        layout.dir
    )
}

/// Adds a member of the standby region to a group, unless the group has it.
fn add_member(cluster: &Cluster, group: u32, leader: Server, member: u32) -> Result<()> {
    let leader = format!("127.0.0.1:{}", cluster.port(leader, group));
    let address = format!("127.0.0.1:{}", cluster.layout.raft_port(member, group));
    let (id, mut errors) = (format!("n{member}"), Vec::new());
    // A new group needs a moment to agree on its feature level.
    let added = poll(BOOT_LIMIT, || {
        let status = mqadmin(cluster, &["memberStatus", "-b", &leader]).ok()?;
        let status = String::from_utf8_lossy(&status.stdout);
        if status
            .lines()
            .any(|line| line.split(' ').next() == Some(&id))
        {
            return Some(());
        }
        let output = mqadmin(
            cluster,
            &["addMember", "-b", &leader, "-i", &id, "-a", &address],
        );
        let output = output.ok()?;
        errors = output.stderr;
        output.status.success().then_some(())
    });
    let errors = String::from_utf8_lossy(&errors);
    added.with_context(|| {
        format!(
            "cannot add {id} to {}: {}",
            group_name(group),
            errors.trim()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "\
#Cluster Name  #Broker Name  #BID  #Addr  #Version  #ACTIVATED
RaftCluster RaftNode00 0 127.0.0.1:5 V5 true
RaftCluster RaftNode00 1 127.0.0.1:11 V5 false
RaftCluster RaftNode00 2 127.0.0.1:21 V5 true
RaftCluster RaftNode01 3 127.0.0.1:31 V5 true
";

    #[test]
    fn the_leader_endpoint_is_not_a_member() {
        let ports = ["11", "21", "31", "61", "71", "81"].map(String::from);
        assert_eq!(leader_of(&rows(LIST, 0), &ports), Some(1));
        assert_eq!(leader_of(&rows(LIST, 2), &ports), None);
        assert_eq!(leader_of_complete(&rows(LIST, 0), &ports), None);
        let list = format!("{LIST}RaftCluster RaftNode00 3 127.0.0.1:31 V5 false");
        assert_eq!(leader_of_complete(&rows(&list, 0), &ports), Some(1));
    }
}
