//! Finds out whether sends through this member would succeed, without any client's traffic.
//!
//! A probe takes the path of a send: over the forwarding connection to the leader's request
//! handler, which responds whether it commits. While probes fail, the other members are surveyed,
//! to tell a fault of this member from one of the whole group.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::observed::Others;
use super::{Health, Trouble};
use crate::encoding::newest_membership;
use crate::network::{ForwardError, ForwardHandler, Lane, Origin};
use crate::parts::Parts;
use crate::pb;
use crate::read_index::{configs, is_quorum};

/// The request code of a probe. It has no handler in the broker, so clients cannot send it.
const PROBE_CODE: i32 = 41_900;
/// Field of the response: the index that the leader has applied.
const APPLIED_FIELD: &str = "applied";
const PROBE_PERIOD: Duration = Duration::from_millis(300);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const SURVEY_PERIOD: Duration = Duration::from_millis(200);
const SURVEY_TIMEOUT: Duration = Duration::from_millis(400);
/// A probe fills an Ethernet packet, as links may drop only those. To become available again, a
/// member has to fill a jumbo frame too.
const PADDING_BYTES: usize = 2 * 1024;
static PADDING: [u8; 10 * 1024] = [0; 10 * 1024];

/// Returns why this member itself rejects sends at the moment, if it does. Must not block.
pub type Obstacle = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Responds to probes, and passes every other request on.
pub(crate) struct ProbeHandler {
    pub(crate) health: Arc<Health>,
    pub(crate) next: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for ProbeHandler {
    fn handle(
        &self,
        request: RemotingCommand,
        origin: Origin,
        reply: Box<dyn FnOnce(RemotingCommand) + Send>,
    ) {
        if request.code != PROBE_CODE {
            return self.next.handle(request, origin, reply);
        }
        let commits = self.health.lock().commits(Instant::now());
        reply(match commits {
            Some(applied) => {
                RemotingCommand::success().with_field(APPLIED_FIELD, applied.to_string())
            }
            None => RemotingCommand::response(response::SERVICE_NOT_AVAILABLE, None),
        });
    }

    fn abandoned(&self, request: &RemotingCommand) {
        self.next.abandoned(request);
    }
}

/// See the module's description.
pub(crate) struct Prober {
    pub(crate) parts: Arc<Parts>,
    pub(crate) obstacle: Obstacle,
}

impl Prober {
    /// Runs as long as the Raft core. Must not be run on the Raft runtime.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.keep_probing() => {}
            () = self.keep_judging() => {}
        }
    }

    async fn keep_probing(&self) {
        let (health, mut role) = (&self.parts.health, self.parts.role.clone());
        loop {
            let leader = role.borrow_and_update().leader;
            health.lock().follow(leader, Instant::now());
            let round = async {
                match self.probe(leader).await {
                    Ok(applied) => health.lock().probe_succeeded(applied, Instant::now()),
                    Err(why) => health.lock().probe_failed(why),
                }
                sleep(PROBE_PERIOD).await;
            };
            let replaced = async { role.wait_for(|role| role.leader != leader).await.is_ok() };
            tokio::select! {
                () = round => {}
                runs = replaced => if !runs {
                    return;
                },
            }
        }
    }

    /// The leader's applied index if it is known, or why a send would fail.
    async fn probe(&self, leader: Option<u64>) -> Result<Option<u64>, String> {
        let (parts, health) = (&self.parts, &self.parts.health);
        let leader = leader.ok_or("it has no known leader")?;
        let applied = if leader == parts.options.self_id {
            let commits = health.lock().commits(Instant::now());
            Some(commits.ok_or("it considers itself the leader, but cannot commit")?)
        } else {
            self.probe_leader(leader).await?
        };
        (self.obstacle)().map_or(Ok(applied), Err)
    }

    async fn probe_leader(&self, leader: u64) -> Result<Option<u64>, String> {
        let (parts, health) = (&self.parts, &self.parts.health);
        let padding = match health.lock().is_unavailable() {
            true => &PADDING[..],
            false => &PADDING[..PADDING_BYTES],
        };
        let request = RemotingCommand::request(PROBE_CODE).with_body(Bytes::from_static(padding));
        let origin = Origin::member(parts.local);
        let began = Instant::now();
        let sent = parts
            .forwarder
            .send(leader, &request, origin, PROBE_TIMEOUT, false);
        match sent.await {
            Ok(reply) if reply.code == response::SERVICE_NOT_AVAILABLE => {
                Err(format!("its last known leader n{leader} cannot commit"))
            }
            // A leader of an earlier version rejects the code, which proves the path all the same.
            Ok(reply) => {
                let applied = reply.ext_fields.get(APPLIED_FIELD);
                Ok(applied.and_then(|index| index.parse().ok()))
            }
            // Overload is no fault as long as requests complete.
            Err(error)
                if may_be_overload(&error, began.elapsed())
                    && health.lock().link_is_busy(Instant::now()) =>
            {
                Ok(None)
            }
            Err(ForwardError::Unknown { cause, .. }) => Err(format!(
                "a full-size request to leader n{leader} got no response ({cause})"
            )),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn keep_judging(&self) {
        let (group, health) = (&self.parts.options.group, &self.parts.health);
        let mut was_unavailable = false;
        loop {
            // A member that reaches nobody learns so only from the survey's timeout, which must not
            // add to the grace period.
            let doubt_from = health.lock().doubt_from();
            if Instant::now() + SURVEY_TIMEOUT < doubt_from {
                sleep_until(doubt_from - SURVEY_TIMEOUT).await;
                continue;
            }
            let is_early = Instant::now() < doubt_from;
            let others = self.survey().await;
            let (is_unavailable, trouble) = {
                let (mut health, now) = (health.lock(), Instant::now());
                health.judge(others, now);
                (health.is_unavailable(), health.trouble(None, now))
            };
            if let Some(trouble) = trouble.filter(|_| is_unavailable && !was_unavailable) {
                tracing::warn!(%group, "this member is unavailable: {trouble}");
            }
            match is_early {
                true => sleep_until(doubt_from).await,
                false => sleep(SURVEY_PERIOD).await,
            }
            was_unavailable = health.lock().is_unavailable();
            if is_unavailable && !was_unavailable {
                tracing::info!(%group, "this member is available again");
            }
        }
    }

    async fn survey(&self) -> Others {
        let (parts, began) = (&self.parts, Instant::now());
        let network = &parts.transfer.network;
        let others = network.links.others_active().into_iter();
        let mut replies: FuturesUnordered<_> = others.map(|id| self.ask(id)).collect();
        let mut responding = BTreeSet::from([parts.options.self_id]);
        let (mut heard, mut answers) = (BTreeSet::new(), Vec::new());
        while let Some(reply) = replies.next().await {
            let Some((id, reply)) = reply else { continue };
            if reply.sends_work.unwrap_or(reply.leads) {
                return Others::Work;
            }
            responding.insert(id);
            heard.extend(reply.hears);
            answers.push(reply);
        }
        // A member that has missed a switchover would take the standbys for a quorum.
        let newest = newest_membership(answers.iter()).map(|it| it.1.get_joint_config().clone());
        let voters = [configs(&parts.raft, network), newest.unwrap_or_default()].concat();
        // A leader whose heartbeats arrive may serve its own clients, although nobody reaches it.
        // What the others hear counts too, as this member may be frozen or partitioned from it.
        if *parts.heard.lock() + parts.options.heartbeat * 2 > began {
            heard.extend(parts.role.borrow().leader);
        }
        let is_one_way = !heard.is_subset(&responding);
        match is_one_way || !is_quorum(&voters, &responding) {
            true => Others::Work,
            false => Others::Fail,
        }
    }

    async fn ask(&self, member: u64) -> Option<(u64, pb::SurveyReply)> {
        let network = &self.parts.transfer.network;
        let link = network.links.link(member, Lane::Health);
        let trouble = self.parts.health.lock().trouble(None, Instant::now());
        let request = pb::SurveyRequest {
            hello: Some(network.survey_hello(member)),
            trouble: trouble.as_ref().map(Trouble::report),
        };
        let address = link.address();
        let call = async { link.client()?.survey(request).await };
        let reply = timeout(SURVEY_TIMEOUT, call).await.ok()?;
        let reply = reply.inspect_err(|status| link.failed(&address, status));
        Some((member, reply.ok()?.into_inner()))
    }
}

/// Whether a probe was rejected by a limit or was late. A connection that breaks is no overload,
/// even if small requests get through on each new one.
fn may_be_overload(error: &ForwardError, took: Duration) -> bool {
    let has_broken = matches!(
        error,
        ForwardError::Unknown { .. } | ForwardError::Unreachable { .. }
    );
    !has_broken || took >= PROBE_TIMEOUT
}
