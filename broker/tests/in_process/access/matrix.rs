//! Tries every row of the request table as each kind of user, on the leader and through a follower.
//! The expected permissions are written down here a second time, from RocketMQ's.

use std::collections::{BTreeMap, HashMap};

use raftmq_proto::code::request::{self, *};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Credentials;

use super::*;
use crate::calls::heartbeat;

const ACTIONS: [&str; 7] = ["Pub", "Sub", "Create", "Update", "Delete", "Get", "List"];

#[derive(Clone, Copy)]
enum Needs {
    /// On each resource, one of the actions.
    Each(&'static [(&'static str, &'static str)]),
    SuperUser,
    Member,
}
use Needs::Each;

const T: &str = "Topic:X";
const G: &str = "Group:g";
const C: &str = "Cluster:c";
/// The topic of the stored messages.
const STORED: &str = "Topic:T";

/// Requests name their resources and little else, so most handlers reject them harmlessly.
#[rustfmt::skip]
fn expected(message: &Stored, half: &Stored) -> BTreeMap<i32, (RemotingCommand, Needs)> {
    let mut all = BTreeMap::new();
    let mut add = |codes: &[i32], like: RemotingCommand, needs| {
        for code in codes {
            let request = RemotingCommand { code: *code, ..like.clone() };
            assert!(all.insert(*code, (request, needs)).is_none(), "{code} twice");
        }
    };
    let with = |fields: &[(&str, &str)]| command(0, fields);
    let json = |body: &str| with(&[]).with_body(body.as_bytes().to_vec());
    let (topic, both) = (with(&[("topic", "X")]), with(&[("topic", "X"), ("consumerGroup", "g")]));
    let (group, tool) = (with(&[("consumerGroup", "g")]), with(&[("topic", "X"), ("group", "g")]));
    let pair = json(r#"{"topic":"X","consumerGroup":"g"}"#);
    const SUB: Needs = Each(&[(T, "Sub"), (G, "Sub")]);
    const UPDATE: Needs = Each(&[(T, "Update"), (G, "Update")]);
    const GET: Needs = Each(&[(T, "Get"), (G, "Get")]);

    add(&[SEND_MESSAGE, SEND_REPLY_MESSAGE, RECALL_MESSAGE, RAFT_ENSURE_TOPIC], topic.clone(),
        Each(&[(T, "Pub")]));
    add(&[SEND_MESSAGE_V2, SEND_BATCH_MESSAGE, SEND_REPLY_MESSAGE_V2], with(&[("b", "X")]),
        Each(&[(T, "Pub")]));
    add(&[RAFT_CHECK_ACCESS], topic.clone(), Each(&[(T, "Pub,Sub")]));
    add(&[END_TRANSACTION], commit(half), Each(&[(STORED, "Pub")]));
    add(&[CONSUMER_SEND_MSG_BACK], send_back(message), Each(&[(STORED, "Sub"), (G, "Sub")]));
    add(&[VIEW_MESSAGE_BY_ID], view(&message.position, "X"), Each(&[(STORED, "Sub,Get")]));
    add(&[RESUME_CHECK_HALF_MESSAGE], with(&[("msgId", &half.id)]), Each(&[(STORED, "Update")]));
    add(&[CONSUME_MESSAGE_DIRECTLY], group.clone().with_field("msgId", &message.id),
        Each(&[(STORED, "Sub,Get"), (G, "Sub,Update")]));
    add(&[PULL_MESSAGE, LITE_PULL_MESSAGE, POP_MESSAGE, NOTIFICATION, PEEK_MESSAGE, POLLING_INFO,
          ACK_MESSAGE, CHANGE_MESSAGE_INVISIBLETIME, POP_LITE_MESSAGE, RAFT_LITE_RENEW],
        both.clone(), SUB);
    add(&[RAFT_LINK_TOPICS], group.clone(), Each(&[(G, "Sub")]));
    add(&[LITE_SUBSCRIPTION_CTL], json(r#"{"subscriptionSet":[{"topic":"X","group":"g"}]}"#), SUB);
    add(&[GET_PARENT_TOPIC_INFO, RAFT_LIST_LITE_TOPICS], topic.clone(), Each(&[(T, "Get")]));
    add(&[GET_LITE_TOPIC_INFO], with(&[("parentTopic", "X")]), Each(&[(T, "Get")]));
    add(&[GET_LITE_CLIENT_INFO], with(&[("parentTopic", "X"), ("group", "g")]), GET);
    add(&[GET_LITE_GROUP_INFO], with(&[("group", "g")]), Each(&[(G, "Get")]));
    add(&[TRIGGER_LITE_DISPATCH], with(&[("group", "g")]), Each(&[(G, "Update")]));
    add(&[BATCH_ACK_MESSAGE, RAFT_POP_RENEW], json(r#"{"acks":[{"t":"X","c":"g"}]}"#), SUB);
    add(&[LOCK_BATCH_MQ, UNLOCK_BATCH_MQ],
        json(r#"{"consumerGroup":"g","mqSet":[{"topic":"X","brokerName":"b","queueId":0}]}"#), SUB);
    add(&[QUERY_ASSIGNMENT], pair.clone(), SUB);
    add(&[HEART_BEAT], heartbeat("id"), Each(&[("Topic:T", "Sub"), (G, "Sub")]));
    add(&[UNREGISTER_CLIENT], group.clone(), Each(&[(G, "Sub")]));
    add(&[CHECK_CLIENT_CONFIG, RAFT_PERMISSIONS], with(&[]), Each(&[]));
    add(&[GET_CONSUMER_LIST_BY_GROUP], group.clone(), Each(&[(G, "Sub,Get")]));
    add(&[QUERY_CONSUMER_OFFSET], both.clone(), Each(&[(T, "Sub,Get"), (G, "Sub,Get")]));
    add(&[UPDATE_CONSUMER_OFFSET], both.clone(), Each(&[(T, "Sub,Update"), (G, "Sub,Update")]));
    add(&[QUERY_MESSAGE, GET_MAX_OFFSET, GET_MIN_OFFSET, SEARCH_OFFSET_BY_TIMESTAMP,
          GET_EARLIEST_MSG_STORETIME, RAFT_PENDING_MESSAGES, RAFT_READ_QUEUE, RAFT_RESENT,
          RAFT_DIAGNOSE_MESSAGE],
        topic.clone(),
        Each(&[(T, "Sub,Get")]));
    add(&[GET_TOPIC_STATS_INFO, QUERY_TOPIC_CONSUME_BY_WHO, GET_TOPIC_CONFIG,
          QUERY_CORRECTION_OFFSET], topic.clone(), Each(&[(T, "Get")]));
    add(&[GET_CONSUMER_CONNECTION_LIST, GET_CONSUMER_RUNNING_INFO, RAFT_POP_STATS,
          RAFT_DIAGNOSE_GROUP], group,
        Each(&[(G, "Get")]));
    add(&[QUERY_TOPICS_BY_CONSUMER, GET_SUBSCRIPTIONGROUP_CONFIG], with(&[("group", "g")]),
        Each(&[(G, "Get")]));
    add(&[GET_CONSUME_STATS, QUERY_CONSUME_QUEUE], both, GET);
    add(&[INVOKE_BROKER_TO_GET_CONSUMER_STATUS, QUERY_CONSUME_TIME_SPAN,
          QUERY_SUBSCRIPTION_BY_CONSUMER], tool.clone(), GET);
    add(&[INVOKE_BROKER_TO_RESET_OFFSET, UPDATE_AND_GET_GROUP_FORBIDDEN], tool, UPDATE);
    add(&[SET_MESSAGE_REQUEST_MODE], pair, UPDATE);
    add(&[CLONE_GROUP_OFFSET], with(&[("topic", "X"), ("srcGroup", "g"), ("destGroup", "h")]),
        Each(&[(T, "Update"), (G, "Update"), ("Group:h", "Update")]));
    add(&[UPDATE_AND_CREATE_TOPIC], topic.clone(), Each(&[(T, "Create")]));
    add(&[UPDATE_AND_CREATE_TOPIC_LIST], create_topics(["X", "Y"], 1),
        Each(&[(T, "Create"), ("Topic:Y", "Create")]));
    add(&[RAFT_DETACH_ARCHIVE], with(&[]), Each(&[(C, "Delete")]));
    add(&[RAFT_ADOPTION_STATUS], with(&[]), Each(&[(C, "Get,List")]));
    add(&[DELETE_TOPIC_IN_BROKER, RAFT_PURGE_TOPIC], topic, Each(&[(T, "Delete")]));
    add(&[DELETE_TOPIC_IN_BROKER_LIST], json(r#"{"topicList":["X","Y"]}"#),
        Each(&[(T, "Delete"), ("Topic:Y", "Delete")]));
    add(&[DELETE_SUBSCRIPTION_GROUP_LIST], json(r#"{"groupNameList":["g","h"]}"#),
        Each(&[(G, "Delete"), ("Group:h", "Delete")]));
    add(&[UPDATE_AND_CREATE_SUBSCRIPTIONGROUP], json(r#"{"groupName":"g"}"#),
        Each(&[(G, "Create")]));
    add(&[UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST],
        json(r#"{"groupConfigList":[{"groupName":"g"},{"groupName":"h"}]}"#),
        Each(&[(G, "Create"), ("Group:h", "Create")]));
    add(&[DELETE_SUBSCRIPTIONGROUP], with(&[("groupName", "g")]), Each(&[(G, "Delete")]));
    add(&[GET_PRODUCER_CONNECTION_LIST, VIEW_BROKER_STATS_DATA, GET_BROKER_CONSUME_STATS,
          GET_ALL_PRODUCER_INFO, GET_BROKER_CLUSTER_ACL_INFO, AUTH_GET_USER, AUTH_LIST_USER,
          AUTH_GET_ACL, AUTH_LIST_ACL], with(&[]), Each(&[(C, "Get")]));
    add(&[GET_ALL_TOPIC_CONFIG, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_BROKER_CONFIG,
          GET_BROKER_RUNTIME_INFO, GET_ALL_CONSUMER_OFFSET, GET_ALL_DELAY_OFFSET, GET_TIMER_METRICS,
          GET_SYSTEM_TOPIC_LIST_FROM_BROKER, GET_ALL_MESSAGE_REQUEST_MODE, RAFT_MEMBER_STATUS,
          RAFT_REGION_STATUS, RAFT_LIST_QUOTAS, RAFT_INVENTORY, RAFT_SCALING_STATUS,
          RAFT_ARCHIVE_STATUS, GET_BROKER_LITE_INFO, RAFT_DIAGNOSE_ALL,
          RAFT_SECURITY_STATUS, RAFT_TOPIC_SUMMARIES, RAFT_GROUP_SUMMARIES, RAFT_LINK_STATUS],
        with(&[]), Each(&[(C, "Get,List")]));
    add(&[UPDATE_BROKER_CONFIG, CLEAN_EXPIRED_CONSUMEQUEUE, CLEAN_UNUSED_TOPIC, RAFT_UPDATE_QUOTA,
          DELETE_EXPIRED_COMMITLOG, RAFT_TRANSFER_LEADER, RAFT_CHANGE_MEMBERS, RAFT_SWITCH_REGION,
        RAFT_RETIRE, RAFT_RESIZE_TOPIC, RAFT_FORGET_GROUP],
        with(&[("memberId", "99")]), Each(&[(C, "Update")]));
    add(&[UPDATE_AND_CREATE_ACL_CONFIG, DELETE_ACL_CONFIG, UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
          AUTH_CREATE_USER, AUTH_UPDATE_USER, AUTH_DELETE_USER, AUTH_CREATE_ACL, AUTH_UPDATE_ACL,
          AUTH_DELETE_ACL, RAFT_UPDATE_LINK, RAFT_RESET_LINK, RAFT_DELETE_LINK, RAFT_EXPORT_USERS,
        RAFT_SYNC_METADATA, RAFT_ADOPT],
        with(&[]), Needs::SuperUser);
    add(&[CHECK_TRANSACTION_STATE, NOTIFY_CONSUMER_IDS_CHANGED, PUSH_REPLY_MESSAGE_TO_CLIENT,
          RAFT_AWAIT_RULES, RAFT_MEMBER_CLIENTS, RAFT_CHANGE_RETENTION, RAFT_MEMBER_CONSUMERS],
        with(&[]), Needs::Member);
    all
}

/// Policies that must allow a request, and policies that must not.
fn policies(needs: &[(&str, &str)]) -> Vec<(Vec<String>, bool)> {
    let allow = |(resource, actions): &(&str, &str)| format!("Allow {actions} {resource}");
    let mut policies = vec![(Vec::new(), needs.is_empty())];
    for (nth, (resource, any_of)) in needs.iter().enumerate() {
        let with = |actions: &str| {
            let mut entries: Vec<_> = needs.iter().map(allow).collect();
            entries[nth] = allow(&(resource, actions));
            entries
        };
        policies.extend(any_of.split(',').map(|action| (with(action), true)));
        let others = ACTIONS.into_iter().filter(|it| !any_of.contains(it));
        policies.push((with(&others.collect::<Vec<_>>().join(",")), false));
        let all_but = vec!["Allow All *".to_owned(), format!("Deny All {resource}")];
        policies.push((all_but, false));
    }
    policies
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_needs_exactly_its_permissions() {
    let members = start_three().await;
    let (leader, asked) = (&members[0], &members[..2]);
    let stored = store(leader, message("T", "", b"body")).await;
    let half = store(leader, message("T", "TRAN_MSG=true", b"body")).await;
    let mut expected = expected(&stored, &half);
    let mut users = HashMap::new();
    add_user(leader, "almighty", &["Allow All *"]).await;
    // Codes without a name too: the table may get a row before `proto` gets the name.
    for code in (0..5100).chain(41_000..41_100).chain(200_000..200_200) {
        let name = request::name(code).unwrap_or("?");
        let Some((request, needs)) = expected.remove(&code) else {
            let response = leader.ask(signed("root", command(code, &[]))).await;
            assert_eq!(
                response.code, 3,
                "{name} ({code}) lacks a line in this test"
            );
            continue;
        };
        let mut cases = vec![(signed("root", request.clone()), true, "root".to_owned())];
        let mut forged = request.clone();
        Credentials::new("root", "a guess").sign(&mut forged);
        cases.push((forged, false, "a wrong secret".into()));
        cases.push((request.clone(), false, "anonymous".into()));
        cases.push((
            signed("stranger", request.clone()),
            false,
            "stranger".into(),
        ));
        match needs {
            Each(needs) => {
                for (entries, is_allowed) in policies(needs) {
                    if !users.contains_key(&entries) {
                        let user = format!("user{}", users.len());
                        let entries_text: Vec<_> = entries.iter().map(String::as_str).collect();
                        add_user(leader, &user, &entries_text).await;
                        users.insert(entries.clone(), user);
                    }
                    let request = signed(&users[&entries], request.clone());
                    cases.push((request, is_allowed, entries.join("; ")));
                }
            }
            Needs::SuperUser => cases.push((signed("almighty", request), false, "all".into())),
            Needs::Member => {}
        }
        for member in asked {
            for (request, is_allowed, who) in &cases {
                // A new connection, as a denied offset query affects the next requests of its own.
                let (client, _) = member.client_told();
                let response = member.ask_by(&client, request.clone()).await;
                let is_expected = match needs {
                    Needs::Member => response.code == 3,
                    _ => response.code != 3 && is_denied(&response) != *is_allowed,
                };
                let (remark, leads) = (&response.remark, member.leads());
                assert!(is_expected, "{name} as [{who}], leader {leads}: {remark:?}");
            }
        }
    }
    assert!(expected.is_empty(), "not tried: {:?}", expected.keys());
}
