//! Starts, stops and kills the nameserver and the brokers.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftmq_client::local_time::{LocalTime, now_ms};
use rustix::process::Signal;

use super::cluster::{Cluster, is_same_file};
use super::layout::Server;
use super::process::{Process, poll};
use super::programs;
use super::terminal::say;

pub(super) const BOOT_LIMIT: Duration = Duration::from_secs(30);
pub(super) const STOP_LIMIT: Duration = Duration::from_secs(45);
const KILL_LIMIT: Duration = Duration::from_secs(5);

/// The foreground has its own display.
fn report(cluster: &Cluster, line: &str) {
    if !cluster.layout.is_foreground {
        say(line);
    }
}

pub(super) fn find(cluster: &Cluster, server: Server) -> Option<Process> {
    let config = cluster.layout.config(server, 0);
    let is_config = |pair: &[&str]| pair[0] == "-c" && is_same_file(Path::new(pair[1]), &config);
    let pid_file = cluster.layout.pid_file(server);
    Process::find(&pid_file, |words| words.windows(2).any(is_config))
}

/// Starts a server unless it is running.
pub(super) fn start(cluster: &Cluster, server: Server) -> Result<Process> {
    let layout = &cluster.layout;
    if let Some(process) = find(cluster, server) {
        report(
            cluster,
            &format!("{server} runs already (pid {})", process.id()),
        );
        return Ok(process);
    }
    let name = if server == Server::Namesrv {
        "mqnamesrv"
    } else {
        "mqbroker"
    };
    let mut command = programs::command(name)?;
    for config in layout.configs(server) {
        ensure!(
            config.exists(),
            "{} does not exist: start the cluster first",
            config.display()
        );
        command.arg("-c").arg(config);
    }
    if layout.has_standby() {
        command.env("RAFTMQ_TRY_CUT", layout.cut_marker());
    }
    // `wait_booted` must see only the lines of this start.
    let output = layout.output(server);
    if let Ok(mut earlier) = File::open(&output) {
        let path = output.with_extension("out.old");
        let old = File::options().create(true).append(true).open(&path);
        let copied = old.and_then(|mut old| io::copy(&mut earlier, &mut old));
        copied.with_context(|| format!("cannot write {}", path.display()))?;
    }
    let process = Process::spawn(
        command,
        &output,
        &layout.pid_file(server),
        layout.is_foreground,
    )?;
    let (port, id) = (cluster.port(server, 0), process.id());
    report(
        cluster,
        &format!("starting {server} on port {port} (pid {id})"),
    );
    Ok(process)
}

/// Watches the servers together: if one exits, the others may wait for it and never boot.
pub(super) fn wait_booted(cluster: &Cluster, servers: &[(Server, Process)]) -> Result<()> {
    let mut waiting = servers.to_vec();
    // A member waits up to 75 s for a Raft port that a closed connection holds.
    let limit = BOOT_LIMIT * 3;
    let outcome = poll(limit, || {
        waiting.retain(|(server, _)| !has_booted(cluster, *server));
        match waiting.iter().find(|(_, process)| process.has_exited()) {
            Some((server, _)) => Some(Err(*server)),
            None => waiting.is_empty().then_some(Ok(())),
        }
    });
    let (server, problem) = match outcome {
        Some(Ok(())) => return Ok(()),
        Some(Err(server)) => {
            let output = output(cluster, server);
            let lines = Vec::from_iter(output.lines());
            eprintln!("{}", lines[lines.len().saturating_sub(20)..].join("\n"));
            (server, "did not start".to_owned())
        }
        None => {
            let seconds = limit.as_secs();
            (waiting[0].0, format!("has not booted within {seconds} s"))
        }
    };
    let path = cluster.layout.output(server);
    bail!("{server} {problem}; its output is in {}", path.display())
}

fn output(cluster: &Cluster, server: Server) -> String {
    let bytes = fs::read(cluster.layout.output(server)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn has_booted(cluster: &Cluster, server: Server) -> bool {
    let layout = &cluster.layout;
    // Each member of the process prints this once.
    if output(cluster, server).matches("boot success").count() >= layout.configs(server).len() {
        return true;
    }
    let is_fenced = layout.has_standby() && is_fenced(cluster, server).unwrap_or(false);
    if is_fenced {
        say(&format!("{server} is fenced; see docs/regions.md"));
    }
    is_fenced
}

/// A member of a region that was taken over does not boot, but serves its metrics.
fn is_fenced(cluster: &Cluster, server: Server) -> io::Result<bool> {
    let port = cluster.setting(server, 0, "metricsPromExporterPort");
    let mut stream = TcpStream::connect(format!("127.0.0.1:{}", port.unwrap_or_default()))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    stream.take(16 << 20).read_to_string(&mut page)?;
    let is_set = |line: &str| line.starts_with("raftmq_fenced") && line.ends_with(" 1");
    Ok(page.lines().any(is_set))
}

/// Stops those of the servers that are running, all at once.
pub(super) fn stop(cluster: &Cluster, servers: &[Server], limit: Duration) {
    let running = servers
        .iter()
        .filter_map(|it| Some((*it, find(cluster, *it)?)));
    let running = Vec::from_iter(running);
    for (server, process) in &running {
        // It may have exited meanwhile.
        process.signal(Signal::TERM).ok();
        report(
            cluster,
            &format!("stopping {server} (pid {})", process.id()),
        );
    }
    for (server, process) in running {
        if !process.wait(limit) {
            let (id, seconds) = (process.id(), limit.as_secs());
            say(&format!(
                "{server} (pid {id}) has not stopped within {seconds} s: kill -9"
            ));
            process.signal(Signal::KILL).ok();
            process.wait(KILL_LIMIT);
        }
    }
    for server in servers {
        fs::remove_file(cluster.layout.pid_file(server)).ok();
    }
}

pub(super) fn kill(cluster: &Cluster, server: Server) -> Result<()> {
    let process = find(cluster, server).with_context(|| format!("{server} is not running"))?;
    let (port, id) = (cluster.port(server, 0), process.id());
    let killed = process.signal(Signal::KILL);
    killed.with_context(|| format!("cannot kill {server} (pid {id})"))?;
    let now = now_ms();
    fs::remove_file(cluster.layout.pid_file(server)).ok();
    let time = LocalTime::from_epoch_ms(now).to_seconds_text();
    let (time, ms) = (time.rsplit(' ').next().unwrap_or_default(), now % 1000);
    say(&format!(
        "killed {server} (port {port}, pid {id}) at {now} ms, {time}.{ms:03}"
    ));
    // A restart may follow at once, and needs the ports.
    process.wait(KILL_LIMIT);
    Ok(())
}
