//! The route cache. A call waits for a nameserver only on a topic's first use, or after a pause.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::discovery::no_topic;
use super::{Cluster, Route};
use crate::caller::Caller;
use crate::status::Result;
use crate::v2::Code;

/// An older route is refreshed in the background.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
/// An older route is refreshed before it is used.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(60);
/// How long a call waits for a refresh if it has a route to fall back on.
const REFRESH_WITHIN: Duration = Duration::from_secs(1);
/// How often a missing topic is looked up, however many receives wait for it.
const MISSING_RECHECK: Duration = Duration::from_millis(500);
pub(super) const REFRESHES_MAX: usize = 256;
const TOPICS_MAX: usize = 32_768;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Lookup<'a> {
    Cached,
    /// As `Cached`, and a missing topic is created if the caller may send to it.
    CachedOrCreate(&'a Caller),
    /// Asks a nameserver.
    Fresh,
    FreshOrCreate(&'a Caller),
}

#[derive(Default)]
pub(super) struct Entry {
    /// The route, and when it was refreshed.
    current: Mutex<Option<(Arc<Route>, Instant)>>,
    /// Held during a refresh, so that concurrent calls share it.
    refreshing: Arc<tokio::sync::Mutex<()>>,
}

impl Entry {
    /// The route, unless it is provisional.
    fn existing(&self) -> Option<(Arc<Route>, Instant)> {
        let current = self.current.lock().clone();
        current.filter(|(route, _)| !route.is_provisional)
    }

    fn was_just_missing(&self) -> bool {
        let current = self.current.lock();
        (current.as_ref())
            .is_some_and(|(it, at)| it.is_provisional && at.elapsed() < MISSING_RECHECK)
    }
}

impl Cluster {
    /// The route of a topic that exists.
    pub(crate) async fn route(
        self: &Arc<Self>,
        topic: &str,
        lookup: Lookup<'_>,
    ) -> Result<Arc<Route>> {
        let route = self.route_or_provisional(topic, lookup).await?;
        match route.is_provisional {
            true => Err(no_topic(topic)),
            false => Ok(route),
        }
    }

    /// Waits for a topic that a send would create. `None` if it is still missing at `until`.
    pub(crate) async fn await_route(
        self: &Arc<Self>,
        topic: &str,
        until: Instant,
    ) -> Result<Option<Arc<Route>>> {
        let mut route = self.route_or_provisional(topic, Lookup::Cached).await?;
        while route.is_provisional {
            sleep_until(until.min(Instant::now() + MISSING_RECHECK)).await;
            if Instant::now() >= until {
                return Ok(None);
            }
            if !self.entry(topic).was_just_missing() {
                route = self.route_or_provisional(topic, Lookup::Cached).await?;
            }
        }
        Ok(Some(route))
    }

    /// SDKs do not start without a route, so they get one for a topic that a send would create.
    pub(crate) async fn route_or_provisional(
        self: &Arc<Self>,
        topic: &str,
        lookup: Lookup<'_>,
    ) -> Result<Arc<Route>> {
        let entry = self.entry(topic);
        let current = entry.existing();
        if let (Some((route, at)), Lookup::Cached | Lookup::CachedOrCreate(_)) = (&current, lookup)
        {
            let age = at.elapsed();
            if age > REFRESH_AFTER || !route.has_all_groups() && age > REFRESH_WITHIN {
                self.refresh_in_background(topic, &entry);
            }
            if age < STALE_AFTER {
                return Ok(Arc::clone(route));
            }
        }
        let creator = match lookup {
            Lookup::CachedOrCreate(caller) | Lookup::FreshOrCreate(caller) => Some(caller.clone()),
            Lookup::Cached | Lookup::Fresh => None,
        };
        let refresh = Box::pin(self.refresh_and_wait(topic, entry, creator));
        match current {
            Some((route, _)) => timeout(REFRESH_WITHIN, refresh).await.unwrap_or(Ok(route)),
            None => refresh.await,
        }
    }

    async fn refresh_and_wait(
        self: &Arc<Self>,
        topic: &str,
        entry: Arc<Entry>,
        creator: Option<Caller>,
    ) -> Result<Arc<Route>> {
        let asked = Instant::now();
        let refreshing = Arc::clone(&entry.refreshing).lock_owned().await;
        let current = entry.current.lock().clone();
        if let Some((route, at)) = current
            && at >= asked
            && !(route.is_provisional && creator.is_some())
        {
            return Ok(route);
        }
        let permit = Arc::clone(&self.refreshes).acquire_owned().await;
        let (cluster, topic) = (Arc::clone(self), topic.to_owned());
        // In a task, so that a cancelled call does not leave a topic half created.
        let refresh = tokio::spawn(async move {
            let _held = (refreshing, permit);
            cluster.refresh(&topic, &entry, creator.as_ref()).await
        });
        let refreshed = refresh.await;
        refreshed.map_err(|error| Code::InternalServerError.because(error.to_string()))?
    }

    fn refresh_in_background(self: &Arc<Self>, topic: &str, entry: &Arc<Entry>) {
        if let Ok(refreshing) = Arc::clone(&entry.refreshing).try_lock_owned()
            && let Ok(permit) = Arc::clone(&self.refreshes).try_acquire_owned()
        {
            let (cluster, topic, entry) = (Arc::clone(self), topic.to_owned(), Arc::clone(entry));
            tokio::spawn(async move {
                drop(cluster.refresh(&topic, &entry, None).await);
                drop((refreshing, permit));
            });
        }
    }

    async fn refresh(
        &self,
        topic: &str,
        entry: &Arc<Entry>,
        creator: Option<&Caller>,
    ) -> Result<Arc<Route>> {
        let previous = entry.existing().map(|(route, _)| route);
        let route = self.discover(topic, previous.as_deref(), creator).await;
        let route = route.map(Arc::new);
        *entry.current.lock() = route.clone().ok().map(|route| (route, Instant::now()));
        route
    }

    fn entry(&self, topic: &str) -> Arc<Entry> {
        if let Some(entry) = self.routes.read().get(topic) {
            return Arc::clone(entry);
        }
        let mut routes = self.routes.write();
        if routes.len() >= TOPICS_MAX {
            // Unknown topics go first, then the least recently refreshed.
            let refreshed = |entry: &Entry| entry.existing().map(|(_, at)| at);
            let mut times: Vec<_> = routes.values().map(|entry| refreshed(entry)).collect();
            let cut = *times.select_nth_unstable(TOPICS_MAX / 8).1;
            routes.retain(|_, entry| refreshed(entry) > cut);
        }
        Arc::clone(routes.entry(topic.to_owned()).or_default())
    }
}
