//! Drops some of the packets that pass the router of a [`Network`], with nftables. Neither side
//! gets an error.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};

use crate::figures::say;
use crate::network::{Network, host};

/// Heartbeats and votes are shorter than this, and a full packet of 1,500 bytes is longer.
const PACKET_BYTES_MAX: usize = 1_400;

/// Which packets are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Full-size packets from the first member to the second, as on a path with a wrong MTU.
    Large(usize, usize),
    /// Packets from a member to a TCP port.
    FromMember(usize, u16),
    /// All packets to and from a TCP port.
    Port(u16),
}

impl Rule {
    fn text(self) -> String {
        match self {
            Rule::Large(from, to) => {
                let (from, to) = (host(from), host(to));
                format!("ip saddr {from} ip daddr {to} meta length > {PACKET_BYTES_MAX} drop;")
            }
            Rule::FromMember(from, port) => {
                format!("ip saddr {} tcp dport {port} drop;", host(from))
            }
            Rule::Port(port) => format!("tcp dport {port} drop; tcp sport {port} drop;"),
        }
    }
}

/// Rules that are in force until this is dropped.
#[derive(Debug)]
pub struct Filter {
    table: String,
}

impl Filter {
    /// Adds the rules. The [`Network`] shows that this process is in a namespace of its own.
    pub fn add(_network: &Network, rules: impl IntoIterator<Item = Rule>) -> Result<Filter> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let table = format!("ip filter{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let rules: String = rules.into_iter().map(Rule::text).collect();
        // Before routing, so that it also applies to packets for the proxy and the nameservers.
        nft(&format!(
            "table {table} {{ chain drops {{ type filter hook prerouting priority 0; {rules} }}; }}"
        ))?;
        Ok(Filter { table })
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        if let Err(error) = nft(&format!("delete table {}", self.table)) {
            say(format!("could not remove a filter: {error:#}"));
        }
    }
}

fn nft(commands: &str) -> Result<()> {
    let output = Command::new("nft").arg(commands).output();
    let output = output.context("run nft (from the package nftables)")?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "nft {commands}: {complaint}");
    Ok(())
}
