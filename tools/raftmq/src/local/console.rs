//! The web console of a cluster in the background.

use std::fs;

use anyhow::{Result, bail};
use rustix::process::Signal;

use super::cluster::Cluster;
use super::process::{Process, poll};
use super::programs;
use super::servers::{BOOT_LIMIT, STOP_LIMIT};
use super::terminal::quoted;

const NAME: &str = "console";
const TLS_OPTIONS: &str = "JAVA_OPT_EXT";

fn find(cluster: &Cluster) -> Option<Process> {
    let is_console = |words: &[&str]| words.contains(&NAME) && words.contains(&"--try-command");
    Process::find(&cluster.layout.pid_file(NAME), is_console)
}

fn printed_url(cluster: &Cluster) -> Option<String> {
    let output = fs::read_to_string(cluster.layout.output(NAME)).ok()?;
    let line = output.lines().find(|it| it.starts_with("web console: "));
    line.map(str::to_owned)
}

/// The line with the console's URL, if it is running.
pub(super) fn url_line(cluster: &Cluster) -> Option<String> {
    find(cluster).and_then(|_| printed_url(cluster))
}

/// Starts the console unless it is running; on a free port if its own is in use.
pub(super) fn start(cluster: &Cluster) -> Result<()> {
    let layout = &cluster.layout;
    if find(cluster).is_some() {
        return Ok(());
    }
    // The console runs this to kill and restart a member, which must not get its TLS options.
    let original = format!(
        "{TLS_OPTIONS}={}",
        std::env::var(TLS_OPTIONS).unwrap_or_default()
    );
    let binary = programs::this_binary()?;
    let action = [
        "env",
        &original,
        &binary.to_string_lossy(),
        "try",
        "--dir",
        &layout.dir,
    ];
    let action = action.map(quoted).join(" ");
    let output = layout.output(NAME);
    for port in [layout.console_port(), 0] {
        let mut command = programs::this_binary_as("raftmq")?;
        command.args([
            NAME,
            "-n",
            &layout.namesrv_address(),
            "-p",
            &port.to_string(),
        ]);
        command.args(["--try-command", &action]);
        let environment = cluster.admin_environment()?.into_iter();
        command.envs(environment.filter(|(name, _)| name == TLS_OPTIONS));
        let process = Process::spawn(command, &output, &layout.pid_file(NAME), false)?;
        let is_settled = || printed_url(cluster).is_some() || process.has_exited();
        if poll(BOOT_LIMIT, || is_settled().then_some(())).is_none() {
            process.signal(Signal::KILL).ok();
        } else if printed_url(cluster).is_some() {
            return Ok(());
        }
    }
    bail!(
        "the web console did not start; its output is in {}",
        output.display()
    )
}

pub(super) fn stop(cluster: &Cluster) {
    if let Some(process) = find(cluster) {
        process.signal(Signal::TERM).ok();
        // It may be restarting a member, which has to be stopped too.
        process.wait(STOP_LIMIT);
        fs::remove_file(cluster.layout.pid_file(NAME)).ok();
    }
}
