//! Tells a member's processors of everything that is applied.

use std::sync::{Arc, OnceLock};

use raftmq_store::{ApplyObserver, Arrival, State};
use tokio::sync::Notify;

use crate::dispatch::Dispatch;
use crate::features::cluster::lifecycle::Lifecycle;
use crate::features::cluster::stats::Stats;
use crate::features::messaging::lite::Lites;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::pop::Pops;
use crate::features::messaging::pull::Waker;

/// Counts messages and, once the member is complete, wakes the requests that wait for them.
#[derive(Default)]
pub(super) struct Observer {
    pub(super) stats: Arc<Stats>,
    pub(super) topics_changed: Arc<Notify>,
    processors: OnceLock<Observing>,
}

struct Observing {
    pulls: Waker,
    pops: Arc<Pops>,
    lites: Arc<Lites>,
    lifecycle: Arc<Lifecycle>,
    offsets: Arc<Offsets>,
}

impl Observer {
    pub(super) fn attach(state: &State) -> Arc<Observer> {
        let observer = Arc::new(Observer::default());
        state.set_observer(Arc::clone(&observer) as _);
        observer
    }

    /// Replaces the observer of a member that stops. Its processors hold the group, and with it
    /// the store's lock.
    pub(super) fn detach(state: &State) {
        Observer::attach(state);
    }

    pub(super) fn connect(&self, dispatch: &Dispatch) {
        let pulls = Waker {
            pulls: Arc::clone(&dispatch.pulls),
            topics_changed: Arc::clone(&self.topics_changed),
        };
        drop(self.processors.set(Observing {
            pulls,
            pops: Arc::clone(&dispatch.pops),
            lites: Arc::clone(&dispatch.lites),
            lifecycle: Arc::clone(&dispatch.cx.lifecycle),
            offsets: Arc::clone(&dispatch.sends.offsets),
        }));
        dispatch.cx.lifecycle.refresh();
    }
}

impl ApplyObserver for Observer {
    fn arrived(&self, arrivals: &[Arrival]) {
        self.stats.stored(arrivals);
        if let Some(all) = self.processors.get() {
            all.pulls.arrived(arrivals);
            all.pops.arrived(arrivals);
            all.lites.arrived(arrivals);
        }
    }

    fn topics_changed(&self) {
        if let Some(all) = self.processors.get() {
            all.lifecycle.refresh();
            // The cut of an adoption is a fork within a term, and each stage rewrites a topic.
            all.offsets.note_fork();
            all.pulls.topics_changed();
            all.lites.topics_changed();
        }
    }

    fn quotas_changed(&self) {
        if let Some(all) = self.processors.get() {
            all.pulls.quotas_changed();
        }
    }
}
