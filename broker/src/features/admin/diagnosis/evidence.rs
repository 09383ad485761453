//! Collects the evidence about consumer groups.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_pop::{Delivery, rows};
use raftmq_proto::body::{ConsumeType, MessageModel, MessageQueue, SubscriptionGroupConfig, perm};
use raftmq_proto::diagnosis::{Report, Verdict, shell_word};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::{lite, table};
use raftmq_store::QueueBounds;

use super::causes::{self, Consumer, Mode, Queue};
use super::watch::Behind;
use super::{Diagnosis, Popping, consumers_of, message};
use crate::features::cluster::lifecycle::RESIZES;
use crate::features::cluster::metadata_writer::is_forbidden;
use crate::queues;

/// A consumer that works pulls and commits at least this often. Long polls are shorter.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// As in `doctor`.
const EXPIRED_WITHIN_MS: i64 = 24 * 3600 * 1000;

/// One evaluation of one or more consumer groups. It reads the disk.
pub(super) struct Round {
    pub(super) of: Arc<Diagnosis>,
    pub(super) report: Report,
    /// The consumers at each other member; `None` for one that cannot tell.
    elsewhere: Vec<Option<Popping>>,
    /// The queues of topics, which many consumer groups share.
    bounds: HashMap<Arc<str>, Vec<QueueBounds>>,
    now: Instant,
}

/// A consumer group as it is now.
struct Group<'a> {
    config: &'a SubscriptionGroupConfig,
    consumers: Vec<Consumer>,
    mode: Mode,
    is_broadcasting: bool,
    topics: Vec<Arc<str>>,
    behind: Vec<Behind>,
}

fn by_topic(queues: &[Behind]) -> impl Iterator<Item = &[Behind]> {
    queues.chunk_by(|a, b| a.topic == b.topic)
}

/// A setting that keeps messages from a consumer group, and the command that changes it.
fn limit(setting: &str, command: &str) -> Verdict {
    Verdict::new("consumption_limited", &[("setting", &setting)]).with("command", &command)
}

impl Round {
    pub(super) fn new(of: &Arc<Diagnosis>, elsewhere: Vec<Option<Popping>>) -> Round {
        Round {
            of: Arc::clone(of),
            report: Report::default(),
            elsewhere,
            bounds: HashMap::new(),
            now: Instant::now(),
        }
    }

    /// Adds a consumer group's findings to the report. `explains` includes the findings and remarks
    /// that are too costly or too many for all groups.
    pub(super) fn evaluate(&mut self, config: &SubscriptionGroupConfig, explains: bool) {
        let (of, name) = (Arc::clone(&self.of), &config.group_name);
        if of.cx.lifecycle.adoption().is_some() {
            return self.unchecked("consumers, until the adoption is finished");
        }
        let mut group = self.sample(config);
        let divides_queues = !group.is_broadcasting && group.mode != Mode::Pop;
        let differing = causes::differing(&group.consumers, group.mode);
        let shared_id = causes::shared_id(&group.consumers).filter(|_| divides_queues);
        let advice_after = of.patience.advice();
        let conflicts = [(differing, of.patience.0), (shared_id, advice_after)];
        let (mut found, mut term) = (Vec::new(), of.term.lock());
        let mut watch = term.watches.remove_entry(name).unwrap_or_default();
        watch.1.update(&mut group.behind);
        for ((conflict, patience), since) in conflicts.into_iter().zip(&mut watch.1.conflicts) {
            *since = conflict.as_ref().map(|_| since.unwrap_or(self.now));
            let is_problem = since.is_some_and(|it| self.now - it >= patience);
            found.extend(conflict.map(|it| Verdict { is_problem, ..it }));
        }
        if !group.behind.is_empty() || !found.is_empty() {
            name.clone_into(&mut watch.0);
            term.watches.insert(watch.0, watch.1);
        }
        let led = term.began.map_or(Duration::ZERO, |it| self.now - it);
        drop(term);

        if group.consumers.is_empty() {
            found.extend(self.offline(&group));
        } else {
            self.report.connected.insert(name.clone());
            let is_misassigned = !found.is_empty();
            found.extend(self.limits(&mut group));
            let is_stalled = |it: &Behind| self.now - it.since >= advice_after;
            if group.behind.iter().any(is_stalled) {
                let all = group.behind.iter().filter_map(|it| self.queue(&group, it));
                let all = Vec::from_iter(all);
                found.extend(causes::of_queues(&all, is_misassigned, of.patience));
            } else if !group.behind.is_empty() && led < advice_after {
                let seconds = advice_after.as_secs();
                let text = format!("stalled queues: the leader has led for less than {seconds} s");
                self.unchecked(text);
            }
        }
        if explains {
            self.remark(&group, &mut found, led >= advice_after);
        }
        let named = |it: Verdict| {
            it.with("consumer_group", name)
                .with("group", &of.cx.names.broker)
        };
        self.report.findings.extend(found.into_iter().map(named));
    }

    /// Notes what the report does not cover.
    pub(super) fn unchecked(&mut self, what: impl Into<String>) {
        self.report.unchecked.insert(what.into());
    }

    fn sample<'a>(&mut self, config: &'a SubscriptionGroupConfig) -> Group<'a> {
        let (of, name) = (&*self.of, &*config.group_name);
        let (mut mode, mut is_broadcasting, mut lists) = (Mode::Pop, false, Vec::new());
        if let Some(known) = of.admin.clients.registry().consumer_group(name) {
            is_broadcasting = known.message_model == MessageModel::Broadcasting;
            mode = match known.consume_type {
                ConsumeType::ConsumePassively => Mode::Push,
                ConsumeType::ConsumeActively => Mode::Pull,
                ConsumeType::ConsumePop => Mode::Pop,
            };
            lists.push(consumers_of(known));
        }
        let others = self.elsewhere.iter().flatten();
        lists.extend(others.filter_map(|it| it.get(name).cloned()));
        let (mut consumers, mut topics) = (Vec::new(), Vec::<Arc<str>>::new());
        for (more, subscribed) in lists {
            consumers.extend(more);
            topics.extend(subscribed.into_iter().map(Arc::from));
        }
        let (state, mut behind) = (of.cx.state(), Vec::new());
        let offsets = state.offsets_of_group(name);
        if topics.is_empty() {
            topics.extend(offsets.iter().map(|it| Arc::clone(&it.0)));
        }
        topics.sort_unstable();
        topics.dedup();
        let has_offsets = !is_broadcasting && lite::bound_topic(config).is_none();
        for topic in topics.iter().filter(|_| has_offsets) {
            let bounds = self.bounds.entry(Arc::clone(topic)).or_insert_with(|| {
                let config = state.topic(topic);
                let count = config.map_or(0, |it| it.read_queue_nums.max(it.write_queue_nums));
                Vec::from_iter((0..count).map(|id| queues::bounds(state, topic, id)))
            });
            for (id, bounds) in (0..).zip(&*bounds).filter(|(_, it)| it.min < it.max) {
                let stored = offsets.binary_search_by_key(&(topic, id), |it| (&it.0, it.1));
                let stored = stored.ok().map(|nth| offsets[nth].2.max(0).cast_unsigned());
                let offset = stored.unwrap_or(0).max(bounds.min);
                // A consumer that pulls and has not committed yet may be anywhere.
                let is_unknown = || of.admin.offsets.last_pull(name, topic, id).is_some();
                if offset < bounds.max && (stored.is_some() || !is_unknown()) {
                    behind.push(Behind {
                        topic: Arc::clone(topic),
                        id,
                        offset,
                        waiting: bounds.max - offset,
                        since: self.now,
                        holder: None,
                    });
                }
            }
        }
        Group {
            config,
            consumers,
            mode,
            is_broadcasting,
            topics,
            behind,
        }
    }

    /// Whether a consumer group has consumers at another member.
    pub(super) fn pops_elsewhere(&self, group: &str) -> bool {
        let mut others = self.elsewhere.iter().flatten();
        others.any(|it| it.contains_key(group))
    }

    fn is_pulled(&self, group: &str, queue: &Behind) -> bool {
        let offsets = &self.of.admin.offsets;
        let last = offsets.last_pull(group, &queue.topic, queue.id);
        last.is_some_and(|it| self.now - it < SILENCE_MAX)
    }

    /// It is only advice while the consumers restart, or may be on their way to another member.
    fn offline(&self, group: &Group<'_>) -> Vec<Verdict> {
        let (of, name) = (&self.of, &group.config.group_name);
        let is_unsure =
            of.admin.clients.may_lack_some() || self.elsewhere.iter().any(Option::is_none);
        let of_topic = |queues: &[Behind]| {
            let count: u64 = queues.iter().map(|it| it.waiting).sum();
            let (topic, id) = (&queues[0].topic, queues[0].id);
            let may_pop = is_unsure && self.cursor(name, topic, id).is_some();
            Verdict {
                is_problem: !may_pop && !queues.iter().any(|it| self.is_pulled(name, it)),
                ..Verdict::new("consumers_offline", &[("topic", topic), ("count", &count)])
            }
        };
        by_topic(&group.behind).map(of_topic).collect()
    }

    /// The settings that keep messages from a group. Removes the queues that they explain.
    fn limits(&self, group: &mut Group<'_>) -> Vec<Verdict> {
        let (cx, config, cluster) = (&self.of.cx, group.config, &self.of.cx.names.cluster);
        let problem = |setting: &str, command: String| Verdict {
            is_problem: true,
            ..limit(setting, &command)
        };
        let of_group = |setting, option| {
            let name = shell_word(&config.group_name);
            let command = format!("mqadmin alterSubGroup -c {cluster} -g {name} {option} true");
            problem(setting, command)
        };
        let whole = if !config.consume_enable {
            Some(of_group("consumeEnable is false", "-s"))
        } else if group.is_broadcasting && !config.consume_broadcast_enable {
            Some(of_group("consumeBroadcastEnable is false", "-d"))
        } else if !group.behind.is_empty() && !perm::is_readable(cx.config.send.get().permission) {
            let at = cx.addresses.leader();
            let command = format!("mqadmin updateBrokerConfig -b {at} -k brokerPermission -v 6");
            Some(problem("brokerPermission forbids reading", command))
        } else {
            None
        };
        let (all, mut found) = (std::mem::take(&mut group.behind), Vec::from_iter(whole));
        if !found.is_empty() {
            return found;
        }
        for queues in by_topic(&all) {
            let (topic, last) = (&*queues[0].topic, queues[queues.len() - 1].id);
            let word = shell_word(topic);
            let alter =
                |option: &str| format!("mqadmin alterTopic -c {cluster} -t {word} {option}");
            let verdict = match cx.state().topic(topic) {
                Some(it) if !perm::is_readable(it.perm) => {
                    let setting = format!("the perm of {topic} is {}", it.perm);
                    problem(&setting, alter("-p 6"))
                }
                Some(it) if last >= it.read_queue_nums => {
                    let setting = format!("queue {last} of {topic} is not readable");
                    problem(&setting, alter(&format!("-r {}", it.write_queue_nums)))
                }
                _ if is_forbidden(cx.state(), &config.group_name, topic) => {
                    let call = "updateAndGetGroupReadForbidden of the Java admin API".to_owned();
                    problem(&format!("{topic} is forbidden to it"), call)
                }
                _ => {
                    group.behind.extend_from_slice(queues);
                    continue;
                }
            };
            found.push(verdict.with("topic", &topic));
        }
        found
    }

    /// The first offset that a group has not popped.
    pub(super) fn cursor(&self, group: &str, topic: &str, queue: i32) -> Option<u64> {
        let key = rows::cursor_key(&rows::prefix(group, topic), queue);
        let row = self.of.cx.state().row(table::POP_CURSORS, &key).ok()??;
        Some(u64::from_be_bytes(*row.last_chunk()?))
    }

    /// A popped message that is not acknowledged.
    pub(super) fn delivery(
        &self,
        group: &str,
        topic: &str,
        queue: i32,
        offset: u64,
    ) -> Option<Delivery> {
        let key = rows::open_key(&rows::prefix(group, topic), queue, offset);
        let row = self.of.cx.state().row(table::POP_OPEN, &key).ok()??;
        Delivery::of(&row, offset, self.of.cx.now_ms())
    }

    /// `None` during a resize, which holds messages back on purpose.
    fn queue(&self, group: &Group<'_>, at: &Behind) -> Option<Queue> {
        let (of, name, state) = (&self.of, &*group.config.group_name, self.of.cx.state());
        let client = |checksum: u32| {
            let is_sole = group.consumers.len() == 1;
            let mut ids = group.consumers.iter().map(|it| &*it.id);
            let found = ids.find(|it| is_sole || crc32fast::hash(it.as_bytes()) == checksum);
            found.unwrap_or("?").to_owned()
        };
        let head = || {
            let units = queues::units(state, &at.topic, at.id, at.offset, 1);
            let unit = units.ok()?.pop()?;
            let record = queues::record(state, &unit, [].iter()).ok()??;
            let id = message::id_of(&RecordRef::parse(&record).ok()?);
            Some((id, unit.physical_offset))
        };
        let locked = MessageQueue::new(&*at.topic, &of.cx.names.broker, at.id);
        let lock = of.locks.contention(name, &locked);
        let pulled = of.admin.offsets.pulled(name, &at.topic, at.id);
        let mut queue = Queue {
            topic: at.topic.to_string(),
            id: at.id,
            mode: group.mode,
            offset: at.offset,
            waiting: at.waiting,
            unmoved: self.now - at.since,
            head: head(),
            is_delivered: pulled.map(|it| it > at.offset.cast_signed()),
            is_read: self.is_pulled(name, at),
            holder: at
                .holder
                .filter(|it| self.now - it.1 < SILENCE_MAX.max(of.patience.advice()))
                .map(|it| client(it.0)),
            is_orderly: false,
            contention: lock.map(|(owner, denied)| (owner, client(denied))),
        };
        if group.mode == Mode::Pop || of.pops.is_popped(name, &at.topic) {
            let open = self.delivery(name, &at.topic, at.id, at.offset);
            queue.mode = Mode::Pop;
            queue.is_read |= open.is_some_and(|it| it.invisible_ms > 0);
            queue.is_orderly = open.is_some_and(|it| it.is_orderly);
        }
        (!RESIZES.has(state, &at.topic)).then_some(queue)
    }

    /// Without `knows_stalls`, a blocked queue would look like a slow consumer.
    fn remark(&mut self, group: &Group<'_>, found: &mut Vec<Verdict>, knows_stalls: bool) {
        let (of, name) = (&self.of, &*group.config.group_name);
        let (state, now_ms) = (of.cx.state(), of.cx.now_ms());
        let is_unexplained = found.is_empty();
        for queues in by_topic(&group.behind).filter(|_| is_unexplained) {
            let topic = &*queues[0].topic;
            // A popped message that waits for its retry is no sign of slow consumers.
            let first = |it: &Behind| self.cursor(name, topic, it.id).unwrap_or(0).max(it.offset);
            let times = queues
                .iter()
                .map(|it| queues::store_time_at(state, topic, it.id, first(it)));
            let age_ms = times.flatten().min().map_or(0, |it| now_ms - it);
            let users = group.consumers.iter().filter_map(|it| it.user.as_deref());
            let quotas = &of.admin.pulls.subscriptions.quotas;
            if let Some(quota) = quotas.delaying(name, topic, users) {
                let (cluster, word) = (&of.cx.names.cluster, shell_word(&quota));
                let command =
                    format!("mqadmin updateQuota -c {cluster} -s {word} with a higher rate");
                found.push(limit(&format!("the quota {quota} delays it"), &command));
            } else if knows_stalls
                && Duration::from_millis(age_ms.max(0).cast_unsigned()) >= of.patience.advice()
            {
                let received = of.cx.stats.group_get_tps(name, topic);
                let sent = of.cx.stats.topic_put_tps(topic);
                let verdict = Verdict::new("consumers_slow", &[("topic", &topic)])
                    .with("count", &queues.iter().map(|it| it.waiting).sum::<u64>())
                    .with("seconds", &(age_ms / 1000))
                    .with("received", &format!("{received:.1}"));
                found.push(verdict.with("sent", &format!("{sent:.1}")));
            }
        }
        let is_lately = |it: &raftmq_scaling::unread::Unread| {
            it.group == name && it.expired > 0 && now_ms - it.expired_ms <= EXPIRED_WITHIN_MS
        };
        found.extend(of.admin.holders.unread(is_lately).iter().map(|it| Verdict {
            is_problem: true,
            ..Verdict::new("expired_unread", &[("topic", &it.topic)]).with("count", &it.expired)
        }));
        let mut missing = group.topics.iter().filter(|it| RESIZES.has(state, it));
        let reason = if group.is_broadcasting {
            "broadcasting consumers keep their offsets themselves".to_owned()
        } else if lite::bound_topic(group.config).is_some() {
            "it consumes lite topics; see getLiteGroupInfo".to_owned()
        } else if let Some(topic) = missing.next() {
            format!("{topic} is being resized")
        } else {
            return;
        };
        self.unchecked(format!("the progress of {name}: {reason}"));
    }
}
