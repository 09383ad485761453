//! Which client may consume a queue in order (requests 41, 42). RocketMQ: `RebalanceLockManager`.
//!
//! The owner of a queue goes through the log, as a key of the state, so a new leader knows it. Only the leader knows when an
//! owner last renewed its lock, by its monotonic clock. A new leader counts every lock as renewed at the moment it begins to
//! lead. So an owner that is gone keeps its queues for up to [`LOCK_LIFE`] longer, and no two clients ever own one queue,
//! whatever the members' clocks say. Renewing a lock costs no entry.
//!
//! ```text
//!   lock ─▶ the client's own ──────────────▶ renewed: granted
//!        ├▶ free, or not renewed in time ──▶ marked, proposed, applied: granted
//!        └▶ another's, or marked ──────────▶ not granted
//! ```

mod requests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use raftmq_proto::body::{LockBatchRequestBody, MessageQueue};
use raftmq_proto::command::Op;
use raftmq_raft::{Group, Submission};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::base::limits::{self, Level, Usage};
use crate::base::request::Refusal;
use crate::base::tables::Table;
use crate::features::cluster::leader::{LeaderService, Leadership};

/// A lock not renewed for this long is free. Clients renew theirs every 20 s and stop trusting one after 30 s.
const LOCK_LIFE: Duration = Duration::from_secs(60);

/// Longest name of a group, a topic, a broker or a client; real ones are far shorter.
const NAME_MAX: usize = 255;
/// How many expired locks one entry frees: with the longest names they fit the smallest segment.
const BATCH_MAX: usize = 2048;
/// How long a change may take. Without a quorum its outcome may never come.
const OUTCOME_WITHIN: Duration = Duration::from_secs(2);

/// How long a client that asks for a queue waits for the end of a change of the queue's owner. Stock clients wait 1 s.
const SETTLED_WITHIN: Duration = Duration::from_millis(500);

/// How often expired locks are freed.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// The client ID of each lock's owner, by [`key_of`].
const OWNERS: Table<String> = Table {
    namespace: "orderLock",
    encode: |it| it.clone().into_bytes(),
    decode: |it| Some(String::from_utf8_lossy(it).into_owned()),
};
/// Separates the parts of a key; no name contains it.
const BETWEEN: char = '\u{1}';

#[derive(Debug, PartialEq, Eq)]
struct Lock {
    /// `None` until the first owner has been applied.
    owner: Option<String>,
    renewed: Instant,
    /// A change of the owner is under way: until it is applied no client gets the queue.
    changing: bool,
    /// The checksum of the last client ID that was denied the lock, and when that was.
    denied: Option<(u32, Instant)>,
}

impl Lock {
    fn is_live(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.renewed) < LOCK_LIFE
    }

    fn is_owned_by(&self, client: &str) -> bool {
        !self.changing && self.owner.as_deref() == Some(client)
    }
}

/// All locks, by group and queue, in one term. Pure: the clock is an argument.
#[derive(Debug, Default)]
struct LockTable {
    term: u64,
    groups: HashMap<String, HashMap<MessageQueue, Lock>>,
    /// The sum of [`usage`] over all locks.
    used: Usage,
}

impl LockTable {
    /// The locks that a leader finds when it begins to lead.
    fn begin<'a>(
        term: u64,
        rows: impl Iterator<Item = (&'a str, &'a [u8])>,
        now: Instant,
    ) -> LockTable {
        let mut groups: HashMap<String, HashMap<MessageQueue, Lock>> = HashMap::new();
        let mut used = Usage::default();
        for (key, owner) in rows {
            let Some((group, queue)) = queue_of(key) else {
                tracing::error!(key, "ignoring a queue lock with a malformed key");
                continue;
            };
            let lock = Lock {
                owner: Some(String::from_utf8_lossy(owner).into_owned()),
                renewed: now,
                changing: false,
                denied: None,
            };
            used += usage(group, &queue);
            groups
                .entry(group.to_owned())
                .or_default()
                .insert(queue, lock);
        }
        LockTable { term, groups, used }
    }

    /// Renews the client's own locks. Marks the queues that it may get as changing and returns them: the caller proposes their
    /// new owner.
    ///
    /// At a limit the request is rejected, unless the client gets or keeps a lock: a rejection
    /// would cost it those too. The response lists the granted queues.
    fn lock(
        &mut self,
        group: &str,
        client: &str,
        queues: &[MessageQueue],
        now: Instant,
    ) -> Result<Vec<MessageQueue>, Refusal> {
        let mut rejection = None;
        let locks = self.groups.entry(group.to_owned()).or_default();
        let mut marked = Vec::new();
        for queue in queues {
            match locks.get_mut(queue) {
                Some(lock) if lock.is_owned_by(client) => lock.renewed = now,
                Some(lock) if !lock.changing && !lock.is_live(now) => {
                    lock.changing = true;
                    marked.push(queue.clone());
                }
                Some(lock) => lock.denied = Some((crc32fast::hash(client.as_bytes()), now)),
                None if rejection.is_some() => {}
                None => {
                    let more = usage(group, queue);
                    let admitted = limits::LOCKS_PER_GROUP
                        .grow(Usage::new(locks.len(), 0), more)
                        .and_then(|_| limits::LOCKS.grow(self.used, more));
                    let Ok(used) = admitted else {
                        rejection = admitted.err();
                        continue;
                    };
                    self.used = used;
                    let lock = Lock {
                        owner: None,
                        renewed: now,
                        changing: true,
                        denied: None,
                    };
                    locks.insert(queue.clone(), lock);
                    marked.push(queue.clone());
                }
            }
        }
        self.forget_if_empty(group);
        match rejection {
            Some(full) if marked.is_empty() && self.owned(group, client, queues).is_empty() => {
                Err(full)
            }
            _ => Ok(marked),
        }
    }

    /// Those of the queues that the client owns.
    fn owned(&self, group: &str, client: &str, queues: &[MessageQueue]) -> Vec<MessageQueue> {
        let Some(locks) = self.groups.get(group) else {
            return Vec::new();
        };
        let is_owned = |queue: &&MessageQueue| {
            let lock = locks.get(*queue);
            lock.is_some_and(|lock| lock.is_owned_by(client))
        };
        queues.iter().filter(is_owned).cloned().collect()
    }

    /// Whether the owner of one of the queues is changing.
    fn is_changing(&self, group: &str, queues: &[MessageQueue]) -> bool {
        let locks = self.groups.get(group);
        let mut locks = queues.iter().filter_map(|queue| locks?.get(queue));
        locks.any(|lock| lock.changing)
    }

    /// Marks those of the queues that the client owns as changing and returns them: the caller proposes that they are free.
    fn unlock(&mut self, group: &str, client: &str, queues: &[MessageQueue]) -> Vec<MessageQueue> {
        let owned = self.owned(group, client, queues);
        self.mark(group, &owned);
        owned
    }

    /// Marks up to `max` locks that were not renewed in time as changing and returns them: the caller proposes that they are
    /// free.
    fn expire(&mut self, now: Instant, max: usize) -> Vec<(String, MessageQueue)> {
        let all = self.groups.iter_mut().flat_map(|(group, locks)| {
            let locks = locks.iter_mut();
            locks.map(move |(queue, lock)| (group, queue, lock))
        });
        let gone = all.filter(|(_, _, lock)| !lock.changing && !lock.is_live(now));
        let mark = |(group, queue, lock): (&String, &MessageQueue, &mut Lock)| {
            lock.changing = true;
            (group.clone(), queue.clone())
        };
        gone.take(max).map(mark).collect()
    }

    fn mark(&mut self, group: &str, queues: &[MessageQueue]) {
        let Some(locks) = self.groups.get_mut(group) else {
            return;
        };
        for queue in queues {
            if let Some(lock) = locks.get_mut(queue) {
                lock.changing = true;
            }
        }
    }

    /// Ends the change of a marked lock, whether it was applied or not. `owner` is the owner in the applied state.
    fn settle(&mut self, group: &str, queue: &MessageQueue, owner: Option<String>, now: Instant) {
        let Some(locks) = self.groups.get_mut(group) else {
            return;
        };
        match owner {
            None => {
                if locks.remove(queue).is_some() {
                    self.used -= usage(group, queue);
                }
            }
            Some(owner) => {
                if let Some(lock) = locks.get_mut(queue) {
                    // If the owner is still the same, the takeover was not applied: the lock is as old as before.
                    if lock.owner.as_deref() != Some(&owner) {
                        (lock.renewed, lock.denied) = (now, None);
                    }
                    lock.owner = Some(owner);
                    lock.changing = false;
                }
            }
        }
        self.forget_if_empty(group);
    }

    fn forget_if_empty(&mut self, group: &str) {
        if self.groups.get(group).is_some_and(HashMap::is_empty) {
            self.groups.remove(group);
        }
    }

    /// Whether any lock of the group is live: its consumers consume in order.
    fn is_any_live(&self, group: &str, now: Instant) -> bool {
        self.groups
            .get(group)
            .is_some_and(|locks| locks.values().any(|lock| lock.is_live(now)))
    }
}

fn usage(group: &str, queue: &MessageQueue) -> Usage {
    Usage::one(group.len() + queue.topic.len() + queue.broker_name.len())
}

fn key_of(group: &str, queue: &MessageQueue) -> String {
    let MessageQueue {
        topic,
        broker_name,
        queue_id,
    } = queue;
    format!("{group}{BETWEEN}{topic}{BETWEEN}{broker_name}{BETWEEN}{queue_id}")
}

fn queue_of(key: &str) -> Option<(&str, MessageQueue)> {
    let mut parts = key.split(BETWEEN);
    let (group, topic, broker) = (parts.next()?, parts.next()?, parts.next()?);
    let queue_id = parts.next()?.parse().ok()?;
    let queue = MessageQueue::new(topic, broker, queue_id);
    parts.next().is_none().then_some((group, queue))
}

fn check_name(what: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > NAME_MAX || name.contains(BETWEEN) {
        return Err(Refusal::invalid(format!(
            "a lock's {what} is empty, longer than {NAME_MAX} bytes, or contains the character \
             U+0001"
        )));
    }
    Ok(())
}

fn check_names(claim: &LockBatchRequestBody) -> Result<(), Refusal> {
    check_name("consumerGroup", &claim.consumer_group)?;
    check_name("clientId", &claim.client_id)?;
    for queue in &claim.mq_set {
        check_name("topic", &queue.topic)?;
        check_name("brokerName", &queue.broker_name)?;
    }
    Ok(())
}

/// The locks as the leader knows them.
pub(crate) struct Locks {
    group: Group,
    table: Mutex<LockTable>,
    /// Changes whenever the changes of some owners have ended.
    settled: watch::Sender<()>,
}

impl Locks {
    pub(crate) fn level(&self) -> Level {
        limits::LOCKS.level("locks", self.table.lock().used)
    }

    pub(crate) fn new(group: Group) -> Locks {
        Locks {
            group,
            table: Mutex::default(),
            settled: watch::Sender::default(),
        }
    }

    /// The table of this member's term; none unless it leads.
    fn table(&self) -> Option<MutexGuard<'_, LockTable>> {
        let mut table = self.table.lock();
        let role = *self.group.role().borrow();
        if !role.serving {
            return None;
        }
        if table.term != role.term {
            let rows = Vec::from_iter(OWNERS.rows(&self.group.store().state));
            let rows = rows.iter().map(|(key, owner)| (&**key, owner.as_bytes()));
            *table = LockTable::begin(role.term, rows, Instant::now());
        }
        Some(table)
    }

    /// Empties the table when this member does not lead any more, unless it leads again already.
    fn end(&self) {
        let mut table = self.table.lock();
        if !self.group.role().borrow().serving {
            *table = LockTable::default();
        }
    }

    /// Locks those of the queues that are free, and renews the client's own; returns the queues that it owns now. The caller has
    /// confirmed that this member still leads.
    pub(crate) async fn lock(
        self: &Arc<Self>,
        claim: LockBatchRequestBody,
    ) -> Result<Vec<MessageQueue>, Refusal> {
        check_names(&claim)?;
        let (group, client) = (claim.consumer_group, claim.client_id);
        let queues = Vec::from_iter(claim.mq_set);
        self.wait_until_settled(&group, &queues).await;
        let (term, marked) = {
            let mut table = self.table().ok_or_else(not_leader)?;
            (
                table.term,
                table.lock(&group, &client, &queues, Instant::now())?,
            )
        };
        let take = |queue: &MessageQueue| OWNERS.put(&key_of(&group, queue), &client);
        let ops = marked.iter().map(take).collect();
        let marked = marked.into_iter().map(|queue| (group.clone(), queue));
        self.change(term, ops, marked.collect()).await?;
        let table = self.table().ok_or_else(not_leader)?;
        Ok(table.owned(&group, &client, &queues))
    }

    /// Waits for the end of changes under way. When a group rebalances, the old owner of a queue gives it up at about the time at which the
    /// new one asks for it. A client that is refused asks again after 20 s, and until then nobody would consume the queue.
    async fn wait_until_settled(&self, group: &str, queues: &[MessageQueue]) {
        let mut settled = self.settled.subscribe();
        let is_changing = || {
            let table = self.table();
            table.is_some_and(|table| table.is_changing(group, queues))
        };
        let all = async { while is_changing() && settled.changed().await.is_ok() {} };
        // A queue that is still changing after that is not granted.
        let _elapsed = timeout(SETTLED_WITHIN, all).await;
    }

    /// Frees the queues that the client owns.
    pub(crate) async fn unlock(
        self: &Arc<Self>,
        claim: LockBatchRequestBody,
    ) -> Result<(), Refusal> {
        check_names(&claim)?;
        let (group, queues) = (claim.consumer_group, Vec::from_iter(claim.mq_set));
        let (term, marked) = {
            let mut table = self.table().ok_or_else(not_leader)?;
            let marked = table.unlock(&group, &claim.client_id, &queues);
            (table.term, marked)
        };
        let marked = marked.into_iter().map(|queue| (group.clone(), queue));
        self.free(term, marked.collect()).await
    }

    /// Frees the locks that were not renewed in time.
    async fn drop_expired(self: &Arc<Self>) {
        loop {
            let Some((term, marked)) = self
                .table()
                .map(|mut table| (table.term, table.expire(Instant::now(), BATCH_MAX)))
            else {
                return;
            };
            let is_last = marked.len() < BATCH_MAX;
            if let Err(refusal) = self.free(term, marked).await {
                tracing::debug!(
                    remark = refusal.remark,
                    "cannot release expired queue locks; retrying"
                );
                return;
            }
            if is_last {
                return;
            }
        }
    }

    /// Whether any lock of the group is live: its consumers consume in order.
    pub(crate) fn is_any_live(&self, group: &str) -> bool {
        self.table()
            .is_some_and(|table| table.is_any_live(group, Instant::now()))
    }

    /// The owner of a queue that another client asks for, and the checksum of that one's ID.
    pub(crate) fn contention(&self, group: &str, queue: &MessageQueue) -> Option<(String, u32)> {
        let table = self.table()?;
        let lock = table.groups.get(group)?.get(queue)?;
        let (client, _) = lock.denied.filter(|it| it.1.elapsed() < LOCK_LIFE)?;
        Some((lock.owner.clone()?, client))
    }

    async fn free(
        self: &Arc<Self>,
        term: u64,
        marked: Vec<(String, MessageQueue)>,
    ) -> Result<(), Refusal> {
        let free = |(group, queue): &(String, MessageQueue)| OWNERS.delete(&key_of(group, queue));
        let ops = marked.iter().map(free).collect();
        self.change(term, ops, marked).await
    }

    /// Proposes a change and settles the locks that were marked for it, also if the caller has given up waiting.
    async fn change(
        self: &Arc<Self>,
        term: u64,
        ops: Vec<Op>,
        marked: Vec<(String, MessageQueue)>,
    ) -> Result<(), Refusal> {
        if ops.is_empty() {
            return Ok(());
        }
        let (tell, outcome) = oneshot::channel();
        let locks = Arc::clone(self);
        let done = move |outcome| {
            locks.settle(term, &marked);
            // The request may have given up waiting.
            drop(tell.send(outcome));
        };
        // In a later term another leader may have granted these queues.
        self.group
            .submit(Submission::OpsInTerm(term, ops), Box::new(done));
        self.group.outcome(outcome, OUTCOME_WITHIN).await?;
        Ok(())
    }

    fn settle(&self, term: u64, marked: &[(String, MessageQueue)]) {
        let now = Instant::now();
        let mut table = self.table.lock();
        // The table was built anew from the state in another term: its marks belong to other changes.
        if table.term != term {
            return;
        }
        let state = &self.group.store().state;
        for (group, queue) in marked {
            let owner = OWNERS.get(state, &key_of(group, queue));
            table.settle(group, queue, owner, now);
        }
        drop(table);
        self.settled.send_replace(());
    }
}

impl LeaderService for Locks {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        /// Empties the table when the leadership ends.
        struct Led(Arc<Locks>);
        impl Drop for Led {
            fn drop(&mut self) {
                self.0.end();
            }
        }
        Box::pin(async move {
            let led = Led(self);
            // This builds the table: locks that are not renewed begin to age now.
            drop(led.0.table());
            loop {
                tokio::time::sleep(SWEEP_PERIOD).await;
                led.0.drop_expired().await;
            }
        })
    }
}

fn not_leader() -> Refusal {
    Refusal::not_leader("this member is no longer the leader; nothing was done, try again")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::messaging::pull::tests::Member;

    fn queue(queue_id: i32) -> MessageQueue {
        MessageQueue::new("t", "b", queue_id)
    }

    /// A lock table with a stand-in for the replicated state: every change is applied at once.
    #[derive(Default)]
    struct Model {
        table: LockTable,
        rows: HashMap<String, String>,
    }

    impl Model {
        fn lock(&mut self, client: &str, queues: &[MessageQueue], now: Instant) -> Vec<i32> {
            for queue in self.table.lock("g", client, queues, now).unwrap() {
                self.rows.insert(key_of("g", &queue), client.to_owned());
                self.settle(&queue, now);
            }
            let owned = self.table.owned("g", client, queues);
            owned.iter().map(|queue| queue.queue_id).collect()
        }

        fn settle(&mut self, queue: &MessageQueue, now: Instant) {
            let owner = self.rows.get(&key_of("g", queue)).cloned();
            self.table.settle("g", queue, owner, now);
        }

        fn unlock(&mut self, client: &str, queues: &[MessageQueue], now: Instant) {
            for queue in self.table.unlock("g", client, queues) {
                self.rows.remove(&key_of("g", &queue));
                self.settle(&queue, now);
            }
        }

        fn next_leader(&mut self, now: Instant) {
            let rows = self.rows.iter();
            let rows = rows.map(|(key, owner)| (key.as_str(), owner.as_bytes()));
            self.table = LockTable::begin(self.table.term + 1, rows, now);
        }
    }

    #[test]
    fn one_owner_at_a_time_until_released_or_expired() {
        let start = Instant::now();
        let mut model = Model::default();
        assert_eq!(model.lock("a", &[queue(0), queue(1)], start), [0, 1]);
        assert_eq!(model.lock("b", &[queue(0), queue(2)], start), [2]);
        model.unlock("b", &[queue(0)], start);
        assert!(model.lock("b", &[queue(0)], start).is_empty());
        model.unlock("a", &[queue(0)], start);
        assert_eq!(model.lock("b", &[queue(0)], start), [0]);

        let renewed = start + LOCK_LIFE / 2;
        assert_eq!(model.lock("a", &[queue(1)], renewed), [1]);
        assert!(model.lock("b", &[queue(1)], start + LOCK_LIFE).is_empty());
        assert_eq!(model.lock("b", &[queue(1)], renewed + LOCK_LIFE), [1]);
        assert!(model.lock("a", &[queue(1)], renewed + LOCK_LIFE).is_empty());
    }

    #[test]
    fn a_new_leader_knows_the_owners_and_counts_anew() {
        let start = Instant::now();
        let mut model = Model::default();
        assert_eq!(model.lock("a", &[queue(0), queue(1)], start), [0, 1]);
        let led = start + LOCK_LIFE * 2;
        model.next_leader(led);
        assert_eq!(model.lock("b", &[queue(0), queue(2)], led), [2]);
        assert_eq!(model.lock("a", &[queue(0)], led + LOCK_LIFE / 2), [0]);
        // The lock of queue 1 was not renewed.
        assert_eq!(model.lock("b", &[queue(0), queue(1)], led + LOCK_LIFE), [1]);
        model.unlock("a", &[queue(0)], led + LOCK_LIFE);
        model.next_leader(led + LOCK_LIFE);
        assert_eq!(model.lock("c", &[queue(0), queue(1)], led + LOCK_LIFE), [0]);
    }

    #[test]
    fn a_queue_whose_change_is_under_way_is_nobodys() {
        let start = Instant::now();
        let mut model = Model::default();
        assert_eq!(
            model.table.lock("g", "a", &[queue(0)], start).unwrap(),
            [queue(0)]
        );
        assert!(model.lock("b", &[queue(0)], start).is_empty());
        assert!(model.table.owned("g", "a", &[queue(0)]).is_empty());
        // The change was not applied.
        model.settle(&queue(0), start);
        assert_eq!(model.lock("b", &[queue(0)], start), [0]);
        // A takeover that is not applied leaves the old owner, and the lock's age.
        let late = start + LOCK_LIFE;
        assert_eq!(
            model.table.lock("g", "c", &[queue(0)], late).unwrap(),
            [queue(0)]
        );
        assert!(model.lock("b", &[queue(0)], late).is_empty());
        model.settle(&queue(0), late);
        assert_eq!(model.lock("c", &[queue(0)], late), [0]);
    }

    #[test]
    fn what_expired_is_freed_and_a_group_is_ordered_while_any_lock_lives() {
        let start = Instant::now();
        let mut model = Model::default();
        assert_eq!(model.lock("a", &[queue(0), queue(1)], start), [0, 1]);
        assert!(model.table.is_any_live("g", start));
        assert!(!model.table.is_any_live("h", start));
        assert!(!model.table.is_any_live("g", start + LOCK_LIFE));
        assert!(model.table.expire(start, 10).is_empty());
        for _ in 0..2 {
            let expired = model.table.expire(start + LOCK_LIFE, 1);
            assert_eq!(expired.len(), 1);
            for (_, queue) in expired {
                model.rows.remove(&key_of("g", &queue));
                model.settle(&queue, start);
            }
        }
        assert!(model.table.groups.is_empty());
        assert_eq!(model.table.used, Usage::default());
    }

    #[test]
    fn a_full_table_rejects_new_locks_and_renews_existing_ones() {
        let (mut model, now) = (Model::default(), Instant::now());
        model.table.used = limits::LOCKS.max - usage("g", &queue(0));
        for _ in 0..2 {
            assert_eq!(model.lock("a", &[queue(0), queue(1)], now), [0]);
        }
        let rejected = model.table.lock("g", "b", &[queue(1)], now).unwrap_err();
        assert!(rejected.remark.contains("queue locks"));
        model.unlock("a", &[queue(0)], now);
        assert_eq!(model.lock("b", &[queue(1)], now), [1]);
    }

    /// When a group rebalances, the next owner of a queue may ask for it while the last one is giving it up.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_queue_that_is_being_given_up_is_granted() {
        let member = Member::alone("").await;
        let locks = Arc::new(Locks::new(member.group().clone()));
        let claim = |client: &str| LockBatchRequestBody {
            consumer_group: "g".to_owned(),
            client_id: client.to_owned(),
            mq_set: [queue(0)].into(),
            only_this_broker: false,
        };
        assert_eq!(locks.lock(claim("a")).await, Ok(vec![queue(0)]));
        // The first future is polled first, so the queue is changing when the second one asks.
        let (unlocked, owned) =
            futures::future::join(locks.unlock(claim("a")), locks.lock(claim("b"))).await;
        assert_eq!((unlocked, owned), (Ok(()), Ok(vec![queue(0)])));
        member.stop().await;
    }

    #[test]
    fn keys_name_group_and_queue() {
        let key = key_of("%RETRY%g", &queue(7));
        assert_eq!(queue_of(&key), Some(("%RETRY%g", queue(7))));
        for wrong in [
            "",
            "g",
            "g\u{1}t\u{1}b",
            "g\u{1}t\u{1}b\u{1}x",
            "g\u{1}t\u{1}b\u{1}1\u{1}",
        ] {
            assert_eq!(queue_of(wrong), None, "{wrong:?}");
        }
        let claim = |topic: &str| LockBatchRequestBody {
            consumer_group: "g".to_owned(),
            client_id: "c".to_owned(),
            mq_set: [MessageQueue::new(topic, "b", 0)].into(),
            only_this_broker: false,
        };
        assert_eq!(check_names(&claim("t")), Ok(()));
        for topic in ["", "a\u{1}b", &"x".repeat(NAME_MAX + 1)] {
            assert!(check_names(&claim(topic)).is_err());
        }
    }
}
