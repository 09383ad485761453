//! `raftmq try` without an action: runs the cluster until Ctrl-C, and restarts killed servers.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use raftmq_client::{Admin, Security, Tls};
use rustix::process::Signal;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{interval, timeout};

use super::cluster::{Cluster, is_same_file};
use super::layout::Server;
use super::process::Process;
use super::screen::{Member, Screen};
use super::terminal::say;
use super::{config, groups, servers};

/// How long a killed server stays down, so that users see the group without it.
const RESTART_AFTER: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
const STOP_LIMIT: Duration = Duration::from_secs(10);

struct Supervised {
    server: Server,
    process: Process,
    exited_at: Option<Instant>,
}

impl Supervised {
    fn restart_if_due(&mut self, cluster: &Cluster) -> Result<()> {
        match self.exited_at {
            None => self.exited_at = self.process.has_exited().then(Instant::now),
            Some(at) if at.elapsed() >= RESTART_AFTER => {
                self.process = servers::start(cluster, self.server)?;
                self.exited_at = None;
            }
            Some(_) => {}
        }
        Ok(())
    }
}

pub(super) fn run(cluster: &Cluster) -> Result<()> {
    let _lock = cluster.lock()?;
    check_ports(cluster)?;
    check_kept_configs(cluster)?;
    cluster.prepare()?;
    // The kernel stops a server when the thread that started it exits, so this thread starts all.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build()?;
    let outcome = groups::start(cluster).and_then(|it| runtime.block_on(supervise(cluster, it)));
    say("stopping");
    let mut all = cluster.layout.servers();
    all.reverse();
    servers::stop(cluster, &all, STOP_LIMIT);
    outcome
}

/// Reports a port that is in use, before several servers fail because of it.
fn check_ports(cluster: &Cluster) -> Result<()> {
    let layout = &cluster.layout;
    let ports = layout
        .servers()
        .into_iter()
        .flat_map(|server| match server {
            Server::Namesrv => vec![layout.namesrv_port()],
            Server::Broker(member) => {
                vec![layout.listen_port(member, 0), layout.raft_port(member, 0)]
            }
        });
    for port in ports {
        // A member waits for a Raft port that only a connection holds, and reports other errors.
        if std::net::TcpStream::connect(format!("127.0.0.1:{port}")).is_ok() {
            bail!("port {port} is in use; stop the other cluster, or choose another --port-base");
        }
    }
    Ok(())
}

/// Rejects config files with other ports, or from a directory that was moved or copied: the
/// servers would keep writing to the old place.
fn check_kept_configs(cluster: &Cluster) -> Result<()> {
    let layout = &cluster.layout;
    for server in layout.servers() {
        let (port, path_key) = match server {
            Server::Namesrv => (layout.namesrv_port(), "kvConfigPath"),
            Server::Broker(member) => (layout.listen_port(member, 0), "storePathRootDir"),
        };
        let is_dir = |path: &Path| is_same_file(path, Path::new(&layout.dir));
        for key in ["listenPort", path_key] {
            if let Some(value) = cluster.setting(server, 0, key) {
                ensure!(
                    value == port.to_string() || Path::new(&value).ancestors().any(is_dir),
                    "{} has {key}={value}; use the same --port-base and --dir, or a new --dir",
                    layout.config(server, 0).display()
                );
            }
        }
    }
    Ok(())
}

async fn supervise(cluster: &Cluster, started: Vec<(Server, Process)>) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let supervised = |(server, process)| Supervised {
        server,
        process,
        exited_at: None,
    };
    let mut all = Vec::from_iter(started.into_iter().map(supervised));
    let (anonymous, as_admin) = security(cluster)?;
    let admin = Admin::start_secure(&cluster.layout.namesrv_address(), &as_admin)?;
    let (console_url, mut kills) = serve_console(cluster, anonymous).await?;
    let mut screen = Screen::open(&cluster.layout, cluster.grpc_endpoint(), &console_url);
    let mut refresh = interval(REFRESH_INTERVAL);
    loop {
        tokio::select! {
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            Some(server) = kills.recv() => {
                if let Some(process) = servers::find(cluster, server) {
                    process.signal(Signal::KILL).ok();
                }
            }
            _ = refresh.tick() => {}
        }
        all.iter_mut()
            .try_for_each(|it| it.restart_if_due(cluster))?;
        screen.show(&members(cluster, &admin, &all).await);
    }
    admin.shutdown().await;
    Ok(())
}

/// The client settings without credentials, and with the admin's.
fn security(cluster: &Cluster) -> Result<(Security, Security)> {
    let layout = &cluster.layout;
    if !layout.options.is_secure {
        return Ok((Security::new(), Security::new()));
    }
    let tls = Security::new().with_tls(Tls::trusting(layout.path("security/ca.pem")))?;
    let path = layout.path("security/admin/conf/tools.yml");
    let file = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    // The generated file has only `key: value` lines, which are also properties.
    let login = config::value(&file, "accessKey").zip(config::value(&file, "secretKey"));
    let (user, secret) = login.with_context(|| format!("no credentials in {}", path.display()))?;
    Ok((tls.clone(), tls.with_credentials(user, secret)))
}

/// Serves the console, on a free port if its own is in use. Returns its URL, and the servers that
/// its users want killed.
async fn serve_console(
    cluster: &Cluster,
    security: Security,
) -> Result<(String, mpsc::Receiver<Server>)> {
    let port = u16::try_from(cluster.layout.console_port())?;
    let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
        Ok(listener) => listener,
        Err(_in_use) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
    };
    let url = format!("http://{}/", listener.local_addr()?);
    let (kill, kills) = mpsc::channel(1);
    let options = raftmq_console::Options {
        name_servers: cluster.layout.namesrv_address(),
        security,
        kill_member: Some(Arc::new(move |member: u64| {
            let server = Server::Broker(member.try_into()?);
            kill.try_send(server).context("another kill is pending")
        })),
        ..raftmq_console::Options::default()
    };
    tokio::spawn(async {
        if let Err(error) = raftmq_console::serve(listener, options).await {
            eprintln!("raftmq: the web console failed: {error:#}");
        }
    });
    Ok((url, kills))
}

/// The members of the first broker group, as reported by the first one that responds.
async fn members(cluster: &Cluster, admin: &Admin, all: &[Supervised]) -> Vec<Member> {
    let mut reported = Vec::new();
    for server in cluster.layout.brokers() {
        let address = format!("127.0.0.1:{}", cluster.port(server, 0));
        if let Ok(Ok(status)) = timeout(REFRESH_INTERVAL, admin.member_status(&address)).await {
            reported = status.members;
            break;
        }
    }
    let member = |it: &Supervised| {
        let Server::Broker(id) = it.server else {
            return None;
        };
        let status = reported
            .iter()
            .find(|it| it.id == u64::from(id) && it.answers);
        Some(Member {
            server: it.server,
            pid: it.process.id(),
            restart_in: it
                .exited_at
                .map(|at| RESTART_AFTER.saturating_sub(at.elapsed())),
            role: status.map(|it| it.role.clone()),
            term: status.and_then(|it| it.term).unwrap_or_default(),
            entries: status.and_then(|it| it.committed_index).unwrap_or_default(),
        })
    };
    all.iter().filter_map(member).collect()
}
