//! The metrics of access control and TLS.

use std::collections::BTreeMap;

use raftmq_proto::body::SecurityStatus;
use raftmq_server::Page;

use crate::dispatch::Dispatch;

pub(super) fn write_security(page: &mut Page, dispatch: &Dispatch) {
    for (reason, count) in dispatch.guard.rejections.counts() {
        metrics! { page, &[("reason", reason)];
            counter "raftmq_access_rejected_total" = count,
                "Requests that access control rejected, or in audit mode would have rejected.";
        }
    }
    let mut status = SecurityStatus::default();
    dispatch.cx.config.tls.report(&mut status);
    metrics! { page, &[];
        gauge "raftmq_plain_connections" = status.plain_connections,
            "Client connections without TLS.";
    }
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
