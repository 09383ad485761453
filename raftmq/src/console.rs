//! The web console of a try.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use raftmq_console::Options;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::confs::TryLayout;

/// Starts the console, on a free port if its own is busy. Returns its URL, and the IDs of the
/// members that its users want killed.
pub(crate) async fn start(layout: &TryLayout) -> Result<(String, mpsc::Receiver<u64>)> {
    let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, layout.console_port())).await {
        Ok(listener) => listener,
        Err(_busy) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
    };
    let url = format!("http://{}/", listener.local_addr()?);
    let (kill, kills) = mpsc::channel(1);
    let options = Options {
        name_servers: layout.nameserver(),
        kill_member: Some(Arc::new(move |member| {
            kill.try_send(member).context("another kill is pending")
        })),
        ..Options::default()
    };
    tokio::spawn(async {
        if let Err(error) = raftmq_console::serve(listener, options).await {
            eprintln!("raftmq: no web console: {error:#}");
        }
    });
    Ok((url, kills))
}
