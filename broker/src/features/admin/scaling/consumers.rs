//! Learns who consumes this broker group's topics in the other broker groups.
//!
//! A consumer group that is offline while its topic spreads to this broker group has never been
//! here. It still needs the messages that arrive: it has to start with the first of them, and their
//! expiry has to be counted for it. Any later consumer follows the topic's route, and comes here by
//! itself.

use std::collections::BTreeSet;
use std::time::Duration;

use raftmq_proto::body::SubscriptionGroupConfig;
use raftmq_proto::code::request::{GET_SUBSCRIPTIONGROUP_CONFIG, RAFT_SCALING_STATUS};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_remoting::log_limited;
use raftmq_scaling::{Query, Status};
use tokio::time::{Instant, sleep};

use super::neighbors::Directory;
use super::{Scaling, encode, parse};
use crate::base::request::Refusal;
use crate::features::cluster::metadata_writer::{Change, tombstones};

const TICK: Duration = Duration::from_millis(250);
/// The pause after a failure doubles from the first to the second.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Pause after a round as a multiple of its duration, which grows with the topics.
const IDLE_PER_ROUND: u32 = 10;
const TOPICS_PER_REQUEST: usize = 500;

impl Scaling {
    /// Asks about each topic once in a leadership, and again after its deletion. While one of its
    /// consumer groups does not exist here, it also asks whenever the consumer groups change.
    pub(super) async fn learn_consumers(&self) {
        if self.cx.nameservers().is_empty() {
            return;
        }
        let (mut version, mut known, mut retry) = (None, BTreeSet::new(), RETRY_MIN);
        loop {
            let began = Instant::now();
            let state = self.cx.state();
            let current = Some((state.topic_version(), state.group_version()));
            if version != current {
                let topics = self.cx.state().topics();
                let names = topics.iter().map(|it| it.topic_name.clone());
                let is_shared =
                    |it: &String| !self.is_system_topic(it) && name::group_of(it).is_none();
                let names = BTreeSet::from_iter(names.filter(is_shared));
                let new = Vec::from_iter(names.difference(&known).cloned());
                let mut incomplete = BTreeSet::new();
                let asked = self.ask_for_consumers(&new, &mut incomplete).await;
                if let Err(Refusal { remark, .. }) = asked {
                    log_limited!(debug, remark, "cannot learn the other groups' consumers");
                    sleep(retry).await;
                    retry = RETRY_MAX.min(retry * 2);
                    continue;
                }
                (version, known, retry) = (current, &names - &incomplete, RETRY_MIN);
            }
            sleep((began.elapsed() * IDLE_PER_ROUND).clamp(TICK, RETRY_MAX)).await;
        }
    }

    /// Remembers what the broker groups that respond know. Fails unless all of them have.
    /// Adds to `incomplete` the topics with a consumer group that does not exist here.
    async fn ask_for_consumers(
        &self,
        topics: &[String],
        incomplete: &mut BTreeSet<String>,
    ) -> Result<(), Refusal> {
        if topics.is_empty() {
            return Ok(());
        }
        let (directory, mut outcome) = (self.directory().await?, Ok(()));
        for neighbor in directory.keys() {
            for topics in topics.chunks(TOPICS_PER_REQUEST) {
                let query = Query {
                    topics: topics.to_vec(),
                    ..Query::default()
                };
                let request =
                    RemotingCommand::request(RAFT_SCALING_STATUS).with_body(encode(&query)?);
                let response = self.call(&directory, neighbor, &request).await;
                let remembered = match response.and_then(|body| parse(&body)) {
                    Ok(status) => {
                        self.remember_consumers(&directory, neighbor, status, incomplete)
                            .await
                    }
                    Err(refusal) => Err(refusal),
                };
                if remembered.is_err() {
                    outcome = remembered;
                    break;
                }
            }
        }
        outcome?;
        self.check_complete(&directory).await
    }

    async fn remember_consumers(
        &self,
        directory: &Directory,
        neighbor: &str,
        status: Status,
        incomplete: &mut BTreeSet<String>,
    ) -> Result<(), Refusal> {
        // A connected group without an offset there may keep its own, and never gets one here.
        let current = status.topics.into_iter();
        let current = current.map(|(name, it)| (name, &it.consumers - &it.uncommitted));
        let mut outcome = Ok(());
        for (name, groups) in current.chain(status.former_consumers) {
            for group in &groups {
                outcome = outcome.and(self.auto_create(directory, neighbor, group).await);
                if self.cx.state().group(group).is_none() {
                    incomplete.insert(name.clone());
                }
                if !self.admin.holders.has_committed(group, &name) {
                    self.admin.holders.remember(&name, group);
                }
            }
        }
        outcome
    }

    /// Creates a consumer group with a neighbor's settings, if its consumers could create it too.
    async fn auto_create(
        &self,
        directory: &Directory,
        neighbor: &str,
        group: &str,
    ) -> Result<(), Refusal> {
        if self.cx.state().group(group).is_some()
            || !self.admin.clients.may_create(group)
            || tombstones::check_group(self.cx.state(), group).is_err()
        {
            return Ok(());
        }
        let request = RemotingCommand::request(GET_SUBSCRIPTIONGROUP_CONFIG);
        let request = request.with_field("group", group);
        let body = self.call(directory, neighbor, &request).await?;
        let config = SubscriptionGroupConfig::from_json(&body).map_err(Refusal::error)?;
        let missing = Change::MissingGroup(config);
        self.cx.metadata.apply(vec![missing]).await
    }
}
