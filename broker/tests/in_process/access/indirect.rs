//! Ways to reach a topic without naming it.

use raftmq_proto::body::{HeartbeatData, ProducerData};
use raftmq_proto::message::record::{NewRecord, RecordRef};
use raftmq_proto::signature::{ACCESS_KEY, SIGNATURE, SIGNED_TIME};

use super::*;
use crate::calls::{heartbeat, pull_header};

const ALL_BUT_SECRET: [&str; 2] = ["Allow All *", "Deny All Topic:secret"];

fn pull(topic: &str) -> RemotingCommand {
    command(request::PULL_MESSAGE, &[]).with_header(&pull_header(topic, 0))
}

fn producer(client_id: &str) -> RemotingCommand {
    let data = HeartbeatData {
        client_id: client_id.to_owned(),
        producer_data_set: vec![ProducerData {
            group_name: "p".to_owned(),
        }],
        ..HeartbeatData::default()
    };
    command(request::HEART_BEAT, &[]).with_body(data.to_json())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_message_is_protected_by_its_own_topic() {
    let members = start_three().await;
    let leader = &members[0];
    add_user(leader, "eve", &ALL_BUT_SECRET).await;
    let plain = store(leader, message("secret", "REAL_TOPIC=T", b"x")).await;
    let delayed = store(leader, message("secret", "DELAY=18", b"x")).await;
    let half = store(leader, message("secret", "TRAN_MSG=true", b"x")).await;
    let ack = r#"{"acks":[{"t":"T","c":"g"},{"t":"secret","c":"g"}]}"#;
    let mut requests = vec![
        commit(&half).with_field("topic", "T"),
        pull("SCHEDULE_TOPIC_XXXX"),
        pull("RMQ_SYS_TRANS_HALF_TOPIC"),
        pull("rmq_sys_wheel_timer"),
        command(request::BATCH_ACK_MESSAGE, &[]).with_body(ack.as_bytes().to_vec()),
        // Only a parser of another type would stumble over the last member.
        command(request::SET_MESSAGE_REQUEST_MODE, &[])
            .with_body(br#"{"topic":"secret","consumerGroup":"g","messageModel":[]}"#.to_vec()),
    ];
    for stored in [&plain, &delayed, &half] {
        let again = [("consumerGroup", "g"), ("msgId", &stored.id)];
        let again = command(request::CONSUME_MESSAGE_DIRECTLY, &again);
        requests.extend([view(&stored.position, "T"), send_back(stored), again]);
    }
    for member in &members {
        // A member that lacks the message would reject the request for that reason.
        let has_all = async || {
            member
                .group()
                .store()
                .state
                .next_offset("RMQ_SYS_TRANS_HALF_TOPIC", 0)
                > 0
        };
        within("replication", async {
            while !has_all().await {
                tokio::task::yield_now().await
            }
        })
        .await;
        for request in &requests {
            let response = member.ask(signed("eve", request.clone())).await;
            assert!(is_denied(&response), "{request:?}: {response:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forged_record_within_a_body_is_not_found() {
    let member = start_one("").await;
    add_user(&member, "eve", &ALL_BUT_SECRET).await;
    let first = store(&member, message("T", "", b"x")).await;
    let found = member.ask(signed("eve", view(&first.position, "T"))).await;
    let bytes = found.body.into_bytes();
    let record = RecordRef::parse(&bytes).unwrap();
    let mut forged = bytes::BytesMut::new();
    let inner = NewRecord {
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: record.born_host(),
        store_host: record.store_host(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"x",
        topic: "T",
        properties: "",
    };
    inner.encode(&mut forged).unwrap();
    let body_at = (record.body().as_ptr().addr() - bytes.as_ptr().addr()) as u64;
    let position = |stored: &Stored| stored.position.parse::<u64>().unwrap();
    // Messages of one size are evenly spaced, so a client knows where its next one will be.
    let mut last = [0, 0];
    let inside = loop {
        let inside = (2 * last[1] - last[0].min(2 * last[1])) + body_at;
        raftmq_proto::message::record::stamp_physical_offset(&mut forged, inside);
        let outer = position(&store(&member, message("T", "", &forged)).await);
        if outer + body_at == inside {
            break inside;
        }
        last = [last[1], outer];
    };
    assert!(member.group().store().state.record_at(inside).is_ok());
    let response = member.ask(signed("eve", view(&inside.to_string(), "T")));
    let remark = response.await.remark.unwrap();
    assert!(remark.contains("can not find message"), "{remark}");
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_belong_to_their_group_and_dead_letters_are_a_topic() {
    let member = start_one("").await;
    add_user(&member, "bob", &["Allow Sub Topic:T", "Allow Sub Group:g"]).await;
    add_user(
        &member,
        "eve",
        &["Allow Pub,Sub Topic:*", "Allow Sub Group:e"],
    )
    .await;
    succeeds(&member, signed("bob", heartbeat("bob"))).await;
    succeeds(&member, signed("bob", message("%RETRY%g", "", b"x"))).await;
    succeeds(&member, signed("bob", pull("%RETRY%g"))).await;
    for (user, request) in [
        ("eve", message("%RETRY%g", "", b"x")),
        ("eve", pull("%RETRY%g").with_field("consumerGroup", "e")),
        ("bob", message("%DLQ%g", "", b"x")),
        ("bob", pull("%DLQ%g")),
    ] {
        let response = member.ask(signed(user, request.clone())).await;
        assert!(is_denied(&response), "{user}: {request:?}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_cannot_name_another_destination() {
    let member = start_one("").await;
    add_user(&member, "eve", &["Allow Pub Topic:T"]).await;
    let smuggled = "p\u{2}REAL_TOPIC\u{1}secret\u{2}PGROUP\u{1}p";
    let request = message("T", "TRAN_MSG=true", b"x").with_field("a", smuggled);
    assert_eq!(member.ask(signed("eve", request)).await.code, 13);
    let half = store(
        &member,
        message("T", "TRAN_MSG=true;REAL_TOPIC=secret", b"x"),
    )
    .await;
    succeeds(&member, signed("eve", commit(&half))).await;
    let state = &member.group().store().state;
    assert_eq!(
        [state.next_offset("T", 0), state.next_offset("secret", 0)],
        [1, 0]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_check_reaches_only_producers_of_its_topic() {
    let member = start_one("transactionTimeOut=1\ntransactionCheckInterval=100\n").await;
    add_user(&member, "eve", &ALL_BUT_SECRET).await;
    let [(eve, overheard), (root, mut checks)] = [(); 2].map(|()| member.client_told());
    member.ask_by(&eve, signed("eve", producer("eve"))).await;
    member.ask_by(&root, signed("root", producer("root"))).await;
    store(&member, message("secret", "TRAN_MSG=true", b"x")).await;
    // Each check picks one of the producers.
    for _ in 0..8 {
        within("a check", checks.recv()).await.unwrap();
    }
    assert!(overheard.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_reaches_only_the_user_that_asked() {
    let member = start_one("").await;
    add_user(&member, "eve", &[]).await;
    add_user(&member, "responder", &[]).await;
    let [(asker, mut replies), (eve, overheard)] = [(); 2].map(|()| member.client_told());
    let question = message("T", "REPLY_TO_CLIENT=id;CORRELATION_ID=1", b"?");
    assert_eq!(
        member.ask_by(&asker, signed("root", question)).await.code,
        0
    );
    let bytes = member
        .ask(signed("root", pull("T")))
        .await
        .body
        .into_bytes();
    let record = RecordRef::parse(&bytes).unwrap();
    let address = record.property("REPLY_TO_CLIENT").unwrap();
    member.ask_by(&eve, signed("eve", producer(address))).await;
    let mut reply = message("c_REPLY_TOPIC", &format!("REPLY_TO_CLIENT={address}"), b"!");
    reply.code = request::SEND_REPLY_MESSAGE_V2;
    member.tell(signed("responder", reply)).await;
    let pushed = within("the reply", replies.recv()).await.unwrap();
    assert_eq!(pushed.body.into_bytes(), "!");
    assert!(overheard.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_cannot_be_reused() {
    let member = start_one("").await;
    // A consumer is sent the fields of a tool's request.
    let (consumer, mut asked) = member.client_told();
    member
        .ask_by(&consumer, signed("root", heartbeat("id")))
        .await;
    let fields = [("consumerGroup", "g"), ("clientId", "id")];
    let info = command(request::GET_CONSUMER_RUNNING_INFO, &fields);
    member.tell(signed("root", info)).await;
    let question = loop {
        let pushed = within("the question", asked.recv()).await.unwrap();
        if pushed.code == request::GET_CONSUMER_RUNNING_INFO {
            break pushed;
        }
    };
    assert_eq!(question.ext_fields.get(SIGNATURE), None);

    // A gRPC signature covers a time, and no request.
    let with_token = |request: RemotingCommand, time: &str| {
        let request = request.with_field(ACCESS_KEY, "root");
        let request = request.with_field(SIGNATURE, credentials("root").sign_time(time));
        request.with_field(SIGNED_TIME, time)
    };
    let (time, send) = ("20260101T000000Z", message("T", "", b"x"));
    succeeds(&member, with_token(send.clone(), time)).await;
    let delete = crate::calls::delete_topic("T");
    for request in [with_token(delete, time), with_token(send, "rootT")] {
        assert!(is_denied(&member.ask(request).await));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_whose_offset_query_is_denied_is_not_told_where_the_queue_ends() {
    let member = start_one("").await;
    add_user(&member, "bob", &["Allow Sub Topic:T"]).await;
    let queue = [("topic", "T"), ("queueId", "0")];
    let end = signed("bob", command(request::GET_MAX_OFFSET, &queue));
    succeeds(&member, end.clone()).await;
    let query = command(request::QUERY_CONSUMER_OFFSET, &queue).with_field("consumerGroup", "g");
    assert!(is_denied(&member.ask(signed("bob", query)).await));
    assert!(is_denied(&member.ask(end).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_quota_holds_for_replies_and_for_special_topic_names() {
    let members = start_three().await;
    let leader = &members[0];
    leader.group().raise_feature_level().await;
    add_user(leader, "shop", &["Allow Pub Topic:*"]).await;
    let closed = crate::quotas::quota("User:shop", "sendMessages", "0");
    succeeds(leader, signed("root", closed)).await;
    let (send, reply) = (request::SEND_MESSAGE_V2, request::SEND_REPLY_MESSAGE_V2);
    let cases = [
        (leader, reply, "T"),
        (&members[1], reply, "T"),
        (leader, reply, "c_REPLY_TOPIC"),
        (leader, send, "%DLQ%any"),
        (leader, send, "rmq_sys_any"),
    ];
    let stored = cases.map(async |(member, code, topic)| {
        let mut request = message(topic, "", b"x").with_field("raftmqQuotaUser", "root");
        request.code = code;
        member.ask(signed("shop", request)).await;
        leader.group().store().state.next_offset(topic, 0)
    });
    assert_eq!(futures::future::join_all(stored).await, [0; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diagnosis_names_no_topic_or_group_that_its_user_may_not_see() {
    let member = start_one("").await;
    add_user(&member, "eve", &["Allow Get Topic:T", "Allow Get Group:g"]).await;
    for (group, topic) in [("g", "T"), ("g", "secret"), ("hidden", "T")] {
        store(&member, message(topic, "KEYS=k", b"x")).await;
        let create = command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]);
        let config = format!(r#"{{"groupName":"{group}"}}"#).into_bytes();
        succeeds(&member, signed("root", create.with_body(config))).await;
        let commit = crate::calls::save(0, 0).with_field("consumerGroup", group);
        succeeds(&member, signed("root", commit.with_field("topic", topic))).await;
    }
    let requests = [
        (
            command(request::RAFT_DIAGNOSE_GROUP, &[("consumerGroup", "g")]),
            "secret",
        ),
        (
            command(
                request::RAFT_DIAGNOSE_MESSAGE,
                &[("topic", "T"), ("key", "k")],
            ),
            "hidden",
        ),
    ];
    for (request, name) in requests {
        for user in ["root", "eve"] {
            let body = member
                .ask(signed(user, request.clone()))
                .await
                .body
                .into_bytes();
            let text = String::from_utf8_lossy(&body);
            assert!(text.contains("consumers_offline"), "{text}");
            assert_eq!(text.contains(name), user == "root", "{text}");
            assert_eq!(text.contains("permission Get"), user == "eve", "{text}");
        }
    }
}
