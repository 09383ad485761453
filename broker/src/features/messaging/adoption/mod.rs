//! Adopts a running RocketMQ broker. Drives [`raftmq_link::adoption`].
//!
//! ```text
//! clients ─▶ gate ─▶ relay ─▶ source ─▶ a round: metadata, bounds, messages, offsets ─▶ log
//!             └──── after the cut ────────────────────────────────────────────────────▶ log
//! ```
//!
//! Invariant: whoever holds the [`Copier`] is the only writer of the adoption's rows. That is the
//! leader's loop for one round, or an attempt at one change that an operator has requested.

mod attempt;
mod copier;
mod mirror;
mod relay;
mod source;
mod stages;
mod watch;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_link::adoption::{Issue, Row, Stage, Status, TOPIC_FIELD};
use raftmq_proto::command::Op;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_raft::Step;
use raftmq_remoting::{Client, log_limited};
use tokio::time::sleep;

use crate::base::request::{Outcome, Refusal};
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::broker_name::{history, log_id};
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::metadata_writer::{Change, put_topic};
use crate::features::cluster::{lifecycle, overlaps};
use crate::features::messaging::send::SendProcessor;
use crate::features::messaging::transactions::Transactions;
use attempt::Attempts;
use copier::Copier;
use relay::Gate;
use watch::Seal;

/// The pause after a failure, and between two looks at a state that nothing signals.
const PAUSE: Duration = Duration::from_millis(50);

/// See the module's description.
pub(crate) struct Adoption {
    pub(crate) cx: Arc<Context>,
    sends: Arc<SendProcessor>,
    transactions: Arc<Transactions>,
    /// For relayed requests with small responses.
    requests: Client,
    term: Mutex<Weak<Term>>,
}

/// The adoption in one leadership.
struct Term {
    adoption: Arc<Adoption>,
    leadership: Leadership,
    copier: tokio::sync::Mutex<Copier>,
    attempts: Attempts,
    gate: Gate,
    /// Connections of their own, so that large responses do not delay the sends.
    copies: Client,
    polls: Client,
    master: tokio::sync::watch::Sender<Option<String>>,
    /// The brokers of the source that do not respond, or accept sends after the cut. `None` until
    /// they were asked in the current stage.
    unsettled: Mutex<Option<Vec<Issue>>>,
    seal: Mutex<Seal>,
    /// The outcome of the last round, without the row.
    last: Mutex<Status>,
}

impl Adoption {
    pub(crate) fn new(
        cx: Arc<Context>,
        sends: Arc<SendProcessor>,
        transactions: Arc<Transactions>,
    ) -> Adoption {
        Adoption {
            sends,
            transactions,
            requests: Client::new(cx.config.client_options()),
            term: Mutex::default(),
            cx,
        }
    }

    fn row(&self) -> Row {
        lifecycle::adoption_row(self.cx.state()).unwrap_or_default()
    }

    fn history(&self, leadership: &Leadership) -> String {
        history(&self.cx.group, leadership).unwrap_or_default()
    }

    fn term(&self) -> Result<Arc<Term>, Refusal> {
        if !self.cx.lifecycle.is_new() && lifecycle::adoption_stage(self.cx.state()).is_none() {
            return Err(Refusal::invalid(
                "this broker group cannot adopt: start it with empty stores and adoptBroker=true",
            ));
        }
        let term = self.term.lock().upgrade();
        term.ok_or_else(|| Refusal::not_leader("the leader has not resumed the adoption yet"))
    }

    pub(crate) fn status(&self) -> Result<Status, Refusal> {
        Ok(self.term()?.status())
    }

    /// Handles `RAFT_ADOPTION_STATUS` (41038).
    pub(crate) async fn report(&self, request: &RemotingCommand) -> Outcome {
        let mut status = self.status()?;
        if let Some(topic) = request.ext_fields.get(TOPIC_FIELD) {
            status.cuts = self.term()?.copier.lock().await.cuts(topic);
        }
        respond(&status)
    }

    /// Handles `RAFT_ADOPT` (41039).
    pub(crate) async fn change(&self, request: &RemotingCommand) -> Outcome {
        let change = serde_json::from_slice(&request.body.to_bytes());
        let change = change.map_err(|it| Refusal::invalid(format!("malformed body: {it}")))?;
        let term = self.term()?;
        let awaited = term.attempts.request(change).await?;
        respond(&Status {
            is_changing: awaited.is_none(),
            awaited: awaited.unwrap_or_default(),
            ..term.status()
        })
    }

    async fn resume(self: &Arc<Self>, leadership: &Leadership) -> Result<Term, Refusal> {
        // A member can serve twice in one term. What it proposed the first time precedes this step.
        leadership.apply(Step::default()).await?;
        let copier = Copier::load(&self.cx.group).await?;
        let Row {
            master, history, ..
        } = self.row();
        let master = master.filter(|_| history == self.history(leadership));
        Ok(Term {
            adoption: Arc::clone(self),
            leadership: leadership.clone(),
            last: Mutex::new(copier.totals()),
            copier: copier.into(),
            attempts: Attempts::default(),
            gate: Gate::default(),
            copies: Client::new(self.cx.config.client_options()),
            polls: Client::new(self.cx.config.client_options()),
            master: tokio::sync::watch::Sender::new(master),
            unsettled: Mutex::default(),
            seal: Mutex::new(match overlaps::are_measured(self.cx.state()) {
                true => Seal::Measured,
                false => Seal::Open,
            }),
        })
    }
}

fn respond(status: &Status) -> Outcome {
    Ok(RemotingCommand::success().with_body(serde_json::json!(status).to_string().into_bytes()))
}

impl Term {
    fn status(&self) -> Status {
        let mut status = self.last.lock().clone();
        status
            .broker_name
            .clone_from(&self.adoption.cx.names.broker);
        status.row = self.adoption.row();
        if status.row.stage == Stage::Draining {
            status
                .issues
                .extend(self.unsettled.lock().iter().flatten().cloned());
        } else if !status.row.stage.copies() {
            (status.lag, status.issues) = (None, Vec::new());
        }
        status
    }

    /// Applies operations as one entry, and waits for the outcome however long it takes.
    async fn apply(&self, ops: impl IntoIterator<Item = Op>) -> Result<(), Refusal> {
        let changes = ops.into_iter().map(Change::Do).collect();
        self.adoption
            .cx
            .metadata
            .apply_in_term(self.leadership.term(), changes)
            .await
    }

    /// Stores the row. It rewrites a topic too, so that all members register again.
    async fn store(&self, row: &Row) -> Result<(), Refusal> {
        let topic = self.adoption.cx.state().topic(name::TRANS_HALF_TOPIC);
        let topic = topic.map(|it| put_topic(&it));
        self.apply(lifecycle::set_adoption(row).into_iter().chain(topic))
            .await
    }

    async fn copy(&self) {
        while self.adoption.cx.lifecycle.adoption().is_some() {
            let mut copier = self.copier.lock().await;
            self.shift_seal(Seal::Closed, Seal::Measuring);
            let pause = match self.adoption.row().stage.copies() {
                true => copier.round(self, None).await,
                false => PAUSE * 2,
            };
            if *self.seal.lock() == Seal::Measuring
                && let Err(it) = self.measure_overlaps(&copier).await
            {
                log_limited!(warn, cause = it.remark, "cannot record the source's seal");
            }
            drop(copier);
            sleep(pause).await;
        }
    }
}

/// Ends the relay with its leadership, although requests may still hold the term.
struct Running(Arc<Term>);

impl Drop for Running {
    fn drop(&mut self) {
        *self.0.adoption.term.lock() = Weak::new();
        self.0.end_relay();
    }
}

impl LeaderService for Adoption {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let lacks_id =
                || self.cx.lifecycle.adoption().is_some() && log_id(&self.cx.group).is_none();
            while self.cx.lifecycle.is_about_to_adopt() || lacks_id() {
                sleep(PAUSE).await;
            }
            while lifecycle::adoption_stage(self.cx.state()).is_some() {
                match self.resume(&leadership).await {
                    Ok(term) => {
                        let running = Running(Arc::new(term));
                        *self.term.lock() = Arc::downgrade(&running.0);
                        let term = &*running.0;
                        let changes = term
                            .attempts
                            .run(|it| async move { term.change(&it).await });
                        // The changes never end, so a finished adoption still reports its status.
                        tokio::join!(term.copy(), term.watch(), term.announce(), changes);
                    }
                    Err(it) => log_limited!(warn, cause = it.remark, "cannot resume the adoption"),
                }
                sleep(PAUSE * 10).await;
            }
        })
    }
}
