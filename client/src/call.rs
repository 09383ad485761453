//! Calls to a broker group, which are repeated during a failover until a member answers. The rules
//! for retries are in [`crate::retry`].

use std::time::Duration;

use raftmq_proto::body::MessageQueue;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::FORWARDED_FIELD;
use raftmq_remoting::ClientError;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::instance::Inner;
use crate::retry::{Verdict, judge_code};
use crate::route::BrokerGroup;
use crate::routes::{Known, no_such_group};

/// Pause between two rounds over the members of a group that is in failover.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// The broker group, and its member, that a call is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) topic: &'a str,
    pub(crate) broker_name: &'a str,
    /// The member that should serve; 0 is the leader.
    pub(crate) broker_id: i64,
}

pub(crate) fn target_of(queue: &MessageQueue, broker_id: i64) -> Target<'_> {
    Target {
        topic: &queue.topic,
        broker_name: &queue.broker_name,
        broker_id,
    }
}

/// How long and how often a call is tried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Begin and length of the whole call.
    pub(crate) begun: Instant,
    pub(crate) allowed: Duration,
    /// Longest wait for one attempt.
    pub(crate) attempt: Duration,
    /// Most attempts that count, see [`Verdict::Again`].
    pub(crate) failures_max: u32,
    /// Most rounds over the members of the group.
    pub(crate) rounds_max: u32,
    /// Whether an attempt is given up when the route names another leader. A pull needs this: the
    /// old leader may hold it for long.
    pub(crate) follow_leader: bool,
    /// Exempts attempts at other members than the old leader from `follow_leader`. They reach the
    /// new leader anyway, where an abandoned pop would still take messages.
    pub(crate) waits_for_followers: bool,
    /// Which response codes are an answer rather than a failure.
    pub(crate) accepts: &'static [i32],
}

impl Plan {
    pub(crate) fn new(allowed: Duration, attempt: Duration) -> Plan {
        Plan {
            begun: Instant::now(),
            allowed,
            attempt,
            failures_max: 3,
            rounds_max: u32::MAX,
            follow_leader: false,
            waits_for_followers: false,
            accepts: &[response::SUCCESS],
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.allowed.saturating_sub(self.begun.elapsed())
    }

    /// Whether the deadline ended an attempt that began with little time `remaining`. Such a
    /// timeout says nothing about the server, so the error names the failure before it.
    pub(crate) fn cut_short(&self, remaining: Duration) -> bool {
        remaining < self.allowed / 4 && self.remaining().is_zero()
    }
}

/// An accepted answer.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) reply: RemotingCommand,
    pub(crate) address: String,
    pub(crate) attempts: u32,
}

/// A call that failed, and whether another broker group may be asked instead.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    pub(crate) verdict: Verdict,
    pub(crate) attempts: u32,
    /// Those of the attempts that count, see [`Verdict::Again`].
    pub(crate) counted: u32,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        failure.error
    }
}

/// What has been tried so far.
#[derive(Default)]
struct Attempts {
    made: u32,
    counted: u32,
    last: Option<Error>,
}

impl Attempts {
    fn fail(&self, error: Error, verdict: Verdict) -> Failure {
        Failure {
            error,
            verdict,
            attempts: self.made,
            counted: self.counted,
        }
    }

    fn deadline(&mut self, plan: &Plan) -> Failure {
        let (allowed, last) = (plan.allowed, self.last.take().map(Box::new));
        self.fail(Error::Deadline { allowed, last }, Verdict::GiveUp)
    }
}

impl Inner {
    /// One request to one address.
    pub(crate) async fn call_address(
        &self,
        address: &str,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand> {
        if self.is_closed() {
            return Err(Error::Closed);
        }
        self.remoting
            .invoke(address, request, timeout)
            .await
            .map_err(|cause| Error::Connection {
                address: address.to_owned(),
                cause,
            })
    }

    /// Sends a oneway request to the first member of a group that a connection can be made to.
    pub(crate) async fn oneway(
        &self,
        target: Target<'_>,
        request: &RemotingCommand,
        timeout: Duration,
    ) -> Result<()> {
        let topic = self.routes.topic(target.topic)?;
        let (order, _) = self.order(target, &topic.known());
        let mut failure = Error::no_route(target.topic);
        for address in order {
            if self.is_closed() {
                return Err(Error::Closed);
            }
            let request = request.clone();
            let sending = self.remoting.invoke_oneway(&address, request, timeout);
            let Err(cause) = sending.await else {
                return Ok(());
            };
            self.member_health
                .failed(&address, std::time::Instant::now());
            self.routes
                .watch_failover(&topic, target.broker_name, &address);
            failure = Error::Connection { address, cause };
        }
        Err(failure)
    }

    /// Sends a request to a broker group and follows it through a failover: members are tried in turn,
    /// the route is watched meanwhile, until the plan's end.
    pub(crate) async fn call(
        &self,
        target: Target<'_>,
        plan: &Plan,
        request: &RemotingCommand,
    ) -> std::result::Result<Answer, Failure> {
        self.call_with(target, plan, || request.clone()).await
    }

    /// As [`call`](Inner::call), for a request that is built for each attempt.
    pub(crate) async fn call_with(
        &self,
        target: Target<'_>,
        plan: &Plan,
        request: impl Fn() -> RemotingCommand,
    ) -> std::result::Result<Answer, Failure> {
        let mut attempts = Attempts::default();
        let topic = match self.routes.topic(target.topic) {
            Ok(topic) => topic,
            Err(error) => return Err(attempts.fail(error, Verdict::GiveUp)),
        };
        let mut route_changes = topic.subscribe();
        let mut leader_failed = false;
        for _round in 0..plan.rounds_max {
            let known = route_changes.borrow_and_update().clone();
            let (order, leader) = self.order(target, &known);
            if order.is_empty() {
                // The route lacks the group, as after a restart of all its members: it may be back at any moment.
                self.routes.watch_failover(&topic, target.broker_name, "");
            }
            for address in order {
                if self.is_closed() {
                    return Err(attempts.fail(Error::Closed, Verdict::GiveUp));
                }
                let remaining = plan.remaining();
                if remaining.is_zero() {
                    return Err(attempts.deadline(plan));
                }
                attempts.made += 1;
                let invocation =
                    self.remoting
                        .invoke(&address, request(), plan.attempt.min(remaining));
                let asked_leader = leader.as_ref() == Some(&address);
                let follows = plan.follow_leader && (asked_leader || !plan.waits_for_followers);
                let outcome = if follows {
                    let moved =
                        leader_moves(&mut route_changes, target.broker_name, leader.as_deref());
                    tokio::select! {
                        outcome = invocation => outcome,
                        () = moved => break,
                    }
                } else {
                    invocation.await
                };
                let (error, verdict) = match self.judge(&address, outcome, plan.accepts) {
                    Ok(reply) => {
                        if asked_leader && reply.ext_fields.get(FORWARDED_FIELD).is_some() {
                            // The member that the route names as leader has forwarded the request:
                            // the route is out of date, and that member may be about to stop.
                            self.routes
                                .watch_failover(&topic, target.broker_name, &address);
                        }
                        let (name, health) = (target.broker_name, &self.member_health);
                        if asked_leader || !leader_failed || target.broker_id != 0 {
                            health.served(name, &address, leader.as_deref());
                        } else {
                            let now = std::time::Instant::now();
                            health.served_instead(name, &address, leader.as_deref(), now);
                        }
                        return Ok(Answer {
                            reply,
                            address,
                            attempts: attempts.made,
                        });
                    }
                    Err(failed) => failed,
                };
                tracing::debug!(%error, ?verdict, "attempt failed");
                attempts.counted += u32::from(verdict == Verdict::Again);
                if verdict == Verdict::GiveUp || attempts.counted >= plan.failures_max {
                    return Err(attempts.fail(error, verdict));
                }
                if attempts.last.is_none() || !plan.cut_short(remaining) {
                    attempts.last = Some(error);
                }
                if leader.as_ref().is_none_or(|leader| *leader == address) {
                    leader_failed = true;
                    self.routes
                        .watch_failover(&topic, target.broker_name, &address);
                }
                if route_changes.has_changed().unwrap_or(false) {
                    break;
                }
            }
            let pause = ROUND_PAUSE.min(plan.remaining());
            if pause.is_zero() {
                if attempts.made == 0 {
                    attempts.last = Some(no_such_group(target.topic, target.broker_name));
                }
                return Err(attempts.deadline(plan));
            }
            tokio::select! {
                // `changed` fails only if the topic's entry is gone; then the pause alone limits
                // the pace.
                Ok(()) = route_changes.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
        let no_route = || Error::no_route(target.topic);
        let error = attempts.last.take().unwrap_or_else(no_route);
        Err(attempts.fail(error, Verdict::Elsewhere))
    }

    /// The addresses of the members to try, in this order, and that of the leader by the route.
    fn order(&self, target: Target<'_>, known: &Known) -> (Vec<String>, Option<String>) {
        let group = known
            .route(true)
            .and_then(|route| route.group(target.broker_name));
        let Some(group) = group else {
            return (Vec::new(), None);
        };
        let (name, members) = (target.broker_name, group.members.as_slice());
        let now = std::time::Instant::now();
        let order = self
            .member_health
            .order(name, members, target.broker_id, now);
        (order, group.leader().map(ToOwned::to_owned))
    }

    /// The reply, if `accepts` has its code; else the error and what it means for the next
    /// attempt.
    fn judge(
        &self,
        address: &str,
        outcome: std::result::Result<RemotingCommand, ClientError>,
        accepts: &[i32],
    ) -> std::result::Result<RemotingCommand, (Error, Verdict)> {
        let cause = match outcome {
            Ok(reply) if accepts.contains(&reply.code) => return Ok(reply),
            Ok(reply) => {
                let error = Error::refused(address, reply.code, reply.remark.unwrap_or_default());
                let verdict = match error.is_access_denied() {
                    true => Verdict::GiveUp,
                    false => judge_code(reply.code),
                };
                return Err((error, verdict));
            }
            Err(cause) => cause,
        };
        let unhealthy = |verdict| {
            self.member_health
                .failed(address, std::time::Instant::now());
            verdict
        };
        let address = address.to_owned();
        let verdict = match &cause {
            ClientError::TooLarge { .. } => Verdict::GiveUp,
            // The member may be fine: this client has reached one of its own limits.
            ClientError::TooManyInFlight { .. } => Verdict::Elsewhere,
            ClientError::Timeout { .. } => unhealthy(Verdict::Again),
            ClientError::Connect { .. } | ClientError::Closed { .. } => {
                unhealthy(Verdict::Elsewhere)
            }
        };
        Err((Error::Connection { address, cause }, verdict))
    }
}

/// Resolves when the route names a leader of `broker_name` that is not `leader`.
async fn leader_moves(
    changes: &mut watch::Receiver<Known>,
    broker_name: &str,
    leader: Option<&str>,
) {
    loop {
        if changes.changed().await.is_err() {
            return std::future::pending().await;
        }
        let known = changes.borrow_and_update();
        let group = known.route(true).and_then(|route| route.group(broker_name));
        if let Some(now) = group.and_then(BrokerGroup::leader)
            && Some(now) != leader
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::{Instance, InstanceOptions};

    #[tokio::test]
    async fn a_call_that_found_no_member_names_the_broker() {
        let instance =
            Instance::start_for_brokers(&InstanceOptions::new(""), &crate::Security::new())
                .unwrap();
        let target = Target {
            topic: "T",
            broker_name: "gone",
            broker_id: 0,
        };
        let allowed = Duration::from_millis(10);
        let plan = Plan::new(allowed, allowed);
        let request = RemotingCommand::request(0);
        let failure = instance.inner.call(target, &plan, &request).await;
        let text = failure.unwrap_err().error.to_string();
        assert!(text.contains("no broker named gone"), "{text}");
    }
}
