//! Changes the [group's retention](crate::config::group_retention): on behalf of
//! `updateBrokerConfig`, and when a member reports the config file that it has started with.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use raftmq_proto::code::request;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table;
use raftmq_raft::Step;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{REPLICATED_WITHIN, Settings};
use crate::base::request::{Outcome, Refusal};
use crate::base::time::next_tick;
use crate::config::group_retention::{BACKUP_WINDOW, Report, Texts, default_of, names, rank};
use crate::features::cluster::group_retention::{adopt, context, is_replicated, row};
use crate::features::cluster::leader::{LeaderService, Leadership};

const FOLLOW_PERIOD: Duration = Duration::from_millis(250);

/// The body of `RAFT_CHANGE_RETENTION`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Change {
    Command(Texts),
    Start(Report),
    Saved { member: u64, values: Texts },
}

/// A member's part in changing the row.
pub(crate) struct RetentionChanges {
    started: Instant,
    /// On the leader, the owner of the row. It holds when a command last set each key.
    commands: Arc<tokio::sync::Mutex<BTreeMap<String, Instant>>>,
}

impl Default for RetentionChanges {
    fn default() -> Self {
        RetentionChanges {
            started: Instant::now(),
            commands: Arc::default(),
        }
    }
}

fn of_group(settings: &BTreeMap<&'static str, String>) -> Texts {
    let own = settings.iter().filter(|it| rank(it.0, it.1).is_some());
    own.map(|it| ((*it.0).to_owned(), it.1.clone())).collect()
}

impl Settings {
    /// Stores those of the validated `settings` that belong to the group. Returns whether all do.
    pub(super) async fn set_retention(
        &self,
        settings: &BTreeMap<&'static str, String>,
    ) -> Result<bool, Refusal> {
        let own = of_group(settings);
        if own.is_empty() || !is_replicated(&self.cx.group) {
            return Ok(false);
        }
        let is_all = own.len() == settings.len();
        self.request(Change::Command(own)).await?;
        Ok(is_all)
    }

    /// Tells the group that this member's config file has these settings now.
    pub(super) async fn report_saved(&self, settings: &BTreeMap<&'static str, String>) {
        let (member, values) = (self.cx.group.self_id(), of_group(settings));
        if !values.is_empty() && is_replicated(&self.cx.group) {
            // A leader of 0.10.0 rejects it. `doctor` then reports a file that loses a key.
            drop(self.request(Change::Saved { member, values }).await);
        }
    }

    /// Has the leader make a change, and waits briefly until this member has applied it.
    async fn request(&self, change: Change) -> Result<(), Refusal> {
        if self.cx.group.serves() {
            return self.change_row(change).await;
        }
        let body = serde_json::to_vec(&change).map_err(Refusal::error)?;
        let request = RemotingCommand::request(request::RAFT_CHANGE_RETENTION).with_body(body);
        let response = self
            .ask_leader(request, "the broker group's retention")
            .await?;
        // A member with a full disk may not apply it for long, and the change holds all the same.
        let (stored, state) = (response.body.into_bytes(), self.cx.state());
        let applied = async {
            while (state.row(table::GROUP, table::RETENTION))
                .is_ok_and(|row| row.as_deref() != Some(&*stored))
            {
                sleep(Duration::from_millis(5)).await;
            }
        };
        drop(timeout(FOLLOW_PERIOD * 2, applied).await);
        Ok(())
    }

    /// Handles another member's `RAFT_CHANGE_RETENTION`, and responds with the row.
    pub(crate) async fn change_retention(&self, request: &RemotingCommand) -> Outcome {
        let change = serde_json::from_slice(&request.body.to_bytes());
        let change = change.map_err(Refusal::invalid)?;
        self.change_row(change).await?;
        let row = self.cx.state().row(table::GROUP, table::RETENTION)?;
        Ok(RemotingCommand::success().with_body(row.unwrap_or_default()))
    }

    async fn change_row(&self, change: Change) -> Result<(), Refusal> {
        let changed = timeout(REPLICATED_WITHIN, self.decide_and_apply(change)).await;
        changed.map_err(|_elapsed| {
            Refusal::unknown("no quorum has acknowledged the new retention")
        })??;
        adopt(&self.cx.group, self.cx.settings())
    }

    async fn decide_and_apply(&self, change: Change) -> Result<(), Refusal> {
        let mut commands = Arc::clone(&self.retention.commands).lock_owned().await;
        let role = self.cx.role();
        if !role.serving || !is_replicated(&self.cx.group) {
            let text = "no leader is ready; nothing was done, try again";
            return Err(Refusal::busy(text));
        }
        let before = row(&self.cx.group)?;
        let mut after = before.clone();
        match change {
            Change::Command(values) => {
                for (key, value) in values.iter().filter(|it| rank(it.0, it.1).is_some()) {
                    after.set(key, value);
                    commands.insert(key.clone(), Instant::now());
                }
            }
            Change::Saved { member, values } => after.save(member, values),
            Change::Start(report) => {
                let uptime = Duration::from_millis(report.uptime_ms);
                let is_outdated =
                    |key: &str| commands.get(key).is_some_and(|it| it.elapsed() < uptime);
                let window = self.cx.settings().texts().remove(BACKUP_WINDOW);
                let context = context(&self.cx.group, &window.unwrap_or_default())?;
                after.report(&report, &context, is_outdated);
            }
        }
        if after == before {
            return Ok(());
        }
        let json = serde_json::to_vec(&after).map_err(Refusal::error)?;
        let step = Step {
            term: Some(role.term),
            writes: vec![Write::put(table::GROUP, table::RETENTION, json)],
            ..Step::default()
        };
        // The row stays claimed until the step has an outcome, even if the request times out.
        let (tell, outcome) = tokio::sync::oneshot::channel();
        let done = move |outcome| {
            drop(commands);
            drop(tell.send(outcome));
        };
        self.cx.group.submit(step, Box::new(done));
        outcome.await.map_err(|_closed| Refusal::ending())??;
        Ok(())
    }

    /// Reports this member's config file, and follows the row until the member has stopped.
    pub(crate) async fn follow_retention(this: Weak<Settings>) {
        let mut is_reported = false;
        while let Some(this) = this.upgrade() {
            let settings = this.cx.settings();
            if !is_reported && is_replicated(&this.cx.group) {
                let uptime = this.retention.started.elapsed();
                let stated = settings.stated_retention();
                let mut replaced = this.at_start.clone();
                replaced.retain(|key, value| stated.get(key).is_some_and(|now| now != value));
                let report = Report {
                    member: this.cx.group.self_id(),
                    stated,
                    replaced,
                    uptime_ms: u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX),
                };
                is_reported = this.request(Change::Start(report)).await.is_ok();
                if is_reported {
                    settings.note_reported();
                }
            }
            // Retention reports an unreadable row, and deletes nothing meanwhile.
            drop(adopt(&this.cx.group, settings));
            drop(this);
            next_tick(FOLLOW_PERIOD).await;
        }
    }

    /// Names the keys in which this member's config file has no effect, for `doctor`. An absent key
    /// counts with its default.
    pub(crate) fn retention_warning(&self) -> Option<(&'static str, String)> {
        let settings = self.cx.settings();
        let (in_force, stated) = (settings.texts(), settings.stated_retention());
        let overruled = names().filter_map(|key| {
            let (value, given) = (in_force.get(key)?, stated.get(key));
            let own = given.map_or_else(|| default_of(key), String::as_str);
            (rank(key, value) != rank(key, own)).then(|| match (given, own) {
                (Some(_), _) => format!("{key} = {value}, not {own}"),
                (None, "") => format!("{key} = {value}, not unset"),
                (None, _) => format!("{key} = {value}, not the default {own}"),
            })
        });
        let overruled = Vec::from_iter(overruled).join("; ");
        let text =
            format!("the broker group's retention differs from its config file: {overruled}");
        (!overruled.is_empty()).then_some(("retentionOverruled", text))
    }
}

/// This service must be the first one, so that the others begin with the log's retention.
impl LeaderService for Settings {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        drop(adopt(&self.cx.group, self.cx.settings()));
        Box::pin(async {})
    }
}
