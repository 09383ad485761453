//! The metrics of access control and TLS.

use std::collections::BTreeMap;

use raftmq_proto::body::SecurityStatus;
use raftmq_server::Page;

use crate::dispatch::Dispatch;

pub(super) fn write_security(page: &mut Page, dispatch: &Dispatch) {
    for (reason, count) in dispatch.guard.rejections.counts() {
        let help = "Requests that access control rejected, or in audit mode would have rejected.";
        page.counter(
            "raftmq_access_rejected_total",
            help,
            &[("reason", reason)],
            count,
        );
    }
    let mut status = SecurityStatus::default();
    dispatch.tls.report(&mut status);
    let help = "Client connections without TLS.";
    page.gauge(
        "raftmq_plain_connections",
        help,
        &[],
        status.plain_connections,
    );
    let mut earliest = BTreeMap::new();
    for certificate in &status.certificates {
        let expiry = certificate.not_after_ms / 1000;
        let known = earliest.entry(&certificate.setting).or_insert(expiry);
        *known = expiry.min(*known);
    }
    for (setting, expiry) in earliest {
        let help = "When the first certificate in the file of a setting expires, as Unix time.";
        let name = "raftmq_tls_certificate_expiry_seconds";
        page.gauge(name, help, &[("setting", setting)], expiry);
    }
}
