//! Counts the messages that are removed before a consumer group has consumed them.
//!
//! The leader compares the queues' minimums with the offsets in rounds
//! ([`raftmq_scaling::unread`]). That covers every cause, including the archive's retention and
//! trims that followers request. Consumers move past removed messages by themselves, so the leader
//! also takes a sample just before each removal of its own.
//!
//! The counts are in a KV namespace. A row also keeps its group a consumer of the topic while it
//! lacks offsets there. The [rules of links](super::links) are rows too, so that they are deleted
//! with their consumer group.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::Op;
use raftmq_proto::message::name;
use raftmq_proto::table::FEATURE_LEVEL_SAFEGUARDS;
use raftmq_remoting::log_limited;
use raftmq_scaling::unread::{Sample, Unread};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Holders;
use crate::base::request::Refusal;
use crate::base::time::next_tick;
use crate::features::cluster::metadata_writer::propose_in_term;
use crate::features::messaging::offsets::KNOWN_CONSUMERS;

/// Precedes a link's rule in the place of a topic. No topic has this character.
const RULE_MARK: &str = "*";
/// Rows of deleted topics may fill half of this, and are dropped beyond that.
const ROWS_MAX: usize = 100_000;
/// With the longest names, these fit the smallest segment.
const ROWS_PER_ENTRY: usize = 256;
const TICK: Duration = Duration::from_secs(1);
/// Pause between two rounds as a multiple of a round's duration, which grows with the offsets.
const IDLE_PER_ROUND: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Topic and consumer group.
type Key = (String, String);

#[derive(Default)]
pub(super) struct Ledger {
    /// Locked before `rows`, while a topic is counted.
    samples: Mutex<Samples>,
    rows: Mutex<Rows>,
    /// Held while rows are proposed, so that an older value never follows a newer one.
    saving: tokio::sync::Mutex<()>,
    trimmed: Notify,
}

#[derive(Default)]
struct Samples {
    term: Option<u64>,
    /// By topic, with whether a purge has begun since.
    topics: HashMap<String, (Sample, bool)>,
}

#[derive(Default)]
struct Rows {
    /// The leadership in which they were read from the state.
    term: Option<u64>,
    all: BTreeMap<Key, Unread>,
    unsaved: BTreeSet<Key>,
}

impl Rows {
    /// A row that is about to change. It is created, unless the table is full.
    fn edit(&mut self, topic: &str, group: &str) -> Option<&mut Unread> {
        let key = (topic.to_owned(), group.to_owned());
        if self.all.len() >= ROWS_MAX && !self.all.contains_key(&key) {
            log_limited!(
                warn,
                topic,
                group,
                "cannot count unread messages of more than {ROWS_MAX} subscriptions; delete unused \
                 consumer groups"
            );
            return None;
        }
        self.unsaved.insert(key.clone());
        let row = self.all.entry(key);
        Some(row.or_insert_with(|| Unread::new(topic, group)))
    }

    fn operation(&self, key: &Key) -> Op {
        KNOWN_CONSUMERS.write(&format!("{}@{}", key.0, key.1), self.all.get(key))
    }
}

impl Holders {
    fn leadership(&self) -> Option<u64> {
        let role = self.cx.role();
        role.serving.then_some(role.term)
    }

    /// The rows of this leadership; none on a follower.
    fn rows(&self) -> MutexGuard<'_, Rows> {
        let mut rows = self.ledger.rows.lock();
        let term = self.leadership();
        if rows.term != term {
            let stored = term
                .iter()
                .flat_map(|_| KNOWN_CONSUMERS.rows(self.cx.state()));
            let keyed = |(_, it): (_, Unread)| ((it.topic.clone(), it.group.clone()), it);
            *rows = Rows {
                term,
                all: stored.map(keyed).collect(),
                unsaved: BTreeSet::new(),
            };
        }
        rows
    }

    /// The wanted counts above 0, by topic and consumer group. Only the leader has any.
    pub(crate) fn unread(&self, is_wanted: impl Fn(&Unread) -> bool) -> Vec<Unread> {
        let rows = self.rows();
        let found = rows.all.values().filter(|it| it.total() > 0);
        found.filter(|it| is_wanted(it)).cloned().collect()
    }

    /// The consumer groups that have a row for a topic.
    pub(super) fn remembered(&self, topic: &str) -> Vec<String> {
        let rows = self.rows();
        let from = rows.all.range((topic.to_owned(), String::new())..);
        let own = from.take_while(|(key, _)| key.0 == topic);
        own.map(|(key, _)| key.1.clone()).collect()
    }

    /// Keeps a consumer group a consumer of a topic until it has an offset in each queue.
    pub(crate) fn remember(&self, topic: &str, group: &str) {
        let (state, key) = (self.cx.state(), (topic.to_owned(), group.to_owned()));
        let is_known = self.rows().all.contains_key(&key) || self.has_offsets(group, topic);
        if !is_known && !name::is_system_group(group) && state.group(group).is_some() {
            let mut rows = self.rows();
            if rows.all.len() < ROWS_MAX / 4 || state.topic(topic).is_some() {
                rows.edit(topic, group);
            }
        }
    }

    /// The rules that links have announced, each with its consumer group.
    pub(super) fn link_rules(&self) -> Vec<(String, String)> {
        let rows = self.rows();
        let from = rows.all.range((RULE_MARK.to_owned(), String::new())..);
        let rules = from.map_while(|(key, _)| Some((key.0.strip_prefix(RULE_MARK)?, &key.1)));
        let current = rules.filter(|(_, group)| self.cx.state().group(group).is_some());
        Vec::from_iter(current.map(|(rule, group)| (rule.to_owned(), group.clone())))
    }

    /// Replaces the rules of a link, and replicates them.
    pub(super) async fn set_link_rules(
        &self,
        group: &str,
        rules: &[String],
    ) -> Result<(), Refusal> {
        let mut old = self.link_rules();
        old.retain(|it| it.1 == group);
        let term = {
            let mut rows = self.rows();
            for (rule, group) in old.iter().filter(|it| !rules.contains(&it.0)) {
                let key = (format!("{RULE_MARK}{rule}"), group.clone());
                rows.all.remove(&key);
                rows.unsaved.insert(key);
            }
            for rule in rules
                .iter()
                .filter(|rule| old.iter().all(|it| it.0 != **rule))
            {
                if rows.all.len() >= ROWS_MAX / 2 {
                    return Err(Refusal::error(format!(
                        "this broker group knows {} subscriptions without offsets, which is the \
                         limit for links; delete unused consumer groups",
                        rows.all.len()
                    )));
                }
                rows.edit(&format!("{RULE_MARK}{rule}"), group);
            }
            rows.term
        };
        self.save().await?;
        match term.is_some() && term == self.leadership() {
            true => Ok(()),
            false => Err(Refusal::not_leader("the leader has changed")),
        }
    }

    /// Drops the rows of deleted consumer groups, and the empty ones that offsets have replaced.
    fn drop_obsolete_rows(&self) {
        let (state, mut rows) = (self.cx.state(), self.rows());
        let is_crowded = rows.all.len() > ROWS_MAX / 2;
        let Rows { all, unsaved, .. } = &mut *rows;
        all.retain(|key, it| {
            let is_obsolete = state.group(&it.group).is_none()
                || (it.total() == 0 && self.has_offsets(&it.group, &it.topic))
                || (is_crowded
                    && !it.topic.starts_with(RULE_MARK)
                    && state.topic(&it.topic).is_none());
            if is_obsolete {
                unsaved.insert(key.clone());
            }
            !is_obsolete
        });
    }

    /// Each consumer group with its offset in each queue, as far as that is known.
    fn positions(
        &self,
        config: &TopicConfig,
        queues: usize,
    ) -> Result<BTreeMap<String, Vec<Option<u64>>>, Refusal> {
        let (topic, ids) = (&config.topic_name, || (0..).take(queues));
        let (consumers, mut all) = (self.consumers(topic), BTreeMap::new());
        for group in [consumers.clustering, consumers.remembered]
            .iter()
            .chain([&consumers.broadcasting])
            .flatten()
        {
            // The pulls stand in for offsets that are kept elsewhere.
            let position = |id| {
                let known = self.offsets.known(group, topic, id);
                u64::try_from(known.or_else(|| self.offsets.pulled(group, topic, id))?).ok()
            };
            let offsets = Vec::from_iter(ids().map(position));
            // These consume without a trace here: POP has no offset in the retry topic.
            let is_opaque = name::is_retry_topic(topic) || consumers.broadcasting.contains(group);
            if !is_opaque || offsets.iter().any(Option::is_some) {
                all.insert(group.clone(), offsets);
            }
        }
        // Any lite group may have subscribed to a message that the index has missed.
        if let Some(indexed) = self.indexed(config).map_err(Refusal::error)? {
            let offsets = Vec::from_iter(ids().map(|id| indexed.get(&id).copied()));
            all.extend(consumers.lite.into_iter().map(|it| (it, offsets.clone())));
        }
        Ok(all)
    }

    /// Counts what a topic has lost since its last sample, and takes the next one. `purges`:
    /// whether a purge follows; `None` keeps what the last caller said. Reads the disk.
    fn count(&self, config: &TopicConfig, purges: Option<bool>) -> Result<(), Refusal> {
        let (topic, mut samples) = (&config.topic_name, self.ledger.samples.lock());
        let term = self.leadership();
        if std::mem::replace(&mut samples.term, term) != term {
            samples.topics.clear();
        }
        let queues = self.queues(topic);
        if term.is_none() || queues.is_empty() || name::is_system_topic(topic) {
            samples.topics.remove(topic);
            return Ok(());
        }
        let positions = self.positions(config, queues.len())?;
        let (before, is_purge) = samples.topics.remove(topic).unzip();
        let (is_purge, mut sample) = (is_purge == Some(true), Sample::new(&queues));
        for (group, offsets) in positions {
            let (key, mut rows) = ((topic.clone(), group), self.rows());
            let counted = rows.all.get(&key).map(|it| it.gap);
            let loss = sample.add(&key.1, &offsets, before.as_ref(), counted.unwrap_or(0));
            // The gap of a consumer that has just returned is counted when it pulls.
            let gap = loss
                .gap
                .min(counted.unwrap_or(0).saturating_add(loss.count));
            if (loss.count > 0 || counted.is_some_and(|it| it != gap))
                && let Some(row) = rows.edit(topic, &key.1)
            {
                row.gap = gap;
                row.add(loss.count, is_purge, self.cx.now_ms());
            }
        }
        let entry = (sample, purges.unwrap_or(is_purge));
        samples.topics.insert(topic.clone(), entry);
        Ok(())
    }

    /// One round over all topics. Reads the disk.
    fn count_all(&self) -> Result<(), Refusal> {
        self.remember_resets()?;
        // A consumer with its own offsets shows its losses when it pulls. Samples may have some.
        for ((topic, group), count) in self.offsets.take_passed() {
            if let Some(row) = self.rows().edit(&topic, &group) {
                let counted = row.gap.min(count);
                row.gap -= counted;
                row.add(count - counted, false, self.cx.now_ms());
            }
        }
        self.drop_obsolete_rows();
        let mut samples = self.ledger.samples.lock();
        (samples.topics).retain(|topic, _| self.cx.state().topic(topic).is_some());
        drop(samples);
        // One unreadable topic must not hide the losses of the others.
        let topics = self.cx.state().topics();
        let outcomes = Vec::from_iter(topics.iter().map(|it| self.count(it, None)));
        outcomes.into_iter().collect()
    }

    /// Replicates the changed rows. An earlier feature level keeps them in the leader's memory.
    async fn save(&self) -> Result<(), Refusal> {
        let _one_at_a_time = self.ledger.saving.lock().await;
        while self.cx.state().feature_level() >= FEATURE_LEVEL_SAFEGUARDS {
            let (term, keys, ops) = {
                let mut rows = self.rows();
                let Some(term) = rows.term.filter(|_| !rows.unsaved.is_empty()) else {
                    break;
                };
                let keys = std::iter::from_fn(|| rows.unsaved.pop_first()).take(ROWS_PER_ENTRY);
                let keys = Vec::from_iter(keys);
                let ops = keys.iter().map(|it| rows.operation(it)).collect();
                (term, keys, ops)
            };
            if let Err(error) = propose_in_term(&self.cx.group, term, ops).await {
                self.rows().unsaved.extend(keys);
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Runs the expiry or purge of a topic, and counts what its consumer groups lose by it.
    pub(crate) async fn counting(
        self: &Arc<Self>,
        config: &Arc<TopicConfig>,
        is_purge: bool,
        removal: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        let count = |purges| {
            let config = Arc::clone(config);
            self.blocking(move |this| this.count(&config, Some(purges)))
        };
        count(is_purge).await?;
        let outcome = removal.await;
        let counted = count(false).await;
        note_failure(counted.and(self.save().await));
        outcome
    }

    /// Takes the samples for a trim. It proposes nothing, so a full disk cannot hold it up.
    pub(crate) async fn before_trim(self: &Arc<Self>) {
        if self.leadership().is_some() {
            note_failure(self.blocking(Holders::count_all).await);
        }
    }

    /// Starts the next round at once.
    pub(crate) fn after_trim(&self) {
        self.ledger.trimmed.notify_one();
    }

    /// Counts for one leadership.
    pub(crate) async fn run_counting(self: &Arc<Self>) {
        tokio::join!(self.run_rounds(), self.count_lite_skips());
    }

    /// A lite group notices a removal only when it reaches the message, and not its cause.
    async fn count_lite_skips(&self) {
        while let Some(report) = self.lites.shared.skips.next().await {
            let outcome = self.add_lite_skips(&report.topic, &report.by_group).await;
            drop(report.saved.send(outcome));
        }
    }

    async fn add_lite_skips(&self, topic: &str, counts: &[(Arc<str>, u64)]) -> Result<(), Refusal> {
        // A failed report is repeated. Its counts must not grow for as long as saving fails.
        self.save().await?;
        for (group, count) in counts {
            if let Some(row) = self.rows().edit(topic, group) {
                row.add(*count, false, self.cx.now_ms());
            }
        }
        self.save().await
    }

    async fn run_rounds(self: &Arc<Self>) {
        let mut counted_at = None;
        loop {
            // Minimums and offsets change only through the log.
            let (began, applied) = (Instant::now(), Some(self.cx.state().applied_position()));
            if counted_at != applied || self.offsets.has_passed() {
                let counted = self.blocking(Holders::count_all).await;
                counted_at = applied.filter(|_| counted.is_ok());
                note_failure(counted);
            }
            let idle = (began.elapsed() * IDLE_PER_ROUND).min(PAUSE_MAX);
            note_failure(self.save().await);
            let pause = async {
                if idle > TICK {
                    sleep(idle).await;
                }
                next_tick(TICK).await;
            };
            tokio::select! {
                () = pause => {}
                () = self.ledger.trimmed.notified() => {}
            }
        }
    }
}

fn note_failure(outcome: Result<(), Refusal>) {
    if let Err(Refusal { remark, .. }) = outcome {
        log_limited!(info, remark, "cannot count unread messages; retrying");
    }
}
