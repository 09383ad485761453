//! Connections to the other members.

use std::collections::{BTreeMap, HashMap};
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, RwLock};
use raftmq_tls::MemberTls;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};

use super::client::RETRY_MS;
use super::socket::{connect, peer_addr};
use super::{
    CONNECTION_WINDOW_BYTES, Connection, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MESSAGE_BYTES_MAX,
    STREAM_WINDOW_BYTES,
};
use crate::options::Peer;
use crate::pb::raft_client::RaftClient;
use crate::regions::Layout;

/// The HTTP/2 stream window of [`Lane::Forward`]. It is part of the protocol: it arrives in a
/// connection's first frame, and tells the other member to serve the connection outside its Raft
/// runtime. Unlike a new preface, it needs no fallback for older members.
pub(super) const FORWARD_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
const _: () = assert!(FORWARD_WINDOW_BYTES != STREAM_WINDOW_BYTES);

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Append,
    Heartbeat,
    /// Votes and transfers of leadership.
    Control,
    Forward,
    /// What takes long: repair and seeding.
    Bulk,
    /// Surveys that must work while the Raft thread is blocked or another lane is stuck.
    Health,
}

/// Where a member is and whether it votes, as the latest membership known here has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerAddress {
    pub(crate) address: String,
    pub(crate) voter: bool,
}

/// The members of the group, and all connections of this member to the others, made when first used
/// and kept.
pub(crate) struct Links {
    own: u64,
    /// Addresses from the configuration, tried when the membership's address does not answer: a
    /// group that moved could otherwise never elect the leader that would record the move.
    configured: HashMap<u64, String>,
    /// The members of the current membership; the configured ones as long as there is none.
    members: RwLock<BTreeMap<u64, PeerAddress>>,
    /// The regions of that membership.
    pub(crate) layout: watch::Sender<Arc<Layout>>,
    /// Held while a standby member is seeded, so that the others keep their stores meanwhile.
    pub(crate) standby_seeding: tokio::sync::Mutex<()>,
    links: Mutex<HashMap<(u64, Lane), Arc<Link>>>,
    tls: MemberTls,
}

impl Links {
    pub(crate) fn new(own: u64, peers: &[Peer], tls: MemberTls) -> Self {
        let configured = HashMap::from_iter(peers.iter().map(|peer| (peer.id, peer.address())));
        let place = |(id, address): (&u64, &String)| {
            let (address, voter) = (address.clone(), true);
            (*id, PeerAddress { address, voter })
        };
        Links {
            own,
            members: RwLock::new(configured.iter().map(place).collect()),
            configured,
            layout: watch::Sender::default(),
            standby_seeding: tokio::sync::Mutex::default(),
            links: Mutex::default(),
            tls,
        }
    }

    /// Takes over the members of a newer membership. All connections to those that have moved turn to
    /// the new address.
    pub(crate) fn set_members(&self, members: BTreeMap<u64, PeerAddress>) {
        *self.members.write() = members;
        for ((member, _), link) in self.links.lock().iter() {
            link.turn_to(self.addresses(*member));
        }
    }

    /// Takes over the address of one member.
    pub(crate) fn learn(&self, member: u64, address: &str) {
        {
            let mut members = self.members.write();
            let place = members.entry(member).or_insert_with(|| PeerAddress {
                address: String::new(),
                voter: false,
            });
            if place.address == address {
                return;
            }
            address.clone_into(&mut place.address);
        }
        for ((linked, _), link) in self.links.lock().iter() {
            if *linked == member {
                link.turn_to(self.addresses(member));
            }
        }
    }

    /// The other members of the group.
    pub(crate) fn others(&self) -> Vec<u64> {
        let members = self.members.read();
        members
            .keys()
            .copied()
            .filter(|id| *id != self.own)
            .collect()
    }

    /// The same without standby members, for decisions that must not wait for another region.
    pub(crate) fn others_active(&self) -> Vec<u64> {
        let (layout, mut others) = (self.layout(), self.others());
        others.retain(|id| !layout.is_standby(*id));
        others
    }

    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.layout.borrow().clone()
    }

    /// Whether a member is in another region than this one.
    pub(crate) fn is_distant(&self, member: u64) -> bool {
        self.layout.borrow().are_apart(self.own, member)
    }

    /// The other members and their addresses.
    pub(crate) fn peers(&self) -> Vec<(u64, String)> {
        let members = self.members.read();
        let others = members.iter().filter(|(id, _)| **id != self.own);
        others
            .map(|(id, place)| (*id, place.address.clone()))
            .collect()
    }

    /// The members that vote.
    pub(crate) fn voters(&self) -> Vec<u64> {
        let members = self.members.read();
        let voters = members.iter().filter(|(_, place)| place.voter);
        voters.map(|(id, _)| *id).collect()
    }

    /// Where a member may be, the likeliest place first.
    fn addresses(&self, member: u64) -> Vec<String> {
        let known = self
            .members
            .read()
            .get(&member)
            .map(|place| place.address.clone());
        let configured = self.configured.get(&member).cloned();
        let other = configured.filter(|address| Some(address) != known.as_ref());
        known.into_iter().chain(other).collect()
    }

    /// The connection to a member.
    ///
    /// A connection is driven by the runtime in whose context it is first asked for.
    pub(crate) fn link(&self, member: u64, lane: Lane) -> Arc<Link> {
        let mut links = self.links.lock();
        let link = links.entry((member, lane));
        // The addresses are read under the lock: otherwise the link could miss a newer membership.
        let link = link.or_insert_with(|| {
            Arc::new(Link::new(
                member,
                self.addresses(member),
                lane,
                self.tls.clone(),
            ))
        });
        link.clone()
    }

    /// A new connection to a member that need not belong to the group, at this address only.
    pub(crate) fn link_at(&self, member: u64, address: &str) -> Link {
        let addresses = vec![address.to_owned()];
        Link::new(member, addresses, Lane::Control, self.tls.clone())
    }
}

/// One connection to one member. It connects, and reconnects after a failure, by itself; each
/// attempt resolves the host name anew.
pub(crate) struct Link {
    member: u64,
    lane: Lane,
    /// The broker's runtime, if it drives this link. A membership change reopens the link from a
    /// Raft task.
    runtime: Option<Handle>,
    addresses: RwLock<Vec<String>>,
    current: AtomicUsize,
    channel: RwLock<Option<Channel>>,
    /// Consecutive failures and the time of the last one.
    failures: Mutex<Option<(usize, Instant)>>,
    /// The last heartbeat failed.
    down: AtomicBool,
    /// Fails the stream of entries, if one waits for a response.
    pub(crate) interrupt: Notify,
    tls: MemberTls,
}

impl Link {
    fn new(member: u64, addresses: Vec<String>, lane: Lane, tls: MemberTls) -> Self {
        let link = Link {
            member,
            lane,
            runtime: matches!(lane, Lane::Forward | Lane::Health).then(Handle::current),
            addresses: RwLock::new(addresses),
            current: AtomicUsize::new(0),
            channel: RwLock::new(None),
            failures: Mutex::new(None),
            down: AtomicBool::new(false),
            interrupt: Notify::new(),
            tls,
        };
        link.open();
        link
    }

    pub(crate) fn member(&self) -> u64 {
        self.member
    }

    /// The address that this connection uses, for logs and errors.
    pub(crate) fn address(&self) -> String {
        let current = self.current.load(Ordering::Relaxed);
        let addresses = self.addresses.read();
        let address = addresses.get(current).cloned();
        address.unwrap_or_else(|| "no known address".to_owned())
    }

    /// Connects to the member's new addresses, if they have changed.
    fn turn_to(&self, addresses: Vec<String>) {
        {
            let mut known = self.addresses.write();
            if *known == addresses {
                return;
            }
            *known = addresses;
        }
        self.current.store(0, Ordering::Relaxed);
        *self.failures.lock() = None;
        self.open();
    }

    fn open(&self) {
        if self.addresses.read().is_empty() {
            // The member has left the group.
            *self.channel.write() = None;
            return;
        }
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        let window = match self.lane {
            Lane::Forward => FORWARD_WINDOW_BYTES,
            _ => STREAM_WINDOW_BYTES,
        };
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address()));
        let tls = self.tls.clone();
        let channel = match endpoint {
            Ok(endpoint) => Some(
                endpoint
                    .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                    .keep_alive_timeout(KEEPALIVE_TIMEOUT)
                    .keep_alive_while_idle(true)
                    // This member cancels the remaining requests of a round once it has enough
                    // answers, so no number of cancelled requests is an error.
                    .http2_max_local_error_reset_streams(None)
                    .initial_stream_window_size(window)
                    .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                    .connect_with_connector_lazy(tower::service_fn(move |address| {
                        let tls = tls.clone();
                        async move { dial(address, &tls).await.map(TokioIo::new) }
                    })),
            ),
            Err(error) => {
                tracing::warn!(member = self.member, address = self.address(), %error,
                    "invalid member address");
                None
            }
        };
        *self.channel.write() = channel;
    }

    /// A client over this connection.
    pub(crate) fn client(&self) -> Result<RaftClient<Channel>, Status> {
        let channel = self.channel.read().clone().ok_or_else(|| {
            Status::unavailable(format!("member {} has {}", self.member, self.address()))
        })?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// A connection without gRPC.
    pub(crate) async fn connect(&self) -> io::Result<Connection> {
        dial(self.uri()?, &self.tls).await
    }

    /// Opens and closes a TCP connection, without a handshake.
    pub(crate) async fn probe(&self) -> io::Result<()> {
        connect(self.uri()?).await.map(drop)
    }

    fn uri(&self) -> io::Result<Uri> {
        self.address().parse().map_err(io::Error::other)
    }

    /// After failures, waits until the next attempt is due. A refused connection fails within
    /// microseconds, and openraft would try again as fast.
    pub(crate) async fn due(&self) {
        let due = self.failures.lock().map(|(count, last)| {
            let nth = count.saturating_sub(1).min(RETRY_MS.len() - 1);
            last + Duration::from_millis(RETRY_MS[nth])
        });
        if let Some(due) = due {
            tokio::time::sleep_until(due).await;
        }
    }

    /// To be called when a request was answered.
    pub(crate) fn answered(&self) {
        *self.failures.lock() = None;
    }

    /// Notes whether the last heartbeat was answered; true when that has changed.
    pub(crate) fn note(&self, up: bool) -> bool {
        self.down.swap(!up, Ordering::Relaxed) == up
    }

    /// To be called when a request to `address` has failed: connects to the member's other address, if there is one. Stays
    /// if the member did answer, or if another failure has left that address already.
    pub(crate) fn failed(&self, address: &str, status: &Status) {
        let mut failures = self.failures.lock();
        let count = failures.map_or(0, |(count, _)| count);
        *failures = Some((count.saturating_add(1), Instant::now()));
        let places = self.addresses.read().len();
        if places > 1 && !is_answer(status) && self.address() == address {
            let current = self.current.load(Ordering::Relaxed);
            self.current
                .store((current + 1) % places, Ordering::Relaxed);
            self.open();
        }
    }
}

async fn dial(address: Uri, tls: &MemberTls) -> io::Result<Connection> {
    let socket = connect(address).await?;
    let peer = peer_addr(&socket)?;
    tls.connect(socket, peer).await
}

/// Whether the member itself sent this failure: one that is met on this side has a source. A refusal does not count, as
/// another member may be at the address now.
fn is_answer(status: &Status) -> bool {
    let code = status.code();
    status.source().is_none()
        && matches!(
            code,
            Code::ResourceExhausted | Code::DeadlineExceeded | Code::Internal
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Several requests may fail over the same address, some of them when the link has left it.
    #[tokio::test]
    async fn late_failures_and_answers_do_not_turn_a_link_away() {
        let link = Link::new(
            1,
            vec!["a:1".to_owned(), "b:1".to_owned()],
            Lane::Control,
            MemberTls::default(),
        );
        let gone = Status::unavailable("gone");
        link.failed("a:1", &gone);
        link.failed("a:1", &gone);
        assert_eq!(link.address(), "b:1");
        link.failed("b:1", &Status::resource_exhausted("busy"));
        assert_eq!(link.address(), "b:1");
        link.failed("b:1", &gone);
        assert_eq!(link.address(), "a:1");
    }
}
