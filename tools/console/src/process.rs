//! `raftmq console`: the command line.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::process::{Command as Process, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_admin::{explain, security};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use crate::{KillMember, Options};

/// How long a killed member stays down, so that users see the group without it.
const RESTART_AFTER: Duration = Duration::from_secs(5);

/// Runs the console with the arguments of a command line, without the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    match run(&command().get_matches_from(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("raftmq console: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The command line, also for shell completion.
#[must_use]
pub fn command() -> Command {
    let option = |long: &'static str, value: &'static str, help: &'static str| {
        Arg::new(long).long(long).value_name(value).help(help)
    };
    let name_servers =
        "Nameservers, as in 'a:9876;b:9876' [default: $NAMESRV_ADDR, 127.0.0.1:9876]";
    let bind = "IP address to listen on; unless it is loopback, changes require a login";
    let host = "A host name by which browsers reach the console; repeatable";
    let try_command = "Set by raftmq try: the command that kills and restarts members";
    Command::new("raftmq console")
        .version(env!("CARGO_PKG_VERSION"))
        .no_binary_name(true)
        .bin_name("raftmq console")
        .about("Serves the web console of a cluster")
        .args([
            option("namesrvAddr", "LIST", name_servers).short('n'),
            option("port", "PORT", "Port to listen on; 0 picks a free one")
                .short('p')
                .value_parser(value_parser!(u16))
                .default_value("8080"),
            option("bind", "IP", bind)
                .value_parser(value_parser!(IpAddr))
                .default_value("127.0.0.1"),
            option("host", "NAME", host).action(ArgAction::Append),
            Arg::new("read-only")
                .long("read-only")
                .action(ArgAction::SetTrue)
                .help("Reject all changes, even from logged-in users"),
            option("try-command", "COMMAND", try_command).hide(true),
        ])
}

fn run(given: &ArgMatches) -> Result<()> {
    let text = |name| given.get_one::<String>(name).map(String::as_str);
    let name_servers = raftmq_admin::name_servers(text("namesrvAddr"), "127.0.0.1:9876");
    ensure!(
        !name_servers.trim().is_empty(),
        "the nameserver list is empty"
    );
    explain::check_addresses(&name_servers)?;
    let hosts = given.get_many::<String>("host").unwrap_or_default();
    let hosts: Vec<String> = hosts.map(|host| host.trim().to_owned()).collect();
    for host in &hosts {
        let is_part = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        ensure!(
            !host.is_empty() && host.chars().all(is_part),
            "--host '{host}' is not a host name; omit the scheme, port and path"
        );
    }
    let options = Options {
        name_servers,
        security: security::with_credentials(None)?,
        read_only: given.get_flag("read-only"),
        hosts,
        kill_member: text("try-command").map(kill_with),
    };
    let ip = *given.get_one("bind").context("no --bind")?;
    let address = SocketAddr::new(ip, *given.get_one("port").context("no --port")?);
    raftmq_admin::trace_to_stderr();
    raftmq_admin::runtime()?.block_on(async {
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| {
            format!("cannot listen on {address}; choose another port with --port")
        })?;
        let mut terminate = signal(SignalKind::terminate())?;
        let url = format!("http://{}/", listener.local_addr()?);
        // A closed output is no reason to stop.
        drop(writeln!(std::io::stdout(), "web console: {url}"));
        tokio::select! {
            served = crate::serve(listener, options) => served,
            _ = terminate.recv() => Ok(()),
            _ = tokio::signal::ctrl_c() => Ok(()),
        }
    })
}

/// `command` is a shell command that takes an action and a member as further arguments.
fn kill_with(command: &str) -> KillMember {
    let script = format!("{command} \"$@\"");
    let act = move |action: &str, member: u64| {
        let mut shell = Process::new("sh");
        shell.args(["-c", &script, "sh", action, &format!("n{member}")]);
        let done = shell.stdin(Stdio::null()).output()?;
        let errors = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "{}", errors.trim());
        Ok(())
    };
    Arc::new(move |member| {
        act("kill", member)?;
        let act = act.clone();
        // The task ends with the process, so a cluster that is stopped meanwhile stays stopped.
        tokio::spawn(async move {
            tokio::time::sleep(RESTART_AFTER).await;
            if let Ok(Err(error)) = spawn_blocking(move || act("restart", member)).await {
                eprintln!("raftmq console: n{member} was not restarted: {error:#}");
            }
        });
        Ok(())
    })
}
