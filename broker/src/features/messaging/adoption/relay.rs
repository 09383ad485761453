//! Passes clients' requests to the source's master until the cut.
//!
//! Clients learn a new route at different times. Until the last one has, the source must decide all
//! offsets and locks. The cut then needs only this leader: it closes the gate, and waits for the
//! requests that have passed it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmq_link::adoption::Stage;
use raftmq_proto::body::ConsumerListBody;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::signature::ACCESS_KEY;
use raftmq_remoting::Client;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, watch};
use tokio::time::timeout;

use super::source::{Broker, RESPONSE_WITHIN};
use super::{Adoption, Term};
use crate::base::request::{Outcome, Refusal};
use crate::features::cluster::servers;
use crate::features::messaging::pull::farewell::pull_again;

/// How long a request waits at the closed gate. Clients give a send 3 s.
const HELD_MAX: Duration = Duration::from_millis(2500);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Open,
    Closed,
    /// By the cut, or by the end of the leadership.
    Removed,
}

#[derive(Default)]
pub(super) struct Gate {
    position: watch::Sender<Position>,
    /// Each [`Pass`] reads it.
    passes: Arc<RwLock<()>>,
}

impl Gate {
    fn shift(&self, from: Position, to: Position) {
        self.position
            .send_modify(|it| *it = if *it == from { to } else { *it });
    }

    /// Returns once no request is in flight.
    pub(super) async fn close(&self) {
        self.shift(Position::Open, Position::Closed);
        drop(self.passes.write().await);
    }

    pub(super) fn reopen(&self) {
        self.shift(Position::Closed, Position::Open);
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.position.borrow() == Position::Closed
    }

    async fn leaves(&self, position: Position) {
        drop(
            self.position
                .subscribe()
                .wait_for(|it| *it != position)
                .await,
        );
    }
}

/// The permission to relay one request. The cut waits until it is dropped.
pub(crate) struct Pass {
    term: Arc<Term>,
    _held: OwnedRwLockReadGuard<()>,
}

impl Adoption {
    /// Waits at the gate. `None` after the cut.
    pub(crate) async fn enter(&self) -> Result<Option<Pass>, Refusal> {
        let entering = async {
            while let Some(stage) = self.cx.lifecycle.adoption().filter(|it| it.is_before_cut()) {
                if !stage.is_routed() && !self.row().was_routed {
                    let text = "this broker group is a shadow, and serves no clients yet";
                    return Err(Refusal::forbidden(text));
                }
                let term = self.term()?;
                let _held = Arc::clone(&term.gate.passes).read_owned().await;
                let position = *term.gate.position.borrow();
                match position {
                    Position::Open => return Ok(Some(Pass { term, _held })),
                    Position::Closed => drop(_held),
                    Position::Removed => return Err(Refusal::not_leader("the relay has ended")),
                }
                term.gate.leaves(Position::Closed).await;
            }
            Ok(None)
        };
        let late = || Refusal::busy("the cut of an adoption is slow; nothing was done, try again");
        timeout(HELD_MAX, entering)
            .await
            .map_err(|_elapsed| late())?
    }

    /// Relays a request about a message that a client got from the source before the cut.
    pub(crate) async fn relay_late(&self, request: &RemotingCommand) -> Outcome {
        self.term()?
            .relay(&self.requests, request, Duration::ZERO)
            .await
    }

    /// The source's message that a send-back or the end of a transaction refers to.
    pub(crate) async fn named_record(&self, request: &RemotingCommand) -> Result<Bytes, Refusal> {
        let position = request.ext_fields.get(match request.code {
            request::END_TRANSACTION => "commitLogOffset",
            _ => "offset",
        });
        let view = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID)
            // RocketMQ 5 needs a topic, but only to authorize the request.
            .with_field("topic", name::BENCHMARK_TOPIC)
            .with_field("offset", position.unwrap_or_default());
        let (client, address) = (
            &self.requests,
            &self.term()?.master().map_err(Refusal::busy)?,
        );
        let found = Broker::new(client, address).call(view).await;
        Ok(found.map_err(Refusal::error)?.body.into_bytes())
    }

    /// Whether the source has delivered a reply to a requester that has not moved yet.
    pub(crate) async fn reply(&self, request: &RemotingCommand) -> bool {
        let relays = matches!(
            self.cx.lifecycle.adoption(),
            Some(Stage::Relaying | Stage::Returning)
        );
        let Some(address) = &relays.then(|| self.row().master).flatten() else {
            return false;
        };
        Broker::new(&self.requests, address)
            .call(outbound(request))
            .await
            .is_ok()
    }
}

/// The request without its sender's identity: the source gets this group's signature.
fn outbound(original: &RemotingCommand) -> RemotingCommand {
    let mut request = original.clone();
    let names = original.ext_fields.iter().map(|it| it.0);
    for name in names.filter(|it| it.starts_with("raftmq") || *it == ACCESS_KEY) {
        request.ext_fields.remove(name);
    }
    // The cut has to wait for one-way requests too. RocketMQ ignores an undecided transaction.
    if request.code != request::END_TRANSACTION {
        request.flag = 0;
    }
    request
}

impl Term {
    pub(super) fn end_relay(&self) {
        self.gate.position.send_replace(Position::Removed);
        // The source would give messages to the pops that it still holds.
        self.polls.close_all();
        self.adoption.transactions.clients.at_source.lock().clear();
    }

    pub(super) fn master(&self) -> Result<String, String> {
        self.master.borrow().clone().ok_or_else(|| {
            let unsettled = self.unsettled.lock();
            let causes = unsettled
                .iter()
                .flatten()
                .map(|it| format!("; {}", it.text));
            format!(
                "no master of the source is known{}",
                String::from_iter(causes)
            )
        })
    }

    async fn relay(&self, client: &Client, request: &RemotingCommand, held: Duration) -> Outcome {
        let (mut masters, address) = (
            self.master.subscribe(),
            &self.master().map_err(Refusal::busy)?,
        );
        let invoked = servers::invoke(client, address, outbound(request), RESPONSE_WITHIN + held);
        let why = tokio::select! {
            response = invoked => match response {
                Ok(response) => return Ok(response),
                Err(error) if error.is_unsent() => return Err(Refusal::busy(error.to_string())),
                Err(error) => error.to_string(),
            },
            _ = masters.changed() => "the source has a new master".to_owned(),
        };
        Err(Refusal::unknown(why))
    }
}

impl Pass {
    pub(crate) async fn relay(&self, request: &RemotingCommand) -> Outcome {
        let client = &self.term.adoption.requests;
        let response = self.term.relay(client, request, Duration::ZERO).await?;
        self.confirmed(response, Refusal::unknown).await
    }

    /// Invariant: a response of the source is passed on only if no other leader can have cut before
    /// it. After a cut, the source's offsets belong to other messages here.
    async fn confirmed(&self, response: RemotingCommand, reject: fn(String) -> Refusal) -> Outcome {
        let cx = &self.term.adoption.cx;
        let still_leads = cx.group.confirm_leadership().await.is_ok()
            && cx.role().term == self.term.leadership.term()
            && cx.lifecycle.is_shadow();
        let deposed = || reject("the leader has changed".to_owned());
        still_leads.then_some(response).ok_or_else(deposed)
    }

    /// Relays a long poll. It ends empty when the gate closes, and its client polls again.
    pub(crate) async fn poll(&self, request: &RemotingCommand, held: Duration) -> Outcome {
        let term = &self.term;
        let polled = async {
            let response = term.relay(&term.polls, request, held).await?;
            self.confirmed(response, Refusal::not_leader).await
        };
        tokio::select! {
            biased;
            () = term.gate.leaves(Position::Open) => {}
            outcome = polled => return outcome,
        }
        let remark = "the relay is interrupted; poll again";
        let offset = request
            .ext_fields
            .get("queueOffset")
            .and_then(|it| it.parse().ok());
        Ok(match (request.code, offset) {
            (request::NOTIFICATION, _) => RemotingCommand::success().with_field("hasMsg", "false"),
            (_, Some(offset)) => pull_again(offset, remark),
            _ => RemotingCommand::failure(response::POLLING_TIMEOUT, remark),
        })
    }

    /// Looks up a group's consumers at the source, so that all of them divide the queues alike.
    pub(crate) async fn learn_consumers(&self, group: &str) -> Result<(), Refusal> {
        let (adoption, address) = (
            &self.term.adoption,
            &self.term.master().map_err(Refusal::busy)?,
        );
        let request = RemotingCommand::request(request::GET_CONSUMER_LIST_BY_GROUP);
        let request = request.with_field("consumerGroup", group);
        let master = Broker::new(&adoption.requests, address);
        let list = master
            .get_unless::<ConsumerListBody>(request, &[response::SYSTEM_ERROR])
            .await;
        let ids = list
            .map_err(Refusal::busy)?
            .unwrap_or_default()
            .consumer_id_list;
        let mut known = adoption.transactions.clients.at_source.lock();
        match ids.is_empty() || *self.term.gate.position.borrow() == Position::Removed {
            true => known.remove(group),
            false => known.insert(group.to_owned(), ids),
        };
        Ok(())
    }
}
