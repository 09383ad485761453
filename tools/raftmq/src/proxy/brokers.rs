//! Finds the gRPC ports to which connections may be passed.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::join_all;
use raftmq_broker::config::SeparateProxy;
use raftmq_client::Admin;
use tokio::net::lookup_host;
use tokio::sync::watch;

use super::relay;

const PERIOD: Duration = Duration::from_secs(2);
const PERIOD_WITHOUT_BROKERS: Duration = Duration::from_millis(200);

/// Keeps `found` up to date, and logs each problem once while it lasts.
pub(super) async fn follow(
    admin: &Admin,
    config: &SeparateProxy,
    found: watch::Sender<Vec<SocketAddr>>,
) -> Infallible {
    let (mut members, mut reported) = (Vec::new(), BTreeSet::new());
    loop {
        let (mut ports, mut problems) = (Vec::new(), BTreeSet::new());
        // The known members stay in use while the nameservers are down.
        match registered(admin, config.cluster.as_deref()).await {
            Ok(now) => members = now,
            Err(error) => drop(problems.insert(format!("{error:#}"))),
        }
        let outcomes = join_all(members.iter().map(|it| grpc_address(admin, config, it))).await;
        for (member, outcome) in members.iter().zip(outcomes) {
            match outcome {
                Ok(address) => ports.push(address),
                Err(error) => drop(problems.insert(format!("not using {member}: {error:#}"))),
            }
        }
        for problem in problems.difference(&reported) {
            tracing::warn!("{problem}");
        }
        reported = problems;
        ports.sort_unstable();
        ports.dedup();
        let pause = if ports.is_empty() {
            PERIOD_WITHOUT_BROKERS
        } else {
            PERIOD
        };
        if *found.borrow() != ports {
            tracing::info!("the brokers' gRPC addresses are {ports:?}");
            found.send_replace(ports);
        }
        tokio::time::sleep(pause).await;
    }
}

/// The remoting addresses of the cluster's members.
async fn registered(admin: &Admin, cluster: Option<&str>) -> Result<Vec<String>> {
    let groups = admin.cluster_info().await?.broker_addr_table.into_values();
    let groups = groups.filter(|it| cluster.is_none_or(|name| it.cluster == name));
    let members = Vec::from_iter(groups.flat_map(|it| it.broker_addrs.into_values()));
    let place = cluster.map(|it| format!(" in rocketMQClusterName '{it}'"));
    ensure!(
        !members.is_empty(),
        "no broker has registered{}",
        place.unwrap_or_default()
    );
    Ok(members)
}

async fn grpc_address(admin: &Admin, config: &SeparateProxy, member: &str) -> Result<SocketAddr> {
    let settings = admin.broker_settings(member).await?;
    let missing = config.missing_from(&settings).join(", ");
    ensure!(
        missing.is_empty(),
        "it lacks {missing}, which this proxy's config asks for; give it that file with -pc"
    );
    let port_of = |key: &str| settings.get(key)?.rsplit(':').next()?.parse().ok();
    let mut ports = ["grpcServerPort", "leaderEndpointGrpcPort"]
        .into_iter()
        .filter_map(port_of);
    let port = ports.find(|it| *it != 0).context("it has no gRPC port")?;
    for mut address in lookup_host(member).await? {
        address.set_port(port);
        if relay::is_broker(address).await {
            return Ok(address);
        }
    }
    // A container often advertises its host, where that port is closed or leads to this proxy.
    let status = admin.broker_runtime(member).await?.table;
    if let Some(host) = status.get("raftHostAddress").and_then(|it| it.parse().ok())
        && relay::is_broker(SocketAddr::new(host, port)).await
    {
        return Ok(SocketAddr::new(host, port));
    }
    bail!("its gRPC port {port} cannot be reached from here")
}
