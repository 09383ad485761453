//! The addresses that this member puts into records. Tools and some clients connect to them.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use raftmq_proto::message::record::RecordRef;
use tokio::sync::watch;

use crate::config::NodeConfig;
use crate::endpoint::Access;

pub(crate) struct Addresses {
    /// This member's own address.
    pub(crate) own: SocketAddr,
    /// The store host of new messages: the leader endpoint if it is an IP address (a record cannot
    /// hold a host name), else `own`. Tools take a message whose store host is not broker 0 for one
    /// that has not been consumed.
    pub(crate) leader: SocketAddr,
    access: watch::Receiver<Access>,
}

impl Addresses {
    pub(crate) fn new(node: &NodeConfig, access: watch::Receiver<Access>) -> Addresses {
        let own = node.listen.store_host;
        let endpoint = node.endpoint.as_ref().and_then(|endpoint| {
            let ip = endpoint.host.parse().ok()?;
            Some(SocketAddr::new(ip, endpoint.port))
        });
        Addresses {
            own,
            leader: endpoint.unwrap_or(own),
            access,
        }
    }

    /// Whether this member is in the route twice: at the endpoint, and as a follower at `own`.
    pub(crate) fn serves_endpoint(&self) -> bool {
        matches!(*self.access.borrow(), Access::Open(_))
    }

    /// An address at which this member responds now.
    pub(crate) fn reachable(&self) -> SocketAddr {
        if self.serves_endpoint() {
            self.leader
        } else {
            self.own
        }
    }
}

/// The record with another store host. It is copied only if the host differs.
pub(crate) fn with_store_host(record: Bytes, host: SocketAddr) -> Bytes {
    let parsed = RecordRef::parse(&record).ok();
    let other = parsed.filter(|parsed| parsed.store_host() != host);
    let changed = other.and_then(|parsed| parsed.stored_by(host));
    changed.map_or(record, BytesMut::freeze)
}
