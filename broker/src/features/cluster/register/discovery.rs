//! Resolves `namesrvAddr` to the addresses to register with, and follows changes in DNS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftmq_remoting::Client;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::Instrument as _;

use crate::config::NameserverConfig;
use crate::features::cluster::addresses::dns::{REFRESH_PAUSE, RETRY_PAUSE, Resolver};

/// How long resolved names wait for the others. A broker name is claimed only after asking all
/// known nameservers for its owner, so the fastest look-up must not decide which those are.
const GATHER: Duration = Duration::from_millis(500);

/// For each entry of `namesrvAddr` its last good addresses; empty until it has resolved.
type Found = Vec<Vec<String>>;

/// One task for each name, so that a slow one does not delay the others. Dropping it ends them.
pub(super) struct Discovery {
    found: watch::Receiver<Found>,
    /// Keeps the channel open when there are no names.
    _sender: watch::Sender<Found>,
    _tasks: JoinSet<()>,
}

impl Discovery {
    pub(super) fn start(config: &NameserverConfig, client: &Arc<Client>) -> Discovery {
        let (sender, mut found) = watch::channel(vec![Vec::new(); config.addresses.len()]);
        let mut tasks = JoinSet::new();
        for (nth, entry) in config.addresses.iter().cloned().enumerate() {
            if entry.parse::<SocketAddr>().is_ok() {
                sender.send_modify(|found| found[nth] = vec![entry]);
                continue;
            }
            let probe = (!config.all_addresses).then(|| Arc::clone(client));
            tasks.spawn(follow(entry, nth, probe, sender.clone()).in_current_span());
        }
        found.mark_changed();
        Discovery {
            found,
            _sender: sender,
            _tasks: tasks,
        }
    }

    /// Waits for a change and returns all addresses. Cancelling it may lose that change.
    pub(super) async fn changed(&mut self) -> Vec<String> {
        drop(self.found.changed().await);
        let complete = |found: &Found| found.iter().all(|entry| !entry.is_empty());
        drop(timeout(GATHER, self.found.wait_for(complete)).await);
        self.found.borrow_and_update().concat()
    }
}

/// Keeps the `nth` entry of `found` up to date. With `probe` the name stands for one nameserver.
async fn follow(name: String, nth: usize, probe: Option<Arc<Client>>, found: watch::Sender<Found>) {
    let mut resolver = Resolver::new("namesrvAddr");
    let (mut resolved, mut used) = (Vec::new(), Vec::new());
    loop {
        let meanwhile = match resolved.is_empty() {
            true => "so this member is not registered there",
            false => "so its last addresses stay in use",
        };
        let fresh = resolver.resolve(&name, meanwhile).await;
        let mut works = fresh.is_some();
        if let Some(fresh) = fresh {
            resolved = fresh.iter().map(SocketAddr::to_string).collect();
        }
        let mut wanted = resolved.clone();
        if let Some(client) = &probe {
            // The address in use is tried first, as DNS servers rotate their responses.
            wanted.sort_by_key(|address| !used.contains(address));
            let reachable = first_reachable(client, &wanted).await;
            works &= reachable.is_some();
            wanted.rotate_left(reachable.unwrap_or(0));
            wanted.truncate(1);
        }
        wanted.sort();
        if wanted != used {
            used = wanted;
            tracing::info!("namesrvAddr: {name} resolves to {}", used.join(";"));
            found.send_modify(|found| found[nth].clone_from(&used));
        }
        sleep(if works { REFRESH_PAUSE } else { RETRY_PAUSE }).await;
    }
}

async fn first_reachable(client: &Client, addresses: &[String]) -> Option<usize> {
    for (nth, address) in addresses.iter().enumerate() {
        if client.connection(address).await.is_ok() {
            return Some(nth);
        }
    }
    None
}
