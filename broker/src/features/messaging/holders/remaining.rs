//! What would be lost with this broker group's stores.
//!
//! Once it is sealed, messages move only one way: from open transactions to given-up ones or
//! timers, to queues, to dead letters. Invariant: they are counted in that order, so none that
//! moves meanwhile is missed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use raftmq_proto::message::name;
use raftmq_proto::table;
use raftmq_scaling::retire::{self, Kind, Remainder, Scope};
use raftmq_store::State;

use super::{Consumers, Holders};
use crate::base::request::Refusal;

/// Counting the rows of a table stops here.
const ROWS_MAX: usize = 100_000;

impl Holders {
    /// The first items that a retirement waits for. The cost is linear in topics and offsets.
    pub(crate) async fn remaining(
        self: &Arc<Self>,
        scope: &Scope,
        is_system_topic: impl Fn(&str) -> bool,
    ) -> Result<Vec<Remainder>, Refusal> {
        let read = self.blocking(|this| {
            this.remember_resets()?;
            rows(this.cx.state()).map_err(Refusal::error)
        });
        let mut items = read.await?;
        items.retain(|it| scope.waits_for(it));
        // The consumer groups of which some broker group knows the topics.
        let mut known = BTreeSet::from_iter(scope.consumers.values().flatten().cloned());
        known.extend(self.lite_groups().values().flatten().cloned());
        let links = self.link_rules();
        known.extend(links.iter().map(|(_, group)| group.clone()));
        let mut stored = 0;
        for are_dead_letters in [false, true] {
            for config in self.cx.state().topics() {
                let topic = &config.topic_name;
                if name::is_dlq_topic(topic) != are_dead_letters {
                    continue;
                }
                let (mut consumers, queues) = (self.consumers(topic), self.queues(topic));
                let copying = links
                    .iter()
                    .filter(|(rule, _)| raftmq_link::selects(rule, topic));
                consumers
                    .remembered
                    .extend(copying.map(|(_, group)| group.clone()));
                if !name::is_retry_topic(topic) {
                    known.extend(consumers.clustering.union(&consumers.broadcasting).cloned());
                }
                let count = retire::backlog(&queues, |_| None);
                if count > 0 && !is_system_topic(topic) {
                    stored += count;
                    if items.len() < retire::ITEMS_MAX {
                        let found = self.remaining_in(topic, &queues, consumers, scope).await?;
                        items.extend(found.into_iter().filter(|it| scope.waits_for(it)));
                    }
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        // Any other one may need any message: an offline broadcasting group leaves only its name.
        let groups = self.cx.state().groups();
        let unknown = groups.iter().map(|it| &it.group_name);
        let unknown = unknown.filter(|it| !name::is_system_group(it) && !known.contains(*it));
        let unverified = unknown.map(|group| Remainder {
            group: group.clone(),
            ..Remainder::new(Kind::Unverified, stored)
        });
        items.extend(unverified.filter(|it| scope.waits_for(it)));
        items.truncate(retire::ITEMS_MAX);
        Ok(items)
    }

    /// It waits for the index, and includes the lite topics without a subscriber, whose consumer
    /// may only be offline.
    async fn remaining_of_lite_group(
        &self,
        topic: &str,
        group: String,
    ) -> Result<Remainder, Refusal> {
        let mut item = Remainder {
            topic: topic.to_owned(),
            ..Remainder::new(Kind::Lag, 0)
        };
        let counted = self.lites.view(topic, move |view| {
            view.backlogs(&group, true, |_, backlog| {
                item.count += backlog.count;
                Ok(item.count < ROWS_MAX as u64)
            })?;
            Ok(Remainder { group, ..item })
        });
        counted.await
    }

    async fn remaining_in(
        &self,
        topic: &str,
        queues: &[Range<u64>],
        consumers: Consumers,
        scope: &Scope,
    ) -> Result<Vec<Remainder>, Refusal> {
        let Consumers {
            mut clustering,
            mut broadcasting,
            remembered,
            lite,
        } = consumers;
        clustering.extend(remembered);
        clustering.extend(scope.consumers_of(topic).cloned());
        clustering.retain(|it| !lite.contains(it));
        // Giving up the readers of dead letters does not give up the dead letters.
        if name::is_dlq_topic(topic) {
            clustering.retain(|it| !scope.abandons_group(it));
            broadcasting.retain(|it| !scope.abandons_group(it));
        }
        let mut popped = BTreeMap::new();
        if let Some(group) = topic.strip_prefix(name::RETRY_TOPIC_PREFIX) {
            for id in (0..).take(queues.len()) {
                popped.insert((group, id), self.pops.retry_offset(group, id).await?);
            }
        }
        let offset = |group: &str, id| {
            self.offset(group, topic, id)
                .or_else(|| *popped.get(&(group, id))?)
        };
        let mut items = retire::of_topic(topic, queues, (&clustering, &broadcasting), offset);
        items.retain(|it| it.kind != Kind::Unread || lite.is_empty());
        for group in lite {
            if !scope.abandons_group(&group) {
                items.push(self.remaining_of_lite_group(topic, group).await?);
            }
        }
        Ok(items)
    }
}

fn rows(state: &State) -> raftmq_store::Result<Vec<Remainder>> {
    let mut items = Vec::new();
    for (kind, table) in [
        (Kind::Links, table::LINKS),
        (Kind::Transactions, table::TRANSACTIONS),
        (Kind::GivenUp, table::GIVEN_UP),
        (Kind::Timers, table::TIMERS),
    ] {
        let count = state.rows(table, &[], ROWS_MAX)?.len() as u64;
        let due_ms = (kind == Kind::Timers && count > 0)
            .then(|| last_due(state))
            .transpose()?;
        items.push(Remainder {
            due_ms,
            ..Remainder::new(kind, count)
        });
    }
    Ok(items)
}

/// By bisection, as rows are read only forwards.
fn last_due(state: &State) -> raftmq_store::Result<i64> {
    let mut due_ms = 0_i64;
    for bit in (0..48).rev() {
        let later = due_ms | 1 << bit;
        if !state
            .rows(table::TIMERS, &later.to_be_bytes(), 1)?
            .is_empty()
        {
            due_ms = later;
        }
    }
    Ok(due_ms)
}
