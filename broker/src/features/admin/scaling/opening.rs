//! Holds back new write queues, and opens them later. Drives [`raftmq_scaling::opening`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftmq_proto::body::TopicConfig;
use raftmq_remoting::log_limited;
use raftmq_scaling::opening::Opening;
use tokio::time::{Instant, sleep};

use super::{Admin, Scaling};
use crate::base::request::Refusal;
use crate::features::cluster::broadcasts;
use crate::features::cluster::lifecycle::{OPENINGS, RESIZES};
use crate::features::cluster::metadata_writer::{Change, put_topic};

const TICK: Duration = Duration::from_millis(250);

impl Admin {
    /// Holds back the write queues beyond `known`. The change belongs into the topic's entry.
    pub(super) fn hold_queues(&self, config: &mut TopicConfig, known: i32) -> Option<Change> {
        if self.cx.config.topics.get().new_queue_wait.is_zero() {
            return None;
        }
        let opening = Opening::begin(config, known)?;
        Some(Change::Do(OPENINGS.put(&config.topic_name, &opening)))
    }

    /// Those of the topics that are new here, and have broadcasting consumers elsewhere.
    pub(crate) async fn broadcast_elsewhere(&self, configs: &[TopicConfig]) -> BTreeSet<String> {
        let may_wait = |it: &&TopicConfig| {
            let is_new = self.cx.state().topic(&it.topic_name).is_none();
            is_new && !self.cx.config.topics.get().new_queue_wait.is_zero()
        };
        let topics = configs.iter().filter(may_wait).collect();
        broadcasts::among(&self.cx, topics).await
    }

    /// Holds back the queues that an operator adds. Repeating the update does not end the wait.
    ///
    /// Invariant: the last update wins, so one that needs no wait removes that of an earlier one.
    pub(crate) fn hold_added_queues(
        &self,
        config: &mut TopicConfig,
        broadcast_elsewhere: &BTreeSet<String>,
    ) -> Option<Change> {
        let (state, topic) = (self.cx.state(), &config.topic_name);
        let opening = OPENINGS.get(state, topic);
        let cancel = opening.map(|_| Change::Do(OPENINGS.delete(topic)));
        let known = match (state.topic(topic), opening) {
            (None, _) => broadcast_elsewhere.contains(topic).then_some(0),
            (Some(old), Some(opening)) if opening.end(&old).is_some() => Some(opening.held),
            _ if self.holders.consumers(topic).broadcasting.is_empty() => None,
            (Some(old), _) => Some(old.read_queue_nums.max(old.write_queue_nums)),
        };
        known.and_then(|it| self.hold_queues(config, it)).or(cancel)
    }
}

impl Scaling {
    /// Each leader waits for the whole time, so no clock and no failover can shorten it.
    pub(super) async fn open_queues(&self) {
        let mut seen = BTreeMap::<_, (Opening, Instant)>::new();
        loop {
            let all = BTreeMap::from_iter(OPENINGS.rows(self.cx.state()));
            seen.retain(|topic, it| all.get(topic) == Some(&it.0));
            for (topic, opening) in all {
                let (_, since) = seen
                    .entry(topic.clone())
                    .or_insert_with(|| (opening, Instant::now()));
                if since.elapsed() >= self.cx.config.topics.get().new_queue_wait
                    && let Err(it) = self.open(&topic, opening).await
                {
                    let cause = it.remark;
                    log_limited!(warn, %topic, cause, "cannot make new queues writable");
                }
            }
            match seen.is_empty() {
                true => self.cx.lifecycle.opening.notified().await,
                false => sleep(TICK).await,
            }
        }
    }

    /// The row is removed by the next call, once the topic no longer matches it.
    async fn open(&self, topic: &str, opening: Opening) -> Result<(), Refusal> {
        let (term, old) = (self.term()?, self.cx.state().topic(topic));
        if OPENINGS.get(self.cx.state(), topic) != Some(opening)
            || RESIZES.get(self.cx.state(), topic).is_some()
        {
            return Ok(());
        }
        let forget = OPENINGS.delete(topic);
        let change = match old {
            Some(old) => {
                let op = opening.end(&old).map_or(forget, |it| put_topic(&it));
                Change::IfUnchanged(old, op)
            }
            None => Change::Do(forget),
        };
        self.cx.metadata.apply_in_term(term, vec![change]).await
    }
}
