//! The operator's side of a takeover. It uses the Raft port, because a group without a quorum
//! cannot authenticate `mqadmin`. It keeps no state, so it may be interrupted and repeated.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::plan::{
    Reports, TakeoverError, TakeoverPlan, is_halted_for, next_round, plan, plan_halted,
    require_lost,
};
use super::rules;
use crate::network::{Identity, Lane, Links, OUTSIDER};
use crate::options::GroupOptions;
use crate::pb::{self, generation_request::Action};

const RESPOND_WITHIN: Duration = Duration::from_secs(2);
/// How long the members get to halt. It has to be well below the time for which they do.
const HALT_WITHIN: Duration = Duration::from_secs(8);
const LEAD_WITHIN: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// A takeover by the region of one member's configuration.
pub struct Takeover {
    identity: Identity,
    links: Links,
    region: String,
    allows_minority: bool,
}

impl Takeover {
    /// With `allows_minority`, the members that respond are enough and become the only voters.
    pub fn new(options: &GroupOptions, allows_minority: bool) -> Takeover {
        Takeover {
            identity: Identity::new(options.group.clone(), OUTSIDER, None).in_region(options),
            links: Links::new(OUTSIDER, &options.peers, options.tls.clone()),
            region: options.region.clone(),
            allows_minority,
        }
    }

    /// What a takeover would do now. Changes nothing.
    ///
    /// # Errors
    /// Why it would not happen.
    pub fn forecast(&self) -> BoxFuture<'_, Result<TakeoverPlan, TakeoverError>> {
        Box::pin(async move { self.check(&self.inspect().await) })
    }

    /// Takes over, and returns what was done and the new generation once it has a leader.
    ///
    /// # Errors
    /// Why it did not happen, or where it was interrupted.
    pub fn run(&self) -> BoxFuture<'_, Result<(TakeoverPlan, u32), TakeoverError>> {
        Box::pin(async move {
            let interrupted = |why: &str| TakeoverError::Interrupted(why.to_owned());
            let reports = self.inspect().await;
            self.check(&reports)?;
            let round = next_round(&reports)
                .ok_or_else(|| interrupted("the takeover rounds are exhausted"))?;
            let lineage = raftmq_proto::random::random().max(1);
            let promise = pb::Promise { round, lineage };
            let local = reports.iter().filter(|(_, it)| it.region == self.region);
            let local: Vec<u64> = local.map(|(id, _)| *id).collect();
            let responses = self.halt(&local, promise).await;
            let plan = plan_halted(responses, promise, &self.region, self.allows_minority)?;
            let order = Action::Found(pb::Founding {
                promise: Some(promise),
                voters: plan.voters.iter().copied().collect(),
            });
            // Without a response it may have succeeded all the same.
            self.ask(&[plan.founder], order).await;
            let (generation, began) = (rules::number(round, plan.founder), Instant::now());
            while began.elapsed() < LEAD_WITHIN {
                let reports = self.ask(&local, Action::Inspect(true)).await;
                let mut reports = reports.values();
                if reports.any(|it| it.leads && it.generation == generation) {
                    return Ok((plan, generation));
                }
                sleep(POLL_PAUSE).await;
            }
            Err(interrupted("the region has elected no leader"))
        })
    }

    fn check(&self, reports: &Reports) -> Result<TakeoverPlan, TakeoverError> {
        require_lost(reports, &self.region)?;
        plan(reports, &self.region, self.allows_minority)
    }

    /// The members' responses to the promise, once all have halted for it or the time is up.
    async fn halt(&self, members: &[u64], promise: pb::Promise) -> Reports {
        let (began, mut reports) = (Instant::now(), Reports::new());
        loop {
            // A rejection stays: that member is silent while it restarts for the other takeover.
            reports.retain(|_, it| it.promise != Some(promise));
            reports.append(&mut self.ask(members, Action::Prepare(promise)).await);
            let halted = reports.values().filter(|it| is_halted_for(it, promise));
            if halted.count() == members.len() || began.elapsed() >= HALT_WITHIN {
                return reports;
            }
            sleep(POLL_PAUSE).await;
        }
    }

    /// The reports of the configured members, and of all that these know.
    async fn inspect(&self) -> Reports {
        let (mut reports, mut asked) = (Reports::new(), Vec::new());
        loop {
            let mut members = self.links.others();
            members.retain(|id| !asked.contains(id));
            if members.is_empty() {
                return reports;
            }
            reports.append(&mut self.ask(&members, Action::Inspect(true)).await);
            asked.append(&mut members);
            let memberships = reports.values().filter_map(|it| it.membership.as_ref());
            let nodes = memberships.flat_map(|membership| &membership.nodes);
            for node in nodes.filter(|node| !asked.contains(&node.id)) {
                self.links.learn(node.id, &node.address);
            }
        }
    }

    async fn ask(&self, members: &[u64], action: Action) -> Reports {
        let calls = members.iter().map(|id| {
            // With different process numbers, members would reject concurrent tools as duplicates.
            let hello = pb::Hello {
                process: 0,
                ..self.identity.hello(*id)
            };
            let request = pb::GenerationRequest {
                hello: Some(hello),
                record: None,
                action: Some(action.clone()),
            };
            async move {
                let link = self.links.link(*id, Lane::Control);
                let call = async { link.client()?.generation(request).await };
                match timeout(RESPOND_WITHIN, call).await.ok()? {
                    Ok(reply) => Some((*id, reply.into_inner())),
                    Err(status) => {
                        tracing::debug!(member = id, %status, "member did not report its status");
                        None
                    }
                }
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}
