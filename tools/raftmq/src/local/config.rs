//! The config files of a cluster: the samples in `deploy/conf`, with some keys replaced. Pure.

use anyhow::{Result, bail};
use raftmq_proto::properties_file;

use super::layout::{Layout, MEMBERS, Server, group_name, group_suffix};

macro_rules! sample {
    ($name:literal) => {
        (
            $name,
            include_str!(concat!("../../../../deploy/conf/", $name)),
        )
    };
}

/// The name of a server's sample below `conf`, and the built-in copy of it.
pub(super) fn sample(server: Server) -> (&'static str, &'static str) {
    match server {
        Server::Namesrv => sample!("namesrv.conf"),
        Server::Broker(member) => match member % MEMBERS {
            0 => sample!("dledger/broker-n0.conf"),
            1 => sample!("dledger/broker-n1.conf"),
            _ => sample!("dledger/broker-n2.conf"),
        },
    }
}

/// The config file of a server for one group. `settings` apply to brokers only.
pub(super) fn generate(
    layout: &Layout,
    (server, group): (Server, u32),
    sample: &str,
    settings: &[(String, String)],
) -> Result<String> {
    let dir = escaped(&layout.dir)?;
    let lines = match server {
        Server::Namesrv => vec![
            format!("listenPort={}", layout.namesrv_port()),
            format!("kvConfigPath={dir}/namesrv/kvConfig.json"),
            format!("configStorePath={dir}/namesrv/namesrv.properties"),
            format!("logDir={dir}/logs/namesrv"),
            format!("metricsPromExporterPort={}", layout.metrics_port(server)),
        ],
        Server::Broker(member) => {
            let mut lines = broker_lines(layout, &dir, member, group);
            lines.extend(settings.iter().map(|(key, value)| format!("{key}={value}")));
            lines
        }
    };
    Ok(replace_keys(sample, &lines))
}

fn broker_lines(layout: &Layout, dir: &str, member: u32, group: u32) -> Vec<String> {
    let (name, region, options) = (group_name(group), member / MEMBERS, &layout.options);
    let store = format!("{dir}/node0{member}{}", group_suffix(group));
    // The first region's members name only each other; the standby joins them.
    let peers = 0..MEMBERS * (region + 1);
    let peers = peers.map(|peer| format!("n{peer}-127.0.0.1:{}", layout.raft_port(peer, group)));
    let mut lines = vec![
        format!("brokerName={name}"),
        format!("dLegerGroup={name}"),
        format!("listenPort={}", layout.listen_port(member, group)),
        format!("namesrvAddr={}", layout.namesrv_address()),
        format!("storePathRootDir={store}"),
        format!("storePathCommitLog={store}/commitlog"),
        format!("dLegerPeers={}", Vec::from_iter(peers).join(";")),
        format!("logDir={dir}/logs/node0{member}"),
        // RocketMQ's tutorials filter by SQL92.
        "enablePropertyFilter=true".to_owned(),
    ];
    // The members of a process share the metrics and gRPC ports of its first config file.
    if group == 0 {
        let port = layout.metrics_port(Server::Broker(member));
        lines.push(format!("metricsPromExporterPort={port}"));
    }
    // One gRPC address for the cluster, which survives the failure of any member.
    lines.push("grpcServerPort=0".to_owned());
    if group == 0 {
        lines.push(format!(
            "leaderEndpointGrpcPort={}",
            layout.grpc_port(region)
        ));
    }
    if options.has_leader_endpoint {
        let port = layout.endpoint_port(region, group);
        lines.push(format!("leaderEndpoint=127.0.0.1:{port}"));
    }
    if options.groups > 1 {
        let preferred = group % MEMBERS + MEMBERS * region;
        lines.push(format!("preferredLeaderId=n{preferred}"));
    }
    if options.has_archive {
        let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}")));
        lines.extend([
            format!("archiveUrl=file://{}/archive", dir.replace('%', "%25")),
            "tieredStoreFileReservedTime=30d".to_owned(),
            "backupWindowHours=24".to_owned(),
            "mappedFileSizeCommitLog=16777216".to_owned(),
            "fileReservedTime=1".to_owned(),
            format!("deleteWhen={}", hours.join(";")),
        ]);
    }
    if region > 0 {
        lines.push("regionId=west".to_owned());
        lines.push(format!("dLegerSelfId=n{member}"));
        lines.push("raftJoin=true".to_owned());
    } else if layout.has_standby() {
        lines.push("regionId=east".to_owned());
    }
    // Ctrl-C stops all members, so there is no leader to forward to.
    if layout.is_foreground {
        lines.push("shutdownForwardMs=0".to_owned());
    }
    lines
}

/// `sample` without its lines for the keys of `lines`, followed by `lines`.
fn replace_keys(sample: &str, lines: &[String]) -> String {
    fn key(line: &str) -> Option<&str> {
        line.split_once(['=', ':']).map(|(key, _)| key.trim())
    }
    let is_kept = |old: &&str| lines.iter().all(|new| key(new) != key(old));
    let all = sample
        .lines()
        .filter(is_kept)
        .chain(lines.iter().map(String::as_str));
    all.flat_map(|line| [line, "\n"]).collect()
}

/// The directory as it has to be written at the start of a value.
fn escaped(dir: &str) -> Result<String> {
    let path = format!("{dir}/x");
    let line = properties_file::format("key", &path);
    match line
        .strip_prefix("key=")
        .and_then(|it| it.strip_suffix("/x\n"))
    {
        Some(written) if value(line.as_bytes(), "key") == Some(path) => Ok(written.to_owned()),
        // Whitespace before # or //, for example, starts a comment.
        _ => bail!("a config file cannot name the directory {dir}; choose another with --dir"),
    }
}

/// The value of a key, as a server reads it.
pub(super) fn value(file: &[u8], key: &str) -> Option<String> {
    let parsed = properties_file::parse(file);
    Some(properties_file::clean_value(parsed.value(key)?).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::layout::tests::layout;

    fn broker(layout: &Layout, member: u32, group: u32) -> Result<String> {
        let server = Server::Broker(member);
        let settings = [("brokerIP1".to_owned(), "::1".to_owned())];
        generate(layout, (server, group), sample(server).1, &settings)
    }

    #[test]
    fn a_standby_member_joins_with_its_own_id() {
        let layout = layout(&[("port-base", "2000"), ("groups", "2"), ("regions", "2")]);
        let text = broker(&layout, 4, 1).unwrap();
        for (key, expected) in [
            ("dLegerSelfId", "n4"),
            ("brokerName", "RaftNode01"),
            ("listenPort", "2171"),
            ("leaderEndpoint", "127.0.0.1:2195"),
            ("storePathRootDir", "/d/node04-g1"),
            ("preferredLeaderId", "n4"),
            ("raftJoin", "true"),
            ("brokerIP1", "::1"),
        ] {
            assert_eq!(value(text.as_bytes(), key).as_deref(), Some(expected));
            assert_eq!(text.matches(&format!("{key}=")).count(), 1, "{key}");
        }
    }

    /// The servers must write to the directory that was given, and to no other.
    #[test]
    fn a_directory_is_named_exactly_or_rejected() {
        let root = |dir: &str| {
            let dir = dir.to_owned();
            let text = broker(&Layout { dir, ..layout(&[]) }, 0, 0).ok()?;
            value(text.as_bytes(), "storePathRootDir")
        };
        for dir in ["/a b", "/a\\b", "/ä=b:c", "/a "] {
            assert_eq!(root(dir), Some(format!("{dir}/node00")));
        }
        assert_eq!(root("/a # b"), None);
        assert_eq!(root("/a // b"), None);
    }
}
