//! Takes an adoption from one stage to the next, at an operator's request.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use raftmq_link::adoption::content::Topic;
use raftmq_link::adoption::{
    CLIENTS, Change, Issue, Row, SOURCE, Stage, check, is_carried, setting,
};
use raftmq_proto::message::name;
use raftmq_proto::table::FEATURE_LEVEL_SAFEGUARDS;
use tokio::time::{Instant, timeout};

use super::Term;
use super::copier::Copier;
use super::mirror::{BATCH, Metadata};
use super::source::Broker;
use super::watch::Seal;
use crate::base::request::Refusal;
use crate::features::cluster::metadata_writer::require_level;
use crate::features::cluster::{forks, overlaps};

/// For how long the cut may hold requests. That leaves half of a client's 3 s for the send itself.
const DEFAULT_PAUSE_MS: u16 = 1500;
/// For how long a drained source must write nothing. Its counts are not read atomically, and it
/// keeps the checkpoints of pops in memory for up to 10 s.
const QUIET: Duration = Duration::from_secs(12);

impl Term {
    /// Returns what the requested stage waits for.
    pub(super) async fn change(&self, change: &Change) -> Result<Vec<Issue>, Refusal> {
        require_level(
            self.adoption.cx.state(),
            FEATURE_LEVEL_SAFEGUARDS,
            "an adoption",
        )?;
        let copier = &mut *self.copier.lock().await;
        let before = self.adoption.row();
        let mut row = before.with(change).map_err(Refusal::invalid)?;
        row.history = self.adoption.history(&self.leadership);
        if row != before {
            self.store(&row).await?;
            self.visit_all().await;
        }
        if change.recopy && row.stage.copies() {
            copier.round(self, None).await;
            copier.recopy(self).await?;
            copier.round(self, None).await;
        }
        let Some(next) = change.stage.filter(|it| *it != row.stage) else {
            return Ok(Vec::new());
        };
        if next < Stage::Relaying {
            *self.last.lock() = copier.totals();
            return self.enter(self.adoption.row(), next, &[]).await;
        }
        // Pending messages are counted first, so the round copies those that are no longer pending.
        let awaited = match next {
            Stage::Finished => self.undrained(copier, change).await,
            _ => Vec::new(),
        };
        copier.round(self, None).await;
        let Some(abandoned) = self.clearance(change, &awaited) else {
            return Ok(awaited);
        };
        let is_source_lost = abandoned.iter().any(|it| it.item == SOURCE);
        if is_source_lost && self.responds().await {
            return Ok(vec![Issue::new(
                "",
                "the source responds, so it cannot be abandoned",
            )]);
        }
        // The operator has abandoned the old brokers that could not be sealed.
        if next == Stage::Finished && *self.seal.lock() != Seal::Measured {
            self.measure_overlaps(copier).await?;
        }
        if next != Stage::Draining {
            return self.enter(self.adoption.row(), next, &abandoned).await;
        }
        let outcome = match is_source_lost {
            true => self.cut_alone(&abandoned).await,
            false => self.cut(copier, change).await,
        };
        match self.adoption.row().stage {
            Stage::Draining => {
                self.end_relay();
                self.visit_all().await;
            }
            // An entry with an unknown outcome may still be applied, unless a later one is.
            _ if outcome.is_err() => self.reopen_after_next_entry().await,
            _ => self.gate.reopen(),
        }
        outcome
    }

    async fn reopen_after_next_entry(&self) {
        while self.gate.is_closed() {
            match self.leadership.apply(raftmq_raft::Step::default()).await {
                Ok(_) if self.adoption.cx.lifecycle.is_shadow() => self.gate.reopen(),
                Ok(_) => self.end_relay(),
                Err(_) => tokio::time::sleep(super::PAUSE).await,
            }
        }
    }

    async fn responds(&self) -> bool {
        let Ok(address) = &self.master() else {
            return false;
        };
        Broker::new(&self.copies, address).settings().await.is_ok()
    }

    /// The abandoned issues, if the last round and `more` have left nothing else.
    fn clearance(&self, change: &Change, more: &[Issue]) -> Option<Vec<Issue>> {
        let status = self.status();
        let issues = [&status.issues, more].concat();
        let is_complete = status.lag == Some(0) || status.issues.iter().any(|it| it.item == SOURCE);
        let are_abandoned = issues.iter().all(|it| change.abandoned.contains(&it.item));
        (is_complete && are_abandoned).then_some(issues)
    }

    async fn enter(
        &self,
        mut row: Row,
        stage: Stage,
        abandoned: &[Issue],
    ) -> Result<Vec<Issue>, Refusal> {
        row.enter(stage);
        for issue in abandoned.iter().filter(|_| !stage.is_before_cut()) {
            row.note(&format!("abandoned: {issue}"));
        }
        self.store(&row).await?;
        tracing::info!(%stage, "the adoption has entered a new stage");
        Ok(Vec::new())
    }

    /// Holds the clients' requests, copies the rest, and stores the cut.
    async fn cut(&self, copier: &mut Copier, change: &Change) -> Result<Vec<Issue>, Refusal> {
        let (began, limit) = (Instant::now(), change.pause_ms.unwrap_or(DEFAULT_PAUSE_MS));
        let within = Duration::from_millis(limit.into());
        let slow = format!("a cut within {limit} ms; --pauseMillis allows a longer pause");
        let awaited = |why: String| Ok(vec![Issue::new("", why)]);
        let quiesced = timeout(within, async {
            self.gate.close().await;
            let address = self.master()?;
            let cut_ms = Broker::new(&self.copies, &address).barrier().await?;
            Ok((address, cut_ms))
        });
        let (address, cut_ms) = match quiesced.await {
            Ok(Ok(found)) => found,
            Ok(Err(why)) => return awaited(why),
            Err(_elapsed) => return awaited(slow),
        };
        let mut round = pin!(copier.round(self, Some(&address)));
        if timeout(within.saturating_sub(began.elapsed()), &mut round)
            .await
            .is_err()
        {
            self.gate.reopen();
            round.await;
            return awaited(slow);
        }
        let Some(abandoned) = self
            .clearance(change, &[])
            .filter(|_| self.status().lag == Some(0))
        else {
            return Ok(Vec::new());
        };
        let paused_ms = began.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        let row = Row {
            cut_ms,
            paused_ms,
            ..self.adoption.row()
        };
        let may_be_ahead = change.abandoned.contains(CLIENTS);
        self.commit(row, may_be_ahead, &abandoned).await
    }

    async fn cut_alone(&self, abandoned: &[Issue]) -> Result<Vec<Issue>, Refusal> {
        self.gate.close().await;
        self.commit(self.adoption.row(), true, abandoned).await
    }

    /// The cut is a fork, which moves back the consumers that may have read on at the source. It
    /// is narrow, unless they may be ahead of the copies already.
    async fn commit(
        &self,
        row: Row,
        may_be_ahead: bool,
        abandoned: &[Issue],
    ) -> Result<Vec<Issue>, Refusal> {
        let (sends, position) = (
            &self.adoption.sends,
            self.adoption.cx.state().applied_position(),
        );
        let fork = forks::at_cut(position, sends.cx.now_ms());
        let narrow = (!may_be_ahead).then(|| overlaps::narrow(position, &row.abandoned_topics));
        self.apply([fork].into_iter().chain(narrow.into_iter().flatten()))
            .await?;
        sends.offsets.note_fork();
        if !self.gate.is_closed() {
            return Err(Refusal::not_leader(
                "the leadership has ended before the cut",
            ));
        }
        self.enter(row, Stage::Draining, abandoned).await
    }

    /// Stores how far the source's queues have grown since the cut, if the last round was complete.
    pub(super) async fn measure_overlaps(&self, copier: &Copier) -> Result<(), Refusal> {
        if self.last.lock().lag == Some(0) {
            for ops in overlaps::measure(copier.grown()).chunks(BATCH) {
                self.apply(ops.to_vec()).await?;
            }
            self.shift_seal(Seal::Measuring, Seal::Measured);
        }
        Ok(())
    }

    /// What the source may still add to its queues.
    async fn undrained(&self, copier: &mut Copier, change: &Change) -> Vec<Issue> {
        // A slow count says nothing about the time that it has taken.
        let asked = Instant::now();
        let counted = async {
            let (address, cut_ms) = (self.master()?, self.adoption.row().cut_ms);
            let master = Broker::new(&self.copies, &address);
            let is_same = cut_ms == 0 || master.has_marker(cut_ms).await?;
            let text = "lacks the marker of the cut, and so may lack pending messages; start the \
                        master of that time with its store";
            let other = Issue::new(format!("Broker:{address}"), format!("{address} {text}"));
            let pending = master.pending(&mut copier.timers).await?;
            Ok::<_, String>((pending, (!is_same).then_some(other)))
        };
        let (quiet, (counted, ())) = (copier.quiet.take(), tokio::join!(counted, self.visit_all()));
        let (pending, other_store) = match counted {
            Ok(counted) => counted,
            Err(why) => return vec![Issue::new(SOURCE, format!("nothing is counted: {why}"))],
        };
        let mut issues = pending.issues();
        issues.extend(other_store);
        if issues.iter().all(|it| change.abandoned.contains(&it.item)) {
            // Abandoned messages may keep the log growing.
            let end = if issues.is_empty() {
                setting(&pending.runtime, "commitLogMaxOffset")
            } else {
                ""
            };
            let quiet = quiet
                .filter(|it| it.0 == end)
                .unwrap_or_else(|| (end.to_owned(), Instant::now()));
            if asked >= copier.quiet.insert(quiet).1 + QUIET {
                let found = self.unlisted(copier).await;
                issues.extend(found.unwrap_or_else(|why| vec![Issue::new(SOURCE, why)]));
            } else {
                issues.push(Issue::new(
                    "",
                    format!("{} s without a write at the source", QUIET.as_secs()),
                ));
            }
        }
        issues
    }

    /// Finds messages in topics and queues that the source does not list. RocketMQ replicates a new
    /// topic later than its messages, so a failover can lose only the topic. And it delivers a
    /// delayed message to its queue even if the topic has fewer queues by then.
    async fn unlisted(&self, copier: &Copier) -> Result<Vec<Issue>, String> {
        let (state, names, row) = (
            self.adoption.cx.state(),
            &self.adoption.cx.names,
            self.adoption.row(),
        );
        let address = self.master()?;
        let master = Broker::new(&self.copies, &address);
        let listed = Metadata::of(self, master, &row).await?.topics;
        let mut topics = BTreeMap::new();
        for group in state.groups() {
            let group = &group.group_name;
            topics.extend([(name::retry_topic(group), 1), (name::dlq_topic(group), 1)]);
        }
        topics.extend(
            state
                .topics()
                .iter()
                .map(|it| (it.topic_name.clone(), it.read_queue_nums)),
        );
        topics.retain(|topic, _| {
            let is_handled = listed.contains_key(topic) || row.abandoned_topics.contains(topic);
            is_carried(topic, &names.cluster, &names.broker) && !is_handled
        });
        let mut issues = Vec::new();
        for (topic, config) in &listed {
            let known = copier.count(topic);
            let used = Topic(&master, topic).used_queues(known).await?;
            let text = (used > known).then(|| check::unreadable(config, used - 1));
            issues.extend(text.flatten().map(|it| Issue::of_topic(topic, &it)));
        }
        for (topic, count) in topics {
            for id in 0..count {
                if Topic(&master, &topic).end(id).await? > copier.next(&topic, id) {
                    let text = "the source has its messages only; create it there with updateTopic";
                    issues.push(Issue::of_topic(&topic, text));
                    break;
                }
            }
        }
        Ok(issues)
    }

    /// Records the master, for the next leader and for the operator. Returns the row.
    pub(super) async fn note_master(&self, address: &str) -> Result<Row, String> {
        let mut row = self.adoption.row();
        let former = row.master.replace(address.to_owned());
        if former != row.master {
            if let Some(former) = former {
                row.note(&format!(
                    "the source has failed over from {former} to {address}; unless it replicates \
                     synchronously, it may have lost the last messages"
                ));
            }
            self.store(&row).await.map_err(|it| it.remark)?;
        }
        Ok(row)
    }
}
