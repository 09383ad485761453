//! Reads every message from both sides, and compares them. It does not trust the copy's cursors:
//! only after the cut does it ask the new group up to where the sides should be equal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftmq_link::adoption::{
    DEFAULT_MIB_PER_SECOND, Status, difference, is_carried, pull_request, setting,
};
use raftmq_proto::body::{TopicConfigSerializeWrapper, from_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::record::records;
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use super::sides::{OldBroker, Sides, WITHIN, ranges_of, status_of};
use crate::command::rollout::naming;
use crate::command::scaling::Progress;

const TOPICS_IN_FLIGHT: usize = 8;
const EXAMPLES_MAX: usize = 20;
/// For how long the copy may take to reach what the source had when the comparison began.
const CATCH_UP: Duration = Duration::from_secs(15);

/// Numbers of messages, and the first differences.
#[derive(Default, Serialize)]
pub(super) struct Comparison {
    equal: u64,
    changed: u64,
    /// Only the source has them.
    missing: u64,
    /// Only the new group has them, and not because they have expired at the source.
    extra: u64,
    /// The source's retention has deleted them, so they cannot be compared.
    expired: u64,
    examples: Vec<String>,
}

impl Comparison {
    pub(super) fn lines(&self) -> Vec<String> {
        let total = format!(
            "{} equal, {} changed, {} missing, {} extra; {} have expired at the source",
            self.equal, self.changed, self.missing, self.extra, self.expired
        );
        self.examples.iter().cloned().chain([total]).collect()
    }

    pub(super) fn outcome(&self) -> anyhow::Result<()> {
        ensure!(
            self.examples.is_empty(),
            "the new group differs from the source"
        );
        Ok(())
    }

    fn example(&mut self, text: String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text);
        }
    }

    /// Returns the number of offsets.
    fn note(&mut self, queue: &str, what: &str, Range { start, end }: Range<u64>) -> u64 {
        if start < end {
            self.example(format!(
                "{queue}: offsets {start} to {} are {what}",
                end - 1
            ));
        }
        end.saturating_sub(start)
    }

    fn add(&mut self, other: Comparison) {
        self.equal += other.equal;
        self.changed += other.changed;
        self.missing += other.missing;
        self.extra += other.extra;
        self.expired += other.expired;
        other.examples.into_iter().for_each(|it| self.example(it));
    }
}

struct Verifier<'a> {
    sides: &'a Sides<'a>,
    old: OldBroker<'a>,
    /// The offsets that the source had at the beginning, by topic and queue.
    wanted: BTreeMap<String, Vec<Range<u64>>>,
    began: Instant,
    bytes: AtomicU64,
    bytes_per_second: f64,
}

pub(super) async fn compare(sides: &Sides<'_>, rate: Option<u32>) -> anyhow::Result<Comparison> {
    let (target, row, (master, settings)) =
        (sides.target()?, &sides.status.row, sides.master().await?);
    let is_wanted = |topic: &str| {
        is_carried(topic, setting(&settings, "brokerClusterName"), sides.name)
            && !row.abandoned_topics.contains(topic)
    };
    // In this order, a topic that is created meanwhile is not taken for an extra one.
    let own = target.query(request::GET_ALL_TOPIC_CONFIG).await?;
    let own = from_json::<TopicConfigSerializeWrapper>(&own)?.topic_config_table;
    let (mut topics, mut wanted) = (BTreeSet::from_iter(own.into_keys()), BTreeMap::new());
    let old = OldBroker(sides.admin, master);
    for (topic, config) in sides.admin.topic_table(master).await?.topic_config_table {
        if is_wanted(&topic) {
            let ranges = old.ranges(&topic, config.read_queue_nums).await?;
            wanted.insert(topic.clone(), ranges);
            topics.insert(topic);
        }
    }
    topics.retain(|it| is_wanted(it));
    let mib = rate
        .or(row.mib_per_second)
        .unwrap_or(DEFAULT_MIB_PER_SECOND)
        .max(1);
    let verifier = Verifier {
        sides,
        old,
        wanted,
        began: Instant::now(),
        bytes: 0.into(),
        bytes_per_second: f64::from(mib) * 1024.0 * 1024.0,
    };
    let work = Vec::from_iter(topics.iter().map(|it| verifier.topic(it)));
    let (mut results, mut all) = (
        stream::iter(work).buffer_unordered(TOPICS_IN_FLIGHT),
        Comparison::default(),
    );
    let (mut progress, mut left) = (Progress::default(), topics.len());
    while let Some(found) = results.try_next().await? {
        all.add(found);
        left -= 1;
        progress.show(&[format!("the comparison of {left} more topics")]);
    }
    let is_before_cut = status_of(target).await?.row.stage.is_before_cut();
    ensure!(
        is_before_cut == row.stage.is_before_cut(),
        "the cut came in between: repeat the command"
    );
    Ok(all)
}

fn range(ranges: &[Range<u64>], id: usize) -> Range<u64> {
    ranges.get(id).cloned().unwrap_or_default()
}

impl Verifier<'_> {
    async fn about(&self, code: i32, topic: &str) -> anyhow::Result<Vec<u8>> {
        let request = naming(code, "topic", topic);
        self.sides.target()?.call(request).await
    }

    async fn copies(&self, topic: &str) -> anyhow::Result<Vec<Range<u64>>> {
        match self.about(request::GET_TOPIC_STATS_INFO, topic).await {
            Ok(body) => Ok(ranges_of(from_json(&body)?)),
            Err(error) => match error.downcast_ref().and_then(raftmq_client::Error::code) {
                Some(raftmq_proto::code::response::TOPIC_NOT_EXIST) => Ok(Vec::new()),
                _ => Err(error),
            },
        }
    }

    async fn topic(&self, topic: &str) -> anyhow::Result<Comparison> {
        let (stage, mut found) = (self.sides.status.row.stage, Comparison::default());
        let (mut wanted, mut own) = (
            self.wanted.get(topic).cloned().unwrap_or_default(),
            self.copies(topic).await?,
        );
        if !stage.is_before_cut() {
            let status = self.about(request::RAFT_ADOPTION_STATUS, topic).await?;
            let cuts = BTreeMap::from_iter(serde_json::from_slice::<Status>(&status)?.cuts);
            for (id, range) in (0..).zip(&mut wanted).chain((0..).zip(&mut own)) {
                range.end = range.end.min(cuts.get(&id).copied().unwrap_or(0));
            }
        }
        while stage.copies()
            && self.began.elapsed() < CATCH_UP
            && wanted
                .iter()
                .enumerate()
                .any(|(id, it)| range(&own, id).end < it.end)
            && stage.is_before_cut()
        {
            sleep(CATCH_UP / 100).await;
            own = self.copies(topic).await?;
        }
        // The source is asked again after the copy, which must not be ahead of it.
        let now = match self.wanted.contains_key(topic) {
            true => self.old.ranges(topic, wanted.len().try_into()?).await?,
            false => Vec::new(),
        };
        for id in 0..wanted.len().max(own.len()) {
            let (queue, own, now) = (format!("{topic}/{id}"), range(&own, id), range(&now, id));
            let end = range(&wanted, id).end.min(now.end);
            found.expired += now.start.min(own.end).saturating_sub(own.start);
            found.missing += found.note(&queue, "missing", now.start..own.start.min(end));
            found.missing += found.note(&queue, "missing", own.end.max(now.start)..end);
            found.extra += found.note(&queue, "extra", now.end.max(own.start)..own.end);
            let shared = own.start.max(now.start)..own.end.min(end);
            let compared = self
                .queue((topic, id.try_into()?), shared, &mut found)
                .await;
            compared.with_context(|| format!("compare {queue}"))?;
        }
        Ok(found)
    }

    async fn queue(
        &self,
        (topic, id): (&str, i32),
        mut left: Range<u64>,
        found: &mut Comparison,
    ) -> anyhow::Result<()> {
        while !left.is_empty() {
            let pull = pull_request(topic, id, left.start, "*").with_field("maxMsgNums", "32");
            let read = RemotingCommand {
                code: request::RAFT_READ_QUEUE,
                ..pull.clone()
            };
            let (old, new) = tokio::join!(
                self.sides.admin.invoke(self.old.1, pull, WITHIN),
                self.sides.target()?.call(read)
            );
            let (old, new, first) = (old?.body.into_bytes(), new?, left.start);
            for ((original, copy), offset) in records(&old).zip(records(&new)).zip(&mut left) {
                let fault = match original {
                    Ok(it) => difference(&it, &copy?).map(|part| format!("differs in its {part}")),
                    Err(error) => Some(format!("is malformed at the source: {error}")),
                };
                found.equal += u64::from(fault.is_none());
                if let Some(fault) = fault {
                    found.changed += 1;
                    found.example(format!("{topic}/{id}: offset {offset} {fault}"));
                }
            }
            ensure!(left.start > first, "offset {first} cannot be read");
            let bytes = self.bytes.fetch_add(old.len() as u64, Relaxed);
            sleep_until(self.began + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second))
                .await;
        }
        Ok(())
    }
}
