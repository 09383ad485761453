//! The nameserver's metrics over HTTP (`metricsPromExporterPort`).

use std::collections::BTreeMap;
use std::io;
use std::net::ToSocketAddrs;
use std::sync::Arc;

use raftmq_proto::body::MASTER_ID;
use raftmq_server::{Check, CheckError, Exporter, Page, Scope, Source};

use crate::config::Settings;
use crate::processor::Processor;
use crate::server::preferred;

impl Processor {
    fn write_security(&self, page: &mut Page) {
        let security = &self.security;
        for (reason, count) in security.rejections() {
            let help =
                "Requests that access control rejected, or in audit mode would have rejected.";
            page.counter(
                "raftmq_namesrv_access_rejected_total",
                help,
                &[("reason", reason)],
                count,
            );
        }
        let plain = security.acceptor.plain_connections();
        page.gauge(
            "raftmq_namesrv_plain_connections",
            "Connections without TLS.",
            &[],
            plain,
        );
        let certificates = security.acceptor.certificates().into_iter();
        if let Some(expiry_ms) = certificates.map(|it| it.not_after_ms).min() {
            let name = "raftmq_namesrv_tls_certificate_expiry_seconds";
            let help = "When the first of the certificates in use expires, as Unix time.";
            page.gauge(name, help, &[], expiry_ms / 1000);
        }
    }
}

impl Source for Processor {
    fn write(&self, page: &mut Page) {
        let help = "Always 1; the labels say which version this is.";
        let version = env!("CARGO_PKG_VERSION");
        page.gauge("raftmq_build_info", help, &[("version", version)], 1_u32);
        let help = "Connections of brokers, clients and tools.";
        let connections = self.connection_count();
        page.gauge("raftmq_namesrv_connections", help, &[], connections);
        // Read first, so that a group that registers for the first time is not counted as absent.
        let mut absent = self.known_groups.all();
        let (groups, topics) =
            self.read_routes(|table| (table.cluster_info().broker_addr_table, table.topic_list()));
        absent.retain(|name, _| !groups.contains_key(name));
        let addresses = groups.values().map(|group| &group.broker_addrs);
        let led = addresses.clone().filter(|ids| ids.contains_key(&MASTER_ID));
        let mut gauge = |name, help: &str, value: usize| page.gauge(name, help, &[], value);
        let help = "Broker groups that are registered.";
        gauge("raftmq_namesrv_broker_groups", help, groups.len());
        let help = "Broker groups without a registered leader, absent ones included.";
        let unled = groups.len() - led.count() + absent.len();
        gauge("raftmq_namesrv_broker_groups_without_leader", help, unled);
        let help = "Broker groups that are remembered, and of which no member is registered.";
        gauge("raftmq_namesrv_broker_groups_absent", help, absent.len());
        let help = "Brokers that are registered, each member of a group counted.";
        let brokers = addresses.map(BTreeMap::len).sum();
        gauge("raftmq_namesrv_brokers", help, brokers);
        let help = "Registered brokers that have an alternate address.";
        let alternates = self.read_routes(|table| table.alternate_count());
        gauge("raftmq_namesrv_brokers_with_alternate", help, alternates);
        let help = "Topics that have a route.";
        gauge("raftmq_namesrv_topics", help, topics.topic_list.len());
        let present = groups.keys().map(|name| (name, 1_u32));
        for (name, value) in present.chain(absent.keys().map(|name| (name, 0))) {
            page.gauge(
                "raftmq_namesrv_broker_group_registered",
                "1 if a member of the broker group is registered, 0 if the group is absent.",
                &[("broker_name", name.as_str())],
                value,
            );
        }
        self.write_security(page);
        for (code, count) in &*self.requests.lock() {
            let help = "Requests that came in, by request code.";
            page.counter(
                "raftmq_namesrv_requests_total",
                help,
                &[("code", code)],
                *count,
            );
        }
    }

    /// Always ready: from its start on a nameserver answers with what brokers have registered so far.
    fn check(&self, check: Check, _scope: Scope<'_>) -> Result<(), CheckError> {
        match check {
            Check::Ready | Check::Available => Ok(()),
            Check::Leads => Err(CheckError::NotFound(
                "nameservers have no leader".to_owned(),
            )),
        }
    }
}

/// Serves the metrics at the address that the settings name.
///
/// # Errors
/// When the address cannot be listened on, unless the port is the default one: another nameserver on this machine may use that.
pub(crate) fn export(
    settings: &Settings,
    processor: &Arc<Processor>,
) -> io::Result<Option<Exporter>> {
    let (host, port) = (&settings.metrics_host, settings.metrics_port);
    if port == 0 {
        return Ok(None);
    }
    let start = || {
        let port = u16::try_from(port).map_err(io::Error::other)?;
        let address = preferred((host.as_str(), port).to_socket_addrs()?);
        let address = address.ok_or_else(|| io::Error::other("the name has no address"))?;
        Exporter::start(address, Arc::clone(processor) as _)
    };
    match start() {
        Ok(exporter) => {
            tracing::info!(
                "metrics are exposed at http://{}/metrics",
                exporter.address()
            );
            Ok(Some(exporter))
        }
        Err(error) if port == Settings::default().metrics_port => {
            tracing::warn!(
                "metrics are not exposed: cannot listen on {host}:{port} ({error}); set metricsPromExporterPort to a free port, or to 0 to disable metrics"
            );
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
