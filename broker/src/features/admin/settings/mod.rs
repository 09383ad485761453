//! The member's configuration (requests 25, 26), and whether the group's members agree on it.

mod drain;
mod outgrown;
pub(crate) mod retention;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use raftmq_proto::body::{DataVersion, TopicConfig};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::GetBrokerConfigResponseHeader;
use raftmq_proto::message::name;
use raftmq_proto::properties_file;

use crate::base::names::follower_id;
use crate::base::request::{Outcome, PendingRequest, Refusal};
use crate::base::runtime::spawn_blocking;
use crate::base::time::now_ms;
use crate::config::advertised::{HOST, PORT};
use crate::config::agreement::{self, MemberSettings};
use crate::config::running::ChangeError;
use crate::features::cluster::context::Context;
use crate::features::cluster::group_retention;
use crate::features::cluster::metadata_writer::{Change, put_topic};
use crate::features::cluster::peers::Peers;
use crate::features::cluster::permission;
use crate::features::cluster::system;

/// How long a quorum may take to acknowledge a setting of the whole group.
const REPLICATED_WITHIN: Duration = Duration::from_millis(2500);
/// How often a leader compares the members' settings.
const COMPARE_PERIOD: Duration = Duration::from_secs(10);
/// Begins those lines of a leader's answer to `GET_BROKER_CONFIG` (26) that are no settings, but name one in which the members
/// differ.
const DIFFERS: &str = "differs.";
/// Settings that decide which topics exist.
const OF_TOPICS: [&str; 3] = [
    "autoCreateTopicEnable",
    "defaultTopicQueueNums",
    "traceTopicEnable",
];

/// This member's settings, and what keeps them in line with the group's.
pub(crate) struct Settings {
    pub(crate) cx: Arc<Context>,
    /// Every configuration key with the value that it had at the start.
    pub(crate) at_start: BTreeMap<String, String>,
    /// Whether `raftJoin=true` was added to the config file since the start.
    pub(crate) join_saved: AtomicBool,
    pub(crate) adopting_permission: tokio::sync::Mutex<()>,
    pub(crate) retention: retention::RetentionChanges,
    pub(crate) started_ms: i64,
}

/// Handles `UPDATE_BROKER_CONFIG` (25). It is never forwarded as a whole, as all settings except
/// the permission and the retention belong to the member that was addressed.
pub(crate) fn update(settings: &Arc<Settings>, pending: PendingRequest) {
    let this = Arc::clone(settings);
    settings.cx.runtime.spawn(async move {
        let change = this.change_settings(&pending.request, pending.via_endpoint);
        let outcome = change.await;
        pending.finish(outcome);
    });
}

impl Settings {
    async fn change_settings(&self, request: &RemotingCommand, via_endpoint: bool) -> Outcome {
        let running = Arc::clone(self.cx.settings());
        let mut body = request.body.to_bytes().to_vec();
        let mut settings = running.check(&body).map_err(rejection)?;
        let host = settings.get(HOST).cloned();
        let mut address_change = None;
        if host.is_some() || settings.contains_key(PORT) {
            if via_endpoint {
                let text = format!(
                    "{HOST} and the advertised port are per-member settings, but the \
                     leaderEndpoint can reach any member: send the request to that member's own \
                     address"
                );
                return Err(Refusal::forbidden(text));
            }
            let prepared = self.cx.addresses.prepare(host.as_deref()).await;
            address_change = Some(prepared.map_err(Refusal::invalid)?);
        }
        if let Some(value) = settings.remove(permission::KEY) {
            self.set_permission(&value, request).await?;
            let lines = settings
                .iter()
                .map(|(key, value)| properties_file::format(key, value));
            body = lines.collect::<String>().into_bytes();
        }
        let is_replicated = self.set_retention(&settings).await?;
        let file = self.config_file();
        let change = move || running.change(&body, file.as_deref(), now_ms());
        let changed = spawn_blocking(change).await?;
        let changed = changed.map_err(rejection)?;
        group_retention::adopt(&self.cx.group, self.cx.settings())?;
        if let Some(change) = address_change {
            change.commit();
        }
        for (key, value) in &changed.settings {
            tracing::info!(key, value, "setting changed");
        }
        if OF_TOPICS
            .iter()
            .any(|key| changed.settings.contains_key(key))
        {
            self.make_topics().await;
        }
        if changed.lost_at_restart.is_none() {
            self.report_saved(&changed.settings).await;
        }
        let mut answer = RemotingCommand::success();
        if let Some(why) = changed.lost_at_restart {
            let until = match is_replicated {
                true => "a member restarts with a value that keeps more",
                false => "this member restarts",
            };
            let text = format!("in effect only until {until}: {why}");
            tracing::warn!("the changed settings are {text}");
            answer.remark = Some(text);
        }
        Ok(answer)
    }

    /// Has the leader make a change of `what`, and returns its successful response.
    async fn ask_leader(&self, change: RemotingCommand, what: &str) -> Outcome {
        let own = self.cx.addresses.own();
        let response = self.cx.group.forward(change, own, REPLICATED_WITHIN * 2);
        let unknown =
            |error| Refusal::unknown(format!("only the leader can change {what}: {error}"));
        let response = response.await.map_err(unknown)?;
        match response.code {
            response::SUCCESS => Ok(response),
            code => Err(Refusal::new(code, response.remark.unwrap_or_default())),
        }
    }

    /// The config file that this member was started with.
    fn config_file(&self) -> Option<PathBuf> {
        let file = self.at_start.get("brokerConfigPath");
        file.filter(|path| !path.is_empty()).map(PathBuf::from)
    }

    /// Creates the topics that the settings call for, if this member leads. Those that cannot be created now are created by the
    /// next leader.
    async fn make_topics(&self) {
        if !self.cx.role().serving {
            return;
        }
        let mut changes = system::wanted(&self.cx.names, &self.cx.config.topics.get());
        let default = self.cx.state().topic(name::AUTO_CREATE_TOPIC);
        let queues = i32::try_from(self.cx.config.topics.get().default_queues).unwrap_or(i32::MAX);
        let default = default.filter(|topic| topic.write_queue_nums != queues);
        if let Some(default) = default {
            changes.push(Change::Do(put_topic(&TopicConfig {
                read_queue_nums: queues,
                write_queue_nums: queues,
                ..TopicConfig::clone(&default)
            })));
        }
        if let Err(refusal) = self.cx.metadata.apply(changes).await {
            tracing::warn!(
                remark = refusal.remark,
                "cannot create or update the topics that the changed settings require"
            );
        }
    }

    /// Answers `GET_BROKER_CONFIG` (26). A leader adds the settings in which the members differ.
    pub(crate) fn configuration(&self) -> Outcome {
        let mut text: String = self
            .all_settings()
            .iter()
            .map(|(key, value)| properties_file::format(key, value))
            .collect();
        for (key, values) in &*self.cx.settings().differences() {
            text.push_str(&properties_file::format(&format!("{DIFFERS}{key}"), values));
        }
        let (changes, changed_ms) = self.cx.settings().changes();
        let version = DataVersion {
            counter: changes,
            state_version: 0,
            timestamp: changed_ms.unwrap_or(self.started_ms),
        };
        let version = String::from_utf8_lossy(&version.to_json()).into_owned();
        let header = GetBrokerConfigResponseHeader { version };
        Ok(RemotingCommand::success()
            .with_header(&header)
            .with_body(text.into_bytes()))
    }

    /// Every key with its value now.
    fn all_settings(&self) -> MemberSettings {
        let mut settings = self.at_start.clone();
        let changed = self.cx.settings().texts().into_iter();
        settings.extend(changed.map(|(key, value)| (key.to_owned(), value)));
        let (id, role) = match self.cx.group.serves() {
            true => (0, "SYNC_MASTER"),
            false => (follower_id(self.cx.group.self_id()), "SLAVE"),
        };
        settings.insert("brokerId".to_owned(), id.to_string());
        settings.insert("brokerRole".to_owned(), role.to_owned());
        if self.join_saved.load(Relaxed) {
            settings.insert(outgrown::JOIN.to_owned(), "true".to_owned());
        }
        settings
    }

    /// Compares the members' settings every [`COMPARE_PERIOD`] while this member leads. Returns once the member has ended.
    pub(crate) async fn compare_settings(this: Weak<Settings>) {
        let mut led = false;
        loop {
            // No strong reference is held during the pause, so that the member can end.
            tokio::time::sleep(COMPARE_PERIOD).await;
            let Some(this) = this.upgrade() else {
                return;
            };
            let leads = this.cx.role().serving;
            if leads && !led && this.cx.settings().changes().0 > 0 {
                this.make_topics().await;
            }
            led = leads;
            let found = match leads {
                true => agreement::differences(&this.settings_of_members().await),
                false => BTreeMap::new(),
            };
            let mut known = this.cx.settings().differences();
            for (key, values) in &found {
                if known.get(key) != Some(values) {
                    tracing::warn!(
                        "the members of the group differ in {key}: {values}; the leader's value \
                         applies"
                    );
                }
            }
            *known = found;
        }
    }

    /// The settings of this member, and of the others that respond.
    async fn settings_of_members(&self) -> Vec<MemberSettings> {
        let told = Peers(&self.cx.group).settings().await;
        std::iter::once(self.all_settings()).chain(told).collect()
    }
}

fn rejection(error: ChangeError) -> Refusal {
    match error {
        ChangeError::Forbidden { .. } => Refusal::forbidden(error.to_string()),
        ChangeError::Invalid(text) => Refusal::invalid(text),
    }
}
