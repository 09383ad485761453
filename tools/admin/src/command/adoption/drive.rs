//! Takes an adoption to a stage, one request at a time.
//!
//! The new group decides whether its copy is complete. This side checks what the group cannot see:
//! the routes at all nameservers, and whether the clients have followed them.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use raftmq_client::Error;
use raftmq_link::adoption::{CLIENTS, Change, Issue, SOURCE, Stage, is_master};
use raftmq_proto::adoption::{ADOPTERS, LOG_IDS, LOG_PROGRESS, OWNERS};
use raftmq_proto::code::request::{DELETE_KV_CONFIG, RAFT_ADOPT};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::units::Unit;
use tokio::time::sleep;

use super::check::{Clients, check};
use super::sides::{Sides, WITHIN, settings, status_of};
use super::status::obstacles;
use crate::command::rollout::naming;
use crate::command::scaling::Progress;
use crate::options::Given;

/// A client fetches its routes every 30 s, and sends a heartbeat up to 30 s after that.
const FOLLOW_SECONDS: u64 = 65;
const PAUSE: Duration = Duration::from_millis(500);
/// A cut that fails has held the clients, and counting timers is expensive for the source.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(4);
/// The outcome of an attempt is awaited for this long, even if the command's timeout is shorter.
const ATTEMPT_WITHIN: Duration = Duration::from_secs(60);
/// A consumer that has moved can still have a long poll at the old broker, for up to 25 s. If that
/// returned a message from after the cut, the consumer would skip the one at that offset here.
/// Queue locks are renewed within this time too.
const POLLS_END: Duration = Duration::from_secs(30);
/// The nameservers' keys that tie the broker's name to the new group.
const BINDINGS: [&str; 3] = [OWNERS, LOG_IDS, LOG_PROGRESS];

pub(super) struct Driver<'s, 'a> {
    sides: &'s mut Sides<'a>,
    change: Change,
    wait: Duration,
    timeout: Duration,
    /// Since when all nameservers have had the wanted routes.
    routed: Option<Instant>,
    /// When the last long poll at the old broker has ended, once all clients have moved.
    settled: Option<Instant>,
}

fn awaited(text: String) -> Vec<Issue> {
    vec![Issue::new("", text)]
}

impl<'s, 'a> Driver<'s, 'a> {
    pub(super) fn new(
        sides: &'s mut Sides<'a>,
        change: Change,
        given: &Given,
    ) -> anyhow::Result<Self> {
        sides.target()?;
        Ok(Driver {
            change: Change {
                sources: sides.sources.clone(),
                ..change
            },
            sides,
            wait: Duration::from_secs(given.amount("w", Unit::Seconds, FOLLOW_SECONDS)?),
            timeout: Duration::from_secs(given.amount("timeoutSeconds", Unit::Seconds, 600)?),
            routed: None,
            settled: None,
        })
    }

    fn stage(&self) -> Stage {
        self.sides.status.row.stage
    }

    pub(super) async fn reach(mut self, goal: Stage) -> anyhow::Result<()> {
        let (admin, name) = (self.sides.admin, self.sides.name);
        if goal.copies() || goal > self.stage() {
            let members = self.sides.target()?.addresses.join(";");
            if let Err(error) = admin.put_kv_config(ADOPTERS, name, &members).await {
                eprintln!("warning: doctor and the console may not find this adoption: {error}");
            }
            self.request(None).await?;
        }
        // Each later loss needs a decision of its own.
        self.change.recopy = false;
        let (began, mut progress, mut last) = (Instant::now(), Progress::default(), self.stage());
        loop {
            self.sides.status = status_of(self.sides.target()?).await?;
            let stage = self.stage();
            match goal {
                Stage::Waiting => ensure!(
                    stage.is_before_cut(),
                    "after the cut, the way back is storetool export"
                ),
                _ => ensure!(stage >= last, "another command has cancelled the adoption"),
            }
            let left = match self.advance(goal).await {
                Ok(None) => break,
                Ok(Some(left)) => left,
                Err(error) if error.downcast_ref().is_some_and(Error::is_access_denied) => {
                    return Err(error);
                }
                Err(error) => awaited(format!("a response: {error:#}")),
            };
            // Only the check names items before the relay, and waiting would not resolve them.
            let is_blocked = stage < Stage::Relaying && left.iter().any(|it| !it.item.is_empty());
            self.sides.status.awaited.extend(left);
            ensure!(
                !is_blocked,
                "no route was changed: resolve these issues, or abandon them"
            );
            last = self.stage();
            if last != stage {
                eprintln!("stage {last}");
            } else if began.elapsed() >= self.timeout {
                bail!("the adoption is still in stage {stage}: repeat the command to resume");
            } else {
                progress.show(&obstacles(&self.sides.status));
                sleep(PAUSE).await;
            }
        }
        if !self.stage().copies() {
            admin.delete_kv_config(ADOPTERS, name).await?;
        }
        Ok(())
    }

    /// One attempt. Returns what it has found in the way, or `None` at the goal.
    async fn advance(&mut self, goal: Stage) -> anyhow::Result<Option<Vec<Issue>>> {
        use Stage::{Draining, Finished, Relaying, Returning, Shadow, Waiting};
        let status = &self.sides.status;
        let is_abandoned = |it: &Issue| self.change.abandoned.contains(&it.item);
        let is_copied = status.lag == Some(0) && status.issues.iter().all(is_abandoned);
        let is_lost = self.change.abandoned.contains(SOURCE) && self.sides.master().await.is_err();
        let (left, next) = match (self.stage(), goal) {
            (Waiting, Waiting) if !status.row.was_routed => return Ok(None),
            (Waiting, Waiting) => return self.release().await.map(|()| None),
            (Shadow, Waiting) => (Vec::new(), Waiting),
            (Relaying, Waiting) => (Vec::new(), Returning),
            (Returning, Waiting | Shadow) => (self.follow(false).await?, Waiting),
            (Waiting, _) => (Vec::new(), Shadow),
            (Shadow, Shadow) if is_copied => return Ok(None),
            (Shadow | Returning, Draining | Finished) if is_lost => (Vec::new(), Relaying),
            (Shadow | Returning, _) if !is_copied => return Ok(Some(Vec::new())),
            (Shadow | Returning, _) => (check(self.sides, &self.change).await?.issues, Relaying),
            (Relaying, Relaying) => {
                return Ok(Some(self.follow(true).await?).filter(|it| !it.is_empty()));
            }
            (Relaying, Draining | Finished) if is_lost => (Vec::new(), Draining),
            (Relaying, Draining | Finished) => (self.follow(true).await?, Draining),
            (Draining, Finished) => (Vec::new(), Finished),
            _ => return Ok(None),
        };
        if left.is_empty() {
            if (self.stage(), next) == (Shadow, Relaying) && !is_lost {
                self.release().await?;
            }
            self.request(Some(next)).await?;
            if self.stage() != next {
                sleep(ATTEMPT_PAUSE).await;
            }
        }
        Ok(Some(left))
    }

    async fn request(&mut self, stage: Option<Stage>) -> anyhow::Result<()> {
        let body = serde_json::to_vec(&Change {
            stage,
            ..self.change.clone()
        })?;
        let (request, began) = (
            RemotingCommand::request(RAFT_ADOPT).with_body(body),
            Instant::now(),
        );
        while began.elapsed() < self.timeout.max(ATTEMPT_WITHIN) {
            let response = self.sides.target()?.call(request.clone()).await?;
            self.sides.status = serde_json::from_slice(&response)?;
            if !self.sides.status.is_changing {
                return Ok(());
            }
        }
        bail!("the new group is still working on this change")
    }

    /// What is left until all clients use the new group, or else the old brokers.
    async fn follow(&mut self, to_new: bool) -> anyhow::Result<Vec<Issue>> {
        let (sides, mut leader) = (&*self.sides, None);
        // After any doubt, the wait begins again.
        let since = self.routed.take().unwrap_or_else(Instant::now);
        let settled = self.settled.take();
        for nameserver in sides.nameservers(&self.change).await? {
            let address = sides.routed(&nameserver).await?;
            if is_master(&settings(sides.admin, &address).await?, sides.name).is_ok() == to_new {
                return Ok(awaited(format!(
                    "nameserver {nameserver}, which still routes to {address}"
                )));
            }
            leader = Some(address);
        }
        self.routed = Some(since);
        let left = |settled: Option<Instant>| {
            let polls = settled.map(|at| at.saturating_duration_since(Instant::now()));
            self.wait
                .saturating_sub(since.elapsed())
                .max(polls.unwrap_or_default())
        };
        self.settled = settled;
        // The clients are listed until all have moved, and once more just before the cut.
        if let Some(leader) = leader.filter(|_| to_new && !self.change.abandoned.contains(CLIENTS))
            && (settled.is_none() || left(settled).is_zero())
        {
            self.settled = None;
            let old = Clients::of(sides.admin, sides.master().await?.0).await?;
            let new = Clients::of(sides.admin, &leader).await?;
            let stays = |id| Issue::new(CLIENTS, format!("client {id} to leave the old broker"));
            if !old.ids.is_subset(&new.ids) {
                sleep(PAUSE * 2).await;
                return Ok(old.ids.difference(&new.ids).map(stays).collect());
            }
            let polls = POLLS_END * u32::from(old.has_consumers);
            self.settled = settled.or_else(|| Some(Instant::now() + polls));
        }
        Ok(match left(self.settled) {
            Duration::ZERO => Vec::new(),
            left => awaited(format!(
                "clients to follow the route: {} s",
                left.as_secs() + 1
            )),
        })
    }

    /// Frees the name from an earlier attempt, provided that the old brokers have the routes.
    async fn release(&self) -> anyhow::Result<()> {
        let sides = &*self.sides;
        for nameserver in sides.nameservers(&self.change).await? {
            let routed = settings(sides.admin, &sides.routed(&nameserver).await?).await?;
            ensure!(
                is_master(&routed, sides.name).is_ok(),
                "another group has the routes by now"
            );
            for namespace in BINDINGS {
                let delete = naming(DELETE_KV_CONFIG, "key", sides.name);
                let delete = delete.with_field("namespace", namespace);
                sides.admin.invoke(&nameserver, delete, WITHIN).await?;
            }
        }
        Ok(())
    }
}
