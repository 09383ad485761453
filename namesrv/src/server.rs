//! The running nameserver: the socket, the scan for silent brokers, start and stop.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use raftmq_remoting::{Handler, Server, ServerOptions};
use raftmq_server::Exporter;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use crate::config::{Config, Settings};
use crate::kv_config::{KvConfig, KvError};
use crate::metrics;
use crate::processor::Processor;
use crate::security::Security;

/// Longest pause before the first scan for silent brokers, however long the interval is.
const FIRST_SCAN: Duration = Duration::from_secs(5);

/// Why the nameserver did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// `bindAddress:listenPort`.
        address: String,
        /// What the system said.
        source: io::Error,
    },
    /// The address for metrics cannot be listened on.
    #[error("cannot listen on {address} (metricsPromExporterPort): {source}")]
    Metrics {
        /// `metricsPromExporterHost:metricsPromExporterPort`.
        address: String,
        /// What the system said.
        source: io::Error,
    },
    /// The key-value configuration cannot be read.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A setting, or the file that it names, cannot be used.
    #[error("configuration key {key}: {why}")]
    Setting {
        /// The key.
        key: &'static str,
        /// What is wrong.
        why: String,
    },
    /// A TLS setting, a certificate or a key cannot be used.
    #[error(transparent)]
    Tls(#[from] raftmq_tls::Error),
}

/// A running nameserver. Dropping it stops it without waiting.
#[derive(Debug)]
pub struct NameServer {
    stop: DropGuard,
    server: Server,
    alternate: Option<Server>,
    /// Serves the metrics until it is dropped.
    _exporter: Option<Exporter>,
}

impl NameServer {
    /// Starts on the current tokio runtime. Clients can connect on return.
    ///
    /// # Errors
    /// When the port is in use or a file cannot be read.
    pub fn start(config: Config) -> Result<Self, StartError> {
        let settings = config.settings().clone();
        if settings.alternate_port != 0 && settings.alternate_port == settings.listen_port {
            return Err(StartError::Setting {
                key: "alternateListenPort",
                why: format!(
                    "{} is listenPort; use another port, or 0",
                    settings.listen_port
                ),
            });
        }
        let security = Arc::new(Security::new(&config)?);
        let kv = KvConfig::open(&settings.kv_config_path)?;
        let processor = Arc::new(Processor::new(config, kv, Arc::clone(&security)));
        let listen = |port| bind(&settings, port, &security, Arc::clone(&processor) as _);
        let server = listen(settings.listen_port)?;
        let alternate = Some(settings.alternate_port).filter(|port| *port != 0);
        let alternate = alternate.map(listen).transpose()?;
        let exporter = metrics::export(&settings, &processor).map_err(|source| {
            let (host, port) = (&settings.metrics_host, settings.metrics_port);
            StartError::Metrics {
                address: format!("{host}:{port}"),
                source,
            }
        })?;
        let stop = CancellationToken::new();
        let saving = Arc::clone(&processor.known_groups).keep_saved();
        tokio::spawn(stop.clone().run_until_cancelled_owned(saving));
        tokio::spawn(stop.clone().run_until_cancelled_owned(scan(processor)));
        tokio::spawn(stop.clone().run_until_cancelled_owned(security.follow()));
        Ok(Self {
            stop: stop.drop_guard(),
            server,
            alternate,
            _exporter: exporter,
        })
    }

    /// The address bound.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Stops: answers what is in flight and closes all connections.
    pub async fn shutdown(self) {
        drop(self.stop);
        self.server.shutdown().await;
        if let Some(alternate) = &self.alternate {
            alternate.shutdown().await;
        }
    }
}

fn bind(
    settings: &Settings,
    listen_port: u64,
    security: &Security,
    handler: Arc<dyn Handler>,
) -> Result<Server, StartError> {
    let bind_address = &settings.bind_address;
    let listen = || {
        let port = u16::try_from(listen_port).map_err(io::Error::other)?;
        let address = preferred((bind_address.as_str(), port).to_socket_addrs()?);
        let address = address.ok_or_else(|| io::Error::other("the name has no address"))?;
        let options = ServerOptions {
            idle: Duration::from_secs(settings.idle_seconds),
            backlog: u32::try_from(settings.backlog).unwrap_or(u32::MAX),
            tls: Some(security.acceptor.clone()),
            proxies: security.proxies.clone(),
            ..ServerOptions::new(address)
        };
        Server::bind(options, handler)
    };
    listen().map_err(|source| StartError::Listen {
        address: format!("{bind_address}:{listen_port}"),
        source,
    })
}

/// The address to listen on, of those that a name has. Like Java it prefers IPv4, over which most clients come; the system may name an IPv6
/// address first.
pub(crate) fn preferred(addresses: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    addresses.min_by_key(SocketAddr::is_ipv6)
}

/// Removes brokers that fell silent, and closes their connections.
async fn scan(processor: Arc<Processor>) {
    let interval = || Duration::from_millis(processor.setting(|it| it.scan_interval_ms));
    tokio::time::sleep(FIRST_SCAN.min(interval())).await;
    loop {
        for expired in processor.expire() {
            let (broker, timeout_ms) = (&expired.broker, expired.timeout_ms);
            warn!(
                address = broker.address,
                cluster = broker.cluster,
                timeout_ms,
                "broker expired: no heartbeat"
            );
        }
        // `updateNamesrvConfig` may have changed the interval meanwhile.
        tokio::time::sleep(interval()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_addresses_of_both_kinds_stands_for_its_ipv4_address() {
        let of = |texts: &[&str]| {
            let addresses = texts.iter().map(|text| text.parse().unwrap());
            preferred(addresses).map(|address| address.to_string())
        };
        let both = ["[::1]:9876", "127.0.0.1:9876"];
        assert_eq!(of(&both).as_deref(), Some("127.0.0.1:9876"));
        assert_eq!(of(&both[..1]).as_deref(), Some("[::1]:9876"));
        assert_eq!(of(&[]), None);
    }
}
