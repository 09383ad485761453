//! Tells the source which topics this very link copies, and how far it has copied a queue.
//!
//! Pulls commit the offsets of a consumer group that all links with one name share. The source
//! must wait for the slowest of them, so each also commits to a group of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_link::own_consumer_group;
use raftmq_proto::link::SourceQueue;
use tokio::time::{Instant, sleep_until, timeout};

use super::link::Link;

/// The least time between two commits of a queue.
const PERIOD: Duration = Duration::from_secs(1);
/// A busy queue's pulls end before its commit does. After this time, the commit goes first.
const OVERDUE: Duration = Duration::from_secs(5);
/// The pause of a whole link after the source has rejected its group.
const REJECTED_PAUSE: Duration = Duration::from_secs(30);
/// When a broker group is told the link's topics again: after a success, as it may have been
/// restored or upgraded since, and after a failure.
const ANNOUNCE_PERIOD: Duration = Duration::from_secs(300);
const ANNOUNCE_RETRY: Duration = Duration::from_secs(10);

impl Link {
    /// Tells each broker group of the source the link's topics. A retirement there then also waits
    /// for topics that are created while the link is paused or down. Never returns.
    pub(super) async fn announce(&self) {
        let Some(group) = own_consumer_group(&self.config) else {
            return std::future::pending().await;
        };
        let (topics, mut due) = (self.rules.sources(), BTreeMap::new());
        let mut leaders = self.source.leaders.subscribe();
        loop {
            let brokers = Vec::from_iter(leaders.borrow_and_update().keys().cloned());
            due.retain(|_, at| *at > Instant::now());
            for broker in brokers {
                if due.contains_key(&broker) {
                    continue;
                }
                let pause = match self.source.announce(&broker, &group, &topics).await {
                    true => ANNOUNCE_PERIOD,
                    false => ANNOUNCE_RETRY,
                };
                due.insert(broker, Instant::now() + pause);
            }
            drop(timeout(ANNOUNCE_RETRY, leaders.changed()).await);
        }
    }
}

#[derive(Default)]
pub(super) struct Report {
    committed: Option<u64>,
    tried: Option<Instant>,
}

impl Report {
    /// Runs a pull, and meanwhile commits `next` if that is due. The first commit precedes the
    /// first pull, so that the source knows of the link before the shared offset moves.
    pub(super) async fn during<T>(
        &mut self,
        (link, queue): (&Link, &SourceQueue),
        next: Option<u64>,
        pull: impl Future<Output = T>,
    ) -> T {
        if self.tried.is_none_or(|at| at.elapsed() > OVERDUE) {
            self.commit(link, queue, next).await;
        }
        let commits = async {
            while let Some(tried) = self.tried.filter(|_| self.is_due(link, next)) {
                sleep_until(tried + PERIOD).await;
                self.commit(link, queue, next).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            pulled = pull => pulled,
            never = commits => never,
        }
    }

    fn is_due(&self, link: &Link, next: Option<u64>) -> bool {
        let is_paused = |it: &(Instant, String)| it.0.elapsed() < REJECTED_PAUSE;
        !link.config.id.is_empty()
            && next.is_some()
            && next != self.committed
            && !link.unreported.lock().as_ref().is_some_and(is_paused)
    }

    async fn commit(&mut self, link: &Link, queue: &SourceQueue, next: Option<u64>) {
        let next = next.filter(|_| self.is_due(link, next));
        let Some((next, group)) = next.and_then(|it| Some((it, own_consumer_group(&link.config)?)))
        else {
            return;
        };
        let outcome = link.source.commit(&group, queue, next).await;
        self.tried = Some(Instant::now());
        match outcome {
            Ok(Ok(())) => (self.committed, *link.unreported.lock()) = (Some(next), None),
            Ok(Err(rejection)) => *link.unreported.lock() = Some((Instant::now(), rejection)),
            // The queue's pull fails too, and reports the cause.
            Err(_) => {}
        }
    }
}
