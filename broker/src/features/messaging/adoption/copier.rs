//! Copies the source in rounds. A round that leaves no lag and no issue has copied everything that
//! was in the source's queues when it began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftmq_link::adoption::content::{Topic, about};
use raftmq_link::adoption::{
    self, Bounds, Copying, DEFAULT_MIB_PER_SECOND, ITEMS_MAX, Issue, Progress, Row, SOURCE, Status,
    Timers, check,
};
use raftmq_link::{Purpose, Target};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::request::SEARCH_OFFSET_BY_TIMESTAMP;
use raftmq_proto::command::{DeleteTopic, Op, StartQueue, Write};
use raftmq_proto::table::ADOPTED_QUEUES;
use raftmq_raft::{Group, Step, sim};
use raftmq_remoting::log_limited;
use tokio::time::{Instant, sleep_until};

use super::Term;
use super::mirror::{Metadata, rows};
use super::source::Broker;
use crate::base::request::{Refusal, wire};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::metadata_writer::Change;
use crate::queues;

/// Requests in flight to the source. This also bounds the memory of a round.
const IN_FLIGHT: usize = 16;
/// Bytes of copies after which a step is stored.
const STEP_BYTES: usize = 256 * 1024;
/// For how long a round copies a backlog. An operator's request waits for the end of the round.
const SLICE: Duration = Duration::from_secs(2);
/// The pause between rounds without a backlog is four times their survey, within these limits.
const IDLE_MIN: Duration = Duration::from_millis(500);
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Queue {
    /// As stored.
    progress: Progress,
    /// What the source had when its last message was compared with the copy.
    compared: Bounds,
    /// Bounds that the source has reported, and the first offset that it really had then.
    searched: Option<(Bounds, u64)>,
}

pub(super) struct Copier {
    /// By topic and ID.
    queues: BTreeMap<String, BTreeMap<i32, Queue>>,
    /// The topics of which the source no longer has what was copied.
    diverged: BTreeSet<String>,
    /// The end of the source's log, and since when nothing has been pending at that end.
    pub(super) quiet: Option<(String, Instant)>,
    pub(super) timers: Timers,
}

/// What the queues of one round share.
struct Round<'a> {
    term: &'a Term,
    master: Broker<'a>,
    is_exact: bool,
    began: Instant,
    bytes: AtomicU64,
    bytes_per_second: f64,
    /// Why the source is of no use for the rest of the round.
    failure: OnceLock<String>,
}

impl Copier {
    pub(super) async fn load(group: &Group) -> Result<Copier, Refusal> {
        let state = Arc::clone(&group.store().state);
        let all = spawn_blocking(move || {
            state
                .scan(ADOPTED_QUEUES, &[])
                .collect::<Result<Vec<_>, _>>()
        });
        let mut queues = BTreeMap::<_, BTreeMap<_, Queue>>::new();
        for (key, value) in all.await?? {
            let unreadable = || Refusal::error(format!("row {} is unreadable", key.escape_ascii()));
            let ((topic, id), progress) = Progress::of_row(&key, &value).ok_or_else(unreadable)?;
            queues
                .entry(topic)
                .or_default()
                .entry(id)
                .or_default()
                .progress = progress;
        }
        Ok(Copier {
            queues,
            diverged: BTreeSet::new(),
            quiet: None,
            timers: Timers::default(),
        })
    }

    pub(super) fn totals(&self) -> Status {
        let all = || {
            self.queues
                .values()
                .flat_map(BTreeMap::values)
                .map(|it| &it.progress)
        };
        Status {
            copied: all().map(|it| it.cursor.copied).sum(),
            strays: all().map(|it| it.strays).sum(),
            ..Status::default()
        }
    }

    pub(super) fn cuts(&self, topic: &str) -> Vec<(i32, u64)> {
        let queues = self.queues.get(topic).into_iter().flatten();
        queues.map(|(id, it)| (*id, it.progress.cut)).collect()
    }

    /// The queues that have grown at the source since the cut, with their ends there.
    pub(super) fn grown(&self) -> impl Iterator<Item = (&str, i32, u64)> {
        self.queues.iter().flat_map(|(topic, queues)| {
            let grown = queues
                .iter()
                .filter(|(_, it)| it.progress.cursor.next > it.progress.cut);
            grown.map(|(id, it)| (topic.as_str(), *id, it.progress.cursor.next))
        })
    }

    /// The source's offset of the next message to copy.
    pub(super) fn next(&self, topic: &str, id: i32) -> u64 {
        let queue = self.queues.get(topic).and_then(|it| it.get(&id));
        queue.map_or(0, |it| it.progress.cursor.next)
    }

    /// The number of a topic's queues that the rounds copy.
    pub(super) fn count(&self, topic: &str) -> usize {
        self.queues.get(topic).map_or(0, BTreeMap::len)
    }

    /// Runs a round, and publishes its outcome. Returns the pause until the next one. The round of
    /// the cut names its master, and has no rate limit.
    pub(super) async fn round(&mut self, term: &Term, of_cut: Option<&str>) -> Duration {
        let mut issues = Vec::new();
        let (lag, pause) = match self.try_round(term, of_cut, &mut issues).await {
            Ok((lag, pause)) => (Some(lag), pause),
            Err(cause) => {
                issues = vec![Issue::new(SOURCE, format!("nothing is copied: {cause}"))];
                (None, IDLE_MIN)
            }
        };
        // One issue stands for its item, so that abandoned ones do not displace the others.
        issues.sort();
        issues.dedup_by(|next, first| next.item == first.item);
        if issues.len() > ITEMS_MAX {
            let more = issues.drain(ITEMS_MAX..).len();
            issues.push(Issue::new("", format!("{more} more issues")));
        }
        let (status, mut last) = (
            Status {
                lag,
                issues,
                ..self.totals()
            },
            term.last.lock(),
        );
        if let Some(issue) = status.issues.first() {
            log_limited!(warn, %issue, "the adoption is held up");
        }
        if status.strays > last.strays {
            log_limited!(
                error,
                count = status.strays,
                "the adopted broker accepted sends after the cut"
            );
        }
        *last = status;
        pause
    }

    async fn try_round(
        &mut self,
        term: &Term,
        of_cut: Option<&str>,
        issues: &mut Vec<Issue>,
    ) -> Result<(u64, Duration), String> {
        self.diverged.clear();
        let address = of_cut.map_or_else(|| term.master(), |it| Ok(it.to_owned()))?;
        let (row, began) = (term.note_master(&address).await?, Instant::now());
        let master = Broker::new(&term.copies, &address);
        // Consumer offsets are read before the bounds, so the copies will reach all of them.
        let mut metadata = Metadata::of(term, master, &row).await?;
        issues.append(&mut metadata.issues);
        if row.stage.is_before_cut() {
            metadata.store_settings(term, master).await?;
        }
        let mut bounds = self.survey(master, &metadata).await?;
        if row.stage.is_before_cut() {
            metadata.correct_offsets(master, &bounds).await?;
        }
        self.skip_expired(term, master, &mut bounds).await?;
        let idle = (began.elapsed() * 4).clamp(IDLE_MIN, IDLE_MAX);
        let mib = row.mib_per_second.unwrap_or(DEFAULT_MIB_PER_SECOND).max(1);
        let round = Round {
            term,
            master,
            is_exact: row.stage.is_before_cut(),
            began: Instant::now(),
            bytes: 0.into(),
            bytes_per_second: of_cut
                .map_or_else(|| f64::from(mib) * 1024.0 * 1024.0, |_| f64::INFINITY),
            failure: OnceLock::new(),
        };
        let mut work = Vec::new();
        for (topic, queues) in &mut self.queues {
            if let Some((config, bounds)) = metadata.topics.get(topic).zip(bounds.get(topic)) {
                let changed = queues
                    .iter_mut()
                    .zip(bounds)
                    .filter(|((_, it), now)| !it.has(now));
                work.extend(changed.map(|((id, queue), now)| round.copy(config, *id, queue, *now)));
            }
        }
        // No queue is abandoned halfway: its step may be in flight.
        let outcomes: Vec<_> = stream::iter(work)
            .buffer_unordered(IN_FLIGHT)
            .collect()
            .await;
        if let Some(failure) = round.failure.get() {
            return Err(failure.clone());
        }
        let lag = outcomes
            .iter()
            .fold(0u64, |sum, it| sum.saturating_add(it.0));
        issues.extend(outcomes.into_iter().filter_map(|it| it.1));
        self.find_losses(term, &row, &bounds, issues);
        match round.is_exact {
            true => metadata.store_offsets(term).await?,
            false => issues.extend(self.find_stray_consumers(term, &metadata)),
        }
        let debt = round.due().saturating_duration_since(Instant::now());
        Ok((
            lag,
            if round.is_over() {
                debt
            } else {
                idle.max(debt)
            },
        ))
    }

    /// Looks up the bounds of all queues. Afterwards their IDs in `queues` have no gaps.
    async fn survey(
        &mut self,
        master: Broker<'_>,
        metadata: &Metadata,
    ) -> Result<BTreeMap<String, Vec<Bounds>>, String> {
        let mut lookups = Vec::new();
        for (topic, config) in &metadata.topics {
            let known = self.queues.get(topic).and_then(BTreeMap::last_key_value);
            let count = known
                .map_or(0, |it| it.0 + 1)
                .max(config.read_queue_nums)
                .unsigned_abs();
            lookups.push(async move {
                let bounds = Topic(&master, topic).bounds(count as usize).await?;
                Ok::<_, String>((topic.clone(), bounds))
            });
        }
        let all: BTreeMap<_, _> = stream::iter(lookups)
            .buffer_unordered(IN_FLIGHT)
            .try_collect()
            .await?;
        for (topic, bounds) in &all {
            let queues = self.queues.entry(topic.clone()).or_default();
            for (id, _) in (0..).zip(bounds) {
                queues.entry(id).or_default();
            }
        }
        Ok(all)
    }

    /// Replaces each minimum offset that matters with the first offset that the source can serve.
    async fn skip_expired(
        &mut self,
        term: &Term,
        master: Broker<'_>,
        bounds: &mut BTreeMap<String, Vec<Bounds>>,
    ) -> Result<(), String> {
        let mut searches = Vec::new();
        let own = self.queues.iter_mut();
        let own = Vec::from_iter(own.filter(|it| bounds.contains_key(it.0)));
        for ((topic, own), reported) in own.into_iter().zip(bounds.values_mut()) {
            for ((&id, queue), source) in own.iter_mut().zip(reported) {
                // The store time of an expired message is -1.
                let may_be_empty = queue.progress.cursor.copied == 0 || source.last_ms < 0;
                let own_min = queues::bounds(term.adoption.cx.state(), topic, id).min;
                match queue.searched {
                    _ if !may_be_empty && own_min <= source.min => {}
                    Some((was, first)) if was == *source => source.min = first,
                    Some((was, first)) if was.min == source.min && !may_be_empty => {
                        source.min = first.min(source.max);
                    }
                    _ => searches.push(async move {
                        let reported = source.min..source.max;
                        let first = Topic(&master, topic).first_stored(id, reported).await?;
                        // A queue that is not readable yet has to be searched again.
                        let is_proven = first > source.min || !may_be_empty;
                        queue.searched = is_proven.then_some((*source, first));
                        source.min = first;
                        Ok::<_, String>(())
                    }),
                }
            }
        }
        let searches = stream::iter(searches).buffer_unordered(IN_FLIGHT);
        searches.try_collect().await
    }

    /// Finds the messages that only one side has, although copying is not behind.
    fn find_losses(
        &mut self,
        term: &Term,
        row: &Row,
        bounds: &BTreeMap<String, Vec<Bounds>>,
        issues: &mut Vec<Issue>,
    ) {
        let (mut expired, mut skipped) = (0u64, 0u64);
        for (topic, own) in self
            .queues
            .iter()
            .filter(|it| !row.abandoned_topics.contains(it.0))
        {
            let Some(bounds) = bounds.get(topic) else {
                if row.stage.is_before_cut() && own.values().any(|it| it.progress.cut > 0) {
                    issues.push(Issue::of_topic(
                        topic,
                        "the source lacks it; --recopy deletes it",
                    ));
                    self.diverged.insert(topic.clone());
                }
                continue;
            };
            for ((id, Queue { progress, .. }), source) in own.iter().zip(bounds) {
                if progress.cursor.diverged {
                    self.diverged.insert(topic.clone());
                } else if row.stage.is_before_cut() {
                    let min = queues::bounds(term.adoption.cx.state(), topic, *id).min;
                    expired = expired.saturating_add(min.saturating_sub(source.min));
                }
                skipped = skipped.saturating_add(progress.cursor.skipped);
            }
        }
        for (item, count, text) in [
            (
                "expired",
                expired,
                "were deleted here by retention, and are still in the source",
            ),
            (
                "skipped",
                skipped,
                "were deleted by the source before they were copied",
            ),
        ] {
            issues
                .extend((count > 0).then(|| Issue::new(item, format!("{count} messages {text}"))));
        }
    }

    /// Finds the groups that have pulled on both sides since the cut. Its fork moves a consumer
    /// back only once, so one that changes sides again skips messages here.
    ///
    /// Pops do not count, as they bring no offset along. The source may also serve a relayed pop
    /// during the cut, after its client was told to poll again.
    fn find_stray_consumers(&self, term: &Term, metadata: &Metadata) -> Vec<Issue> {
        let offsets = &term.adoption.sends.offsets;
        let found = metadata.offsets.iter().filter_map(|it| {
            let Progress { cut, cursor, .. } =
                &self.queues.get(&it.topic)?.get(&it.queue_id)?.progress;
            let (group, topic, id) = (&it.group, &it.topic, it.queue_id);
            let is_beyond = it.offset > wire(*cut) && cursor.next > *cut;
            (is_beyond && offsets.last_pull(group, topic, id).is_some()).then(|| {
                let text = format!(
                    "consumer group {group} has read {topic}/{id} at the source beyond the cut; \
                     reset it here to offset {cut}, and then abandon this item"
                );
                Issue::new(format!("Group:{group}"), text)
            })
        });
        found.collect()
    }

    /// Has the topics that have diverged in the last round copied again. After the cut, that only
    /// repeats the messages since the cut.
    pub(super) async fn recopy(&mut self, term: &Term) -> Result<(), Refusal> {
        for topic in std::mem::take(&mut self.diverged) {
            let (mut row, own) = (
                term.adoption.row(),
                self.queues.entry(topic.clone()).or_default(),
            );
            let count: u64 = own.values().map(|it| it.progress.cursor.copied).sum();
            row.note(&match row.stage.is_before_cut() {
                true => format!(
                    "the source had lost messages of {topic}; {count} copies were discarded"
                ),
                false => format!("the source had lost messages of {topic}; some were copied twice"),
            });
            term.store(&row).await?;
            if row.stage.is_before_cut() {
                let writes = own.iter().map(|(id, it)| it.progress.write(&topic, *id));
                let forget = rows(writes.map(|it| Write { value: None, ..it }).collect());
                term.apply([forget, Op::DeleteTopic(DeleteTopic { topic })])
                    .await?;
                own.clear();
            } else {
                let address = &term.master().map_err(Refusal::busy)?;
                let master = Broker::new(&term.copies, address);
                for (id, queue) in own.iter_mut().filter(|it| it.1.progress.cursor.diverged) {
                    let search = about(SEARCH_OFFSET_BY_TIMESTAMP, &topic, id);
                    let search = search.with_field("timestamp", row.cut_ms.to_string());
                    let found = Topic(&master, &topic).offset(search);
                    let mut progress = queue.progress.clone();
                    let cursor = &mut progress.cursor;
                    cursor.next = found.await.map_err(Refusal::busy)?.min(progress.cut);
                    (cursor.anchor, cursor.diverged) = (None, false);
                    term.apply([rows(vec![progress.write(&topic, *id)])])
                        .await?;
                    queue.progress = progress;
                }
            }
        }
        Ok(())
    }
}

impl Queue {
    /// Whether there is nothing to copy or to compare.
    fn has(&self, source: &Bounds) -> bool {
        let cursor = &self.progress.cursor;
        let is_compared = self.compared == *source || source.min == source.max;
        cursor.next == source.max && !cursor.diverged && is_compared
    }
}

impl Round<'_> {
    /// When the rate limit allows the next pull.
    fn due(&self) -> Instant {
        self.began
            + Duration::from_secs_f64(self.bytes.load(Relaxed) as f64 / self.bytes_per_second)
    }

    fn is_over(&self) -> bool {
        self.due().max(Instant::now()) > self.began + SLICE || self.failure.get().is_some()
    }

    /// Returns the queue's lag, which is at least 1 unless the queue was compared.
    async fn copy(
        &self,
        config: &TopicConfig,
        id: i32,
        queue: &mut Queue,
        source: Bounds,
    ) -> (u64, Option<Issue>) {
        let mut outcome = Ok(false);
        while outcome == Ok(false) && !self.is_over() {
            outcome = Box::pin(self.step(config, id, &mut queue.progress, source)).await;
        }
        if outcome == Ok(true) {
            queue.compared = source;
            return (0, None);
        }
        let cursor = &queue.progress.cursor;
        let remedy = if cursor.diverged {
            "; copy it again with --recopy"
        } else {
            ""
        };
        let issue = |why| {
            let hidden = check::unreadable(config, id.unsigned_abs() as usize);
            let text = hidden.unwrap_or_else(|| format!("queue {id}: {why}{remedy}"));
            Issue::of_topic(&config.topic_name, &text)
        };
        (
            source
                .max
                .saturating_sub(cursor.next.max(source.min))
                .max(1),
            outcome.err().map(issue),
        )
    }

    /// Stores one step. Returns whether the queue has reached the source's bounds.
    async fn step(
        &self,
        config: &TopicConfig,
        id: i32,
        stored: &mut Progress,
        source: Bounds,
    ) -> Result<bool, String> {
        let (topic, adoption) = (&*config.topic_name, &self.term.adoption);
        if self.is_exact && adoption.cx.state().next_offset(topic, id) != stored.cursor.next {
            stored.cursor.diverged = true;
            return Err("it has messages here that are not from the source".to_owned());
        }
        if self.is_exact && stored.cursor.copied == 0 && stored.cursor.next != source.min {
            let mut first = Progress::default();
            (first.cut, first.cursor.next) = (source.min, source.min);
            let start = StartQueue {
                topic: topic.to_owned(),
                queue_id: id,
                offset: source.min,
            };
            let ops = [Op::StartQueue(start), rows(vec![first.write(topic, id)])];
            self.term.apply(ops).await.map_err(|it| it.remark)?;
            *stored = first;
            return Ok(source.min == source.max);
        }
        let (mut copying, mut outcome) = (Copying::new(stored.clone()), Ok(false));
        let readable = adoption
            .cx
            .state()
            .topic(topic)
            .map_or(config.read_queue_nums, |it| it.read_queue_nums);
        while outcome == Ok(false)
            && copying.records.len() < sim::step_bytes(STEP_BYTES)
            && !self.is_over()
        {
            outcome = self
                .pull(topic, id, copying.offset())
                .await
                .and_then(|pulled| {
                    let target = Target {
                        topic,
                        queues: if self.is_exact {
                            i32::MAX
                        } else {
                            readable.max(1)
                        },
                        purpose: if self.is_exact {
                            Purpose::Shadow
                        } else {
                            Purpose::Drain
                        },
                        store_host: adoption.cx.addresses.leader(),
                        body_max: adoption.sends.rules.send.get().body_max,
                        filter: &|_| true,
                    };
                    copying.read(pulled, (id, &target), source.max)
                });
        }
        if copying.progress != *stored {
            *stored = self.store(config, id, copying).await?;
        }
        outcome
    }

    async fn pull(&self, topic: &str, id: i32, offset: u64) -> Result<raftmq_link::Pulled, String> {
        if self.due() > Instant::now() {
            sleep_until(self.due()).await;
        }
        let response = self
            .master
            .ask(adoption::pull_request(topic, id, offset, "*"))
            .await;
        let response = response.inspect_err(|why| drop(self.failure.set(why.to_string())))?;
        self.bytes.fetch_add(response.body.len() as u64, Relaxed);
        raftmq_link::Pulled::of(response)
    }

    async fn store(
        &self,
        config: &TopicConfig,
        id: i32,
        copying: Copying,
    ) -> Result<Progress, String> {
        let Copying {
            records,
            count,
            progress,
            ..
        } = copying;
        let (topic, adoption) = (&*config.topic_name, &self.term.adoption);
        // The source creates the topics of retries and dead letters on demand, also after the cut.
        if count > 0 && adoption.cx.state().topic(topic).is_none() {
            let missing = vec![Change::MissingTopic(config.clone())];
            adoption
                .cx
                .metadata
                .apply(missing)
                .await
                .map_err(|it| it.remark)?;
        }
        let target = progress.cursor.target_queue_id.filter(|_| count > 0);
        let step = Step {
            messages: Vec::from_iter(
                target.map(|to| queues::batch(topic.into(), to, records, count)),
            ),
            writes: vec![progress.write(topic, id)],
            ..Step::default()
        };
        self.term
            .leadership
            .apply(step)
            .await
            .map_err(|it| it.to_string())?;
        Ok(progress)
    }
}
