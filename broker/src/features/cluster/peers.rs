//! Requests from one member to the other members of its group.
//!
//! Each member responds for itself. Most of these requests use a client's request code, and stay
//! as they are because members of earlier versions understand them. New ones get a `RAFT_*` code.

use std::time::Duration;

use raftmq_proto::body::{ConsumerConnection, GroupSummaries};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ViewBrokerStatsDataRequestHeader;
use raftmq_proto::properties_file;
use raftmq_raft::Group;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::advertised::{Advertised, HOST, PORT};
use crate::config::agreement::MemberSettings;

/// How long the members may take when a client waits for the outcome: consumers give up after 3 s.
const PROMPT: Duration = Duration::from_millis(500);
/// The same when none does.
pub(crate) const PATIENT: Duration = Duration::from_secs(1);
/// Counters are large, and a reply to a request waits for its client's confirmation.
const COUNTERS_WITHIN: Duration = Duration::from_secs(2);
const REPLY_WITHIN: Duration = Duration::from_millis(2500);

/// The `statsName` under which members request each other's counters.
const COUNTERS: &str = "RAFTMQ_MEMBER_SHARE";
/// Limits a `RAFT_GROUP_SUMMARIES` to the member's own consumers.
const CONSUMERS_ONLY_FIELD: &str = "consumersOnly";
/// Marks a tool's request that a member has relayed, so that it is not relayed again.
const RELAYED_FIELD: &str = "raftmqRelayed";
/// Says what a request about stalled consumers is for. Older members reject those.
const STALLED_FIELD: &str = "raftmqStalled";
const GROUP_FIELD: &str = "consumerGroup";
/// In `RAFT_AWAIT_RULES`, the counter of the version to wait for; in the response, the one in force.
pub(crate) const VERSION_FIELD: &str = "version";
/// Makes a `RAFT_ARCHIVE_STATUS` only check the bucket. Its response has [`MEMBER_FIELD`].
pub(crate) const PROBE_FIELD: &str = "raftmqProbe";
pub(crate) const MEMBER_FIELD: &str = "memberId";

/// A request about stalled consumers.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stalled<'a> {
    /// Lists the candidates of one consumer group, or of all.
    List(Option<&'a str>),
    /// Has a consumer group rebalance.
    Notify(&'a str),
    /// Reports the sender's held pulls in the body.
    Report,
}

impl<'a> Stalled<'a> {
    pub(crate) fn of(request: &'a RemotingCommand) -> Option<Stalled<'a>> {
        let group = request.ext_fields.get(GROUP_FIELD);
        match request.ext_fields.get(STALLED_FIELD)? {
            "list" => Some(Stalled::List(group)),
            "notify" => group.map(Stalled::Notify),
            "report" => Some(Stalled::Report),
            _ => None,
        }
    }

    fn request(self) -> RemotingCommand {
        let (action, group) = match self {
            Stalled::List(group) => ("list", group),
            Stalled::Notify(group) => ("notify", Some(group)),
            Stalled::Report => ("report", None),
        };
        let request = RemotingCommand::request(request::NOTIFY_CONSUMER_IDS_CHANGED);
        let request = request.with_field(STALLED_FIELD, action);
        match group {
            Some(group) => request.with_field(GROUP_FIELD, group),
            None => request,
        }
    }
}

/// Whether a request is one of [`Peers::counters`].
pub(crate) fn wants_counters(request: &RemotingCommand) -> bool {
    request.code == request::VIEW_BROKER_STATS_DATA
        && request.ext_fields.get("statsName") == Some(COUNTERS)
}

/// Whether a request is one of [`Peers::consumer_ids`].
pub(crate) fn wants_consumer_ids(request: &RemotingCommand) -> bool {
    request.ext_fields.get(CONSUMERS_ONLY_FIELD).is_some()
}

/// Whether a request comes from [`Peers::relay_to_consumer`].
pub(crate) fn is_relayed(request: &RemotingCommand) -> bool {
    request.ext_fields.get(RELAYED_FIELD).is_some()
}

/// The other members. Those that do not respond in time are left out of every result.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a>(pub(crate) &'a Group);

impl Peers<'_> {
    /// What each member that knows a consumer group knows about it.
    pub(crate) async fn consumers(self, group: &str) -> Vec<ConsumerConnection> {
        let request = consumers_request(group);
        let responses = self.0.ask_reachable(&request, PROMPT).await;
        responses.iter().filter_map(consumers_in).collect()
    }

    /// The first of [`consumers`](Self::consumers) to arrive.
    pub(crate) async fn any_consumers(self, group: &str) -> Option<ConsumerConnection> {
        let request = consumers_request(group);
        let response = self.0.ask_any_reachable(&request, PROMPT, succeeded);
        consumers_in(&response.await?)
    }

    /// Each member's consumers, for all consumer groups.
    pub(crate) async fn consumer_ids(self) -> Vec<GroupSummaries> {
        let request = RemotingCommand::request(request::RAFT_GROUP_SUMMARIES);
        let request = request.with_field(CONSUMERS_ONLY_FIELD, "true");
        let responses = self.0.ask_reachable(&request, PROMPT).await;
        let decode = |it: RemotingCommand| GroupSummaries::from_json(&it.body.into_bytes()).ok();
        responses.into_iter().filter_map(decode).collect()
    }

    pub(crate) async fn has_producer(self, group: &str) -> bool {
        let request = RemotingCommand::request(request::GET_PRODUCER_CONNECTION_LIST);
        let request = request.with_field("producerGroup", group);
        let found = self.0.ask_any_reachable(&request, PATIENT, succeeded);
        found.await.is_some()
    }

    /// Each member's response to a tool's request for a list of clients.
    pub(crate) async fn client_lists(self, request: &RemotingCommand) -> Vec<RemotingCommand> {
        self.0.ask_reachable(request, PROMPT).await
    }

    /// Each member's clients, for the connection metrics.
    pub(crate) async fn census<T: DeserializeOwned>(self) -> Vec<T> {
        let request = RemotingCommand::request(request::RAFT_MEMBER_CLIENTS);
        bodies(self.0.ask_reachable(&request, PATIENT).await)
    }

    /// Each member's response to `RAFT_MEMBER_CONSUMERS`; `None` for one of an earlier version.
    pub(crate) async fn popping<T: DeserializeOwned>(
        self,
        request: &RemotingCommand,
    ) -> Vec<Option<T>> {
        let responses = self.0.ask_reachable(request, PATIENT).await.into_iter();
        responses.map(|it| bodies(vec![it]).pop()).collect()
    }

    /// The first response to a tool's request that `is_from_consumer`, who may take `within`.
    pub(crate) async fn relay_to_consumer(
        self,
        request: &RemotingCommand,
        within: Duration,
        is_from_consumer: fn(&RemotingCommand) -> bool,
    ) -> Option<RemotingCommand> {
        let relayed = request.clone().with_field(RELAYED_FIELD, "true");
        let within = within + PROMPT;
        let response = self.0.ask_any_reachable(&relayed, within, is_from_consumer);
        response.await
    }

    /// Whether a member has passed a transaction check on to a producer.
    pub(crate) async fn relay_check(self, check: &RemotingCommand) -> bool {
        let relayed = self.0.ask_any_reachable(check, PATIENT, succeeded);
        relayed.await.is_some()
    }

    /// Whether a member has delivered a reply to the client that requested it.
    pub(crate) async fn relay_reply(self, reply: &RemotingCommand) -> bool {
        let relayed = self.0.ask_any(reply, REPLY_WITHIN, succeeded);
        relayed.await.is_some()
    }

    /// Each member's response to [`Stalled::List`].
    pub(crate) async fn stalled<T: DeserializeOwned>(self, group: Option<&str>) -> Vec<T> {
        let request = Stalled::List(group).request();
        bodies(self.0.ask_reachable(&request, PROMPT).await)
    }

    pub(crate) async fn rebalance(self, group: &str) {
        let request = Stalled::Notify(group).request();
        self.0.ask_reachable(&request, PROMPT).await;
    }

    pub(crate) async fn report_pulls(self, report: impl Serialize) {
        let body = serde_json::to_vec(&report).unwrap_or_default();
        let request = Stalled::Report.request().with_body(body);
        self.0.ask_others(&request, PROMPT).await;
    }

    pub(crate) async fn settings(self) -> Vec<MemberSettings> {
        let request = RemotingCommand::request(request::GET_BROKER_CONFIG);
        let responses = self.0.ask_others(&request, PATIENT).await;
        responses.iter().map(settings_in).collect()
    }

    /// The address at which clients reach a member. No nameserver knows that of a standby.
    pub(crate) async fn client_address(self, member: u64) -> Option<String> {
        let request = RemotingCommand::request(request::GET_BROKER_CONFIG);
        let settings = settings_in(&self.0.ask_member(member, &request, PATIENT).await?);
        let host = settings.get(HOST)?.trim_matches(['[', ']']).to_owned();
        let port = settings.get(PORT)?.parse().ok()?;
        Some(Advertised { host, port }.address())
    }

    /// The members that reach the group's archive.
    pub(crate) async fn with_archive(self) -> Vec<u64> {
        let request = RemotingCommand::request(request::RAFT_ARCHIVE_STATUS);
        let request = request.with_field(PROBE_FIELD, "true");
        let responses = self.0.ask_others(&request, REPLY_WITHIN).await;
        let id = |it: RemotingCommand| it.ext_fields.get(MEMBER_FIELD)?.parse().ok();
        responses.into_iter().filter_map(id).collect()
    }

    /// Each member's counters from a time on.
    pub(crate) async fn counters<T: DeserializeOwned>(self, since_ms: i64) -> Vec<T> {
        let request = counters_request(since_ms);
        bodies(self.0.ask_others(&request, COUNTERS_WITHIN).await)
    }

    /// How many members enforce a version of the access rules within a time.
    pub(crate) async fn await_rules(self, version: u64, within: Duration) -> usize {
        let request = RemotingCommand::request(request::RAFT_AWAIT_RULES);
        let request = request.with_field(VERSION_FIELD, version.to_string());
        let responses = self.0.ask_reachable(&request, within).await;
        responses.into_iter().filter(succeeded).count()
    }
}

fn counters_request(since_ms: i64) -> RemotingCommand {
    let header = ViewBrokerStatsDataRequestHeader {
        stats_name: COUNTERS.to_owned(),
        stats_key: since_ms.to_string(),
    };
    RemotingCommand::request(request::VIEW_BROKER_STATS_DATA).with_header(&header)
}

fn settings_in(response: &RemotingCommand) -> MemberSettings {
    let entries = properties_file::parse(&response.body.to_bytes()).entries;
    entries.into_iter().map(|it| (it.key, it.value)).collect()
}

fn consumers_request(group: &str) -> RemotingCommand {
    RemotingCommand::request(request::GET_CONSUMER_CONNECTION_LIST).with_field(GROUP_FIELD, group)
}

fn consumers_in(response: &RemotingCommand) -> Option<ConsumerConnection> {
    let known = ConsumerConnection::from_json(&response.body.to_bytes());
    known.ok().filter(|_| succeeded(response))
}

fn succeeded(response: &RemotingCommand) -> bool {
    response.code == response::SUCCESS
}

fn bodies<T: DeserializeOwned>(responses: Vec<RemotingCommand>) -> Vec<T> {
    let decode = |it: RemotingCommand| serde_json::from_slice(&it.body.to_bytes()).ok();
    let responses = responses.into_iter().filter(succeeded);
    responses.filter_map(decode).collect()
}
