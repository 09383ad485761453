//! Topic links: the leader copies topics of another cluster. Drives [`raftmq_link`].
//!
//! ```text
//! rows ─▶ a task for each link: routes ─▶ a task for each queue: pull ─▶ step: copies + cursor
//! ```
//!
//! Invariant: a cursor's row has one writer. That is its queue's task, or a change of the link,
//! which first waits for the outcome of all steps in flight and then restarts the link.

mod changes;
mod destination;
mod discovery;
mod identity;
mod link;
mod own_cluster;
mod queue;
mod report;
mod rows;
mod source;
mod status;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_remoting::log_limited;
use tokio::sync::{RwLock, Semaphore};

use crate::base::request::Refusal;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::messaging::lite::Lites;
use link::Running;

/// How often the leader starts links whose rows it could not read before.
const START_PERIOD: Duration = Duration::from_secs(1);
/// Bytes of all links' steps in flight. More would fill the proposer's queue, and delay the timers
/// and acks that take turns with them.
const IN_FLIGHT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// See the module's description.
pub(crate) struct Links {
    pub(crate) cx: Arc<Context>,
    pub(crate) lites: Arc<Lites>,
    pub(crate) term: Mutex<Weak<Term>>,
}

/// The links of one leadership. Dropping it stops them.
pub(crate) struct Term {
    leadership: Leadership,
    /// See [`own_cluster`].
    token: String,
    /// Read while a link's step is in flight, written during an operator's change.
    gate: Arc<RwLock<()>>,
    in_flight: Arc<Semaphore>,
    running: Mutex<BTreeMap<String, Running>>,
}

impl Links {
    fn term(&self) -> Result<Arc<Term>, Refusal> {
        let term = self.term.lock().upgrade();
        term.ok_or_else(|| Refusal::not_leader("the leader has not started its links yet"))
    }

    /// Starts the stored links that are not running. The caller holds the gate for writing.
    async fn start_missing(self: &Arc<Self>, term: &Term) -> Result<(), Refusal> {
        for mut stored in rows::links(&self.cx.group).await? {
            let name = stored.config.name.clone();
            if !term.running.lock().contains_key(&name) {
                self.claim(term, &mut stored).await?;
                let cursors = rows::cursors(&self.cx.group, &name).await?;
                let running = Running::start(self, term, stored, cursors)?;
                term.running.lock().insert(name, running);
            }
        }
        Ok(())
    }

    /// Returns once all stored links are running.
    async fn start_all(self: &Arc<Self>, term: &Term) {
        loop {
            let gate = term.gate.write().await;
            let Err(refusal) = self.start_missing(term).await else {
                return;
            };
            drop(gate);
            log_limited!(
                error,
                cause = refusal.remark,
                "cannot start the topic links"
            );
            tokio::time::sleep(START_PERIOD).await;
        }
    }
}

impl LeaderService for Links {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let term = Arc::new(Term {
                leadership,
                token: raftmq_proto::random::random().to_string(),
                gate: Arc::default(),
                in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX)),
                running: Mutex::default(),
            });
            *self.term.lock() = Arc::downgrade(&term);
            self.start_all(&term).await;
            std::future::pending().await
        })
    }
}
