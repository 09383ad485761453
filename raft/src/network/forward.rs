//! A client's request on its way from the member that got it to the leader.

mod budget;
mod gather;
mod server;

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tonic::{Code, Response, Status};

use super::{Identity, Lane, Links};
use crate::{GroupOptions, pb};
pub(super) use budget::charge_until_written;
use budget::{Limiter, Permit, Places, SMALL_FRAME};
pub(crate) use gather::{Forwarded, all_responses, first_response};
pub(super) use server::ForwardServer;

/// Bytes of requests that this member forwards at a time. Encoding copies each up to twice.
const SENDING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of other members' requests being processed here, and separately of unsent responses to
/// them. The latter also bounds what those members are receiving.
const HANDLING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Tells an exhausted byte budget from too many requests, which have the same gRPC code.
const OVER_BUDGET: &str = "forwarding budget exhausted";
/// Bytes of the length word in front of a remoting frame; it is not forwarded.
const LENGTH_WORD: usize = 4;
/// Longest time a forwarded request may be held, whatever its sender says.
const HOLD_MAX: Duration = Duration::from_secs(300);

/// For whom a member forwards a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The client's address.
    pub client: SocketAddr,
    /// Who the member has authenticated: [`Origin::MEMBER`], or whatever the broker encodes.
    /// Members of earlier versions leave it empty.
    pub principal: String,
}

impl Origin {
    /// The principal of requests that a member makes on its own authority.
    pub const MEMBER: &str = "member";

    pub(crate) fn member(client: SocketAddr) -> Self {
        let principal = Self::MEMBER.to_owned();
        Self { client, principal }
    }
}

/// Answers requests that other members forward here.
pub trait ForwardHandler: Send + Sync + 'static {
    /// Takes a request that a client sent to another member.
    ///
    /// Called on the runtime [`crate::Group::start`] was called on; must not block. `reply` may be
    /// called later and from any thread; dropping it answers the client with an error.
    fn handle(
        &self,
        request: RemotingCommand,
        origin: Origin,
        reply: Box<dyn FnOnce(RemotingCommand) + Send>,
    );

    /// The member that forwarded this held request has died or given it up. Must not block.
    fn abandoned(&self, _request: &RemotingCommand) {}
}

/// Reports a held request if gRPC drops its call before there is a response.
struct Abandoned<'a> {
    handler: &'a dyn ForwardHandler,
    frame: Option<Bytes>,
}

impl Drop for Abandoned<'_> {
    fn drop(&mut self) {
        if let Some(Ok(request)) = self.frame.take().map(RemotingCommand::decode) {
            self.handler.abandoned(&request);
        }
    }
}

/// Why a request could not be forwarded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// No leader is known at the moment.
    #[error("the group has no leader at the moment")]
    NoLeader,
    /// This member is the leader itself.
    #[error("this member is the leader")]
    Leader,
    /// The leader was not reached. The request was not processed.
    #[error("leader {leader} cannot be reached: {cause}")]
    Unreachable {
        /// The leader's member id.
        leader: u64,
        /// What the connection said.
        cause: String,
    },
    /// Too many requests are being forwarded already. The request was not processed.
    #[error("{limit} requests are already being forwarded ({key})")]
    Busy {
        /// The limit, here or at the leader.
        limit: usize,
        /// The config key that raises it.
        key: &'static str,
    },
    /// The request exceeds this member's byte budget for forwarding. It was not processed.
    #[error(
        "cannot forward {bytes} bytes: the limit of {SENDING_BYTES_MAX} bytes in flight is reached"
    )]
    Full {
        /// Size of the request.
        bytes: usize,
    },
    /// The leader refused the request before processing it.
    #[error("leader {leader} rejected the request: {cause}")]
    Refused {
        /// The leader's member id.
        leader: u64,
        /// What the leader said.
        cause: String,
    },
    /// No answer came. The request may or may not have been processed.
    #[error("no response from leader {leader}: {cause}")]
    Unknown {
        /// The leader's member id.
        leader: u64,
        /// Why there is no answer.
        cause: String,
    },
}

/// Both ends of forwarding.
pub(crate) struct Forwarder {
    identity: Arc<Identity>,
    links: Arc<Links>,
    handler: Arc<dyn ForwardHandler>,
    /// The broker's runtime: clients' work stays off the Raft core's.
    runtime: Handle,
    sending: [Places; 2],
    sending_bytes: Limiter,
    handling: [Places; 2],
    handling_bytes: Limiter,
    response_bytes: Arc<Limiter>,
}

impl Forwarder {
    pub(crate) fn new(
        identity: Arc<Identity>,
        links: Arc<Links>,
        handler: Arc<dyn ForwardHandler>,
        runtime: Handle,
        options: &GroupOptions,
    ) -> Self {
        Forwarder {
            identity,
            links,
            handler,
            runtime,
            sending: Places::of(options),
            sending_bytes: Limiter::new(SENDING_BYTES_MAX),
            handling: Places::of(options),
            handling_bytes: Limiter::new(HANDLING_BYTES_MAX),
            response_bytes: Arc::new(Limiter::new(HANDLING_BYTES_MAX)),
        }
    }

    /// Short requests and long polls in flight, in the busier direction.
    pub(crate) fn in_flight(&self) -> [usize; 2] {
        [0, 1].map(|kind| self.sending[kind].used().max(self.handling[kind].used()))
    }

    /// Sends a request to the leader and waits for its answer. With `held`, the leader may hold the request for a while.
    pub(crate) async fn send(
        &self,
        leader: u64,
        request: &RemotingCommand,
        origin: Origin,
        timeout: Duration,
        held: bool,
    ) -> Result<RemotingCommand, ForwardError> {
        let places = &self.sending[usize::from(held)];
        let _place = places.take()?;
        let bytes = payload_len(request);
        let Some(_bytes) = self.sending_bytes.take_bytes(bytes, held) else {
            return Err(ForwardError::Full { bytes });
        };
        let link = {
            let _runtime = self.runtime.enter();
            self.links.link(leader, Lane::Forward)
        };
        let message = pb::ForwardRequest {
            hello: Some(self.identity.hello(leader)),
            client: origin.client.to_string(),
            principal: origin.principal,
            frame: request.encode().slice(LENGTH_WORD..),
            timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            held,
        };
        let unreachable = |status: &Status| ForwardError::Unreachable {
            leader,
            cause: cause(status),
        };
        let address = link.address();
        let mut stub = link.client().map_err(|status| unreachable(&status))?;
        let reply = match tokio::time::timeout(timeout, stub.forward(message)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) => {
                link.failed(&address, &status);
                return Err(match status.code() {
                    _ if never_sent(&status) => unreachable(&status),
                    Code::ResourceExhausted if status.message().starts_with(OVER_BUDGET) => {
                        ForwardError::Refused {
                            leader,
                            cause: cause(&status),
                        }
                    }
                    Code::ResourceExhausted => places.busy(),
                    Code::FailedPrecondition | Code::InvalidArgument => ForwardError::Refused {
                        leader,
                        cause: status.message().to_owned(),
                    },
                    _ => ForwardError::Unknown {
                        leader,
                        cause: cause(&status),
                    },
                });
            }
            Err(_elapsed) => {
                let cause = format!("no response within {} ms", timeout.as_millis());
                return Err(ForwardError::Unknown { leader, cause });
            }
        };
        RemotingCommand::decode(detached(reply.frame)).map_err(|error| ForwardError::Unknown {
            leader,
            cause: error.to_string(),
        })
    }

    /// Has a request from another member answered by the broker.
    pub(crate) async fn answer(
        &self,
        request: pb::ForwardRequest,
    ) -> Result<Response<pb::ForwardReply>, Status> {
        let (bytes, held) = (request.frame.len(), request.held);
        let _place = self.handling[usize::from(held)]
            .take()
            .map_err(|busy| Status::resource_exhausted(busy.to_string()))?;
        let Some(request_permit) = self.handling_bytes.take_bytes(bytes, held) else {
            return Err(Status::resource_exhausted(over_budget("request", bytes)));
        };
        let client: SocketAddr = request.client.parse().map_err(|_unparsable| {
            Status::invalid_argument(format!(
                "{:?} is not a valid client address",
                request.client
            ))
        })?;
        let (reply, answered) = oneshot::channel();
        let handler = self.handler.clone();
        let response_bytes = self.response_bytes.clone();
        let frame = match held {
            true => detached(request.frame),
            false => request.frame,
        };
        let principal = request.principal;
        let mut abandoned = Abandoned {
            handler: &*self.handler,
            frame: held.then(|| frame.clone()),
        };
        self.runtime.spawn(async move {
            match RemotingCommand::decode(frame) {
                Ok(command) => {
                    let reply = move |answer: RemotingCommand| {
                        // The handler had the request until now, even if the sender gave up.
                        drop(request_permit);
                        let bytes = payload_len(&answer);
                        // The acknowledgement of a write is never dropped.
                        let is_ack = answer.code == response::SUCCESS && answer.body.is_empty();
                        let outcome = match response_bytes.take_bytes(bytes, held) {
                            Some(permit) => Ok((answer, permit)),
                            None if is_ack => Ok((answer, Permit::default())),
                            // The sender then serves a pull from its own log, which needs no copy.
                            None => Err(Status::internal(over_budget("response", bytes))),
                        };
                        // This fails if the other member has given up or is gone.
                        drop(reply.send(outcome));
                    };
                    handler.handle(command, Origin { client, principal }, Box::new(reply));
                }
                Err(error) => {
                    drop(reply.send(Err(Status::invalid_argument(error.to_string()))));
                }
            }
        });
        let hold = Duration::from_millis(u64::from(request.timeout_ms)).min(HOLD_MAX);
        let answered = tokio::time::timeout(hold, answered).await;
        abandoned.frame = None;
        match answered {
            Ok(Ok(Ok((answer, permit)))) => {
                let frame = answer.encode().slice(LENGTH_WORD..);
                let mut response = Response::new(pb::ForwardReply { frame });
                response.extensions_mut().insert(Arc::new(permit));
                Ok(response)
            }
            Ok(Ok(Err(status))) => Err(status),
            Ok(Err(_dropped)) => Err(Status::internal(
                "the request was dropped without a response",
            )),
            Err(_elapsed) => Err(Status::deadline_exceeded("the request timed out")),
        }
    }
}

/// Copies a small frame that may be kept for long. A slice would keep tonic's larger receive buffer.
fn detached(frame: Bytes) -> Bytes {
    match frame.len() <= SMALL_FRAME {
        true => Bytes::copy_from_slice(&frame),
        false => frame,
    }
}

/// The variable part of a command's size.
fn payload_len(command: &RemotingCommand) -> usize {
    let fields = command.ext_fields.iter();
    let fields: usize = fields.map(|(name, value)| name.len() + value.len()).sum();
    fields + command.remark.as_ref().map_or(0, String::len) + command.body.len()
}

fn over_budget(what: &str, bytes: usize) -> String {
    format!(
        "{OVER_BUDGET}: a {what} has {bytes} bytes, and the limit for all in flight is \
         {HANDLING_BYTES_MAX}"
    )
}

/// True when the failure was met before anything was sent.
fn never_sent(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The innermost reason: tonic's own text is "transport error".
pub(crate) fn cause(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = status.source();
    while let Some(error) = source {
        text = error.to_string();
        source = error.source();
    }
    text
}
