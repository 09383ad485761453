//! The figures of one member. They are read from its counters whenever the page is requested.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raftmq_positions::Reason;
use raftmq_proto::message::name::DLQ_TOPIC_PREFIX;
use raftmq_proto::table;
use raftmq_raft::{Group, QuorumState, RoleState, Trouble};
use raftmq_remoting::Server;
use raftmq_server::{Check, Distribution, Page};
use raftmq_store::DurationCounts;
use raftmq_store::durations::BOUNDS_US;

use super::adoption::write_adoption;
use super::archive::write_archive;
use super::checks;
use super::dedup::write_dedup;
use super::lag::{write_lag, write_problems};
use super::links::write_links;
use super::lite::write_lite;
use super::pop::write_pop;
use super::regions::write_regions;
use super::scaling::write_scaling;
use super::security::write_security;
use super::tenants::{write_expiry, write_quotas, write_traces};
use super::top::{NAMES_TOLD, OTHERS, Top};
use super::withdrawal::write_withdrawal;
use crate::base::counters::Timed;
use crate::dispatch::Dispatch;
use crate::features::cluster::stats::GroupTopic;
use crate::features::messaging::timers::due::due_of;
use crate::listeners::endpoint::Endpoint;
use crate::queues;

/// Maximum number of rows of a table that are counted: a scrape must not read millions.
pub(super) const ROWS_COUNTED: usize = 10_000;

/// Gives access to the figures of a member, without keeping the member running.
#[derive(Clone)]
pub struct MemberFigures {
    dispatch: Weak<Dispatch>,
    servers: Weak<[Server; 2]>,
    /// Counts the connections over the leader endpoint.
    endpoint: Option<Arc<dyn Fn() -> usize + Send + Sync>>,
    tops: Arc<Mutex<Tops>>,
}

/// Messages and bytes by name.
#[derive(Default)]
struct Tops {
    topics: Top<Arc<str>, 2>,
    groups: Top<GroupTopic, 2>,
}

impl MemberFigures {
    pub(crate) fn new(
        dispatch: &Arc<Dispatch>,
        servers: &Arc<[Server; 2]>,
        endpoint: Option<&Endpoint>,
    ) -> MemberFigures {
        MemberFigures {
            dispatch: Arc::downgrade(dispatch),
            servers: Arc::downgrade(servers),
            endpoint: endpoint.map(|endpoint| Arc::new(endpoint.count_connections()) as _),
            tops: Arc::default(),
        }
    }

    /// Runs a health check.
    ///
    /// # Errors
    /// With the reason.
    pub fn check(&self, check: Check) -> Result<(), String> {
        let dispatch = self.dispatch.upgrade();
        let dispatch = dispatch.ok_or("this member is starting or stopping")?;
        checks::run(check, &dispatch.cx.group)?;
        match dispatch.cx.lifecycle.is_joining() {
            true => Err(
                "the broker group has not copied its metadata yet; see the leader's log".to_owned(),
            ),
            false => Ok(()),
        }
    }

    /// Writes all figures; false if the member has ended.
    pub(super) fn write(&self, page: &mut Page) -> bool {
        let Some(dispatch) = self.dispatch.upgrade() else {
            return false;
        };
        write_role(page, &dispatch.cx.group);
        write_health(page, &dispatch.cx.group);
        write_log(page, &dispatch.cx.group);
        write_durations(page, &dispatch);
        write_disk(page, &dispatch.cx.group);
        self.write_clients(page, &dispatch);
        self.write_messages(page, &dispatch);
        write_later(page, &dispatch.cx.group);
        write_dead_letters(page, &dispatch.cx.group);
        write_pop(page, &dispatch.pops);
        write_lite(page, &dispatch.lites);
        write_dedup(page, &dispatch.sends.dedup, dispatch.cx.state());
        write_links(page, &dispatch.links);
        write_adoption(page, &dispatch.adoption);
        write_quotas(page, &dispatch.sends.quotas);
        write_expiry(page, &dispatch.admin.expiry);
        write_traces(page, &dispatch.sends.traces);
        write_scaling(page, &dispatch.cx.lifecycle, dispatch.cx.state());
        metrics! { page, &[];
            gauge "raftmq_event_loop_busy_ratio" = dispatch.cx.group.event_loop_load(),
                "Share of about the last minute in which the member's event loop had work.";
        }
        for level in dispatch.levels() {
            metrics! { page, &[("limit", level.name.as_str())];
                gauge "raftmq_limit_usage_ratio" = level.ratio(), "Used share of a limit.";
            }
        }
        write_regions(page, &dispatch.cx.group);
        if let Some(withdrawal) = &dispatch.admin.withdrawal {
            write_withdrawal(page, &withdrawal.status());
        }
        write_archive(page, &dispatch.archive, dispatch.cx.group.serves());
        write_security(page, &dispatch);
        if dispatch.cx.group.serves() {
            write_lag(page, &dispatch);
            write_problems(page, &dispatch);
        }
        true
    }

    /// Writes RocketMQ's metrics, if they are configured. They have their own common labels.
    pub(super) fn write_rocketmq(&self, page: &mut Page) {
        if let Some(dispatch) = self.dispatch.upgrade() {
            super::rocketmq::write(page, &dispatch);
        }
    }

    fn write_clients(&self, page: &mut Page, dispatch: &Dispatch) {
        let connections = self.servers.upgrade().map_or(0, |servers| {
            servers.iter().map(Server::connections).sum::<usize>()
        });
        let by_endpoint = self.endpoint.as_ref().map_or(0, |count| count());
        let (producers, consumers) = dispatch.clients.registry().counts();
        metrics! { page, &[];
            gauge "raftmq_connections" = connections + by_endpoint,
                "Open connections from clients and tools.";
            gauge "raftmq_producers" = producers,
                "Producers that send heartbeats to this member, counted once per producer group.";
            gauge "raftmq_consumers" = consumers,
                "Consumers that send heartbeats to this member, counted once per consumer group.";
            gauge "raftmq_pulls_held" = dispatch.pulls.held(),
                "Long polls that are waiting for messages.";
        }
        for (code, outcome, count) in dispatch.cx.stats.requests.counts() {
            let help =
                "Client requests that this member responded to, by request code and response code.";
            let labels = [("code", code), ("outcome", outcome)];
            page.counter("raftmq_requests_total", help, &labels, count);
        }
    }

    fn write_messages(&self, page: &mut Page, dispatch: &Dispatch) {
        let stats = &dispatch.cx.stats;
        let (totals, redirects) = (stats.totals(), dispatch.offsets.redirects());
        for (reason, count) in Reason::NAMES.into_iter().zip(redirects) {
            metrics! { page, &[("reason", reason)];
                counter "raftmq_consumer_redirects_total" = count,
                    "Pulls that this member sent to another offset.";
            }
        }
        metrics! { page, &[];
            counter "raftmq_stored_messages_total" = totals.stored,
                "Consumable messages applied on this member. All members apply the same messages: \
                 do not sum across members.";
            counter "raftmq_stored_bytes_total" = totals.stored_bytes,
                "Bytes of the consumable messages applied on this member. Do not sum across \
                 members.";
            counter "raftmq_acknowledged_messages_total" = totals.put,
                "Messages stored while this member was the leader, for clients of any member.";
            counter "raftmq_delivered_messages_total" = totals.transferred,
                "Messages that this member delivered to consumers.";
            counter "raftmq_delivered_bytes_total" = totals.transferred_bytes,
                "Bytes of the messages that this member delivered to consumers.";
            counter "raftmq_pulls_beyond_end_total" = redirects[Reason::BeyondEnd as usize],
                "Pulls beyond the end of their queue. They may show that stores were wiped or \
                 rolled back.";
        }
        let mut tops = self.tops.lock();
        let (largest, others) = tops.topics.tell(stats.topic_totals(), NAMES_TOLD);
        let largest = largest.iter().map(|(topic, told)| (&**topic, *told));
        for (topic, [messages, bytes]) in largest.chain([(OTHERS, others)]) {
            metrics! { page, &[("topic", topic)];
                counter "raftmq_topic_stored_messages_total" = messages,
                    "Messages applied on this member, by topic: the 50 largest, and all others \
                     together.";
                counter "raftmq_topic_stored_bytes_total" = bytes,
                    "Bytes of the messages applied on this member, by topic.";
            }
        }
        let (largest, others) = tops.groups.tell(stats.group_totals(), NAMES_TOLD);
        let largest = largest
            .iter()
            .map(|((group, topic), told)| (&**group, &**topic, *told));
        for (group, topic, [messages, bytes]) in largest.chain([(OTHERS, OTHERS, others)]) {
            metrics! { page, &[("consumer_group", group), ("topic", topic)];
                counter "raftmq_group_delivered_messages_total" = messages,
                    "Messages that this member delivered to consumers, by group and topic: the 50 \
                     largest, and all others together.";
                counter "raftmq_group_delivered_bytes_total" = bytes,
                    "Bytes that this member delivered to consumers, by group and topic.";
            }
        }
    }
}

fn write_role(page: &mut Page, group: &Group) {
    let role = *group.role().borrow();
    for (name, state) in [
        ("leader", RoleState::Leader),
        ("follower", RoleState::Follower),
        ("candidate", RoleState::Candidate),
        ("learner", RoleState::Learner),
    ] {
        metrics! { page, &[("role", name)];
            gauge "raftmq_raft_role" = role.state == state,
                "1 for this member's current Raft role, 0 for the other roles.";
        }
    }
    let contact = group.quorum_state().borrow().clone();
    metrics! { page, &[];
        gauge "raftmq_raft_term" = role.term, "Current Raft term of this member.";
        gauge "raftmq_raft_serving" = checks::leads(group),
            "Whether this member is the leader, has applied all earlier entries, and is in \
             contact with a quorum.";
        gauge "raftmq_raft_leader_known" = contact == QuorumState::Led,
            "Whether this member is in contact with a leader or, as the leader, with a quorum.";
        gauge "raftmq_clock_skew_seconds" = group.clock().skew_ms() as f64 / 1000.0,
            "How far the local clock is ahead of group time; negative if it is behind.";
        gauge "raftmq_raft_voting" = !group.recovering(),
            "Whether this member votes: 0 while it may lack entries that it once acknowledged.";
    }
    let last = group.watermarks().last.map_or(0, |last| last.index);
    for member in group.progress() {
        let id = member.id.to_string();
        let labels = [("member", id.as_str())];
        let matched = member.matched.map_or(0, |matched| matched.index);
        metrics! { page, &labels;
            gauge "raftmq_raft_member_lag_entries" = last.saturating_sub(matched),
                "Replication lag of a member in entries; from the leader.";
        }
        if let Some(silent) = member.silent {
            metrics! { page, &labels;
                gauge "raftmq_raft_member_silent_seconds" = silent.as_secs_f64(),
                    "Time since a member last responded to its leader; from the leader.";
            }
        }
    }
}

fn write_health(page: &mut Page, group: &Group) {
    let help = "Whether the member passes /availz.";
    let is_available = checks::run(Check::Available, group).is_ok();
    page.gauge("raftmq_member_available", help, &[], is_available);
    let (id, trouble) = (group.self_id().to_string(), group.trouble());
    for cause in Trouble::CAUSES {
        let help = "1 for the cause of this member's current problem, 0 for the other causes.";
        let labels = [("member", id.as_str()), ("cause", cause)];
        let applies = trouble.as_ref().is_some_and(|it| it.cause() == cause);
        page.gauge("raftmq_member_trouble", help, &labels, applies);
    }
}

fn write_log(page: &mut Page, group: &Group) {
    let marks = group.watermarks();
    let store = group.store();
    let (load, log) = (group.proposer_load(), store.log.stats());
    metrics! { page, &[];
        gauge "raftmq_log_start_position_bytes" = marks.log_start,
            "Position of the first byte of the commit log that can be read (commitLogMinOffset).";
        gauge "raftmq_log_applied_position_bytes" = store.state.applied_position(),
            "Position after the last byte that was applied: what consumers can read.";
        gauge "raftmq_log_flushed_position_bytes" = marks.flushed_position,
            "Position after the last byte that is on disk.";
        gauge "raftmq_log_end_position_bytes" = marks.log_end,
            "Position after the last byte that was appended (commitLogMaxOffset).";
        gauge "raftmq_raft_applied_index" = marks.applied.map_or(0, |id| id.index),
            "Index of the last entry that was applied.";
        gauge "raftmq_raft_committed_index" = marks.committed.map_or(0, |id| id.index),
            "Index of the last entry known to be committed.";
        gauge "raftmq_raft_last_index" = marks.last.map_or(0, |id| id.index),
            "Index of the last entry that was appended.";
        gauge "raftmq_proposer_waiting_submissions" = load.submissions,
            "Sends and metadata changes that are waiting to be proposed.";
        gauge "raftmq_proposer_waiting_bytes" = load.bytes,
            "Bytes of the sends and metadata changes that are waiting to be proposed.";
        gauge "raftmq_proposer_entries_in_flight" = load.entries,
            "Entries that were proposed and have no outcome yet.";
        gauge "raftmq_log_damaged_places" = log.holes,
            "Known corrupt ranges of the commit log that are not repaired yet.";
        counter "raftmq_log_repaired_places_total" = log.repaired,
            "Corrupt ranges of the commit log that were repaired from other members.";
    }
}

fn write_durations(page: &mut Page, dispatch: &Dispatch) {
    let (group, requests) = (&dispatch.cx.group, &dispatch.cx.stats.requests);
    metrics! { page, &[];
        histogram "raftmq_log_flush_duration_seconds" =
            &distribution(&group.store().log.flush_durations()),
            "Latency of commit log flushes.";
        histogram "raftmq_raft_commit_duration_seconds" = &distribution(&group.commit_durations()),
            "Latency of entries from their proposal on this member until they are committed and \
             applied.";
        histogram "raftmq_apply_duration_seconds" =
            &distribution(&group.store().state.apply_durations()),
            "Time taken to apply a batch of committed entries.";
    }
    for timed in Timed::ALL {
        let (name, outcome) = match timed {
            Timed::SendStored => ("raftmq_send_duration_seconds", "stored"),
            Timed::SendFailed => ("raftmq_send_duration_seconds", "failed"),
            Timed::PullFound => ("raftmq_pull_duration_seconds", "found"),
            Timed::PullEmpty => ("raftmq_pull_duration_seconds", "empty"),
            Timed::PullRefused => ("raftmq_pull_duration_seconds", "refused"),
        };
        let help = "Latency of client requests from arrival to response, excluding long polls.";
        let values = distribution(&requests.durations(timed));
        page.histogram(name, help, &[("outcome", outcome)], &values);
    }
}

fn write_disk(page: &mut Page, group: &Group) {
    let store = group.store();
    for (what, space) in [("log", store.log.space()), ("state", store.space())] {
        // Without an answer of the file system the figure is left out: 0 would say that the disk is full.
        let Ok(space) = space else { continue };
        let labels = [("disk", what)];
        let help = "Size of the file system that holds the commit log or the state database.";
        page.gauge("raftmq_disk_size_bytes", help, &labels, space.total);
        let help = "Space available to the broker on the file system of the commit log or the \
            state database.";
        page.gauge("raftmq_disk_free_bytes", help, &labels, space.available);
    }
    let help = "Whether sends are rejected because a disk is full.";
    page.gauge("raftmq_log_full", help, &[], store.log.full().is_some());
    let help = "Whether the disk is full or a flush has stalled, so that this member cannot be the \
        leader.";
    let trouble = group.disk_trouble().borrow().is_some();
    page.gauge("raftmq_disk_trouble", help, &[], trouble);
    if let Some(ms) = queues::earliest_store_time(&store.log) {
        metrics! { page, &[];
            gauge "raftmq_log_oldest_message_timestamp_seconds" = ms as f64 / 1000.0,
                "Store time of the oldest retained message, as Unix time.";
        }
    }
}

/// Delayed messages and open transactions. All members have the same rows.
fn write_later(page: &mut Page, group: &Group) {
    let (state, now_ms) = (&group.store().state, group.clock().now_ms());
    let rows = |table| state.rows(table, &[], ROWS_COUNTED).ok();
    if let Some(open) = rows(table::TRANSACTIONS) {
        let help = "Open transactions, counted up to 10,000.";
        page.gauge("raftmq_transactions_open", help, &[], open.len());
    }
    if let Some(waiting) = rows(table::TIMERS) {
        let help = "Pending delayed messages, counted up to 10,000.";
        page.gauge("raftmq_timers_waiting", help, &[], waiting.len());
        let first = waiting.first().and_then(|(key, _)| due_of(key));
        let late_ms = first.map_or(0, |due_ms| (now_ms - due_ms).max(0));
        metrics! { page, &[];
            gauge "raftmq_timers_late_seconds" = late_ms as f64 / 1000.0,
                "How overdue the earliest pending delayed message is.";
        }
    }
}

/// The age of each consumer group's newest dead letter. Unlike a counter, it shows the first one,
/// and is the same after a restart or a leader change.
fn write_dead_letters(page: &mut Page, group: &Group) {
    let (state, now_ms) = (&group.store().state, group.clock().now_ms());
    let topics = state.topics();
    let mut ages: Vec<(i64, &str)> = topics
        .iter()
        .filter_map(|topic| {
            let name = &topic.topic_name;
            let consumers = name.strip_prefix(DLQ_TOPIC_PREFIX)?;
            let newest = (0..topic.write_queue_nums).filter_map(|queue_id| {
                let last = state.queue_bounds(name, queue_id).max.checked_sub(1)?;
                queues::store_time_at(state, name, queue_id, last)
            });
            Some((now_ms.saturating_sub(newest.max()?).max(0), consumers))
        })
        .collect();
    ages.sort_unstable();
    for (age_ms, consumers) in ages.into_iter().take(NAMES_TOLD) {
        let help = "Age of a consumer group's newest dead letter, for the 50 most recent.";
        let (labels, age) = ([("consumer_group", consumers)], age_ms as f64 / 1000.0);
        page.gauge("raftmq_dead_letter_age_seconds", help, &labels, age);
    }
}

fn distribution(counts: &DurationCounts) -> Distribution {
    let mut sum = 0;
    let buckets = BOUNDS_US.iter().zip(&counts.ranges).map(|(bound, count)| {
        sum += count;
        (*bound as f64 / 1e6, sum)
    });
    Distribution {
        buckets: buckets.collect(),
        count: counts.count(),
        sum: counts.nanos as f64 / 1e9,
    }
}
