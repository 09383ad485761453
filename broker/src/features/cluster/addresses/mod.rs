//! The addresses that this member advertises in routes and records, for clients and tools.

pub(crate) mod dns;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use raftmq_proto::message::record::RecordRef;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::sleep;

use crate::config::advertised::{Advertised, HOST};
use crate::config::running::Live;
use crate::config::{NodeConfig, ResolvedHost};
use dns::Resolver;

/// Whether clients reach this member over the leader endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// There is no endpoint.
    None,
    /// This member does not listen at the endpoint, or not yet.
    Closed,
    /// The leader of this term listens there.
    Open(u64),
    /// The leader of this term cannot listen there for now.
    Denied(u64),
}

pub(crate) struct Addresses {
    settings: Live<Advertised>,
    /// The settings as the routes are to have them.
    route: watch::Sender<Advertised>,
    /// The settings with the host resolved, as a record cannot hold a host name.
    own: ArcSwap<SocketAddr>,
    resolved: ResolvedHost,
    /// Keeps the look-up of one host from being published with the settings of another.
    changing: Mutex<()>,
    /// The leader endpoint, if it is an IP address.
    endpoint: Option<SocketAddr>,
    access: watch::Receiver<Access>,
    /// Whether a tool has requested this member's counters at the endpoint's port.
    counted_at_endpoint: AtomicBool,
}

/// A change of the advertised address whose host resolves. It excludes other changes.
pub(crate) struct AddressChange<'a> {
    addresses: &'a Addresses,
    ip: IpAddr,
    _exclusive: MutexGuard<'a, ()>,
}

impl AddressChange<'_> {
    /// Puts the change in force, after the settings have been changed.
    pub(crate) fn commit(self) {
        self.addresses.publish(self.ip);
    }
}

impl Addresses {
    /// Waits until `brokerIP1` resolves. A member must not join its group earlier: with a mistyped
    /// name it could become a leader that no client reaches.
    pub(crate) async fn resolve(node: &NodeConfig, access: watch::Receiver<Access>) -> Addresses {
        let advertised = node.advertised.get().clone();
        let mut resolver = Resolver::new(HOST);
        let mut known = *node.resolved_host.lock();
        let ip = loop {
            if let Some(ip) = known {
                break ip;
            }
            let (address, meanwhile) =
                (advertised.address(), "so this member waits before starting");
            known = resolver
                .resolve(&address, meanwhile)
                .await
                .and_then(|found| choose(&found, None));
            if known.is_none() {
                sleep(dns::RETRY_PAUSE).await;
            }
        };
        *node.resolved_host.lock() = Some(ip);
        let endpoint = node.endpoint.as_ref().and_then(|endpoint| {
            let ip = endpoint.host.parse().ok()?;
            Some(SocketAddr::new(ip, endpoint.port))
        });
        Addresses {
            settings: node.advertised.clone(),
            own: ArcSwap::from_pointee(SocketAddr::new(ip, advertised.port)),
            route: watch::Sender::new(advertised),
            resolved: Arc::clone(&node.resolved_host),
            changing: Mutex::default(),
            endpoint,
            access,
            counted_at_endpoint: AtomicBool::new(false),
        }
    }

    /// Resolves `brokerIP1` periodically: the first response may have been a former address.
    pub(crate) async fn follow_dns(self: Arc<Self>) {
        let mut resolver = Resolver::new(HOST);
        loop {
            sleep(dns::REFRESH_PAUSE).await;
            let asked = self.settings.get().clone();
            let meanwhile = "so message IDs keep its last address";
            let found = resolver.resolve(&asked.address(), meanwhile).await;
            let _exclusive = self.changing.lock().await;
            if let Some(ip) = found.and_then(|found| choose(&found, Some(self.own().ip())))
                && *self.settings.get() == asked
            {
                self.publish(ip);
            }
        }
    }

    /// Begins a change of the port, and of the host if one is given.
    ///
    /// # Errors
    /// The host does not resolve. The next start would wait for it.
    pub(crate) async fn prepare(&self, host: Option<&str>) -> Result<AddressChange<'_>, String> {
        let exclusive = self.changing.lock().await;
        let mut ip = self.own().ip();
        if let Some(host) = host {
            let address = format!("{}:0", host.trim_matches(['[', ']']));
            let found = dns::look_up(&address).await.map_err(|error| {
                format!(
                    "configuration key {HOST} = '{host}' does not resolve on this member: {error}"
                )
            })?;
            ip = choose(&found, Some(ip)).unwrap_or(ip);
        }
        Ok(AddressChange {
            addresses: self,
            ip,
            _exclusive: exclusive,
        })
    }

    fn publish(&self, ip: IpAddr) {
        let advertised = self.settings.get().clone();
        let store_host = SocketAddr::new(ip, advertised.port);
        *self.resolved.lock() = Some(ip);
        let has_moved = *self.own.swap(Arc::new(store_host)) != store_host;
        let is_new = *self.route.borrow() != advertised;
        if has_moved || is_new {
            let address = advertised.address();
            tracing::info!(address, %store_host, "advertised address changed");
        }
        if is_new {
            self.route.send_replace(advertised);
        }
    }

    /// The address for the routes, and its changes.
    pub(crate) fn route(&self) -> watch::Receiver<Advertised> {
        self.route.subscribe()
    }

    /// This member's own address.
    pub(crate) fn own(&self) -> SocketAddr {
        **self.own.load()
    }

    /// The store host of new messages: the leader endpoint if it is an IP address, else `own`.
    /// Tools take a message whose store host is not broker 0 for an unconsumed one.
    pub(crate) fn leader(&self) -> SocketAddr {
        self.endpoint.unwrap_or_else(|| self.own())
    }

    /// Whether this member is in the route twice: at the endpoint, and as a follower at `own`.
    pub(crate) fn serves_endpoint(&self) -> bool {
        matches!(*self.access.borrow(), Access::Open(_))
    }

    /// Whether a request for counters is the second one of a tool that visits the whole route.
    /// Behind a load balancer nothing arrives at the endpoint's port, so it never is.
    pub(crate) fn is_counted_already(&self, via_endpoint: bool) -> bool {
        let was_counted = self
            .counted_at_endpoint
            .fetch_or(via_endpoint, Ordering::Relaxed);
        was_counted && !via_endpoint && self.serves_endpoint()
    }

    /// An address at which this member responds now.
    pub(crate) fn reachable(&self) -> SocketAddr {
        if self.serves_endpoint() {
            self.leader()
        } else {
            self.own()
        }
    }
}

/// One of a name's addresses. Old clients cannot read an IPv6 store host, so IPv4 is preferred.
/// Next comes the `current` one, as DNS servers rotate their responses.
fn choose(found: &[SocketAddr], current: Option<IpAddr>) -> Option<IpAddr> {
    let ips = found.iter().map(SocketAddr::ip);
    ips.min_by_key(|ip| (ip.is_ipv6(), Some(*ip) != current))
}

/// The record with another store host. It is copied only if the host differs.
pub(crate) fn with_store_host(record: Bytes, host: SocketAddr) -> Bytes {
    let parsed = RecordRef::parse(&record).ok();
    let other = parsed.filter(|parsed| parsed.store_host() != host);
    let changed = other.and_then(|parsed| parsed.stored_by(host));
    changed.map_or(record, BytesMut::freeze)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_host_is_ipv4_and_survives_rotation() {
        let found = ["[fd00::1]:1", "10.0.0.1:1", "10.0.0.2:1"].map(|text| text.parse().unwrap());
        let [six, first, second] = found.map(|address: SocketAddr| Some(address.ip()));
        assert_eq!(choose(&found, None), first);
        assert_eq!(choose(&found, six), first);
        assert_eq!(choose(&found, second), second);
        assert_eq!(choose(&found[..1], second), six);
    }
}
