//! Every request that a broker answers, one row for each code: its action and resources,
//! which member answers, and its handler.
//!
//! A new request code is a new row of [`find`]; the dispatch and the forwarder know no codes.
//! RocketMQ: what
//! `BrokerController.registerProcessor` registers, and the switch in `AdminBrokerProcessor`.

use std::pin::Pin;
use std::sync::Arc;

use futures::FutureExt as _;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::permissions::VISIBLE_FIELD;

use super::records::{self, FindRecord};
use super::resources::{
    acks, assignment, both, cluster, deleted_groups, deleted_topics, group, group_config,
    group_list, heartbeat, lite_subscriptions, locks, none, parent, received, request_mode, topic,
    topic_list,
};
use super::{reply, unsupported};
use crate::base::access::Action::{
    self, Commit, Create, Delete, Get, Grant, Internal, List, Pub, Query, Read, Receive, Redeliver,
    Register, Reply, Route, Sub, Update,
};
use crate::base::access::{Access, Resource, Resources, checked_code, checked_request};
use crate::base::principal::Sender;
use crate::base::request::{Outcome, PendingRequest, Refusal, json_response};
use crate::dispatch::Dispatch;
use crate::features::admin::settings;
use crate::features::cluster::peers;
use crate::features::messaging::bounds;
use crate::features::messaging::lite::is_lite;
use crate::features::messaging::pull::Role;
use crate::features::messaging::receive::polls::add_attempt_id;
use crate::features::messaging::receive::receipts::change_response;
use AnsweredBy::{ConfirmedLeader, Here, Leader, LeaderElseHere};
use Handler::{For, Later, Now, Take};
use Repeated::{Deduplicated, Idempotent, Never, Reads};

/// What a broker does with the requests of one code.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub(crate) access: Access,
    /// What the request does with a stored message that it refers to.
    pub(crate) record: Option<(Action, FindRecord)>,
    pub(crate) answered_by: AnsweredBy,
    pub(crate) handler: Handler,
    pub(crate) hold: Hold,
    /// If there is one, a follower calls it before it forwards the request: it answers the request
    /// if the follower has what is asked for, or adds something to it.
    pub(crate) follower_first: Option<FollowerFirst>,
    /// If there is one, the member that was asked answers with it while there is no leader, as well
    /// as it can.
    pub(crate) without_leader: Option<WithoutLeader>,
}

/// Whether a request may wait for messages as long as its client asks (long polling).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    No,
    /// Any member can hold it, so it does not wait for an election.
    Anywhere,
    /// Only the leader can. It waits for an election for as long as it may be held.
    AtLeader,
}

/// Answers without a leader; gets the refusal that says why there is none.
pub(crate) type WithoutLeader = fn(&Dispatch, &RemotingCommand, Refusal) -> Outcome;

/// Answers on a follower, or returns the request if the leader has to be asked.
pub(crate) type FollowerFirst = fn(&Arc<Dispatch>, PendingRequest) -> Option<PendingRequest>;

/// Which member answers. Any member takes the request, and forwards it if need be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnsweredBy {
    /// The member that takes itself for the leader: whether it still leads shows when it proposes.
    Leader(Repeated),
    /// The leader, once a quorum has confirmed that no other member has been elected. For answers
    /// that must be fresh, and for changes that may turn out to change nothing: they are not
    /// proposed then, so no proposal shows whether the member still leads.
    ConfirmedLeader(Repeated),
    /// The leader, or without one the member that was asked.
    LeaderElseHere,
    /// The member that was asked.
    Here,
}

impl AnsweredBy {
    /// Whether the request may be sent to a leader again.
    pub(crate) fn repeated(self) -> Repeated {
        match self {
            Leader(repeated) | ConfirmedLeader(repeated) => repeated,
            // The member that was asked answers the request itself instead.
            LeaderElseHere | Here => Never,
        }
    }
}

/// Whether a request may be sent to a leader again although an earlier attempt may have carried it
/// out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeated {
    /// It may: the request only reads.
    Reads,
    /// It may: carried out twice, the request has the same result as carried out once.
    Idempotent,
    /// It may if its topic deduplicates all its messages.
    Deduplicated,
    /// It may not: the request would be done twice, or would overwrite what another client has
    /// changed since.
    Never,
}

/// How a member answers a request itself.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// At once, as the handler waits for nothing: on the connection's task, unless leadership has
    /// to be confirmed or the request refers to a stored message.
    Now(fn(&Dispatch, &PendingRequest) -> Outcome),
    /// On a task of its own, as the handler waits for the group, the disk or a client. If it
    /// refuses because another member leads (`Refusal::ask_leader`), the request goes to that
    /// member.
    Later(for<'a> fn(&'a Dispatch, &'a RemotingCommand) -> Answering<'a>),
    /// As `Later`, and told who asks.
    For(for<'a> fn(&'a Dispatch, &'a RemotingCommand, Sender<'a>) -> Answering<'a>),
    /// The handler takes the request over, and answers it at any time. For requests that must not
    /// cost a task: sends, pulls and saved offsets.
    Take(fn(&Arc<Dispatch>, PendingRequest, Role)),
}

/// An answer under way.
pub(crate) type Answering<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// The row of a request; `None` if the broker does not support it.
pub(crate) fn row_of(request: &RemotingCommand) -> Option<Row> {
    // Members exchange their statistics under a code that tools use too.
    if peers::wants_counters(request) {
        let tell = Now(|d, r| Ok(d.cx.stats.tell(&d.cx.group, &r.request)));
        return Some(row(Internal, cluster, Here, tell));
    }
    if let Some(code) = checked_code(request) {
        let action = find(code)?.access.action;
        let is_change = matches!(action, Create | Update | Delete | Grant);
        return is_change.then(|| row(action, checked, Here, ALLOW));
    }
    if request.code == request::RAFT_CHECK_ACCESS {
        let has = |field| request.ext_fields.get(field).is_some();
        if has("consumerGroup") {
            return Some(check_access(Sub));
        } else if has("producerGroup") {
            return Some(check_access(Pub));
        }
    }
    find(request.code)
}

/// The row of a code; `None` if the broker does not support it.
#[rustfmt::skip]
#[deny(unreachable_patterns, reason = "a code has one row")]
pub(crate) fn find(code: i32) -> Option<Row> {
    // A misspelt name would be a pattern that matches every code. The rows below it would be
    // unreachable, which does not compile either.
    use request::*;
    Some(match code {
        // Messages
        SEND_MESSAGE                        => SEND,
        SEND_MESSAGE_V2                     => SEND,
        SEND_BATCH_MESSAGE                  => row(Pub, topic, Leader(Deduplicated),
            Take(|d, r, _| d.sends.process(r))),
        SEND_REPLY_MESSAGE | SEND_REPLY_MESSAGE_V2 => row(Reply, topic, Here,
            Take(|d, r, _| reply::reply(d, r))),
        PUSH_REPLY_MESSAGE_TO_CLIENT        => row(Internal, cluster, Here,
            Later(|d, r| Box::pin(reply::pass_on(d, r)))),
        CONSUMER_SEND_MSG_BACK              => row(Sub, group, Leader(Never),
            Later(|d, r| Box::pin(d.sends.give_back(r)))).on(Receive, records::by_offset),
        END_TRANSACTION                     => row(Pub, none, Leader(Idempotent),
            Later(|d, r| Box::pin(d.transactions.end(r)))).on(Pub, records::half),
        CHECK_TRANSACTION_STATE             => row(Internal, cluster, Here,
            Now(|d, r| d.transactions.pass_on(r))),
        RESUME_CHECK_HALF_MESSAGE           => row(Update, topic, Leader(Never),
            Later(|d, r| Box::pin(d.transactions.resume(r)))).on(Update, records::by_id),
        RECALL_MESSAGE                      => row(Pub, topic, Leader(Idempotent),
            Later(|d, r| Box::pin(d.sends.recall(r)))),
        GET_ALL_DELAY_OFFSET                => row(List, cluster, LeaderElseHere,
            Later(|d, _| Box::pin(d.admin.all_delay_offsets()))),
        GET_TIMER_METRICS                   => row(List, cluster, LeaderElseHere,
            Later(|d, _| Box::pin(d.admin.timer_metrics()))),
        RAFT_PENDING_MESSAGES               => row(Read, topic, Leader(Reads),
            Later(|d, r| Box::pin(d.admin.pending_messages(r)))),
        PULL_MESSAGE                        => PULL,
        LITE_PULL_MESSAGE                   => PULL,
        QUERY_MESSAGE                       => row(Read, topic, LeaderElseHere,
            Later(|d, r| Box::pin(d.admin.query_messages(r)))),
        VIEW_MESSAGE_BY_ID                  => VIEW,
        RAFT_READ_QUEUE                     => row(Read, topic, LeaderElseHere,
            Later(|d, r| Box::pin(d.admin.read_queue(r)))),
        RAFT_RESENT                         => row(Read, topic, LeaderElseHere,
            Later(|d, r| Box::pin(d.sends.resent(r)))),

        RAFT_ENSURE_TOPIC                   => row(Pub, topic, Leader(Idempotent),
            Later(|d, r| Box::pin(d.sends.ensure_topic(r)))),

        // POP
        POP_MESSAGE                         => POLL,
        NOTIFICATION                        => POLL,
        PEEK_MESSAGE                        => row(Receive, received, Leader(Reads),
            Later(|d, r| Box::pin(d.pops.peek(r)))),
        POLLING_INFO                        => row(Sub, both, Leader(Reads),
            Later(|d, r| Box::pin(d.pops.polling_info(r)))),
        ACK_MESSAGE                         => row(Sub, both, Leader(Idempotent),
            For(|d, r, by| match is_lite(r) {
                true => Box::pin(d.lites.ack(r, by)),
                false => Box::pin(d.pops.ack(r, by)),
            })),
        BATCH_ACK_MESSAGE                   => row(Sub, acks, Leader(Idempotent),
            Later(|d, r| Box::pin(d.pops.batch_ack(r)))),
        CHANGE_MESSAGE_INVISIBLETIME        => row(Sub, both, Leader(Idempotent),
            For(|d, r, by| match is_lite(r) {
                true => Box::pin(d.lites.change(r, by).map(change_response)),
                false => Box::pin(d.pops.change(r, by).map(change_response)),
            })),
        RAFT_POP_RENEW                      => row(Sub, acks, Leader(Idempotent),
            Now(|d, r| d.pops.renew(&r.request, |it| d.diagnosis.note_renewal(&r.request, it)))),
        RAFT_POP_STATS                      => row(Get, group, Leader(Reads),
            Later(|d, r| Box::pin(d.pops.stats(r)))),
        QUERY_ASSIGNMENT                    => row(Sub, assignment, LeaderElseHere,
            Later(|d, r| Box::pin(d.pops.assign(r, &d.sends.spread)))),
        SET_MESSAGE_REQUEST_MODE            => row(Update, request_mode, Leader(Never),
            Later(|d, r| Box::pin(d.pops.set_mode(r)))),
        GET_ALL_MESSAGE_REQUEST_MODE        => row(List, cluster, LeaderElseHere,
            Now(|d, _| d.pops.all_modes())),

        // Lite topics
        POP_LITE_MESSAGE                    => POLL,
        LITE_SUBSCRIPTION_CTL               => row(Sub, lite_subscriptions, Leader(Idempotent),
            Later(|d, r| Box::pin(d.lites.sync(r)))),
        RAFT_LITE_RENEW                     => row(Sub, both, Leader(Idempotent),
            Now(|d, r| d.lites.renew(&r.request))),
        GET_BROKER_LITE_INFO                => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, _| Box::pin(d.lites.broker_info()))),
        GET_PARENT_TOPIC_INFO               => row(Get, topic, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.lites.parent_info(r)))),
        GET_LITE_TOPIC_INFO                 => row(Get, parent, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.lites.topic_info(r)))),
        GET_LITE_CLIENT_INFO                => row(Get, parent, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.lites.client_info(r)))),
        GET_LITE_GROUP_INFO                 => row(Get, group, ConfirmedLeader(Reads),
            For(|d, r, by| Box::pin(d.lites.group_info(r, by)))),
        TRIGGER_LITE_DISPATCH               => row(Update, group, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.lites.trigger(r)))),
        RAFT_LIST_LITE_TOPICS               => row(Get, topic, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.lites.list(r)))),

        // Clients
        HEART_BEAT                          => row(Register, heartbeat, Here,
            Take(|d, r, _| d.clients.heartbeat(r))),
        UNREGISTER_CLIENT                   => row(Register, group, Here,
            Now(|d, r| d.clients.unregister(r))),
        NOTIFY_CONSUMER_IDS_CHANGED         => row(Internal, cluster, Here,
            Now(|d, r| d.stalled.respond(&r.request))),
        CHECK_CLIENT_CONFIG                 => row(Register, none, Here,
            Now(|d, r| d.pulls.check_config(r))),
        GET_CONSUMER_LIST_BY_GROUP          => row(Read, group, LeaderElseHere,
            Later(|d, r| Box::pin(d.clients.consumer_ids(r)))),
        GET_CONSUMER_CONNECTION_LIST        => row(Get, group, Here,
            Take(|d, r, _| d.admin.list_clients(r))),
        GET_PRODUCER_CONNECTION_LIST | GET_ALL_PRODUCER_INFO => row(Get, cluster, Here,
            Take(|d, r, _| d.admin.list_clients(r))),
        GET_CONSUMER_RUNNING_INFO           => row(Get, group, Here,
            Later(|d, r| Box::pin(d.admin.ask_consumer(r)))),
        CONSUME_MESSAGE_DIRECTLY            => row(Redeliver, both, Here,
            Later(|d, r| Box::pin(d.admin.consume_directly(r)))).on(Read, records::by_id),
        INVOKE_BROKER_TO_GET_CONSUMER_STATUS => row(Get, both, Here,
            Later(|d, r| Box::pin(d.admin.consumer_status(r)))),

        // Queues and consumer offsets
        QUERY_CONSUMER_OFFSET               => QUERY_OFFSET,
        UPDATE_CONSUMER_OFFSET              => SAVE_OFFSET,
        INVOKE_BROKER_TO_RESET_OFFSET       => row(Update, both, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.offsets.reset(r)))),
        CLONE_GROUP_OFFSET                  => row(Update, both, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.offsets.clone_group(r)))),
        GET_MAX_OFFSET                      => row(Query, topic, ConfirmedLeader(Reads),
            Now(|d, r| d.offsets.note_lookup(r.client(), &r.request, bounds::max_offset(&d.cx.group, r)))),
        GET_MIN_OFFSET                      => row(Query, topic, ConfirmedLeader(Reads),
            Now(|d, r| d.links.identify(&r.request, bounds::min_offset(&d.cx.group, r)))),
        SEARCH_OFFSET_BY_TIMESTAMP          => row(Query, topic, ConfirmedLeader(Reads),
            For(|d, r, by| Box::pin(async move {
                let found = bounds::search_offset(&d.cx.history, r).await;
                d.offsets.note_lookup(by.address, r, found)
            }))),
        GET_EARLIEST_MSG_STORETIME          => row(Query, topic, ConfirmedLeader(Reads),
            Now(|d, r| bounds::earliest_store_time(&d.cx.group, r))),
        QUERY_CONSUME_QUEUE                 => row(Get, both, LeaderElseHere,
            Later(|d, r| Box::pin(async { d.admin.queue_units(r) }))),
        QUERY_CORRECTION_OFFSET             => row(Get, topic, ConfirmedLeader(Reads),
            Now(|d, r| d.admin.correction_offsets(r))),
        GET_ALL_CONSUMER_OFFSET             => row(List, cluster, LeaderElseHere,
            Now(|d, r| d.admin.all_consumer_offsets(r))),
        LOCK_BATCH_MQ                       => row(Sub, locks, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.locks.handle_lock(r)))),
        UNLOCK_BATCH_MQ                     => row(Sub, locks, Leader(Never),
            Later(|d, r| Box::pin(d.locks.handle_unlock(r)))),

        // Topics
        UPDATE_AND_CREATE_TOPIC             => row(Create, topic, ConfirmedLeader(Never),
            For(|d, r, by| Box::pin(d.admin.update_topic(r, by)))),
        UPDATE_AND_CREATE_TOPIC_LIST        => row(Create, topic_list, ConfirmedLeader(Never),
            For(|d, r, by| Box::pin(d.admin.update_topics(r, by)))),
        DELETE_TOPIC_IN_BROKER              => row(Delete, topic, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.admin.delete_topic(r)))),
        DELETE_TOPIC_IN_BROKER_LIST         => row(Delete, deleted_topics, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.admin.delete_topic_list(r)))),
        RAFT_PURGE_TOPIC                    => row(Delete, topic, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.admin.purge_topic(r)))),
        GET_ALL_TOPIC_CONFIG                => row(List, cluster, Here,
            Now(|d, _| d.admin.all_topics())),
        GET_TOPIC_CONFIG                    => row(Get, topic, Here,
            Now(|d, r| d.admin.topic(r))),
        GET_TOPIC_STATS_INFO                => row(Get, topic, ConfirmedLeader(Reads),
            Now(|d, r| d.admin.topic_stats(r))),
        RAFT_TOPIC_SUMMARIES                => row(List, summarized, LeaderElseHere,
            For(|d, _, by| Box::pin(d.admin.topic_summaries(by)))),
        GET_SYSTEM_TOPIC_LIST_FROM_BROKER   => row(List, cluster, Here,
            Now(|d, _| d.admin.system_topics())),

        // Consumer groups
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => row(Create, group_config, ConfirmedLeader(Never),
            For(|d, r, by| Box::pin(d.admin.update_group(r, by)))),
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => row(Create, group_list, ConfirmedLeader(Never),
            For(|d, r, by| Box::pin(d.admin.update_groups(r, by)))),
        DELETE_SUBSCRIPTIONGROUP            => row(Delete, group, Leader(Never),
            Later(|d, r| Box::pin(d.admin.delete_group(r)))),
        DELETE_SUBSCRIPTION_GROUP_LIST      => row(Delete, deleted_groups, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.admin.delete_group_list(r)))),
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG    => row(List, cluster, Here,
            Now(|d, _| d.admin.all_groups())),
        GET_SUBSCRIPTIONGROUP_CONFIG        => row(Get, group, Here,
            Now(|d, r| d.admin.one_group(r))),
        QUERY_TOPIC_CONSUME_BY_WHO          => row(Get, topic, Here,
            Now(|d, r| d.admin.groups_of_topic(r))),
        QUERY_TOPICS_BY_CONSUMER            => row(Get, group, LeaderElseHere,
            Now(|d, r| d.admin.topics_of_group(r))),
        QUERY_SUBSCRIPTION_BY_CONSUMER      => row(Get, both, Here,
            Now(|d, r| d.admin.subscription(r))),
        UPDATE_AND_GET_GROUP_FORBIDDEN      => row(Update, both, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.admin.forbid(r)))),
        GET_CONSUME_STATS                   => row(Get, both, ConfirmedLeader(Reads),
            Now(|d, r| d.admin.consume_stats(r))),
        GET_BROKER_CONSUME_STATS            => row(Get, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.admin.all_consume_stats(r)))),
        RAFT_GROUP_SUMMARIES                => row(List, summarized, LeaderElseHere,
            For(|d, r, by| Box::pin(d.admin.group_summaries(r, by)))),
        QUERY_CONSUME_TIME_SPAN             => row(Get, both, ConfirmedLeader(Reads),
            Now(|d, r| d.admin.consume_time_span(r))),
        RAFT_DIAGNOSE_GROUP                 => row(Get, group, ConfirmedLeader(Reads),
            For(|d, r, by| Box::pin(d.diagnosis.group(r, by)))),
        RAFT_DIAGNOSE_ALL                   => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, _| Box::pin(d.diagnosis.all()))),
        RAFT_DIAGNOSE_MESSAGE               => row(Read, topic, ConfirmedLeader(Reads),
            For(|d, r, by| Box::pin(d.diagnosis.message(r, by)))),
        RAFT_MEMBER_CONSUMERS               => row(Internal, cluster, Here,
            Now(|d, r| d.diagnosis.popping(&r.request))),

        // The broker and its group
        GET_BROKER_CONFIG                   => row(List, cluster, Here,
            Now(|d, _| d.admin.settings.configuration())),
        UPDATE_BROKER_CONFIG                => row(Update, cluster, Here,
            Take(|d, r, _| settings::update(&d.admin.settings, r))),
        VIEW_BROKER_STATS_DATA              => row(Get, cluster, LeaderElseHere,
            Now(|d, r| d.admin.stats_item(r))),
        GET_BROKER_RUNTIME_INFO             => row(List, cluster, Here,
            Take(|d, r, _| d.admin.runtime_info(&d.levels(), r))),
        CLEAN_EXPIRED_CONSUMEQUEUE          => row(Update, cluster, Here,
            Later(|d, _| Box::pin(d.admin.clean_expired_queues()))),
        CLEAN_UNUSED_TOPIC                  => row(Update, cluster, Leader(Never),
            Later(|d, _| Box::pin(d.admin.clean_unused_topics()))),
        DELETE_EXPIRED_COMMITLOG            => row(Update, cluster, Leader(Never),
            Now(|d, _| d.admin.delete_expired_log())),
        RAFT_MEMBER_STATUS                  => row(List, cluster, LeaderElseHere,
            Later(|d, _| Box::pin(d.admin.member_status()))),
        RAFT_CHANGE_MEMBERS                 => row(Update, cluster, Leader(Never),
            Later(|d, r| Box::pin(d.admin.change_members(r)))),
        RAFT_MEMBER_CLIENTS                 => row(Internal, cluster, Here,
            Now(|d, _| d.clients.report_census())),
        RAFT_CHANGE_RETENTION               => row(Internal, cluster, Here,
            Later(|d, r| Box::pin(d.admin.settings.change_retention(r)))),
        RAFT_TRANSFER_LEADER                => row(Update, cluster, Leader(Never),
            Later(|d, r| Box::pin(d.admin.transfer_leader(r)))),
        RAFT_REGION_STATUS                  => row(List, cluster, LeaderElseHere,
            Later(|d, r| Box::pin(d.admin.region_status(r)))),
        RAFT_SWITCH_REGION                  => row(Update, cluster, Leader(Never),
            Later(|d, r| Box::pin(d.admin.switch_region(r)))),

        // Adding and retiring broker groups. A copy includes users, so it needs a super user.
        RAFT_INVENTORY                      => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.scaling.inventory_page(r)))),
        RAFT_EXPORT_USERS                   => row(Grant, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.scaling.export_users(r)))),
        RAFT_SYNC_METADATA                  => row(Grant, cluster, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.scaling.sync(r)))),
        RAFT_ARCHIVE_STATUS                 => row(List, cluster, Here,
            Later(|d, r| Box::pin(d.archive.report(r)))),
        RAFT_DETACH_ARCHIVE                 => row(Delete, cluster, ConfirmedLeader(Never),
            Later(|d, _| Box::pin(d.archive.detach()))),
        RAFT_SCALING_STATUS                 => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.scaling.status(r)))),
        RAFT_RETIRE                         => row(Update, cluster, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.scaling.retire(r)))),
        RAFT_RESIZE_TOPIC                   => row(Update, cluster, ConfirmedLeader(Never),
            For(|d, r, by| Box::pin(d.scaling.resize(r, by)))),
        RAFT_FORGET_GROUP                   => row(Update, cluster, Here,
            Now(|d, r| d.scaling.forget(&r.request))),

        // Quotas. They belong to the cluster, or a topic's owner could lift its own.
        RAFT_UPDATE_QUOTA                   => row(Update, cluster, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.subscriptions.quotas.update(r)))),
        RAFT_LIST_QUOTAS                    => row(List, cluster, LeaderElseHere,
            Now(|d, _| d.subscriptions.quotas.list())),

        // Topic links. They write to any topic and hold passwords, so only super users change them.
        RAFT_UPDATE_LINK                    => row(Grant, cluster, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.links.update(r)))),
        RAFT_RESET_LINK                     => row(Grant, cluster, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.links.reset(r)))),
        RAFT_DELETE_LINK                    => row(Grant, cluster, ConfirmedLeader(Never),
            Later(|d, r| Box::pin(d.links.delete(r)))),
        RAFT_LINK_STATUS                    => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.links.status(r)))),
        // The source's side of a link, which is a consumer here.
        RAFT_LINK_TOPICS                    => row(Sub, group, Leader(Idempotent),
            Later(|d, r| Box::pin(d.admin.holders.note_link(&d.subscriptions, r)))),

        // Adoption. The group signs requests to any address for it, so it needs a super user.
        RAFT_ADOPT                          => row(Grant, cluster, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.adoption.change(r)))),
        RAFT_ADOPTION_STATUS                => row(List, cluster, ConfirmedLeader(Reads),
            Later(|d, r| Box::pin(d.adoption.report(r)))),

        // Access control
        UPDATE_AND_CREATE_ACL_CONFIG | DELETE_ACL_CONFIG | UPDATE_GLOBAL_WHITE_ADDRS_CONFIG
        | AUTH_CREATE_USER | AUTH_UPDATE_USER | AUTH_DELETE_USER
        | AUTH_CREATE_ACL | AUTH_UPDATE_ACL | AUTH_DELETE_ACL
                                            => row(Grant, cluster, ConfirmedLeader(Idempotent),
            Later(|d, r| Box::pin(d.guard.rules.change(r)))),
        GET_BROKER_CLUSTER_ACL_INFO | AUTH_GET_USER | AUTH_LIST_USER | AUTH_GET_ACL | AUTH_LIST_ACL
                                            => row(Get, cluster, Here,
            Now(|d, r| d.guard.rules.query(&r.request))),
        RAFT_AWAIT_RULES                    => row(Internal, cluster, Here,
            Later(|d, r| Box::pin(d.guard.rules.await_rules(r)))),
        RAFT_CHECK_ACCESS                   => check_access(Route),
        RAFT_PERMISSIONS                    => row(List, none, Here,
            Now(|d, r| Ok(d.guard.permissions(r)))),
        RAFT_SECURITY_STATUS                => row(List, cluster, Here,
            Now(|d, _| json_response(&d.security_status()))),

        code if unsupported::why(code).is_some() => NOT_HERE,
        _ => return None,
    })
}

/// For requests of tools that have no meaning here: the refusal says why, and what there is
/// instead.
const NOT_HERE: Row = row(
    Get,
    cluster,
    Here,
    Now(|_, r| Err(unsupported::refusal(r.request.code))),
);

/// For sends: if the message asks for a reply, the member that has the client's connection notes
/// that the reply goes there.
const SEND: Row = Row {
    follower_first: Some(|d, mut r| {
        d.clients.note_asker(&mut r);
        Some(r)
    }),
    ..row(
        Pub,
        topic,
        Leader(Deduplicated),
        Take(|d, mut r, _| {
            d.clients.note_asker(&mut r);
            d.sends.process(r);
        }),
    )
};

const PULL: Row = Row {
    hold: Hold::Anywhere,
    follower_first: Some(|d, r| d.pull_on_follower(r)),
    ..row(
        Receive,
        received,
        LeaderElseHere,
        Take(|d, r, role| drop(d.pulls.process(r, role, false))),
    )
};

/// The attempt ID makes it safe to repeat.
const POLL: Row = Row {
    hold: Hold::AtLeader,
    follower_first: Some(|_, mut r| {
        add_attempt_id(&mut r.request);
        Some(r)
    }),
    ..row(
        Receive,
        received,
        Leader(Idempotent),
        Take(|d, r, _| match is_lite(&r.request) {
            true => d.lites.process(r, Arc::<Dispatch>::clone(d)),
            false => match d.lites.check_ordinary(&r.request) {
                Ok(()) => d.pops.process(r, Arc::<Dispatch>::clone(d)),
                Err(refusal) => r.refuse(refusal),
            },
        }),
    )
};

const VIEW_HERE: Row = row(
    Read,
    none,
    LeaderElseHere,
    Now(|d, r| d.admin.view_message(r)),
)
.on(Read, records::by_offset);

const VIEW: Row = Row {
    follower_first: Some(|d, r| {
        d.view_on_follower(r, VIEW_HERE);
        None
    }),
    ..VIEW_HERE
};

const QUERY_OFFSET: Row = Row {
    without_leader: Some(|d, r, why| d.offsets.query_applied(r, why)),
    ..row(
        Query,
        both,
        ConfirmedLeader(Reads),
        Later(|d, r| Box::pin(d.offsets.query(r))),
    )
};

const SAVE_OFFSET: Row = Row {
    follower_first: Some(|d, r| Some(d.offsets.mark_progress(r))),
    ..row(
        Commit,
        both,
        Leader(Idempotent),
        Take(|d, r, _| d.save_offset(r)),
    )
};

/// The handlers of summaries leave out what the sender may not see, if it asks for no more.
fn summarized(request: &RemotingCommand) -> Vec<Resource<'_>> {
    match request.ext_fields.get(VISIBLE_FIELD) {
        Some(_) => none(request),
        None => cluster(request),
    }
}

/// The resources of the change that a `RAFT_CHECK_ACCESS` asks about.
fn checked(check: &RemotingCommand) -> Vec<Resource<'_>> {
    let change = checked_request(check);
    let Some(row) = find(change.code) else {
        return vec![Resource::Unreadable];
    };
    let resources = (row.access.resources)(&change);
    resources.into_iter().map(Resource::into_owned).collect()
}

/// For requests that ask only whether they pass the access check.
const ALLOW: Handler = Now(|_, _| Ok(RemotingCommand::success()));

/// For the gRPC calls that need a permission, but no request to a broker group.
const fn check_access(action: Action) -> Row {
    row(action, both, Here, ALLOW)
}

impl Row {
    const fn on(self, action: Action, find: FindRecord) -> Row {
        Row {
            record: Some((action, find)),
            ..self
        }
    }
}

const fn row(
    action: Action,
    resources: Resources,
    answered_by: AnsweredBy,
    handler: Handler,
) -> Row {
    Row {
        access: Access { action, resources },
        record: None,
        answered_by,
        handler,
        hold: Hold::No,
        follower_first: None,
        without_leader: None,
    }
}

#[cfg(test)]
mod tests {
    use raftmq_proto::code::request::*;

    use super::*;

    /// The codes with a wanted row, except those that are always refused with a reason.
    fn codes(wanted: impl Fn(Row) -> bool) -> Vec<i32> {
        (-1..1 << 18)
            .filter(|code| unsupported::why(*code).is_none())
            .filter(|code| find(*code).is_some_and(&wanted))
            .collect()
    }

    /// A wrong policy costs clients something that no other test may notice: a message stored
    /// twice, an old offset, an answer that there is no leader where none is needed.
    #[test]
    fn each_code_has_its_policy() {
        let by_policy = [
            (
                Leader(Deduplicated),
                vec![SEND_MESSAGE, SEND_MESSAGE_V2, SEND_BATCH_MESSAGE],
            ),
            (
                Leader(Never),
                vec![
                    CONSUMER_SEND_MSG_BACK,
                    UNLOCK_BATCH_MQ,
                    DELETE_SUBSCRIPTIONGROUP,
                    CLEAN_UNUSED_TOPIC,
                    RESUME_CHECK_HALF_MESSAGE,
                    DELETE_EXPIRED_COMMITLOG,
                    SET_MESSAGE_REQUEST_MODE,
                    RAFT_TRANSFER_LEADER,
                    RAFT_CHANGE_MEMBERS,
                    RAFT_SWITCH_REGION,
                ],
            ),
            (
                Leader(Idempotent),
                vec![
                    UPDATE_CONSUMER_OFFSET,
                    END_TRANSACTION,
                    RECALL_MESSAGE,
                    RAFT_POP_RENEW,
                    RAFT_ENSURE_TOPIC,
                    RAFT_LITE_RENEW,
                    RAFT_LINK_TOPICS,
                    POP_MESSAGE,
                    ACK_MESSAGE,
                    CHANGE_MESSAGE_INVISIBLETIME,
                    NOTIFICATION,
                    POP_LITE_MESSAGE,
                    LITE_SUBSCRIPTION_CTL,
                    BATCH_ACK_MESSAGE,
                ],
            ),
            (
                Leader(Reads),
                vec![
                    RAFT_POP_STATS,
                    RAFT_PENDING_MESSAGES,
                    PEEK_MESSAGE,
                    POLLING_INFO,
                ],
            ),
            (
                ConfirmedLeader(Reads),
                vec![
                    QUERY_CONSUMER_OFFSET,
                    SEARCH_OFFSET_BY_TIMESTAMP,
                    GET_MAX_OFFSET,
                    GET_MIN_OFFSET,
                    GET_EARLIEST_MSG_STORETIME,
                    GET_TOPIC_STATS_INFO,
                    GET_CONSUME_STATS,
                    QUERY_CONSUME_TIME_SPAN,
                    QUERY_CORRECTION_OFFSET,
                    GET_BROKER_CONSUME_STATS,
                    RAFT_LINK_STATUS,
                    RAFT_INVENTORY,
                    RAFT_EXPORT_USERS,
                    RAFT_SCALING_STATUS,
                    RAFT_LIST_LITE_TOPICS,
                    RAFT_ADOPTION_STATUS,
                    RAFT_DIAGNOSE_GROUP,
                    RAFT_DIAGNOSE_ALL,
                    RAFT_DIAGNOSE_MESSAGE,
                    GET_BROKER_LITE_INFO,
                    GET_PARENT_TOPIC_INFO,
                    GET_LITE_TOPIC_INFO,
                    GET_LITE_CLIENT_INFO,
                    GET_LITE_GROUP_INFO,
                ],
            ),
            (
                ConfirmedLeader(Idempotent),
                vec![
                    LOCK_BATCH_MQ,
                    UPDATE_AND_CREATE_ACL_CONFIG,
                    DELETE_ACL_CONFIG,
                    UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
                    AUTH_CREATE_USER,
                    AUTH_UPDATE_USER,
                    AUTH_DELETE_USER,
                    AUTH_CREATE_ACL,
                    AUTH_UPDATE_ACL,
                    AUTH_DELETE_ACL,
                    RAFT_UPDATE_LINK,
                    RAFT_SYNC_METADATA,
                    RAFT_ADOPT,
                    TRIGGER_LITE_DISPATCH,
                ],
            ),
            (
                ConfirmedLeader(Never),
                vec![
                    UPDATE_AND_CREATE_TOPIC,
                    UPDATE_AND_CREATE_TOPIC_LIST,
                    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
                    DELETE_TOPIC_IN_BROKER,
                    INVOKE_BROKER_TO_RESET_OFFSET,
                    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
                    CLONE_GROUP_OFFSET,
                    UPDATE_AND_GET_GROUP_FORBIDDEN,
                    DELETE_TOPIC_IN_BROKER_LIST,
                    DELETE_SUBSCRIPTION_GROUP_LIST,
                    RAFT_RESET_LINK,
                    RAFT_DELETE_LINK,
                    RAFT_PURGE_TOPIC,
                    RAFT_UPDATE_QUOTA,
                    RAFT_RETIRE,
                    RAFT_RESIZE_TOPIC,
                    RAFT_DETACH_ARCHIVE,
                ],
            ),
            (
                LeaderElseHere,
                vec![
                    PULL_MESSAGE,
                    QUERY_MESSAGE,
                    VIEW_MESSAGE_BY_ID,
                    GET_CONSUMER_LIST_BY_GROUP,
                    GET_ALL_CONSUMER_OFFSET,
                    GET_ALL_DELAY_OFFSET,
                    GET_TIMER_METRICS,
                    VIEW_BROKER_STATS_DATA,
                    QUERY_CONSUME_QUEUE,
                    QUERY_TOPICS_BY_CONSUMER,
                    LITE_PULL_MESSAGE,
                    QUERY_ASSIGNMENT,
                    GET_ALL_MESSAGE_REQUEST_MODE,
                    RAFT_MEMBER_STATUS,
                    RAFT_TOPIC_SUMMARIES,
                    RAFT_GROUP_SUMMARIES,
                    RAFT_REGION_STATUS,
                    RAFT_LIST_QUOTAS,
                    RAFT_READ_QUEUE,
                    RAFT_RESENT,
                ],
            ),
            (
                Here,
                vec![
                    GET_ALL_TOPIC_CONFIG,
                    UPDATE_BROKER_CONFIG,
                    GET_BROKER_CONFIG,
                    GET_BROKER_RUNTIME_INFO,
                    HEART_BEAT,
                    UNREGISTER_CLIENT,
                    CHECK_TRANSACTION_STATE,
                    NOTIFY_CONSUMER_IDS_CHANGED,
                    CHECK_CLIENT_CONFIG,
                    GET_BROKER_CLUSTER_ACL_INFO,
                    GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
                    GET_CONSUMER_CONNECTION_LIST,
                    GET_PRODUCER_CONNECTION_LIST,
                    INVOKE_BROKER_TO_GET_CONSUMER_STATUS,
                    QUERY_TOPIC_CONSUME_BY_WHO,
                    GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
                    CLEAN_EXPIRED_CONSUMEQUEUE,
                    GET_CONSUMER_RUNNING_INFO,
                    CONSUME_MESSAGE_DIRECTLY,
                    SEND_REPLY_MESSAGE,
                    SEND_REPLY_MESSAGE_V2,
                    PUSH_REPLY_MESSAGE_TO_CLIENT,
                    GET_ALL_PRODUCER_INFO,
                    QUERY_SUBSCRIPTION_BY_CONSUMER,
                    GET_TOPIC_CONFIG,
                    GET_SUBSCRIPTIONGROUP_CONFIG,
                    AUTH_GET_USER,
                    AUTH_LIST_USER,
                    AUTH_GET_ACL,
                    AUTH_LIST_ACL,
                    RAFT_CHECK_ACCESS,
                    RAFT_SECURITY_STATUS,
                    RAFT_AWAIT_RULES,
                    RAFT_MEMBER_CLIENTS,
                    RAFT_FORGET_GROUP,
                    RAFT_PERMISSIONS,
                    RAFT_ARCHIVE_STATUS,
                    RAFT_CHANGE_RETENTION,
                    RAFT_MEMBER_CONSUMERS,
                ],
            ),
        ];
        for (policy, expected) in &by_policy {
            assert_eq!(
                codes(|row| row.answered_by == *policy),
                *expected,
                "{policy:?}"
            );
        }
        let expected = by_policy
            .iter()
            .map(|(_, codes)| codes.len())
            .sum::<usize>();
        assert_eq!(codes(|_| true).len(), expected);

        let pulls = [PULL_MESSAGE, LITE_PULL_MESSAGE];
        assert_eq!(codes(|row| row.hold == Hold::Anywhere), pulls);
        assert_eq!(
            codes(|row| row.follower_first.is_some()),
            [
                SEND_MESSAGE,
                PULL_MESSAGE,
                UPDATE_CONSUMER_OFFSET,
                VIEW_MESSAGE_BY_ID,
                SEND_MESSAGE_V2,
                LITE_PULL_MESSAGE,
                POP_MESSAGE,
                NOTIFICATION,
                POP_LITE_MESSAGE,
            ]
        );
        let without_leader = codes(|row| row.without_leader.is_some());
        assert_eq!(without_leader, [QUERY_CONSUMER_OFFSET]);
    }
}
