//! ReceiveMessage.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{PopLiteMessageRequestHeader, PopMessageRequestHeader};
use raftmq_proto::random::random;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::attempts::Attempt;
use super::notifications::{self, Key};
use super::{Delivery, Filter, Kind, binding, names};
use crate::call::Call;
use crate::clients::Client;
use crate::cluster::{Lookup, REQUEST_WITHIN, Share};
use crate::status::{self, Result, exhausted, is_transient, ok, quoted};
use crate::time::{duration_ms, millis, now_ms, timestamp};
use crate::transport::{Encoded, Frames};
use crate::v2::receive_message_response::Content;
use crate::v2::{
    self, Code, Message, MessageType, ReceiveMessageRequest, ReceiveMessageResponse, Status,
};

const BATCH_MAX: i32 = 32;
const INVISIBLE_MAX_MS: i64 = 12 * 3600 * 1000;
const POLL_DEFAULT_MS: i64 = 20_000;
const POLL_MAX: Duration = Duration::from_secs(60);
/// A poll ends this much before the call's deadline, which leaves time for a Raft commit.
const POLL_MARGIN: Duration = Duration::from_millis(500);
const CANCEL_GRACE: Duration = Duration::from_millis(250);
const ATTEMPT_ID_MAX: usize = 255;
/// Before a broker group that failed is asked again within one receive.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a pop has before other broker groups are tried too. The messages of the slower pop are
/// released.
const HEDGE_AFTER: Duration = Duration::from_millis(500);
/// Of its strings: a receive, its pop request, and that request on its way to another process.
const COPIES: usize = 3;

/// What a long poll keeps of its request.
struct Receive<'a> {
    call: &'a Call,
    group: String,
    topic: String,
    namespace: String,
    /// The broker group of the request's queue; may be empty.
    named: String,
    /// The queue is that of an assignment, which stands for a whole broker group.
    is_assigned: bool,
    /// Set if the receive is for this client's lite topics.
    lite: Option<Arc<Client>>,
    filter: Filter,
    batch_size: i32,
    invisible_ms: i64,
    auto_renew: bool,
    attempt_id: Option<String>,
    poll_end: Instant,
}

pub(super) async fn receive(call: &Call, request: Encoded) -> Result<Frames> {
    let limits = &call.front.limits;
    let (request, mut lease) = request.decode(limits)?;
    let mut receive = Receive::new(call, &request)?;
    drop(request);
    limits.resize_request(&mut lease, receive.bytes())?;
    if call.connection.unsent_bytes.is_half_used() {
        return Err(exhausted("unsent responses on this connection"));
    }
    call.check_subscription(&receive.group, &receive.topic)?;
    let client = call.client()?;
    client.subscribes(&receive.group, &receive.topic, &receive.filter);
    let delivery = tokio::select! {
        delivery = timeout_at(call.deadline, receive.run(&client)) => delivery.map_err(|_elapsed| {
            Code::ProxyTimeout.because("no broker group responded before the call's deadline")
        })??,
        () = call.connection.draining.cancelled() => None,
        () = client.terminated.cancelled() => None,
    };
    let mut delivery = delivery.ok_or_else(|| Code::MessageNotFound.because("no new message"))?;
    let messages = delivery.take_messages(&v2::Resource {
        resource_namespace: receive.namespace,
        name: receive.topic,
    });
    if receive.auto_renew {
        delivery.renew_for(client);
    }
    let mut frames = frames(ok(), messages);
    frames.delivery = Some(delivery);
    Ok(frames)
}

pub(super) fn frames(status: Status, messages: Vec<Message>) -> Frames {
    let contents = [Content::Status(status)]
        .into_iter()
        .chain(messages.into_iter().map(Content::Message))
        .chain([Content::DeliveryTimestamp(timestamp(now_ms()))]);
    let responses = contents.map(|content| ReceiveMessageResponse {
        content: Some(content),
    });
    Frames::of_all(&responses.collect::<Vec<_>>())
}

/// The invisible time in ms.
pub(super) fn check_invisible_time(duration: Option<v2::Duration>, min_ms: i64) -> Result<i64> {
    let ms = duration.map_or(0, duration_ms);
    let fault = match ms {
        _ if ms < min_ms => format!("too small. min is {min_ms}"),
        _ if ms > INVISIBLE_MAX_MS => format!("too large. max is {INVISIBLE_MAX_MS}"),
        _ => return Ok(ms),
    };
    Err(Code::IllegalInvisibleTime.because(format!(
        "the invisibleTime is {fault}: it is {ms} ms; {min_ms} to {INVISIBLE_MAX_MS} ms are allowed"
    )))
}

impl<'a> Receive<'a> {
    fn new(call: &'a Call, request: &ReceiveMessageRequest) -> Result<Self> {
        let no_queue = v2::MessageQueue::default();
        let queue = request.message_queue.as_ref().unwrap_or(&no_queue);
        let (topic, group) = (names::topic(&queue.topic)?, names::group(&request.group)?);
        let invisible_ms = match request.auto_renew {
            true => millis(call.front.options.renewed_invisible),
            false => {
                let min_ms = millis(call.front.options.invisible_min).max(1);
                check_invisible_time(request.invisible_duration, min_ms)?
            }
        };
        if request.batch_size < 1 {
            let text = format!("batch size {} is below 1", request.batch_size);
            return Err(Code::BadRequest.because(text));
        }
        if request.attempt_id().len() > ATTEMPT_ID_MAX {
            let text = format!("the attempt ID is longer than {ATTEMPT_ID_MAX} bytes");
            return Err(Code::BadRequest.because(text));
        }
        let poll_ms = request.long_polling_timeout;
        let poll_ms = poll_ms.map_or(POLL_DEFAULT_MS, duration_ms);
        let Ok(poll) = u64::try_from(poll_ms).map(Duration::from_millis) else {
            let text = format!("the long polling timeout of {poll_ms} ms is negative");
            return Err(Code::IllegalPollingTime.because(text));
        };
        let namespace = queue.topic.as_ref().map(|it| it.resource_namespace.clone());
        let named = queue.broker.as_ref().map(|it| it.name.clone());
        let now = Instant::now();
        let left = call.deadline.saturating_duration_since(now);
        Ok(Self {
            call,
            group: group.to_owned(),
            topic: topic.to_owned(),
            namespace: namespace.unwrap_or_default(),
            named: named.unwrap_or_default(),
            is_assigned: queue.id < 0,
            lite: None,
            filter: Filter::new(request.filter_expression.clone())?,
            batch_size: request.batch_size.min(BATCH_MAX),
            invisible_ms,
            auto_renew: request.auto_renew,
            attempt_id: request.attempt_id.clone().filter(|id| !id.is_empty()),
            poll_end: now + poll.min(POLL_MAX).min(left - POLL_MARGIN.min(left / 2)),
        })
    }

    fn bytes(&self) -> usize {
        let attempt_id = self.attempt_id.as_ref().map_or(0, String::len);
        let relayed =
            self.group.len() + self.topic.len() + self.filter.expression.len() + attempt_id;
        COPIES * relayed + self.namespace.len() + self.named.len()
    }

    async fn run(&mut self, client: &Arc<Client>) -> Result<Option<Delivery>> {
        let (cluster, named) = (&self.call.front.cluster, self.named.as_str());
        let Some(mut route) = cluster.await_route(&self.topic, self.poll_end).await? else {
            return Ok(None);
        };
        if route.share(named).is_none() && !named.is_empty() {
            route = cluster.route(&self.topic, Lookup::Fresh).await?;
        }
        let is_expected = client.is_lite_in(&self.group);
        if is_expected || route.message_type == Some(MessageType::Lite) {
            let names = (self.group.as_str(), self.topic.as_str());
            if Box::pin(binding::is_lite(cluster, names, &route, is_expected)).await? {
                self.filter.check_lite()?;
                self.lite = Some(Arc::clone(client));
            }
        }
        // A push consumer has a receive open at each broker group. A simple consumer has only one.
        // Go's lite push consumer does not ask for renewal.
        let is_push = self.auto_renew || self.lite.is_some() && self.is_assigned;
        let is_wanted = |share: &&Share| {
            share.readable > 0 && (!is_push || named.is_empty() || *share.broker == *named)
        };
        let mut shares: Vec<&Share> = route.shares.iter().filter(is_wanted).collect();
        let first = shares.iter().position(|share| *share.broker == *named);
        let first = match self.lite {
            // A lite simple consumer always names the first queue, which would starve the others.
            Some(_) if shares.len() > 1 => random() as usize % shares.len(),
            _ => first.unwrap_or(0),
        };
        shares.rotate_left(first);
        match *shares {
            [] => Err(Code::Forbidden.because(format!(
                "topic {} has no readable queue in broker group {}",
                self.topic,
                quoted(named)
            ))),
            [only] => self.pop(only, self.poll_time()).await,
            _ => self.pop_any(&shares).await,
        }
    }

    fn poll_time(&self) -> Duration {
        self.poll_end.saturating_duration_since(Instant::now())
    }

    /// Pops from the first broker group that has messages. Fails only if all of them do.
    async fn pop_any(&self, shares: &[&Share]) -> Result<Option<Delivery>> {
        let (mut failure, mut has_response) = (None, false);
        // A short poll may end before any notification returns, so it tries every broker group.
        let is_short = self.poll_time() < POLL_MARGIN;
        let up = shares.iter().filter(|share| is_short || share.is_up());
        let first = Vec::from_iter(up.copied().take(if is_short { shares.len() } else { 1 }));
        // Invariant: a broker group is in at most one of `untried`, `pops` and `waits`.
        let (mut pops, mut waits) = (FuturesUnordered::new(), FuturesUnordered::new());
        for share in shares {
            if !first.iter().any(|it| it.broker == share.broker) {
                waits.push(self.wait(share, Duration::ZERO));
            }
        }
        let (mut untried, mut hedge_at) = (first.into_iter(), Instant::now());
        loop {
            let may_pop = pops.is_empty() || Instant::now() >= hedge_at;
            if may_pop && let Some(share) = untried.next() {
                pops.push(self.pop_now(share, true));
                hedge_at = Instant::now() + HEDGE_AFTER;
                continue;
            }
            let is_over = self.poll_time().is_zero();
            if is_over && pops.is_empty() {
                break;
            }
            let (share, is_first, popped) = tokio::select! {
                biased;
                Some(done) = pops.next() => done,
                () = sleep_until(hedge_at), if !may_pop => continue,
                () = sleep_until(self.poll_end), if !is_over => continue,
                Some((share, ready)) = waits.next(), if may_pop && !is_over => {
                    let Err(status) = ready else {
                        pops.push(self.pop_now(share, false));
                        hedge_at = Instant::now() + HEDGE_AFTER;
                        continue;
                    };
                    (share, false, Err(status))
                }
            };
            match popped {
                Ok(None) => {
                    has_response |= is_first;
                    waits.push(self.wait(share, Duration::ZERO));
                }
                Err(status) if is_first && !is_transient(&status) => return Err(status),
                Err(status) if status.code() == Code::Unauthorized => return Err(status),
                Err(status) => {
                    failure = Some(status);
                    waits.push(self.wait(share, RETRY_PAUSE));
                }
                delivery => return delivery,
            }
        }
        let is_any_up = has_response || !is_short && shares.iter().any(|share| share.is_up());
        failure.filter(|_| !is_any_up).map_or(Ok(None), Err)
    }

    /// A pop that does not wait for messages. Returns its arguments with the outcome.
    async fn pop_now<'s>(
        &self,
        share: &'s Share,
        is_first: bool,
    ) -> (&'s Share, bool, Result<Option<Delivery>>) {
        (share, is_first, self.pop(share, Duration::ZERO).await)
    }

    async fn wait<'s>(&self, share: &'s Share, pause: Duration) -> (&'s Share, Result<()>) {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let key = Key {
            group: self.group.clone(),
            topic: self.topic.clone(),
            filter: self.filter.clone(),
            broker: Arc::clone(&share.broker),
            user: self.call.caller.user().to_owned(),
            lite_client: self.lite.as_ref().map(|_| self.call.client_id.clone()),
        };
        let ready = notifications::wait(self.call, key).await;
        if ready.as_ref().is_err_and(is_transient) {
            share.mark_failed();
        }
        (share, ready)
    }

    async fn pop(&self, share: &Share, poll_time: Duration) -> Result<Option<Delivery>> {
        let front = Arc::clone(&self.call.front);
        let slot = front.limits.pops.take(1);
        let slot = slot.ok_or_else(|| exhausted("long polls"))?;
        let request = self.pop_request(poll_time);
        let broker = Arc::clone(&share.broker);
        let origin = (self.group.clone(), self.topic.clone(), Arc::clone(&broker));
        let (caller, lite) = (self.call.caller.detached(), self.lite.clone());
        let kind = Kind {
            is_renewed: self.auto_renew,
            is_lite: lite.is_some(),
        };
        let session = caller.session.clone();
        let attempt = self
            .attempt_id
            .as_ref()
            .map(|id| Attempt::begin(&front.attempts, id, session.id()));
        let (mut sender, popped) = oneshot::channel();
        // The task outlasts a cancelled call, so that messages which arrive late are released.
        self.call.front.spawn_delivery(async move {
            let cluster = Arc::clone(&front.cluster);
            let deadline = Instant::now() + poll_time + 3 * REQUEST_WITHIN;
            let mut response = pin!(cluster.invoke(&broker, request, &caller, deadline));
            let response = tokio::select! {
                biased;
                response = &mut response => response,
                // A response on its way would be lost with the session, so that closes later.
                () = async { sender.closed().await; sleep(CANCEL_GRACE).await } => {
                    session.close();
                    if let Some(member) = cluster.member(&broker) {
                        member.closed(&session);
                    }
                    response.await
                }
            };
            let outcome = response.map_err(Status::from).and_then(|response| {
                if let Some(client) = lite {
                    client.report_evictions([&response]);
                }
                if matches!(
                    response.code,
                    response::POLLING_TIMEOUT | response::PULL_NOT_FOUND
                ) {
                    return Ok(None);
                }
                let found = Some(status::check(response)?).filter(|it| !it.body.is_empty());
                found
                    .map(|it| Delivery::new(front, origin, kind, caller.clone(), attempt, it))
                    .transpose()
            });
            drop((sender.send(outcome), slot));
        });
        let outcome = popped.await.unwrap_or(Ok(None));
        if outcome.as_ref().is_err_and(is_transient) {
            share.mark_failed();
        }
        outcome
    }

    fn pop_request(&self, poll_time: Duration) -> RemotingCommand {
        // With an attempt ID, a pop that is repeated after a failover gets the same messages.
        let new_id = || format!("{:x}", random());
        let attempt_id = Some(self.attempt_id.clone().unwrap_or_else(new_id));
        let renew = self.auto_renew.then_some(true);
        if self.lite.is_some() {
            let header = PopLiteMessageRequestHeader {
                client_id: self.call.client_id.clone(),
                consumer_group: self.group.clone(),
                topic: self.topic.clone(),
                max_msg_num: self.batch_size,
                invisible_time: self.invisible_ms,
                poll_time: millis(poll_time),
                born_time: now_ms(),
                attempt_id,
                renew,
            };
            return RemotingCommand::request(request::POP_LITE_MESSAGE).with_header(&header);
        }
        RemotingCommand::request(request::POP_MESSAGE).with_header(&PopMessageRequestHeader {
            consumer_group: self.group.clone(),
            topic: self.topic.clone(),
            queue_id: -1,
            max_msg_nums: self.batch_size,
            invisible_time: self.invisible_ms,
            poll_time: millis(poll_time),
            born_time: now_ms(),
            exp_type: Some(self.filter.kind.to_owned()),
            exp: Some(self.filter.expression.to_string()),
            attempt_id,
            renew,
            ..PopMessageRequestHeader::default()
        })
    }
}
