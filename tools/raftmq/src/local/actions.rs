//! The actions on a cluster in the background.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::arguments::Action;
use super::cluster::{self, Cluster};
use super::layout::{Server, group_name};
use super::servers::{self, STOP_LIMIT};
use super::terminal::{self, say};
use super::{console, groups, screen};

pub(super) fn run(cluster: &Cluster, action: Action, target: Option<&str>) -> Result<()> {
    let layout = &cluster.layout;
    if matches!(action, Action::Start | Action::Stop | Action::Restart) {
        cluster.lock()?;
    }
    match action {
        Action::Start => start(cluster),
        Action::Stop => {
            console::stop(cluster);
            servers::stop(cluster, &brokers_and_namesrv(cluster), STOP_LIMIT);
            Ok(())
        }
        Action::Status => status(cluster),
        Action::Quickstart => {
            for arguments in [&["producer"][..], &["consumer", "-c", "1000"]] {
                let status = cluster.tool("quickstart", arguments)?.status();
                let status = status.context("cannot run quickstart")?;
                ensure!(status.success(), "the {} failed", arguments[0]);
            }
            Ok(())
        }
        Action::KillLeader => kill_leader(cluster, target.unwrap_or("RaftNode00")),
        Action::Kill => servers::kill(cluster, resolve(cluster, "kill", target)?),
        Action::Restart => {
            let server = resolve(cluster, "restart", target)?;
            servers::stop(cluster, &[server], STOP_LIMIT);
            servers::wait_booted(cluster, &[(server, servers::start(cluster, server)?)])
        }
        Action::CutRegions | Action::RestoreRegions => {
            ensure!(
                layout.has_standby(),
                "{} was started without --regions 2",
                layout.dir
            );
            let marker = layout.cut_marker();
            if action == Action::CutRegions {
                cluster::write(&marker, "")?;
            } else if marker.exists() {
                let removed = std::fs::remove_file(&marker);
                removed.with_context(|| format!("cannot delete {}", marker.display()))?;
            }
            Ok(())
        }
    }
}

fn start(cluster: &Cluster) -> Result<()> {
    let layout = &cluster.layout;
    cluster.prepare()?;
    let started = Instant::now();
    groups::start(cluster)?;
    // The cluster works without it.
    if let Err(error) = console::start(cluster) {
        eprintln!("{error:#}");
    }
    print_regions(cluster)?;
    for group in layout.groups() {
        let leader = groups::leader(cluster, group);
        let leader = leader.map_or_else(|| "unknown".to_owned(), |it| it.to_string());
        say(&match layout.options.groups {
            1 => format!("leader is {leader}"),
            _ => format!("{} is led by {leader}", group_name(group)),
        });
    }
    print_addresses(cluster);
    say(&format!(
        "serving after {} ms; export NAMESRV_ADDR={}; logs are in {}/logs",
        started.elapsed().as_millis(),
        layout.namesrv_address(),
        layout.dir
    ));
    Ok(())
}

fn status(cluster: &Cluster) -> Result<()> {
    for server in cluster.layout.servers() {
        let Some(process) = servers::find(cluster, server) else {
            say(&format!("{server}: not running"));
            continue;
        };
        let metrics = cluster.setting(server, 0, "metricsPromExporterPort");
        let metrics = metrics.map(|port| format!(", metrics at http://127.0.0.1:{port}/metrics"));
        let (port, id) = (cluster.port(server, 0), process.id());
        say(&format!(
            "{server}: port {port}, pid {id}{}",
            metrics.unwrap_or_default()
        ));
    }
    print_addresses(cluster);
    print_regions(cluster)?;
    terminal::write(&groups::list(cluster)?);
    Ok(())
}

fn print_addresses(cluster: &Cluster) {
    if let Some(endpoint) = cluster.grpc_endpoint() {
        say(&format!("gRPC endpoint for 5.x SDKs: {endpoint}"));
    }
    if let Some(line) = console::url_line(cluster) {
        say(&line);
    }
    terminal::write(&screen::security_usage(&cluster.layout));
}

fn print_regions(cluster: &Cluster) -> Result<()> {
    if cluster.layout.has_standby() {
        // mqadmin reports its own failure.
        cluster.tool("mqadmin", &["regionStatus"])?.status().ok();
        if cluster.layout.cut_marker().exists() {
            say("the link between the regions is cut");
        }
    }
    Ok(())
}

fn kill_leader(cluster: &Cluster, name: &str) -> Result<()> {
    let group = (0..10).find(|group| group_name(*group) == name);
    let group = group
        .with_context(|| format!("{name} is not a broker group: RaftNode00, RaftNode01, ..."))?;
    require_started(cluster)?;
    let leader = groups::leader(cluster, group).with_context(|| {
        let namesrv = cluster.layout.namesrv_address();
        format!("no leader of {name} is registered with nameserver {namesrv}, or access control hides it")
    })?;
    servers::kill(cluster, leader)
}

fn require_started(cluster: &Cluster) -> Result<()> {
    let layout = &cluster.layout;
    let is_started = layout.config(Server::Broker(0), 0).exists();
    ensure!(
        is_started,
        "no cluster was started in {}; --dir selects another",
        layout.dir
    );
    Ok(())
}

fn brokers_and_namesrv(cluster: &Cluster) -> Vec<Server> {
    cluster.layout.brokers().chain([Server::Namesrv]).collect()
}

/// The server with this name or listen port.
fn resolve(cluster: &Cluster, action: &str, target: Option<&str>) -> Result<Server> {
    let servers = brokers_and_namesrv(cluster);
    let names = Vec::from_iter(servers.iter().map(Server::to_string)).join(", ");
    let target = target.filter(|it| !it.is_empty());
    let target =
        target.with_context(|| format!("{action} needs a member: {names}, or a listen port"))?;
    require_started(cluster)?;
    let is_named = |it: &Server| it.to_string() == target || cluster.port(*it, 0) == target;
    let found = servers.into_iter().find(is_named);
    found.with_context(|| format!("{target} is not a member: {names}, or a listen port"))
}
