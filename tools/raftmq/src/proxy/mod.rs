//! `raftmq proxy`: takes the place of RocketMQ's proxy on a host or in a container of its own.
//!
//! Brokers serve gRPC themselves, so this passes each connection on, unread. TLS and access
//! control stay between the client and the broker.

mod brokers;
mod relay;
mod routes;

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use raftmq_admin::security;
use raftmq_broker::config::checked::Environment;
use raftmq_broker::config::{SeparateProxy, cli};
use raftmq_broker::process;
use raftmq_client::Admin;
use raftmq_remoting::{Server, ServerOptions, listen};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

const USAGE: &str = "Usage: raftmq proxy [-n NAMESRV_ADDR] [-pc PROXY_CONFIG]";

/// Runs with the arguments that follow `proxy`, and exits.
pub(crate) fn main(words: impl IntoIterator<Item = OsString>) -> ! {
    // mqshutdown finds servers by process name.
    std::fs::write("/proc/self/comm", "mqproxy").ok();
    let outcome = match cli::parse(words) {
        Ok(options) => run(&options),
        Err(help) if !help.use_stderr() => {
            writeln!(std::io::stdout(), "{USAGE}").map_err(Into::into)
        }
        Err(error) => Err(anyhow::anyhow!("{}. {USAGE}", error.kind())),
    };
    process::exit("mqproxy", &outcome)
}

fn run(options: &cli::Options) -> Result<()> {
    let is_own = |key: &str| ["namesrvAddr", "proxyConfigPath"].contains(&key);
    ensure!(
        options.files.is_empty()
            && options.ignored.is_empty()
            && options.print.is_none()
            && options.settings.iter().all(|(key, _)| is_own(key)),
        "an argument is only for brokers. {USAGE}"
    );
    let config = SeparateProxy::read(options, &Environment::of_process())?;
    let (filter, warnings) = raftmq_server::log_filter("info", None);
    let _log = raftmq_server::start_log("proxy", None, 0, filter, false)?;
    for warning in warnings.iter().chain(&config.warnings) {
        tracing::warn!("{warning}");
    }
    let _limit = raftmq_remoting::raise_limit();
    let runtime = tokio::runtime::Runtime::new()?;
    let outcome = runtime.block_on(async {
        // The first process of a container gets only the signals that it handles.
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = terminate.recv() => Ok(()),
            _ = tokio::signal::ctrl_c() => Ok(()),
            Err(error) = serve(&config) => Err(error),
        }
    });
    runtime.shutdown_background();
    outcome
}

async fn serve(config: &SeparateProxy) -> Result<Infallible> {
    let nameservers = config.nameservers.as_deref();
    let nameservers = nameservers.context("name the nameservers with -n or NAMESRV_ADDR")?;
    let security = match &config.credentials {
        None => security::from_environment()?,
        given => security::with_credentials(given.clone())?,
    };
    let admin = Admin::start_secure(nameservers, &security)?;
    let (found, brokers) = watch::channel(Vec::new());
    tokio::select! {
        never = brokers::follow(&admin, config, found) => match never {},
        failed = accept(config, nameservers, brokers) => failed,
    }
}

/// Listens only once a broker serves, so that a broker on this host gets its port first.
async fn accept(
    config: &SeparateProxy,
    nameservers: &str,
    mut brokers: watch::Receiver<Vec<SocketAddr>>,
) -> Result<Infallible> {
    let on_all = |port| ServerOptions::new(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port));
    let (grpc, remoting) = (config.grpc_port, config.remoting_port);
    let first = brokers.wait_for(|it| !it.is_empty()).await?.clone();
    let has_own_port = |it: &SocketAddr| it.port() == grpc && UdpSocket::bind((it.ip(), 0)).is_ok();
    if first.iter().any(has_own_port) {
        tracing::info!("a broker on this host serves gRPC on port {grpc}");
    } else {
        let listener = listen(&on_all(grpc));
        let listener =
            listener.with_context(|| format!("cannot listen on grpcServerPort {grpc}"))?;
        tokio::spawn(relay::serve(TcpListener::from_std(listener)?, brokers));
    }
    let _routes = Server::bind(on_all(remoting), Arc::new(routes::Routes::new(nameservers)))
        .with_context(|| format!("cannot listen on remotingListenPort {remoting}"))?;
    tracing::warn!("port {remoting} serves only routes: remoting clients must reach the brokers");
    writeln!(std::io::stdout(), "{}", process::PROXY_STARTED).ok();
    std::future::pending().await
}
