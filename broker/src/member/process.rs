//! A process that runs a member of a broker group, or one of each of several groups: what `mqbroker` is.
//!
//! Members of one process share its tokio runtime, block cache and gRPC port. Everything else is
//! their own: threads and port of their Raft group, store, client ports; each can be taken down and
//! started again while the others go on.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::Write as _;
use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, OptionFuture};
use raftmq_grpc::Front;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, timeout};
use tracing::{Instrument as _, Span};

use crate::config::cli::{self, Options, Print};
use crate::config::{Config, checked, proxy, together};
use crate::listeners::grpc;
use crate::member::broker::Broker;
use crate::member::metrics::{ProcessFigures, export};

/// How long the threads of a member that was taken down may take to let go of its store.
const LET_GO_WITHIN: Duration = Duration::from_secs(10);

/// A start that waits longer for `brokerIP1` to resolve says so on standard error.
const RESOLVED_WITHIN: Duration = Duration::from_secs(2);

/// How long the boot line of a sole member with an empty store waits for a nameserver.
const NAME_CONFIRMED_WITHIN: Duration = Duration::from_secs(2);

/// The line of RocketMQ's proxy for which scripts and tests wait.
pub const PROXY_STARTED: &str = "rocketmq-proxy startup successfully";

/// Runs the members that the arguments of a command line name (without the program's name), and ends the process.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ! {
    let options = cli::parse(arguments).unwrap_or_else(|error| error.exit());
    exit("mqbroker", &run(&options, None))
}

/// Other work of the process, on the members' runtime. It is first polled before they start, and
/// dropped after they have stopped. They stop if it fails.
pub type Companion<'a> = LocalBoxFuture<'a, anyhow::Result<Infallible>>;

/// Runs members until the process is told to stop, and leaves standard output to `companion`.
/// The caller must end the process with [`exit`].
///
/// # Errors
/// Why a member or `companion` could not start or continue.
pub fn run_beside(options: &Options, companion: Companion<'_>) -> anyhow::Result<()> {
    run(options, Some(companion))
}

/// Ends a process that has run members, and reports an error in the name of `program`.
pub fn exit(program: &str, outcome: &anyhow::Result<()>) -> ! {
    exit_after(program, outcome, || {})
}

/// As [`exit`], with a step that follows the report.
pub fn exit_after(program: &str, outcome: &anyhow::Result<()>, last_step: impl FnOnce()) -> ! {
    if let Err(error) = outcome {
        let reason = format!("{error:#}");
        tracing::error!("{}", reason.replace('\n', "; "));
        // The log may go to a file, but an operator who starts the process looks at its output.
        eprintln!("{program}: {reason}");
    }
    drop(std::io::stdout().flush());
    last_step();
    // SAFETY: `_exit` runs no exit handlers, and none is needed: the store is closed, or must not be touched. RocksDB's handlers
    // would destroy what a late thread may still be using.
    unsafe { libc::_exit(i32::from(outcome.is_err())) }
}

/// A member that this process is to run.
struct Member {
    /// Path of the member's conf, for errors; `None` if no conf was given.
    file: Option<String>,
    config: Config,
}

/// Says which of several members an error is about.
fn about(file: Option<&str>, count: usize, error: anyhow::Error) -> anyhow::Error {
    match file {
        Some(file) if count > 1 => error.context(file.to_owned()),
        _ => error,
    }
}

fn run(options: &Options, companion: Option<Companion<'_>>) -> anyhow::Result<()> {
    let members = read_members(options)?;
    // All members of the process write to one log, which the first member's config defines.
    let logging = members.first().map(|member| &member.config.node.logging);
    let (filter, log_warnings) = raftmq_server::log_filter(
        &format!("info,{}", raftmq_raft::LOG_FILTER),
        logging.and_then(|it| it.level.as_deref()),
    );
    if let Some(print) = options.print {
        let warnings = members.iter().flat_map(|it| &it.config.values.warnings);
        for warning in warnings.chain(&log_warnings) {
            eprintln!("mqbroker: {warning}");
        }
        for member in &members {
            let advertised = member.config.node.advertised.get();
            if let Err(error) = (&*advertised.host, 0).to_socket_addrs() {
                eprintln!("mqbroker: {}: {error}", unresolved(&advertised.host));
            }
        }
        return members.iter().try_for_each(|member| {
            if let (Some(file), true) = (&member.file, members.len() > 1) {
                writeln!(std::io::stdout(), "# {file}")?;
            }
            print_config(&member.config, print)
        });
    }
    let start_log = |dir, keep| raftmq_server::start_log("broker", dir, keep, filter, false);
    let _flushed_at_exit = logging
        .map(|it| start_log(it.dir.as_deref(), it.keep))
        .transpose()?;
    for warning in &log_warnings {
        tracing::warn!("{warning}");
    }
    for member in &members {
        if let Some(path) = member.config.values.optional(proxy::PATH_KEY) {
            tracing::info!("read the proxy configuration {path}");
        } else if options.has_proxy {
            tracing::info!("no rmq-proxy.json found; use -pc to specify one");
        }
        for warning in &member.config.values.warnings {
            match &member.file {
                Some(file) if members.len() > 1 => tracing::warn!("{file}: {warning}"),
                _ => tracing::warn!("{warning}"),
            }
        }
    }
    // Connections and segments take more file descriptors than the 1,024 that many systems begin with.
    let limit = raftmq_remoting::raise_limit();
    tracing::debug!(?limit, "file descriptors");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("broker")
        .enable_all()
        .build()?;
    // All members start and stop on this thread, concurrently; what they do in between runs on the runtime's threads.
    let outcome =
        runtime.block_on(LocalSet::new().run_until(serve(members, options.has_proxy, companion)));
    // The members have saved what they had to. A thread that still waits, for a DNS server perhaps, must not hold up the exit.
    runtime.shutdown_background();
    outcome
}

fn read_members(options: &Options) -> anyhow::Result<Vec<Member>> {
    let environment = checked::Environment::of_process();
    let read = |text: &[u8]| {
        let mut config = proxy::read(text, options, &environment)?;
        // The shell splits a JSON value that is not quoted, so a word may be a password.
        let keys = options.settings.iter().map(|(key, _)| key);
        let mut words = keys.chain(&options.ignored);
        let has_secret = words.any(|text| raftmq_remoting::mentions_secret(text));
        for word in &options.ignored {
            let word = if has_secret { "******" } else { word };
            config.values.warnings.push(format!(
                "ignoring the argument '{word}'; settings have the form key=value"
            ));
        }
        anyhow::Ok(config)
    };
    let mut members = Vec::new();
    for path in &proxy::broker_files(options, &environment)? {
        let file = path.display().to_string();
        let text =
            std::fs::read(path).map_err(|error| anyhow::anyhow!("cannot read {file}: {error}"))?;
        let mut config = read(&text).map_err(|error| error.context(file.clone()))?;
        config.values.set("brokerConfigPath", &file);
        members.push(Member {
            file: Some(file),
            config,
        });
    }
    if members.is_empty() {
        let config = read(b"")?;
        members.push(Member { file: None, config });
    }
    let named = members.iter().map(|member| {
        let file = member.file.as_deref().unwrap_or_default();
        (file, &member.config)
    });
    together::check(named)?;
    Ok(members)
}

fn print_config(config: &Config, print: Print) -> anyhow::Result<()> {
    let mut keys = match print {
        Print::All => config.values.all(),
        Print::Important => config.values.important(),
    };
    keys.extend(config.node.tls.defaults.iter().copied());
    let mut out = std::io::stdout().lock();
    for (key, value) in keys {
        writeln!(out, "{key}={value}")?;
    }
    Ok(())
}

fn unresolved(host: &str) -> String {
    format!("configuration key brokerIP1 = '{host}' has not resolved; startup waits until it does")
}

/// Prints a line. If the output is closed, the broker serves all the same.
fn print_line(text: &str) {
    let mut out = std::io::stdout().lock();
    drop(writeln!(out, "{text}").and_then(|()| out.flush()));
}

/// How a member shares its process.
#[derive(Clone, Copy)]
struct Place {
    /// The process has no other members.
    is_alone: bool,
    prints_boot_line: bool,
    /// The command line asks for RocketMQ's proxy, and the process listens for gRPC.
    is_proxy: bool,
}

/// Why a member is not running any more.
enum Ended {
    /// The member was told to stop.
    Stop,
    /// The member is to be started again, with another store.
    Restart,
}

/// Runs the members until the process is told to stop, or one of them cannot go on: then the others hand their
/// leadership over and stop too, and systemd or its like starts the process again.
async fn serve(
    members: Vec<Member>,
    has_proxy: bool,
    mut companion: Option<Companion<'_>>,
) -> anyhow::Result<()> {
    // Before anything else, so that a signal during the start is not lost.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let configs = members.iter().map(|member| &member.config);
    let figures = Arc::new(ProcessFigures::of(configs.clone()));
    let _told_until_the_end = export(configs, Arc::clone(&figures))?;
    let configs: Vec<_> = members.iter().map(|it| &it.config.node).collect();
    let (front, acceptor) = grpc::start(&configs)?;
    // How often the process was told to stop.
    let (stop, stopped) = watch::channel(0);
    let count = members.len();
    let place = Place {
        is_alone: count == 1,
        prints_boot_line: companion.is_none(),
        is_proxy: has_proxy && acceptor.is_some(),
    };
    let mut running = JoinSet::new();
    for member in members {
        let (stopped, figures, front) = (stopped.clone(), Arc::clone(&figures), front.clone());
        // With several members in the process, each log line names the member's group. The span has the level of errors, so that no filter
        // removes it. A single member has no span: entering one at each step of its tasks costs 2 % of its time.
        let span = match count {
            1 => Span::none(),
            _ => tracing::error_span!("member", group = member.config.group.name),
        };
        let run = async move {
            let outcome = keep_running(&member.config, place, stopped, &figures, &front).await;
            outcome.map_err(|error| about(member.file.as_deref(), count, error))
        };
        running.spawn_local(run.instrument(span));
    }
    let mut outcome = Ok(());
    loop {
        tokio::select! {
            _ = terminate.recv() => stop.send_modify(|asked| *asked += 1),
            _ = interrupt.recv() => stop.send_modify(|asked| *asked += 1),
            Some(Err(error)) = OptionFuture::from(companion.as_mut()) => {
                companion = None;
                // Once the members are stopping, the failure is a result of that.
                if *stopped.borrow() == 0 {
                    outcome = Err(error);
                    stop.send_modify(|asked| *asked += 1);
                }
            }
            ended = running.join_next() => match ended {
                Some(ended) => {
                    let ended = ended.map_err(anyhow::Error::from).and_then(|ended| ended);
                    if let Err(error) = &ended && outcome.is_ok() && count > 1 {
                        tracing::error!("{error:#}: stopping the other members of this process");
                    }
                    outcome = outcome.and(ended);
                    stop.send_modify(|asked| *asked = (*asked).max(1));
                }
                None => return outcome,
            },
        }
    }
}

/// Runs a member until the process is to stop, and starts it again whenever it has to go on with another
/// store.
async fn keep_running(
    config: &Config,
    place: Place,
    mut stopped: watch::Receiver<u32>,
    figures: &ProcessFigures,
    front: &Front,
) -> anyhow::Result<()> {
    let mut known = 0;
    let mut stop = async || {
        // There is always an answer, as the sender lives longer than this task.
        if let Ok(asked) = stopped.wait_for(|asked| *asked > known).await {
            known = *asked;
        }
    };
    let mut patience = Duration::ZERO;
    while let Ended::Restart =
        run_member(config.clone(), place, &mut stop, patience, figures, front).await?
    {
        tracing::info!("starting the member again");
        patience = LET_GO_WITHIN;
    }
    Ok(())
}

/// Starts the member. If threads from before a restart still have its store open, waits for them, up to `patience`.
async fn start(config: Config, patience: Duration, front: &Front) -> anyhow::Result<Broker> {
    let deadline = Instant::now() + patience;
    loop {
        match Broker::start_with(config.clone(), front.clone()).await {
            Err(error) if error.is_locked() && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}

async fn run_member(
    config: Config,
    place: Place,
    stop: &mut impl AsyncFnMut(),
    patience: Duration,
    figures: &ProcessFigures,
    front: &Front,
) -> anyhow::Result<Ended> {
    let namesrv = config.node.nameservers.addresses.join(";");
    let forward = config.node.shutdown_forward;
    let group = config.group.name.clone();
    let name = config.group.broker_name.clone();
    let address = config.node.advertised.get().address();
    let is_sole = config.group.peers.len() == 1;
    let is_plain = place.is_alone && !config.values.flag("enableDLegerCommitLog");
    let resolved = Arc::clone(&config.node.resolved_host);
    let host = config.node.advertised.get().host.clone();
    // The log may go to a file, but an operator who starts the process looks at its output.
    let explain_delay = async {
        tokio::time::sleep(RESOLVED_WITHIN).await;
        if resolved.lock().is_none() {
            let text = unresolved(&host);
            drop(writeln!(std::io::stderr(), "mqbroker: {text}"));
        }
        std::future::pending::<()>().await;
    };
    // If the member has to be seeded, the start takes as long as the seeding.
    let broker = tokio::select! {
        broker = start(config, patience, front) => broker?,
        () = stop() => return Ok(Ended::Stop),
        () = explain_delay => return Ok(Ended::Stop),
    };
    figures.set(&group, broker.figures());
    let booted = async {
        broker.role_known().await;
        // A container that was recreated without its store must not look as if it served.
        if is_sole
            && !namesrv.is_empty()
            && !broker.group().store().state.has_queues()
            && let Ok(Some(conflict)) = timeout(NAME_CONFIRMED_WITHIN, broker.name_conflict()).await
        {
            // RocketMQ's compose files have no readiness check, so only an exit is noticed.
            if is_plain {
                return anyhow::anyhow!(
                    "{conflict} (or deleteKvConfig without -v, if this empty store is not kept), \
                     and start this broker again"
                );
            }
            drop(writeln!(std::io::stderr(), "mqbroker: {conflict}"));
            broker.registered().await;
        }
        let mut text = format!("The broker[{name}, {address}] boot success. serializeType=JSON");
        if !namesrv.is_empty() {
            text.push_str(&format!(" and name server is {namesrv}"));
        }
        tracing::info!("{text}");
        if place.prints_boot_line {
            print_line(&text);
        }
        if place.is_proxy {
            tracing::warn!(
                "a broker does not open the proxy's remotingListenPort (8080); remoting \
                 clients connect to a nameserver"
            );
            // Tests create their topics right after this line, which needs the broker's route.
            if !namesrv.is_empty() {
                broker.registered().await;
            }
            print_line(PROXY_STARTED);
        }
        std::future::pending().await
    };
    let ended = tokio::select! {
        error = booted => Err(error),
        reason = broker.failed() => Err(anyhow::anyhow!("{reason}")),
        () = stop() => Ok(Ended::Stop),
        reason = broker.restart_wanted() => {
            tracing::warn!("restarting this member: {reason}");
            Ok(Ended::Restart)
        }
    };
    match &ended {
        Ok(Ended::Stop) => {
            tracing::info!("stopping");
            let enough = async {
                tokio::select! {
                    () = tokio::time::sleep(forward) => {}
                    () = stop() => tracing::info!("second signal received: no longer forwarding requests"),
                }
            };
            broker.shutdown(Box::pin(enough)).await;
        }
        Ok(Ended::Restart) => broker.shutdown(Box::pin(std::future::ready(()))).await,
        // The process ends now, which closes all connections sooner than taking the member apart would.
        Err(_failed) if place.is_alone => {}
        Err(_failed) => broker.abandon().await,
    }
    ended
}
