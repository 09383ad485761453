//! `raftmq standalone`: a nameserver and a broker group of one member in one process, for the tests
//! of applications. Both are the servers of a real cluster.
//!
//! Invariant: the ready line is the only line on standard output.

mod arguments;
mod config;
mod ports;
mod prepare;

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use raftmq_broker::process;
use raftmq_namesrv::NameServer;

use arguments::Request;
pub(crate) use arguments::command;
use ports::Ports;

const PROGRAM: &str = "raftmq standalone";

/// Runs with the arguments that follow `standalone`, and exits.
pub(crate) fn main(words: impl IntoIterator<Item = OsString>) -> ! {
    let request = arguments::parse(words).unwrap_or_else(|error| error.exit());
    if let Some(directory) = &request.directory {
        process::exit(PROGRAM, &run(&request, directory));
    }
    let temporary = tempfile::Builder::new()
        .prefix("raftmq-standalone-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory; set TMPDIR, or use --dir")
        .unwrap_or_else(|error| process::exit(PROGRAM, &Err(error)));
    let outcome = run(&request, temporary.path());
    process::exit_after(PROGRAM, &outcome, || delete(temporary, outcome.is_err()))
}

/// After a failed or interrupted start, threads may still create files in the directory. So a shell
/// replaces this process, which ends them, and deletes it. Without a shell, the drop does that.
fn delete(directory: tempfile::TempDir, has_failed: bool) {
    let script = format!(
        r#"command -p rm -rf -- "$0"; exit {}"#,
        u8::from(has_failed)
    );
    let _no_shell = Command::new("/bin/sh")
        .args(["-c", &script])
        .arg(directory.path())
        .exec();
}

fn run(request: &Request, directory: &Path) -> Result<()> {
    let directory = config::checked_directory(&std::path::absolute(directory)?)?;
    let ports = Ports::reserve(request)?;
    let serve_routes = async {
        let nameserver = config::nameserver(request, &ports, &directory);
        // On a full disk, an unchanged store still has its name.
        if let Err(error) = config::forget_brokers(&nameserver) {
            tracing::warn!("cannot release the broker's name: {error:#}");
        }
        let _nameserver = NameServer::start(nameserver)?;
        prepare::prepare(request, &ports).await?;
        // A test that has closed the pipe may still use the broker.
        writeln!(std::io::stdout(), "{}", ready_line(request, &ports)).ok();
        std::future::pending::<Result<Infallible>>().await
    };
    let broker = config::broker(request, &ports, &directory);
    process::run_beside(&broker, Box::pin(serve_routes))
}

fn ready_line(request: &Request, ports: &Ports) -> String {
    let broker = request.advertised_port.unwrap_or(ports.broker);
    let [namesrv, broker, grpc] =
        [ports.namesrv, broker, ports.grpc].map(|port| request.advertised(port));
    format!("ready namesrv={namesrv} broker={broker} grpc={grpc}")
}
