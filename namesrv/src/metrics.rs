//! The nameserver's metrics over HTTP (`metricsPromExporterPort`).

use std::collections::BTreeMap;
use std::io;
use std::net::ToSocketAddrs;
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::body::MASTER_ID;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Connection, Handler, Responder};
use raftmq_server::{Check, CheckError, Exporter, Page, Scope, Source};

use crate::config::Settings;
use crate::processor::Processor;
use crate::server::preferred;

/// Counts requests on their way to the processor.
pub(crate) struct RequestMetrics {
    processor: Arc<Processor>,
    /// Number of requests by the name of their code. Unknown codes share a name, so that clients cannot make the map grow.
    requests: Mutex<BTreeMap<&'static str, u64>>,
}

impl RequestMetrics {
    pub(crate) fn new(processor: Arc<Processor>) -> RequestMetrics {
        RequestMetrics {
            processor,
            requests: Mutex::default(),
        }
    }

    fn write_security(&self, page: &mut Page) {
        let security = &self.processor.security;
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

impl Handler for RequestMetrics {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let name = request::name(request.code).unwrap_or("OTHER");
        *self.requests.lock().entry(name).or_default() += 1;
        self.processor.handle(request, responder);
    }

    fn opened(&self, connection: &Connection) {
        self.processor.opened(connection);
    }

    fn closed(&self, connection: &Connection) {
        self.processor.closed(connection);
    }
}

impl Source for RequestMetrics {
    fn write(&self, page: &mut Page) {
        let help = "Always 1; the labels say which version this is.";
        let version = env!("CARGO_PKG_VERSION");
        page.gauge("raftmq_build_info", help, &[("version", version)], 1_u32);
        let help = "Connections of brokers, clients and tools.";
        let connections = self.processor.connection_count();
        page.gauge("raftmq_namesrv_connections", help, &[], connections);
        // Read first, so that a group that registers for the first time is not counted as absent.
        let mut absent = self.processor.known_groups.all();
        let (groups, topics) = self
            .processor
            .read_routes(|table| (table.cluster_info().broker_addr_table, table.topic_list()));
        absent.retain(|name, _| !groups.contains_key(name));
        let addresses = groups.values().map(|group| &group.broker_addrs);
        let led = addresses.clone().filter(|ids| ids.contains_key(&MASTER_ID));
        for (name, help, value) in [
            (
                "raftmq_namesrv_broker_groups",
                "Broker groups that are registered.",
                groups.len(),
            ),
            (
                "raftmq_namesrv_broker_groups_without_leader",
                "Broker groups without a registered leader, absent ones included.",
                groups.len() - led.count() + absent.len(),
            ),
            (
                "raftmq_namesrv_broker_groups_absent",
                "Broker groups that are remembered, and of which no member is registered.",
                absent.len(),
            ),
            (
                "raftmq_namesrv_brokers",
                "Brokers that are registered, each member of a group counted.",
                addresses.map(BTreeMap::len).sum(),
            ),
            (
                "raftmq_namesrv_brokers_with_alternate",
                "Registered brokers that have an alternate address.",
                self.processor.read_routes(|table| table.alternate_count()),
            ),
            (
                "raftmq_namesrv_topics",
                "Topics that have a route.",
                topics.topic_list.len(),
            ),
        ] {
            page.gauge(name, help, &[], value);
        }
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
    figures: &Arc<RequestMetrics>,
) -> io::Result<Option<Exporter>> {
    let (host, port) = (&settings.metrics_host, settings.metrics_port);
    if port == 0 {
        return Ok(None);
    }
    let start = || {
        let port = u16::try_from(port).map_err(io::Error::other)?;
        let address = preferred((host.as_str(), port).to_socket_addrs()?);
        let address = address.ok_or_else(|| io::Error::other("the name has no address"))?;
        Exporter::start(address, Arc::clone(figures) as _)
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
