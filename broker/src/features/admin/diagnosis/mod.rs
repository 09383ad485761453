//! Diagnoses consumer groups and messages on the leader (requests 41041 to 41044).
//!
//! ```text
//! offsets, sampled in rounds ─▶ Watch ─▶ evidence ─▶ causes ─▶ mqadmin, console, metric
//! ```
//!
//! Sends and pulls do nothing for this. A request evaluates its groups again, so that a remedy shows
//! at once. All timers are in this leader's memory, and start again with the next one.

mod causes;
mod evidence;
mod message;
mod watch;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_proto::body::{BatchAck, ConsumeType, to_json};
use raftmq_proto::code::request::{RAFT_DIAGNOSE_GROUP, RAFT_MEMBER_CONSUMERS};
use raftmq_proto::diagnosis::{HOLDER_FIELD, Report};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;

use super::Admin;
use super::overview::respond;
use crate::base::access::Resource;
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, field, json_response};
use crate::base::runtime::spawn_blocking;
use crate::features::clients::registry::ConsumerGroup;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::peers::Peers;
use crate::features::messaging::locks::Locks;
use crate::features::messaging::pop::Pops;
use causes::{Consumer, Patience};
use evidence::Round;
use watch::Watch;

const GROUP_FIELD: &str = "consumerGroup";
const PERIOD_MAX: Duration = Duration::from_secs(10);
/// The pause after a round as a multiple of its duration, which keeps rounds below 1 % of a core.
const IDLE_PER_ROUND: u32 = 150;
/// One round that has waited for the disk must not leave the metric outdated for long.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Keeps a response far below the size of a frame.
const FINDINGS_MAX: usize = 4096;

/// By consumer group, the consumers that pop and the topics that they subscribe to.
type Popping = BTreeMap<String, (Vec<Consumer>, Vec<String>)>;

pub(crate) struct Diagnosis {
    cx: Arc<Context>,
    admin: Arc<Admin>,
    pops: Arc<Pops>,
    locks: Arc<Locks>,
    patience: Patience,
    term: Mutex<Term>,
}

/// What this leadership has observed.
#[derive(Default)]
struct Term {
    began: Option<Instant>,
    /// Only consumer groups with a timer that runs.
    watches: HashMap<String, Watch>,
    /// Consumer group and cause of each problem in the last round, and that round's duration.
    problems: Vec<(String, String)>,
    took: Duration,
}

impl Diagnosis {
    pub(crate) fn new(admin: Arc<Admin>, pops: Arc<Pops>, locks: Arc<Locks>) -> Diagnosis {
        Diagnosis {
            cx: Arc::clone(&admin.cx),
            patience: Patience(admin.cx.config.clients.problem_after),
            admin,
            pops,
            locks,
            term: Mutex::default(),
        }
    }

    /// The problems that the last round has found, and its duration.
    pub(crate) fn last_round(&self) -> (Vec<(String, String)>, Duration) {
        let term = self.term.lock();
        (term.problems.clone(), term.took)
    }

    /// Notes that the sender of an offset commit still has its queue.
    pub(crate) fn note_commit(&self, request: &RemotingCommand) {
        let fields = [GROUP_FIELD, "topic", "queueId", HOLDER_FIELD];
        if let [Some(group), Some(topic), Some(queue), Some(client)] =
            fields.map(|it| request.ext_fields.get(it))
            && let Some(watch) = self.term.lock().watches.get_mut(group)
        {
            watch.note_holder((topic, queue.parse().unwrap_or(-1)), client, |_| true);
        }
    }

    /// Notes that a gRPC client still holds these messages.
    pub(crate) fn note_renewal(&self, request: &RemotingCommand, batch: &BatchAck) {
        let client = field(request, HOLDER_FIELD);
        if let Some(watch) = self.term.lock().watches.get_mut(&batch.consumer_group) {
            let has = |offset| batch.offsets().into_iter().flatten().any(|it| it == offset);
            watch.note_holder((&batch.topic, batch.queue_id), client, has);
        }
    }

    /// Handles `RAFT_MEMBER_CONSUMERS` (41044). A gRPC client registers with only one member.
    pub(crate) fn popping(&self, request: &RemotingCommand) -> Outcome {
        let registry = self.admin.clients.registry();
        let only = request.ext_fields.get(GROUP_FIELD);
        let names = only.map_or_else(|| registry.consumer_groups(), |it| vec![it.to_owned()]);
        let listed = names.into_iter().filter_map(|name| {
            let group = registry.consumer_group(&name)?;
            (group.consume_type == ConsumeType::ConsumePop).then(|| (name, consumers_of(group)))
        });
        json_response(&listed.collect::<Popping>())
    }

    /// Begins an evaluation of one consumer group, or of any.
    async fn round(self: &Arc<Self>, only: Option<&str>) -> Round {
        let mut request = RemotingCommand::request(RAFT_MEMBER_CONSUMERS);
        only.inspect(|it| request.ext_fields.insert(GROUP_FIELD, it));
        Round::new(self, Peers(&self.cx.group).popping(&request).await)
    }

    /// Handles `RAFT_DIAGNOSE_GROUP` (41041).
    pub(crate) async fn group(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let group = field(request, GROUP_FIELD);
        let config = self.cx.state().group(group);
        let config = config.ok_or_else(|| Refusal::no_group(group))?;
        let is_visible = self.admin.visibility(by, RAFT_DIAGNOSE_GROUP);
        let mut round = self.round(Some(group)).await;
        respond(move || {
            round.evaluate(&config, true);
            Ok(encode(round.report, is_visible))
        })
        .await
    }

    /// Handles `RAFT_DIAGNOSE_ALL` (41042).
    pub(crate) async fn all(self: &Arc<Self>) -> Outcome {
        let round = self.round(None).await;
        respond(move || Ok(encode(evaluate_all(round), |_| true))).await
    }

    async fn run_rounds(self: &Arc<Self>) {
        let mut took = Duration::ZERO;
        loop {
            let period = PERIOD_MAX.min(self.patience.advice() / 4);
            tokio::time::sleep((took * IDLE_PER_ROUND).clamp(period, PAUSE_MAX)).await;
            let (round, began) = (self.round(None).await, Instant::now());
            let report = spawn_blocking(|| evaluate_all(round))
                .await
                .unwrap_or_default();
            took = began.elapsed();
            let found = report.findings.into_iter().filter(|it| it.is_problem);
            let found = found.map(|it| (it.value("consumer_group").to_owned(), it.id));
            let mut term = self.term.lock();
            (term.problems, term.took) = (found.collect(), took);
            term.watches
                .retain(|group, _| self.cx.state().group(group).is_some());
        }
    }
}

fn evaluate_all(mut round: Round) -> Report {
    for config in round.of.cx.state().groups() {
        // RocketMQ's brokers and the tools keep their own progress under such names.
        if !name::is_system_group(&config.group_name) {
            round.evaluate(&config, false);
        }
    }
    round.report
}

/// The processes of a consumer group in the order of their IDs, and its topics.
fn consumers_of(group: &ConsumerGroup<raftmq_remoting::Session>) -> (Vec<Consumer>, Vec<String>) {
    let consumers = group.processes().into_iter().map(|it| Consumer {
        id: it.client_id.clone(),
        address: it.connection.peer().to_string(),
        user: it.principal.user().map(str::to_owned),
        filters: group.filters(it.connection_id).to_owned(),
    });
    let topics = group.subscriptions().keys().cloned();
    (consumers.collect(), topics.collect())
}

/// A response without the findings about topics that its receiver may not see.
fn encode(mut report: Report, is_visible: impl Fn(Resource<'_>) -> bool) -> Vec<u8> {
    let (findings, unchecked) = (&mut report.findings, &mut report.unchecked);
    let count = findings.len();
    findings.retain(|it| {
        let topic = it.values.get("topic");
        topic.is_none_or(|topic| is_visible(Resource::Topic(topic.into())))
    });
    if findings.len() < count {
        unchecked.insert("topics on which this user lacks the permission Get".to_owned());
    }
    if findings.len() > FINDINGS_MAX {
        findings.sort_by_key(|it| (!it.is_problem, it.id == "consumers_offline"));
        findings.truncate(FINDINGS_MAX);
        unchecked.insert(format!("more than the first {FINDINGS_MAX} findings"));
    }
    to_json(&report)
}

impl LeaderService for Diagnosis {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            *self.term.lock() = Term {
                began: Some(Instant::now()),
                ..Term::default()
            };
            self.run_rounds().await;
        })
    }
}
