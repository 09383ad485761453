//! What operators see of links.

use std::sync::atomic::Ordering;

use raftmq_link::own_consumer_group;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::link::{LinkStatus, NAME_FIELD, QueueStatus};

use super::Links;
use super::link::{Link, Progress};
use super::rows::Totals;
use super::source::{HOLD, RESPONSE_WITHIN};
use crate::base::request::{Outcome, json_response};

const DIVERGED: &str = "the source no longer has the message that was copied last";

fn seconds_since(then_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(then_ms) / 1000).unwrap_or(0)
}

impl Progress {
    fn lag_seconds(&self, now_ms: i64) -> u64 {
        // A poll that is overdue says nothing about the source.
        let is_idle = self
            .idle_since
            .is_some_and(|it| it.elapsed() < HOLD + RESPONSE_WITHIN);
        match self.is_gone() || is_idle {
            true => 0,
            false => seconds_since(self.cursor.complete_ms, now_ms),
        }
    }

    fn error(&self) -> Option<&str> {
        let diverged = self.cursor.diverged.then_some(DIVERGED);
        diverged
            .or(self.error.as_deref())
            .filter(|_| !self.is_gone())
    }
}

impl Link {
    fn status(&self, with_queues: bool) -> LinkStatus {
        let now_ms = self.links.cx.now_ms();
        let mut status = LinkStatus {
            broker_name: self.links.cx.names.broker.clone(),
            config: self.config.clone(),
            error: self.error.lock().clone(),
            ..LinkStatus::default()
        };
        let (queues, mut totals) = (self.queues.lock(), self.dropped);
        if queues.is_empty() && status.error.is_some() {
            status.lag_seconds = seconds_since(self.config.created_ms, now_ms);
        }
        for (queue, progress) in queues.iter() {
            let (lag_seconds, error) = (progress.lag_seconds(now_ms), progress.error());
            let lag_messages = if progress.is_gone() {
                0
            } else {
                progress.backlog
            };
            status.lag_seconds = status.lag_seconds.max(lag_seconds);
            status.lag_messages = status.lag_messages.saturating_add(lag_messages);
            totals.add(&progress.cursor);
            status.diverged_queues += u64::from(progress.cursor.diverged && !progress.is_gone());
            if status.error.is_none() {
                status.error = error.map(|error| format!("{queue}: {error}"));
            }
            status.queues.extend(with_queues.then(|| QueueStatus {
                source: queue.clone(),
                cursor: progress.cursor.clone(),
                lag_seconds,
                lag_messages,
                error: error.map(str::to_owned),
            }));
        }
        drop(queues);
        LinkStatus {
            copied: totals.copied,
            skipped: totals.skipped,
            omitted: totals.omitted,
            warnings: self.warnings(totals),
            ..status
        }
    }

    fn warnings(&self, totals: Totals) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.lost_safeguard());
        if !self.config.paused && !self.has_looked.load(Ordering::Relaxed) {
            warnings.push("the source has not been checked yet".to_owned());
        }
        if totals.unchecked > 0 {
            warnings.push(format!(
                "the source deleted {} queue(s) while the link was paused, stopped or out of \
                 contact; their last messages may be missing",
                totals.unchecked
            ));
        }
        if totals.omitted > 0 && totals.skipped > 0 && self.config.copies.is_none() {
            warnings.push(format!(
                "{} message(s) were left out because another link had copied them; choose with \
                 updateLink --copies whether such messages are wanted",
                totals.omitted
            ));
        }
        let remedy = match (own_consumer_group(&self.config), &*self.unreported.lock()) {
            (None, _) => "run updateLink, which gives it an ID".to_owned(),
            (Some(group), Some((_, why))) => {
                format!("create or allow consumer group {group} there ({why})")
            }
            (Some(_), None) => return warnings,
        };
        warnings.push(format!(
            "the source cannot tell this link from others of its name, and may retire a broker \
             group too early; {remedy}"
        ));
        warnings
    }
}

impl Links {
    /// Of all links, without their queues; empty on a follower.
    pub(crate) fn statuses(&self) -> Vec<LinkStatus> {
        let Ok(term) = self.term() else {
            return Vec::new();
        };
        let running = term.running.lock();
        running.values().map(|it| it.link.status(false)).collect()
    }

    /// Handles `RAFT_LINK_STATUS` (41015).
    pub(crate) async fn status(&self, request: &RemotingCommand) -> Outcome {
        let term = self.term()?;
        // While it is written, a link may be missing.
        let _gate = term.gate.read().await;
        let statuses = match request.ext_fields.get(NAME_FIELD) {
            None => self.statuses(),
            Some(name) => {
                let running = term.running.lock();
                let running = running.get(name).ok_or_else(|| self.unknown(name))?;
                vec![running.link.status(true)]
            }
        };
        json_response(&statuses)
    }
}
