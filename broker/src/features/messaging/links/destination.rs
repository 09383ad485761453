//! The topics into which a link copies.

use std::sync::Arc;
use std::time::Duration;

use raftmq_link::{Marked, is_consumer_group};
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::link::SourceQueue;
use raftmq_proto::{dedup, retention};

use super::link::Link;
use crate::features::cluster::metadata_writer::Change;

const MESSAGE_TYPE: &str = "message.type";

/// Where a source queue is copied to.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) topic: Arc<str>,
    /// The number of queues in the source, which a new topic gets.
    pub(super) queues: i32,
}

/// The attributes of a source topic whose absence in the destination an operator should know of.
#[derive(Default)]
pub(super) struct Safeguards {
    retention: Option<Duration>,
    deduplicates: bool,
}

impl Link {
    /// For how long a topic's messages are kept here; `None` if the log's retention decides.
    fn kept(&self, topic: &TopicConfig) -> Result<Option<Duration>, String> {
        let archive = raftmq_archive::rows::settings(self.links.cx.state());
        Ok(match archive.map_err(|error| error.to_string())? {
            Some(archive) => Some(archive.retention(topic)),
            None => retention::of(topic),
        })
    }

    /// Creates the destination topic, unless it exists.
    pub(super) async fn create_topic(
        &self,
        queue: &SourceQueue,
        to: &Destination,
    ) -> Result<(), String> {
        if self.links.cx.state().topic(&to.topic).is_some() {
            return Ok(());
        }
        let mut config = TopicConfig::new(&*to.topic, to.queues, perm::READ | perm::WRITE);
        if let Some(mut source) = self.source.topic(queue).await? {
            let mut keys = vec![MESSAGE_TYPE];
            // A retention is taken over only if it is longer: a link never makes a topic lose data.
            if self
                .kept(&config)?
                .is_some_and(|kept| retention::of(&source) > Some(kept))
            {
                keys.extend([retention::RESERVE_TIME, retention::ENFORCED]);
            }
            let attributes = keys
                .into_iter()
                .filter_map(|it| source.attributes.remove_entry(it));
            config.attributes.extend(attributes);
        }
        let missing = vec![Change::MissingTopic(config)];
        let created = self.links.cx.metadata.apply(missing).await;
        created.map_err(|it| format!("cannot create topic {}: {}", to.topic, it.remark))
    }

    /// Looks up the [`Safeguards`] of a queue's topic, unless they are known.
    pub(super) async fn note_safeguards(&self, queue: &SourceQueue) {
        if !self.safeguards.lock().contains_key(&queue.topic)
            && let Ok(source) = self.source.topic(queue).await
        {
            let safeguards = source.map(|it| Safeguards {
                retention: retention::of(&it),
                deduplicates: dedup::window(&it).is_some(),
            });
            let mut known = self.safeguards.lock();
            known.insert(queue.topic.clone(), safeguards.unwrap_or_default());
        }
    }

    /// Names the first destination topic that lacks a safeguard of its source.
    pub(super) fn lost_safeguard(&self) -> Option<String> {
        self.safeguards.lock().iter().find_map(|(topic, source)| {
            let target = self.rules.target(topic)?.ok()?;
            let own = self.links.cx.state().topic(&target)?;
            let lost = match source.retention {
                Some(time) if self.kept(&own).unwrap_or_default() < Some(time) => {
                    format!("{}={}s", retention::RESERVE_TIME, time.as_secs())
                }
                _ if source.deduplicates && dedup::window(&own).is_none() => {
                    dedup::WINDOW.to_owned()
                }
                _ => return None,
            };
            Some(format!(
                "topic {target} lacks the {lost} of its source; set it with alterTopic -a"
            ))
        })
    }

    /// Links in both directions meet their own copies, and those that another link brings anyway.
    /// That is the case only if a link reads the destination topic too.
    pub(super) fn marked(&self, to: &Destination) -> Marked {
        let readers = || self.links.cx.state().groups_of_topic(&to.topic);
        match self.config.copies {
            Some(true) => Marked::Copied,
            None if !readers().iter().any(|it| is_consumer_group(it)) => Marked::Skipped,
            _ => Marked::Omitted,
        }
    }
}
