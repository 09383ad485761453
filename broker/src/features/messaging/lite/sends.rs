//! The checks of a send to a parent. It is then stored as any other.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use raftmq_lite::report::View;
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::response;
use raftmq_proto::lite::{self, NAME_PROPERTY};
use raftmq_proto::message::record;
use raftmq_proto::reason::Reason;

use super::Lites;
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;

/// Succeeds if all lite topics of a send exist.
pub(crate) type Lookup = BoxFuture<'static, Result<(), Refusal>>;

pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    lite::check_name(name).map_err(|why| Refusal::illegal(why).because(Reason::LiteTopicName))
}

impl Lites {
    /// Checks the names in a send. At the limit of lite topics, the send has to await the lookup.
    ///
    /// The limit counts indexed names, so sends that are in flight may exceed it.
    pub(crate) fn check_send(
        self: &Arc<Self>,
        topic: &TopicConfig,
        records: &[u8],
    ) -> Result<Option<Lookup>, Refusal> {
        if !lite::is_parent(topic) {
            return Ok(None);
        }
        let records = || record::records(records).map_while(Result::ok);
        let names = || records().filter_map(|it| it.property(NAME_PROPERTY));
        names().try_for_each(check_name)?;
        if self.lite_topics() < self.config.topics_max {
            return Ok(None);
        }
        let names = BTreeSet::from_iter(names().map(str::to_owned));
        let (this, topic) = (Arc::clone(self), topic.topic_name.clone());
        Ok(Some(Box::pin(async move {
            let lookup = spawn_blocking(move || this.check_known(&topic, &names));
            lookup.await.map_err(|_ended| Refusal::ending())?
        })))
    }

    fn check_known(&self, topic: &str, names: &BTreeSet<String>) -> Result<(), Refusal> {
        let store = self.store(topic);
        let mut view = View::of(&store, topic)?;
        for name in names {
            let head = view.as_mut().map(|it| it.head(name)).transpose()?;
            if head.flatten().is_none() {
                let text = format!(
                    "lite topic {name} cannot be created: the broker group has reached its limit \
                     of {} (maxLmqConsumeQueueNum); set {} on topic {topic}, or add a broker group",
                    self.config.topics_max,
                    lite::EXPIRATION
                );
                return Err(Refusal::new(response::LMQ_QUOTA_EXCEEDED, text));
            }
        }
        Ok(())
    }
}
