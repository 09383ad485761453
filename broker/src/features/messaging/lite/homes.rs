//! Keeps a remoting producer's lite topic in one broker group.
//!
//! A gRPC front hashes a name to its queue. A remoting producer takes any queue of its route, which
//! would split the lite topic. So the leader computes the same hash, and rejects names of other
//! broker groups with a code after which producers try another one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::body::TopicConfig;
use raftmq_proto::message::consistent_hash;
use raftmq_scaling::layout::Layout;
use tokio::time::sleep;

use super::Lites;
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::spread::TopicPropagation;

/// An older layout is refreshed in the background, and a much older one before it is used. A gRPC
/// front treats its routes alike.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
const STALE_AFTER: Duration = Duration::from_secs(60);
/// Between two lookups while there is no layout.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a send waits for a layout, and how often it looks.
const LAYOUT_WITHIN: Duration = Duration::from_millis(1500);
const LAYOUT_PAUSE: Duration = Duration::from_millis(5);

/// What the nameservers have said about a parent's queues.
#[derive(Default)]
pub(super) struct Homes {
    /// It stays when a lookup fails. If none has succeeded, it is empty and rejects no name.
    layout: Option<Arc<Layout>>,
    /// When the last lookup ended.
    ended: Option<Instant>,
    is_looking: bool,
}

enum Found {
    Layout(Arc<Layout>),
    /// A restarted nameserver still waits for a broker group.
    Unknown,
    Pending,
}

fn check<'a>(
    layout: &Layout,
    own: &str,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    names.try_for_each(|name| match layout.queue(|queues| consistent_hash(name, queues)) {
        Some((home, _)) if home != own => Err(Refusal::busy(format!(
            "lite topic {name} belongs to broker group {home}, not to {own}; nothing was stored, \
             send it to a queue of {home}"
        ))),
        _ => Ok(()),
    })
}

impl Lites {
    fn layout(
        self: &Arc<Self>,
        topic: &Arc<TopicConfig>,
        cluster: &Arc<TopicPropagation>,
    ) -> Found {
        if let Some(resized) = Layout::of(topic) {
            return Found::Layout(Arc::new(resized));
        }
        let Ok(mailbox) = self.mailbox(&topic.topic_name) else {
            return Found::Pending;
        };
        let mut homes = mailbox.homes.lock();
        let age = homes.ended.map_or(Duration::MAX, |it| it.elapsed());
        let age_max = (homes.layout.as_ref()).map_or(RETRY_AFTER, |_| REFRESH_AFTER);
        if age > age_max && !std::mem::replace(&mut homes.is_looking, true) {
            let (mailbox, topic, cluster) =
                (Arc::clone(&mailbox), Arc::clone(topic), Arc::clone(cluster));
            self.cx.runtime.spawn(async move {
                let found = cluster.writable_queues(&topic).await.map(Arc::new);
                let mut homes = mailbox.homes.lock();
                let last = homes.layout.take().filter(|it| !it.queues.is_empty());
                homes.layout = match found {
                    Some(found) if !found.queues.is_empty() => Some(found),
                    found => last.or(found),
                };
                (homes.ended, homes.is_looking) = (Some(Instant::now()), false);
            });
        }
        match age < STALE_AFTER {
            true => homes.layout.clone().map_or(Found::Unknown, Found::Layout),
            false => Found::Pending,
        }
    }

    /// Whether the names are known to belong here. If not, [`await_home`](Self::await_home) tells.
    pub(super) fn is_home<'a>(
        self: &Arc<Self>,
        topic: &Arc<TopicConfig>,
        cluster: &Arc<TopicPropagation>,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<bool, Refusal> {
        let Some(own) = cluster.shares_as() else {
            return Ok(true);
        };
        match self.layout(topic, cluster) {
            Found::Layout(layout) => check(&layout, own, names).map(|()| true),
            Found::Unknown | Found::Pending => Ok(false),
        }
    }

    /// Without a layout, only the lite topics that are here already take messages.
    pub(super) async fn await_home(
        self: &Arc<Self>,
        topic: &Arc<TopicConfig>,
        cluster: &Arc<TopicPropagation>,
        names: &[String],
    ) -> Result<(), Refusal> {
        let (until, mut has_looked) = (Instant::now() + LAYOUT_WITHIN, false);
        while Instant::now() < until {
            match self.layout(topic, cluster) {
                Found::Layout(layout) => {
                    let own = cluster.shares_as().unwrap_or_default();
                    return check(&layout, own, names.iter().map(String::as_str));
                }
                Found::Unknown if !has_looked => {
                    has_looked = true;
                    let (this, topic, names) =
                        (Arc::clone(self), Arc::clone(topic), names.to_vec());
                    let new = spawn_blocking(move || this.unknown(&topic.topic_name, names));
                    if new.await??.is_empty() {
                        return Ok(());
                    }
                }
                Found::Unknown | Found::Pending => sleep(LAYOUT_PAUSE).await,
            }
        }
        self.mailbox(&topic.topic_name)?;
        Err(Refusal::busy(format!(
            "no nameserver knows all broker groups of topic {}, so the group of a new lite topic \
             is unknown; nothing was stored, see mqadmin doctor",
            topic.topic_name
        )))
    }
}
