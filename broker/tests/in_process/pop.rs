//! POP over remoting, in a group of three and across changes of leader.

use std::time::{Duration, Instant};

use raftmq_proto::body::{
    BatchAck, BatchAckMessageRequestBody, ConsumeStats, PopLag, PopStats, SubscriptionGroupConfig,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    FRONT_FIELD, Header, PopMessageRequestHeader, PopMessageResponseHeader,
};
use raftmq_proto::message::properties;
use raftmq_proto::message::receipt::ReceiptHandle;
use raftmq_proto::message::record::records;

use crate::calls::{
    command, create_topics, delete_topic, pull, pull_header, query, send, send_header, succeeds,
    update,
};
use crate::group::parts;
use crate::support::{Member, within};

#[derive(Debug, Clone)]
pub(crate) struct Got {
    pub(crate) body: String,
    pub(crate) retries: i32,
    handle: ReceiptHandle,
}

fn wanted(count: i32, invisible_time: i64, poll_time: i64) -> PopMessageRequestHeader {
    PopMessageRequestHeader {
        consumer_group: "g".to_owned(),
        topic: "T".to_owned(),
        queue_id: -1,
        max_msg_nums: count,
        invisible_time,
        poll_time,
        init_mode: 0,
        ..PopMessageRequestHeader::default()
    }
}

fn pop_request(header: &PopMessageRequestHeader) -> RemotingCommand {
    RemotingCommand::request(request::POP_MESSAGE).with_header(header)
}

async fn receive(member: &Member, request: RemotingCommand) -> Vec<Got> {
    let response = member.ask(request).await;
    let codes = [response::SUCCESS, response::POLLING_TIMEOUT];
    assert!(codes.contains(&response.code), "{response:?}");
    let header = PopMessageResponseHeader::decode(&response.ext_fields).unwrap();
    let body = response.body.into_bytes();
    let got = records(&body).map(Result::unwrap).map(|record| Got {
        body: String::from_utf8(record.body().to_vec()).unwrap(),
        retries: record.reconsume_times(),
        handle: ReceiptHandle {
            pop_time: header.pop_time,
            broker_name: "b".to_owned(),
            queue_id: record.queue_id(),
            offset: record.queue_offset(),
            ..ReceiptHandle::default()
        },
    });
    got.collect()
}

pub(crate) async fn pop(member: &Member, count: i32, invisible: i64, poll: i64) -> Vec<Got> {
    receive(member, pop_request(&wanted(count, invisible, poll))).await
}

fn about(code: i32, got: &Got) -> RemotingCommand {
    command(code, &[("consumerGroup", "g"), ("topic", "T")])
        .with_field("queueId", got.handle.queue_id.to_string())
        .with_field("offset", got.handle.offset.to_string())
        .with_field("extraInfo", got.handle.to_string())
}

async fn ack(member: &Member, got: &Got) -> i32 {
    member.ask(about(request::ACK_MESSAGE, got)).await.code
}

fn change(got: &Got, invisible: &str) -> RemotingCommand {
    about(request::CHANGE_MESSAGE_INVISIBLETIME, got).with_field("invisibleTime", invisible)
}

fn bodies(got: &[Got]) -> Vec<&str> {
    got.iter().map(|got| &*got.body).collect()
}

async fn send_with(member: &Member, topic: &str, body: &str, given: &[(&str, &str)]) {
    let mut header = send_header(topic, 0);
    header.properties = Some(properties::encode(given.iter().copied()));
    let mut request = RemotingCommand::request(request::SEND_MESSAGE_V2);
    header.encode_v2(&mut request.ext_fields);
    succeeds(member, request.with_body(body.as_bytes().to_vec())).await;
}

/// Creates topic T with one queue and these messages, once POP is available.
async fn fill(leader: &Member, messages: &[&str]) {
    within("the feature level", async {
        while leader.group().raise_feature_level().await < 4 {}
    })
    .await;
    succeeds(leader, create_topics(["T"], 1)).await;
    for body in messages {
        send_with(leader, "T", body, &[]).await;
    }
}

async fn single(messages: &[&str]) -> Member {
    let member = Member::start("enablePropertyFilter=true\n").await;
    fill(&member, messages).await;
    member
}

async fn put_group(member: &Member, change: impl FnOnce(&mut SubscriptionGroupConfig)) {
    let mut config = SubscriptionGroupConfig::new("g");
    change(&mut config);
    let request = command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]);
    succeeds(member, request.with_body(config.to_json())).await;
}

async fn lag(member: &Member) -> PopLag {
    let request = command(request::RAFT_POP_STATS, &[("consumerGroup", "g")]);
    let stats = PopStats::from_json(&member.ask(request).await.body.into_bytes());
    stats.unwrap().topics["T"]
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_attempts_and_handles_survive_a_change_of_leader() {
    let (leader, others) = parts(Member::start_three().await).await;
    fill(&leader, &["acked", "late", "failed"]).await;
    let mut header = wanted(32, 4000, 0);
    header.attempt_id = Some("lost".to_owned());
    let began = Instant::now();
    let first = receive(&others[0], pop_request(&header)).await;
    assert_eq!(ack(&others[1], &first[0]).await, response::SUCCESS);
    let (again, ()) = tokio::join!(pop(&others[0], 1, 60_000, 20_000), async {
        leader.hand_over().await;
        assert_eq!(ack(&leader, &first[0]).await, response::SUCCESS);
        assert_eq!(ack(&leader, &first[1]).await, response::SUCCESS);
        // As if the first response had been lost.
        let repeated = receive(&leader, pop_request(&header)).await;
        assert_eq!(
            (bodies(&repeated), repeated[0].retries),
            (vec!["failed"], 0)
        );
    });
    assert!(began.elapsed() >= Duration::from_secs(4));
    assert_eq!((bodies(&again), again[0].retries), (vec!["failed"], 1));
    assert_eq!(ack(&leader, &first[2]).await, response::NO_MESSAGE);
    assert_eq!(query(&leader, None).await.1.as_deref(), Some("2"));
    assert_eq!(ack(&leader, &again[0]).await, response::SUCCESS);
    assert!(pop(&leader, 32, 1000, 0).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_pop_is_woken_and_one_of_a_closed_connection_takes_nothing() {
    let (leader, others) = parts(Member::start_three().await).await;
    fill(&leader, &[]).await;
    let polls = async |count: &str| {
        let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
        let info = || leader.ask(command(request::POLLING_INFO, &fields));
        while info().await.ext_fields.get("pollingNum") != Some(count) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    for member in [&leader, &others[0]] {
        let (leaving, _) = member.client_told();
        tokio::select! {
            _ = member.ask_by(&leaving, pop_request(&wanted(1, 60_000, 25_000))) => panic!("ended"),
            () = within("a held pop", polls("1")) => {}
        }
        drop(leaving);
        within("its end", polls("0")).await;
        let (got, ()) = tokio::join!(pop(member, 1, 60_000, 25_000), async {
            within("a held pop", polls("1")).await;
            send_with(&leader, "T", "new", &[]).await;
        });
        assert_eq!((bodies(&got), got[0].retries), (vec!["new"], 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_need_no_topic_and_end_as_one_dead_letter() {
    let member = single(&["poison"]).await;
    put_group(&member, |group| group.retry_max_times = 2).await;
    for retries in 0..=2 {
        let got = pop(&member, 1, 60_000, 5000).await;
        assert_eq!(got[0].retries, retries);
        succeeds(&member, change(&got[0], "20")).await;
    }
    assert!(pop(&member, 1, 60_000, 500).await.is_empty());
    let state = &member.group().store().state;
    within("a dead letter", async {
        while state.next_offset("%DLQ%g", 0) == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let dead = pull(&member, &pull_header("%DLQ%g", 0))
        .await
        .0
        .body
        .into_bytes();
    let dead: Vec<_> = records(&dead).map(Result::unwrap).collect();
    assert_eq!((dead.len(), dead[0].body()), (1, &b"poison"[..]));
    assert_eq!(dead[0].property(properties::DLQ_ORIGIN_TOPIC), Some("T"));
    assert!(
        state
            .topics()
            .iter()
            .all(|it| !it.topic_name.starts_with("%RETRY%"))
    );
    assert_eq!(lag(&member).await, PopLag::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_key_blocks_only_itself() {
    let member = single(&[]).await;
    put_group(&member, |group| group.consume_message_orderly = true).await;
    for body in ["a1", "a2", "b1", "a3", "b2"] {
        send_with(
            &member,
            "T",
            body,
            &[(properties::SHARDING_KEY, &body[..1])],
        )
        .await;
    }
    let by_key = |count| pop_request(&wanted(count, 60_000, 0)).with_field(FRONT_FIELD, "true");
    let a = receive(&member, by_key(1)).await;
    let b = receive(&member, by_key(32)).await;
    assert_eq!((bodies(&a), bodies(&b)), (vec!["a1"], vec!["b1", "b2"]));
    let member = member.restart().await;
    assert!(receive(&member, by_key(32)).await.is_empty());
    let PopLag { ready, open, .. } = lag(&member).await;
    assert_eq!((ready, open), (2, 3));
    succeeds(&member, change(&a[0], "0")).await;
    let again = receive(&member, by_key(32)).await;
    assert_eq!(bodies(&again), ["a1", "a2", "a3"]);
    assert_eq!((again[0].retries, again[1].retries), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_or_deletion_voids_cursors_even_without_a_consumer() {
    let member = single(&["0", "1", "2"]).await;
    let first = pop(&member, 32, 60_000, 0).await;
    assert_eq!(ack(&member, &first[1]).await, response::SUCCESS);
    let fields = [
        ("group", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("offset", "1"),
    ];
    let reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
    succeeds(
        &member,
        reset
            .with_field("timestamp", "0")
            .with_field("isForce", "true"),
    )
    .await;
    let member = member.restart().await;
    let replayed = pop(&member, 32, 60_000, 0).await;
    assert_eq!(
        (bodies(&replayed), replayed[1].retries),
        (vec!["1", "2"], 0)
    );
    assert_eq!(ack(&member, &first[2]).await, response::NO_MESSAGE);

    succeeds(&member, delete_topic("T")).await;
    fill(&member, &["a", "b", "c", "d"]).await;
    assert_eq!(
        bodies(&pop(&member, 32, 60_000, 0).await),
        ["a", "b", "c", "d"]
    );

    let fields = [("groupName", "g"), ("cleanOffset", "true")];
    succeeds(&member, command(request::DELETE_SUBSCRIPTIONGROUP, &fields)).await;
    let state = &member.group().store().state;
    let has_rows = |table| !state.rows(table, &[], 1).unwrap().is_empty();
    within("the end of the rows", async {
        while has_rows(raftmq_proto::table::POP_OPEN) || has_rows(raftmq_proto::table::POP_CURSORS)
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_group_has_nothing_in_flight_after_a_reset() {
    let member = single(&["0", "1", "2"]).await;
    put_group(&member, |_| {}).await;
    assert_eq!(update(&member, 1).await, response::SUCCESS);
    let fields = [("group", "g"), ("consumerGroup", "g"), ("topic", "T")];
    let in_flight = async || {
        let stats = member
            .ask(command(request::GET_CONSUME_STATS, &fields))
            .await;
        let stats = ConsumeStats::from_json(&stats.body.into_bytes()).unwrap();
        let offsets = stats.offset_table.values();
        offsets
            .map(|it| it.pull_offset - it.consumer_offset)
            .sum::<i64>()
    };
    for pops in [false, true] {
        match pops {
            true => drop(pop(&member, 32, 60_000, 0).await),
            false => drop(pull(&member, &pull_header("T", 1)).await),
        }
        within("messages in flight", async {
            while in_flight().await == 0 {}
        })
        .await;
        let reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields);
        let reset = reset
            .with_field("queueId", "-1")
            .with_field("timestamp", "0");
        succeeds(&member, reset.with_field("isForce", "true")).await;
        assert_eq!(in_flight().await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pop_continues_after_pull_and_takes_its_pending_retries() {
    let member = single(&["pulled", "popped"]).await;
    put_group(&member, |_| {}).await;
    assert_eq!(update(&member, 1).await, response::SUCCESS);
    for (body, topic) in [("other", "U"), ("retry", "T")] {
        send_with(
            &member,
            "%RETRY%g",
            body,
            &[(properties::RETRY_TOPIC, topic)],
        )
        .await;
    }
    assert_eq!(bodies(&pop(&member, 32, 60_000, 0).await), ["popped"]);
    let of_front = pop_request(&wanted(32, 60_000, 0)).with_field(FRONT_FIELD, "true");
    let retry = receive(&member, of_front).await;
    assert_eq!(bodies(&retry), ["retry"]);
    assert_eq!(ack(&member, &retry[0]).await, response::SUCCESS);
    // A consumer that pulls again starts at the open message.
    assert_eq!(query(&member, None).await.1.as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pop_takes_the_retries_that_rocketmq_has_made() {
    let member = single(&[]).await;
    put_group(&member, |_| {}).await;
    // Only a group of this name lets a client fill the topic.
    put_group(&member, |it| it.group_name = "g_T".to_owned()).await;
    let popped = ("1ST_POP_TIME", "1");
    send_with(
        &member,
        "%RETRY%g_T",
        "foreign",
        &[popped, ("ORIGIN_GROUP", "h")],
    )
    .await;
    send_with(
        &member,
        "%RETRY%g_T",
        "of g_T",
        &[(properties::RETRY_TOPIC, "T")],
    )
    .await;
    send_with(&member, "%RETRY%g_T", "retry", &[popped]).await;
    assert_eq!(bodies(&pop(&member, 32, 60_000, 0).await), ["retry"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_compare_text_and_priorities_come_first() {
    let member = single(&[]).await;
    // Both tags have the same hash.
    for (tag, number) in [("BB", "1"), ("Aa", "2"), ("Aa", "3")] {
        send_with(
            &member,
            "T",
            number,
            &[(properties::TAGS, tag), ("n", number)],
        )
        .await;
    }
    for (group, kind, text, found) in [
        ("g", "TAG", "Aa", ["2", "3"]),
        ("h", "SQL92", "n <> 2", ["1", "3"]),
    ] {
        let request = pop_request(&wanted(32, 60_000, 0)).with_field("consumerGroup", group);
        let request = request.with_field("expType", kind).with_field("exp", text);
        assert_eq!(bodies(&receive(&member, request).await), found);
    }
    let fields = [
        ("topic", "P"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "3"),
        ("writeQueueNums", "3"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
        ("attributes", "+message.type=PRIORITY"),
    ];
    succeeds(&member, command(request::UPDATE_AND_CREATE_TOPIC, &fields)).await;
    for priority in ["0", "9", "1"] {
        send_with(&member, "P", priority, &[(properties::PRIORITY, priority)]).await;
    }
    for expected in ["9", "1", "0"] {
        let request = pop_request(&wanted(1, 60_000, 0)).with_field("topic", "P");
        assert_eq!(bodies(&receive(&member, request).await), [expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_name_their_cause_and_change_nothing() {
    let member = single(&["0", "1"]).await;
    let got = pop(&member, 32, 60_000, 0).await;
    let forged = |change: fn(&mut ReceiptHandle)| {
        let mut got = got[0].clone();
        change(&mut got.handle);
        about(request::ACK_MESSAGE, &got)
    };
    let batch = |bit_set: &str| {
        let acks = vec![BatchAck {
            consumer_group: "g".to_owned(),
            topic: "T".to_owned(),
            pop_time: got[0].handle.pop_time,
            bit_set: bit_set.to_owned(),
            ..BatchAck::default()
        }];
        let body = BatchAckMessageRequestBody {
            acks,
            ..BatchAckMessageRequestBody::default()
        };
        command(request::BATCH_ACK_MESSAGE, &[]).with_body(body.to_json())
    };
    for (request, cause) in [
        (
            pop_request(&wanted(33, 1, 0)),
            "maxMsgNums = 33 is not allowed: 1 to 32",
        ),
        (pop_request(&wanted(0, 1, 0)), "maxMsgNums = 0"),
        (
            pop_request(&wanted(1, 0, 0)),
            "invisibleTime = 0 is not allowed: 1 to",
        ),
        (
            pop_request(&wanted(1, 1, 0)).with_field("queueId", "1"),
            "queueId[1] is illegal",
        ),
        (change(&got[0], "-1"), "invisibleTime = -1"),
        (change(&got[0], "43200001"), "0 to 43200000 ms"),
        (forged(|it| it.pop_time += 1), "was not issued"),
        (forged(|it| it.pop_time -= 1), "is outdated"),
        (forged(|it| it.offset = 2), "was not issued"),
        (forged(|it| it.queue_id = 7), "queueId[7] is illegal"),
        (forged(|_| {}).with_field("extraInfo", "x"), "malformed"),
        (batch("!"), "malformed"),
        (batch(&"/".repeat(4000)), "8192 messages"),
    ] {
        let response = member.ask(request).await;
        assert!(
            response.code != 0 && response.remark.as_ref().unwrap().contains(cause),
            "{response:?}"
        );
    }
    assert_eq!(lag(&member).await.open, 2);
    succeeds(&member, batch("Aw==")).await;
    assert_eq!(lag(&member).await.open, 0);
    assert_eq!(send(&member, "T", 0, vec![b'2']).await.code, 0);

    let ban = [("group", "g"), ("topic", "T"), ("readable", "false")];
    succeeds(
        &member,
        command(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &ban),
    )
    .await;
    let banned = member.ask(pop_request(&wanted(1, 1, 0))).await;
    assert_eq!(banned.code, response::NO_PERMISSION);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_ban_reaches_retries_and_held_pops() {
    let member = single(&[]).await;
    put_group(&member, |_| {}).await;
    let ban = |topic| {
        let fields = [("group", "g"), ("topic", topic), ("readable", "false")];
        command(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &fields)
    };
    send_with(
        &member,
        "%RETRY%g",
        "retry",
        &[(properties::RETRY_TOPIC, "T")],
    )
    .await;
    succeeds(&member, ban("%RETRY%g")).await;
    let held = pop_request(&wanted(1, 60_000, 25_000)).with_field(FRONT_FIELD, "true");
    let (response, ()) = tokio::join!(member.ask(held), async {
        let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
        let info = || member.ask(command(request::POLLING_INFO, &fields));
        within("a held pop", async {
            while info().await.ext_fields.get("pollingNum") != Some("1") {}
        })
        .await;
        succeeds(&member, ban("T")).await;
        send_with(&member, "T", "new", &[]).await;
    });
    assert_eq!(response.code, response::NO_PERMISSION);
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_with_one_attempt_id_are_all_woken() {
    let member = single(&["first"]).await;
    assert_eq!(pop(&member, 1, 3_600_000, 0).await.len(), 1);
    let mut held = pop_request(&wanted(1, 60_000, 25_000)).with_field("attemptId", "a");
    held.code = request::NOTIFICATION;
    let (first, second, ()) = tokio::join!(member.ask(held.clone()), member.ask(held), async {
        until_metric(&member, "raftmq_pop_long_polls", 2).await;
        send_with(&member, "T", "new", &[]).await;
    });
    assert_eq!(
        [&first, &second].map(|it| it.ext_fields.get("hasMsg")),
        [Some("true"); 2]
    );
}

async fn until_metric(member: &Member, name: &str, value: u64) {
    within(name, async {
        while member.metric(name) != value {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Returns after 1.5 s without a round, which an owner with a period of 1 s never reaches.
async fn until_asleep(member: &Member, meanwhile: impl AsyncFn()) {
    within("pause in the rounds", async {
        loop {
            let before = member.metric("raftmq_pop_rounds_total");
            meanwhile().await;
            tokio::time::sleep(Duration::from_millis(1500)).await;
            if member.metric("raftmq_pop_rounds_total") == before {
                return;
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_subscriptions_sleep_until_a_retry_arrives() {
    let member = single(&["open"]).await;
    succeeds(&member, create_topics(["U"], 1)).await;
    assert_eq!(pop(&member, 1, 3_600_000, 0).await.len(), 1);
    let held = pop_request(&wanted(1, 60_000, 60_000)).with_field("topic", "U");
    let (got, ()) = tokio::join!(
        receive(&member, held.with_field(FRONT_FIELD, "true")),
        async {
            until_metric(&member, "raftmq_pop_long_polls", 1).await;
            // Nobody polls topic T, so its new messages are no work either.
            until_asleep(&member, async || send_with(&member, "T", "new", &[]).await).await;
            send_with(
                &member,
                "%RETRY%g",
                "retry",
                &[(properties::RETRY_TOPIC, "U")],
            )
            .await;
        }
    );
    assert_eq!(bodies(&got), ["retry"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleeping_subscription_follows_offset_commits_and_trims() {
    let member = single(&["pulled", "trimmed"]).await;
    assert_eq!(pop(&member, 2, 3_600_000, 0).await.len(), 2);
    until_asleep(&member, async || {}).await;
    assert_eq!(update(&member, 1).await, response::SUCCESS);
    until_metric(&member, "raftmq_pop_open_messages", 1).await;
    for _ in 0..6 {
        assert_eq!(send(&member, "U", 0, vec![0; 3 << 20]).await.code, 0);
    }
    until_asleep(&member, async || {}).await;
    member.group().trim(16 << 20).await.unwrap();
    until_metric(&member, "raftmq_pop_trimmed_total", 1).await;
}
