//! The nameserver as a process: the program `mqnamesrv`.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Arg, ArgAction, ArgMatches, Command};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::config::Warning;
use crate::{Config, NameServer};

/// Runs the nameserver with the arguments of a command line, without the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let program = OsString::from("mqnamesrv");
    let matches = command().get_matches_from(std::iter::once(program).chain(arguments));
    match run(&matches) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("mqnamesrv: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn command() -> Command {
    let file = Arg::new("configFile")
        .short('c')
        .long("configFile")
        .value_name("FILE");
    let address = Arg::new("namesrvAddr")
        .short('n')
        .long("namesrvAddr")
        .value_name("ADDRESS");
    let print = Arg::new("printConfigItem")
        .short('p')
        .long("printConfigItem")
        .action(ArgAction::SetTrue);
    Command::new("mqnamesrv")
        .version(env!("CARGO_PKG_VERSION"))
        .about("RaftMQ nameserver")
        .arg(file.help("Nameserver config file (properties)"))
        .arg(address.help("Accepted for compatibility; has no effect"))
        .arg(print.help("Print every configuration key with its effective value, and exit"))
}

fn run(arguments: &ArgMatches) -> anyhow::Result<()> {
    let (config, mut warnings) = read_config(arguments.get_one::<String>("configFile"))?;
    // `logLevel` is the whole filter, whereas `$RUST_LOG` may be meant for another program.
    let base = config.log_level().map_or("info", |_| "");
    let (filter, log_warnings) = raftmq_server::log_filter(base, config.log_level());
    warnings.extend(log_warnings.into_iter().map(Warning::new));
    if arguments.get_flag("printConfigItem") {
        warnings.iter().for_each(|warning| eprintln!("{warning}"));
        print(&config.lines());
        return Ok(());
    }
    let settings = config.settings();
    let dir = Some(Path::new(&settings.log_dir)).filter(|_| !settings.log_dir.is_empty());
    let keep = usize::try_from(settings.log_files_max).unwrap_or(usize::MAX);
    let ansi = io::stderr().is_terminal();
    let _flushed_at_exit = raftmq_server::start_log("namesrv", dir, keep, filter, ansi)?;
    for warning in &warnings {
        warn!("{warning}");
    }
    // Each connection takes a file descriptor, and many systems allow only 1,024 at first.
    raftmq_remoting::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(serve(config))
}

fn read_config(file: Option<&String>) -> anyhow::Result<(Config, Vec<Warning>)> {
    let Some(file) = file else {
        return Ok(Config::from_properties(b""));
    };
    let bytes = std::fs::read(file).with_context(|| format!("cannot read config file {file}"))?;
    let (mut config, warnings) = Config::from_properties(&bytes);
    // `updateNamesrvConfig` writes its changes to the conf file that was given.
    config.settings_mut().config_store_path.clone_from(file);
    Ok((config, warnings))
}

async fn serve(config: Config) -> anyhow::Result<()> {
    let bind_address = config.settings().bind_address.clone();
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let server = NameServer::start(config)?;
    let port = server.local_addr().port();
    // Scripts wait for this line.
    let tip =
        format!("The Name Server boot success. serializeType=JSON, address {bind_address}:{port}");
    print(&format!("{tip}\n"));
    info!("{tip}");
    tokio::select! {
        _ = terminate.recv() => info!("SIGTERM: stopping"),
        _ = interrupt.recv() => info!("SIGINT: stopping"),
    }
    server.shutdown().await;
    info!("stopped");
    Ok(())
}

/// Prints to stdout; a closed output is no reason to stop.
fn print(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let _closed = stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush());
}
