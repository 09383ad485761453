//! One request on its way to its response, from a client's session or from another member.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::body::{from_json, to_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{FRONT_FIELD, Header, HeaderError};
use raftmq_proto::message::record::RecordError;
use raftmq_proto::reason::{self, Reason};
use raftmq_remoting::{Responder, Session, audit};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinError;

use super::access::Access;
use super::counters::Requests;
use super::principal::Principal;
use super::runtime::spawn;

/// Marks the refusal of a forwarded request by a member that does not lead (any more). Nothing was
/// done; or, with the code
/// `SYSTEM_ERROR`, something may have been done that does no harm when it is done again.
pub(crate) const NOT_LEADER_FIELD: &str = "raftmqNotLeader";

/// After so long the Go client does not wait for an answer any more.
const GO_GIVES_UP: Duration = Duration::from_millis(3500);

/// How long a quota's rejection of a send takes. No client backs off by itself.
pub(crate) const THROTTLE: Duration = Duration::from_secs(1);
/// Bounds the rejections that wait for that time without their requests, of about 1 KiB each.
static THROTTLED: Semaphore = Semaphore::const_new(32 * 1024);

/// The protocol version of RocketMQ 5.0.0.
pub(crate) const V5_0_0: i32 = 413;

/// Why a request is not done: the wire code and the text that goes with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: i32,
    pub(crate) remark: String,
    /// The request is refused only because this member does not lead (any more), so the leader may be asked instead. Nothing was done or,
    /// with `SYSTEM_ERROR`, what may have been done does no harm when it is done again.
    pub(crate) ask_leader: bool,
    /// Set where the code stands for several reasons.
    pub(crate) reason: Option<Reason>,
}

impl Refusal {
    pub(crate) fn new(code: i32, remark: impl Into<String>) -> Refusal {
        Refusal {
            code,
            remark: remark.into(),
            ask_leader: false,
            reason: None,
        }
    }

    pub(crate) fn because(self, reason: Reason) -> Refusal {
        let reason = Some(reason);
        Refusal { reason, ..self }
    }

    pub(crate) fn no_topic(topic: &str) -> Refusal {
        let text = format!("topic[{topic}] not exist, apply first please!");
        Refusal::new(response::TOPIC_NOT_EXIST, text)
    }

    pub(crate) fn no_group(group: &str) -> Refusal {
        let text = format!("subscription group not exist, {group}");
        Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text)
    }

    /// This member is shutting down; nothing was done.
    pub(crate) fn ending() -> Refusal {
        Refusal::busy("this member is shutting down")
    }

    /// Another member leads.
    pub(crate) fn not_leader(remark: impl Into<String>) -> Refusal {
        Refusal {
            ask_leader: true,
            ..Refusal::busy(remark)
        }
    }

    /// For a request that may be repeated at the next leader.
    pub(crate) fn deposed() -> Refusal {
        Refusal::not_leader("this member is no longer the leader")
    }

    /// A fault of the broker, or bad input for which there is no better code.
    pub(crate) fn error(remark: impl Display) -> Refusal {
        Refusal::new(response::SYSTEM_ERROR, remark.to_string())
    }

    /// The request may or may not take effect.
    pub(crate) fn unknown(why: impl Display) -> Refusal {
        Refusal::error(format!("outcome unknown: {why}"))
    }

    /// The same, because no quorum has acknowledged it in time.
    pub(crate) fn late(within: std::time::Duration) -> Refusal {
        let ms = within.as_millis();
        Refusal::unknown(format!("not acknowledged by a quorum within {ms} ms"))
    }

    /// For a change that a deposed leader has proposed: it may be in the log all the same.
    pub(crate) fn after_proposal(self) -> Refusal {
        match self.ask_leader {
            true => Refusal {
                ask_leader: true,
                ..Refusal::unknown("the leader has changed")
            },
            false => self,
        }
    }

    /// Nothing was done; the client may try again at once. Producers of all versions do so after this code, by themselves and at
    /// another group if there is one; most take `SYSTEM_BUSY` for final.
    pub(crate) fn busy(remark: impl Into<String>) -> Refusal {
        Refusal::new(response::SERVICE_NOT_AVAILABLE, remark)
    }

    /// A parameter outside its range.
    pub(crate) fn invalid(remark: impl Display) -> Refusal {
        Refusal::new(response::INVALID_PARAMETER, remark.to_string())
    }

    /// A permission, a setting or a limit does not allow the request.
    pub(crate) fn forbidden(remark: impl Into<String>) -> Refusal {
        Refusal::new(response::NO_PERMISSION, remark)
    }

    /// A message that may not be stored.
    pub(crate) fn illegal(remark: impl Display) -> Refusal {
        Refusal::new(response::MESSAGE_ILLEGAL, remark.to_string())
    }

    pub(crate) fn into_response(self) -> RemotingCommand {
        let response = RemotingCommand::failure(self.code, self.remark);
        match self.reason {
            Some(reason) => response.with_field(reason::FIELD, reason.name()),
            None => response,
        }
    }
}

impl From<HeaderError> for Refusal {
    fn from(error: HeaderError) -> Refusal {
        Refusal::error(error.to_string())
    }
}

impl From<RecordError> for Refusal {
    fn from(error: RecordError) -> Refusal {
        Refusal::error(error.to_string())
    }
}

impl From<raftmq_store::Error> for Refusal {
    fn from(error: raftmq_store::Error) -> Refusal {
        Refusal::error(error.to_string())
    }
}

impl From<JoinError> for Refusal {
    fn from(error: JoinError) -> Refusal {
        match error.is_cancelled() {
            true => Refusal::ending(),
            false => Refusal::error(error.to_string()),
        }
    }
}

/// The typed header of a request.
pub(crate) fn header<H: Header>(request: &RemotingCommand) -> Result<H, Refusal> {
    Ok(H::decode(&request.ext_fields)?)
}

/// A field of a request's header; empty if it is absent.
pub(crate) fn field<'r>(request: &'r RemotingCommand, name: &str) -> &'r str {
    request.ext_fields.get(name).unwrap_or_default()
}

/// The JSON body of a request. `what` names it in the rejection.
pub(crate) fn json_body<T: DeserializeOwned>(
    request: &RemotingCommand,
    what: &str,
) -> Result<T, Refusal> {
    let body = from_json(&request.body.to_bytes());
    body.map_err(|error| Refusal::invalid(format!("malformed {what}: {error}")))
}

/// What a processor returns.
pub(crate) type Outcome = Result<RemotingCommand, Refusal>;

/// A success with a JSON body.
pub(crate) fn json_response(body: &impl Serialize) -> Outcome {
    Ok(RemotingCommand::success().with_body(to_json(body)))
}

/// Whether the gRPC listener has made this request for its client.
pub(crate) fn is_from_front(request: &RemotingCommand) -> bool {
    request.ext_fields.get(FRONT_FIELD).is_some()
}

/// Completes a request that has no remoting connection here.
pub(crate) type Reply = Box<dyn FnOnce(RemotingCommand) + Send>;

/// Takes back a request that a feature could not carry out, because another member leads now.
pub(crate) trait Redirect: Send + Sync {
    /// Nothing of the request was done, or it does no harm when it is done again.
    fn again(self: Arc<Self>, pending: PendingRequest);
}

/// A request, and where its answer goes. If it is dropped without an answer, the client is told so.
pub(crate) struct PendingRequest {
    pub(crate) request: RemotingCommand,
    /// Whether the client has connected to the leader endpoint of this member.
    pub(crate) via_endpoint: bool,
    client: SocketAddr,
    arrived: Instant,
    /// If it is not known whether an earlier attempt at the request was successful: why.
    unknown_outcome: Option<String>,
    /// The request is held until there is something to answer, as its client wants (long polling).
    held: bool,
    /// What the request's row declares; set by the dispatch.
    pub(crate) access: Option<Access>,
    /// A client's request is anonymous until the dispatch has authenticated it.
    pub(crate) principal: Principal,
    /// `None` for another member's request, which that member counts and audits.
    session: Option<(Session, Arc<Requests>)>,
    sink: Sink,
}

enum Sink {
    Connection(Responder),
    Callback(Callback),
}

struct Callback(Option<Reply>);

impl Drop for Callback {
    fn drop(&mut self) {
        if let Some(reply) = self.0.take() {
            reply(Refusal::unknown("the request was dropped without a response").into_response());
        }
    }
}

impl PendingRequest {
    /// A request that came over a remoting connection.
    pub(crate) fn from_connection(
        request: RemotingCommand,
        responder: Responder,
        counters: &Arc<Requests>,
    ) -> PendingRequest {
        let session = Session::from(responder.connection().clone());
        Self::new(request, session.peer(), Sink::Connection(responder)).of(session, counters)
    }

    /// A request that a listener of another protocol has translated.
    pub(crate) fn from_session(
        request: RemotingCommand,
        session: Session,
        reply: Reply,
        counters: &Arc<Requests>,
    ) -> PendingRequest {
        let sink = Sink::Callback(Callback(Some(reply)));
        Self::new(request, session.peer(), sink).of(session, counters)
    }

    /// A request of `client` that another member forwarded.
    pub(crate) fn from_peer(
        request: RemotingCommand,
        client: SocketAddr,
        principal: Principal,
        reply: Reply,
    ) -> PendingRequest {
        PendingRequest {
            principal,
            ..Self::new(request, client, Sink::Callback(Callback(Some(reply))))
        }
    }

    fn new(request: RemotingCommand, client: SocketAddr, sink: Sink) -> PendingRequest {
        PendingRequest {
            request,
            via_endpoint: false,
            client,
            arrived: Instant::now(),
            unknown_outcome: None,
            held: false,
            access: None,
            principal: Principal::default(),
            session: None,
            sink,
        }
    }

    fn of(mut self, session: Session, counters: &Arc<Requests>) -> PendingRequest {
        self.session = Some((session, Arc::clone(counters)));
        self
    }

    /// The client's address, also if another member forwarded the request.
    pub(crate) fn client(&self) -> SocketAddr {
        self.client
    }

    /// When the request reached this member.
    pub(crate) fn arrived(&self) -> Instant {
        self.arrived
    }

    /// The client's session; a forwarded request has none here.
    pub(crate) fn session(&self) -> Option<&Session> {
        self.session.as_ref().map(|(session, _)| session)
    }

    /// Sets the principal of a client's request. A forwarded one has come with its principal.
    pub(crate) fn identify(
        &mut self,
        by: impl FnOnce(&mut RemotingCommand, &Session) -> Principal,
    ) {
        if let Some((session, _)) = &self.session {
            self.principal = by(&mut self.request, session);
        }
    }

    /// Whether another member forwarded the request. Such a request is not forwarded again.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.session.is_none()
    }

    /// The typed header.
    pub(crate) fn header<H: Header>(&self) -> Result<H, Refusal> {
        header(&self.request)
    }

    /// Marks the request as held: it waits long for its answer, on purpose, and does not count as work in flight.
    /// `farewell` makes the response for a connection that a stopping member closes.
    pub(crate) fn hold(&mut self, farewell: fn(&RemotingCommand) -> Option<RemotingCommand>) {
        self.held = true;
        if let Sink::Connection(responder) = &mut self.sink {
            responder.hold(farewell(&self.request));
        }
    }

    /// Sends the answer to the client, or to the member that forwarded the request.
    pub(crate) fn answer(self, answer: RemotingCommand) {
        self.respond(answer, Responder::reply);
    }

    /// As [`answer`](Self::answer), for a body that consists of slices of the mapped commit log.
    pub(crate) fn answer_mapped(self, answer: RemotingCommand) {
        self.respond(answer, Responder::reply_mapped);
    }

    fn respond(self, mut answer: RemotingCommand, reply: fn(Responder, RemotingCommand)) {
        if let Some((session, counters)) = &self.session {
            let took = (!self.held).then(|| self.arrived.elapsed());
            counters.answered(self.request.code, answer.code, took);
            if let Some(latencies) = counters.latencies.get() {
                let took = took.unwrap_or_else(|| self.arrived.elapsed());
                latencies.observe(&self.request, answer.code, self.held, took);
            }
            if let Some(changed) = self.access.and_then(|it| it.changed(&self.request)) {
                let (source, user) = (session.source(), self.principal.user());
                audit(source, user, &self.request, Some(&changed), &answer);
            }
        }
        match self.sink {
            Sink::Connection(mut responder) => {
                // Remoting clients get RocketMQ's header.
                if answer.code != response::SUCCESS && !is_from_front(&self.request) {
                    answer.ext_fields.remove(reason::FIELD);
                }
                // The leader has little room to delay a rejection while a follower keeps the
                // request. Here the request is dropped first.
                if is_throttled(&self.request, &answer)
                    && self.arrived.elapsed() < THROTTLE
                    && let Ok(permit) = THROTTLED.try_acquire()
                {
                    responder.hold(None);
                    let due = tokio::time::sleep_until((self.arrived + THROTTLE).into());
                    let _task = spawn(async move {
                        due.await;
                        reply(responder, answer);
                        drop(permit);
                    });
                    return;
                }
                if !is_taken_for_success(&self.request, &answer) {
                    return reply(responder, answer);
                }
                // Until then the request counts as in flight on its connection, which bounds how many wait here.
                let given_up = tokio::time::sleep_until((self.arrived + GO_GIVES_UP).into());
                let _task = spawn(async move {
                    given_up.await;
                    reply(responder, answer);
                });
            }
            Sink::Callback(mut callback) => {
                if let Some(reply) = callback.0.take() {
                    reply(answer);
                }
            }
        }
    }

    /// Notes that an attempt may have carried the request out, although the request is tried again.
    pub(crate) fn note_unknown_outcome(&mut self, why: String) {
        self.unknown_outcome = Some(why);
    }

    /// Answers with a refusal. If the outcome of an earlier attempt is unknown, the answer says that instead, as the refusal is only about
    /// the last attempt. A mark in the answer tells a member that forwarded the request whether to look for the leader again.
    pub(crate) fn refuse(mut self, refusal: Refusal) {
        let is_marked = refusal.ask_leader && self.is_forwarded();
        let refusal = self.unknown_outcome.take().map_or(refusal, Refusal::error);
        tracing::debug!(
            code = self.request.code,
            client = %self.client,
            answer = refusal.code,
            remark = refusal.remark,
            "request rejected"
        );
        let answer = refusal.into_response();
        self.answer(match is_marked {
            true => answer.with_field(NOT_LEADER_FIELD, "true"),
            false => answer,
        });
    }

    /// Passes the leader's answer on. If the leader refuses and the outcome of an earlier attempt is unknown, the answer says that instead:
    /// a message that is due by now cannot be recalled, but the first attempt may have recalled it.
    pub(crate) fn pass_on(mut self, answer: RemotingCommand) {
        match self.unknown_outcome.take() {
            Some(why) if answer.code != response::SUCCESS => {
                self.answer(Refusal::error(why).into_response());
            }
            _ => self.answer(answer),
        }
    }

    /// Answers with whatever a processor returned.
    pub(crate) fn finish(self, outcome: Outcome) {
        match outcome {
            // A response with header fields may be a rejection too.
            Ok(answer) => self.pass_on(answer),
            Err(refusal) => self.refuse(refusal),
        }
    }
}

/// Whether a quota has rejected a send that its client would repeat at once. A gRPC front delays
/// the rejection itself.
fn is_throttled(request: &RemotingCommand, answer: &RemotingCommand) -> bool {
    use request::{SEND_BATCH_MESSAGE, SEND_MESSAGE, SEND_MESSAGE_V2};
    answer.code == response::FLOW_CONTROL
        && [SEND_MESSAGE, SEND_MESSAGE_V2, SEND_BATCH_MESSAGE].contains(&request.code)
        && !request.is_oneway()
        && !is_from_front(request)
}

/// Whether a client would lose a message because of a failure. The Go client takes every answer to a message that it gives back for
/// success, and drops the message. Without an answer it keeps the message and gives it back again.
fn is_taken_for_success(request: &RemotingCommand, answer: &RemotingCommand) -> bool {
    request.code == request::CONSUMER_SEND_MSG_BACK
        && request.language == LanguageCode::GO
        && answer.code != response::SUCCESS
}

/// An offset in the signed type of the protocol.
pub(crate) fn wire(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

/// The result of `work`, or `None` if the session ends first.
pub(crate) async fn unless_closed<T>(
    session: Option<Session>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Some(session) = session else {
        return Some(work.await);
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = session.closed() => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn pending() -> (PendingRequest, mpsc::Receiver<RemotingCommand>) {
        let (sender, receiver) = mpsc::channel();
        let reply: Reply = Box::new(move |answer| sender.send(answer).unwrap());
        let client = SocketAddr::from(([127, 0, 0, 1], 1));
        (
            PendingRequest::from_peer(
                RemotingCommand::request(10),
                client,
                Principal::Member,
                reply,
            ),
            receiver,
        )
    }

    #[test]
    fn a_forwarded_request_is_answered_exactly_once() {
        let (answered, answers) = pending();
        answered.finish(Ok(RemotingCommand::success()));
        assert_eq!(
            answers.iter().map(|answer| answer.code).collect::<Vec<_>>(),
            [response::SUCCESS]
        );

        let (dropped, answers) = pending();
        drop(dropped);
        assert_eq!(
            answers.iter().map(|answer| answer.code).collect::<Vec<_>>(),
            [response::SYSTEM_ERROR]
        );
    }

    #[test]
    fn the_leader_s_refusal_does_not_hide_that_an_earlier_attempt_may_have_succeeded() {
        use response::{ILLEGAL_OPERATION, SUCCESS, SYSTEM_ERROR};
        for (said, unknown_outcome, code) in [
            (SUCCESS, None, SUCCESS),
            (SUCCESS, Some("unknown"), SUCCESS),
            (ILLEGAL_OPERATION, None, ILLEGAL_OPERATION),
            (ILLEGAL_OPERATION, Some("unknown"), SYSTEM_ERROR),
        ] {
            let (mut asked, answers) = pending();
            if let Some(why) = unknown_outcome {
                asked.note_unknown_outcome(why.to_owned());
            }
            asked.pass_on(RemotingCommand::failure(said, "said"));
            let answer = answers.recv().unwrap();
            assert_eq!(answer.code, code, "{said} after {unknown_outcome:?}");
        }
    }

    #[test]
    fn the_member_that_forwarded_a_request_learns_that_another_one_leads() {
        for (refusal, unknown_outcome, code, is_marked) in [
            (
                Refusal::busy("full"),
                None,
                response::SERVICE_NOT_AVAILABLE,
                false,
            ),
            (
                Refusal::not_leader("n1 leads"),
                None,
                response::SERVICE_NOT_AVAILABLE,
                true,
            ),
            (
                Refusal::not_leader("n1 leads"),
                Some("unknown"),
                response::SYSTEM_ERROR,
                true,
            ),
        ] {
            let (mut refused, answers) = pending();
            if let Some(why) = unknown_outcome {
                refused.note_unknown_outcome(why.to_owned());
            }
            refused.refuse(refusal);
            let answer = answers.recv().unwrap();
            let marked = answer.ext_fields.get(NOT_LEADER_FIELD).is_some();
            assert_eq!((answer.code, marked), (code, is_marked));
        }
    }
}
