//! Copies metadata from another broker group: before a new one registers, and on request (41025).
//!
//! Each item is copied atomically, and only if it differs, so any leader can repeat a copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::try_join_all;
use raftmq_proto::code::request::{RAFT_EXPORT_USERS, RAFT_INVENTORY};
use raftmq_proto::code::response;
use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Secret;
use raftmq_proto::table::{FEATURE_LEVEL_POP, FEATURE_LEVEL_QUOTAS, POP_MODES, QUOTAS};
use raftmq_remoting::log_limited;
use raftmq_scaling::inventory::{
    AFTER_FIELD, DRY_RUN_FIELD, Difference, FROM_FIELD, Inventory, Item, PAGES_MAX, SKIP_FIELD,
    State, synced,
};
use raftmq_scaling::{Topic, split_list};
use tokio::time::sleep;

use super::neighbors::Directory;
use super::{Scaling, json, parse, users};
use crate::base::request::{Outcome, Refusal, field};
use crate::features::cluster::lifecycle::set_joining;
use crate::features::cluster::metadata_writer::{
    Change, FORBIDDEN, put_group, put_topic, require_level,
};
use crate::features::messaging::offsets::zero_offsets;
use crate::features::messaging::pop::mode_key;

/// As a source: the first broker group that is writable.
const ANY: &str = "*";
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Items in flight, which share entries.
const AT_ONCE: usize = 128;

impl Scaling {
    /// Returns once the broker group may register.
    pub(super) async fn join(self: &Arc<Self>) {
        let lifecycle = &self.cx.lifecycle;
        while lifecycle.is_about_to_join() {
            sleep(RETRY_PAUSE / 20).await;
        }
        while lifecycle.is_joining() {
            if let Err(Refusal { remark: cause, .. }) = self.try_join().await {
                log_limited!(
                    warn,
                    cause,
                    "not registered until the metadata is copied; to skip the copy, remove \
                     copyMetadataFrom"
                );
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn try_join(self: &Arc<Self>) -> Result<(), Refusal> {
        let term = self.term()?;
        if let Some(from) = &self.cx.config.copy_from {
            let all = self.copy(from, &self.cx.config.copy_skip, false).await?;
            let (copied, left): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|it| it.state.is_copied());
            for Difference { item, state } in left.iter().filter(|it| it.state != State::Extra) {
                tracing::warn!(item, "{}", state.describe());
            }
            tracing::info!(from, items = copied.len(), "metadata copied");
        }
        self.store(term, set_joining(false)).await
    }

    pub(crate) async fn sync(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let is_dry = request.ext_fields.get(DRY_RUN_FIELD).is_some();
        let (from, skip) = (field(request, FROM_FIELD), field(request, SKIP_FIELD));
        let differences = self.copy(from, skip, is_dry).await?;
        self.cx.await_routes().await;
        json(&differences)
    }

    async fn fetch(
        &self,
        directory: &Directory,
        name: &str,
        code: i32,
    ) -> Result<Inventory, Refusal> {
        let (mut all, mut after) = (Inventory::default(), String::new());
        for _ in 0..PAGES_MAX {
            let challenge = STANDARD.encode(users::random()?).into_bytes();
            let request = RemotingCommand::request(code)
                .with_field(AFTER_FIELD, after)
                .with_body(challenge.clone());
            let body = self.call(directory, name, &request).await?;
            let page = match code {
                RAFT_EXPORT_USERS if body.is_empty() => Inventory::default(),
                RAFT_EXPORT_USERS => users::open(self.secret()?, &challenge, &body)?,
                _ => parse(&body)?,
            };
            match all.add(page) {
                Some(next) => after = next,
                None => return Ok(all),
            }
        }
        Err(Refusal::invalid(format!(
            "the metadata of {name} has more than {PAGES_MAX} pages"
        )))
    }

    async fn copy(
        self: &Arc<Self>,
        from: &str,
        skip: &str,
        is_dry: bool,
    ) -> Result<Vec<Difference>, Refusal> {
        let held = |_held| Refusal::busy("a copy is in progress");
        let _one_at_a_time = self.copying.try_lock().map_err(held)?;
        let directory = self.directory().await?;
        self.check_complete(&directory).await?;
        if from == ANY && directory.is_empty() {
            return Ok(Vec::new());
        }
        let mut all = BTreeMap::new();
        for name in directory.keys() {
            match self.fetch(&directory, name, RAFT_INVENTORY).await {
                // RocketMQ's brokers may share the cluster during a migration.
                Err(it) if it.code == response::REQUEST_CODE_NOT_SUPPORTED && name != from => {}
                outcome => drop(all.insert(name.as_str(), outcome?)),
            }
        }
        let candidates = all.iter().filter(|it| from == ANY || *it.0 == from);
        let Some((from, source)) = candidates.min_by_key(|it| !it.1.is_writable) else {
            let names = Vec::from_iter(all.keys());
            return Err(Refusal::busy(format!(
                "'{from:.128}' is not among the other broker groups of this cluster and version: \
                 {names:?}"
            )));
        };
        let users = self.fetch(&directory, from, RAFT_EXPORT_USERS).await?;
        let of_users = self.users().await?.differences(&users, &[], &[]);
        let others = Vec::from_iter(all.values());
        let skip = Vec::from_iter(split_list(skip));
        let rest = self.inventory().await?.differences(source, &others, &skip);
        if !is_dry {
            for (key, item) in copied(&users, &of_users) {
                if let Item::Row(value) = item {
                    let change = raftmq_access::Change::Copy(key.to_owned(), Secret::new(value));
                    self.admin.clients.guard.rules.apply(change).await?;
                }
            }
            // Keys are sorted, so topics come after their consumer groups, quotas and read bans.
            for items in copied(source, &rest).chunks(AT_ONCE) {
                let puts = Vec::from_iter(items.iter().map(|(key, item)| self.put(key, item)));
                try_join_all(puts).await?;
            }
        }
        Ok([of_users, rest].concat())
    }

    async fn put(&self, key: &str, item: &Item) -> Result<(), Refusal> {
        let row = |table, key: Vec<u8>, value: &str, level| {
            require_level(self.cx.state(), level, "this copy")?;
            let writes = vec![Write::put(table, key, value)];
            Ok::<_, Refusal>(Op::Step(Step { records: 0, writes }))
        };
        let op = match (item, key.split_once(':').unwrap_or_default()) {
            (Item::Topic(topic), _) => return self.put_topic(topic).await,
            (Item::Group(group), _) => put_group(group),
            (Item::Row(rates), ("Quota", subject)) => {
                row(QUOTAS, subject.into(), rates, FEATURE_LEVEL_QUOTAS)?
            }
            (Item::Row(mode), ("Mode", names)) => {
                let (topic, group) = names.split_once('@').unwrap_or_default();
                row(POP_MODES, mode_key(group, topic), mode, FEATURE_LEVEL_POP)?
            }
            (_, ("ReadBan", key)) => FORBIDDEN.put(key, &()),
            _ => {
                return Err(Refusal::invalid(format!(
                    "{key} comes from a newer version: upgrade this broker group"
                )));
            }
        };
        self.cx.metadata.apply(vec![Change::Do(op)]).await
    }

    async fn put_topic(&self, topic: &Topic) -> Result<(), Refusal> {
        let (config, name) = (&topic.config, &topic.config.topic_name);
        let named = |it: Refusal| Refusal {
            remark: format!("topic {name}: {}", it.remark),
            ..it
        };
        self.admin.check_topic(config).map_err(named)?;
        let changes = match self.cx.state().topic(name) {
            Some(own) => {
                let op = put_topic(&synced(&own, config));
                vec![Change::IfUnchanged(own, op)]
            }
            None => {
                let opened = topic.opening.and_then(|it| it.end(config));
                let mut config = opened.unwrap_or_else(|| config.clone());
                let offsets = zero_offsets(name, topic.consumers.iter(), 0..config.read_queue_nums);
                let held = (topic.is_broadcast || topic.opening.is_some())
                    .then(|| self.admin.hold_queues(&mut config, 0));
                let created = [Change::MissingTopic(config), Change::Do(offsets)];
                held.flatten().into_iter().chain(created).collect()
            }
        };
        self.cx.metadata.apply(changes).await.map_err(named)
    }
}

fn copied<'a>(source: &'a Inventory, differences: &'a [Difference]) -> Vec<(&'a str, &'a Item)> {
    let wanted = differences.iter().filter(|it| it.state.is_copied());
    wanted
        .filter_map(|it| Some((&*it.item, source.items.get(&it.item)?)))
        .collect()
}
