//! Messages found by key, unique key, time and physical offset.

use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use raftmq_proto::body::{HeartbeatData, ProducerData};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    EndTransactionRequestHeader, Header, QueryMessageRequestHeader, QueryMessageResponseHeader,
    RecallMessageRequestHeader, SendMessageRequestHeader, SendMessageResponseHeader,
    ViewMessageRequestHeader,
};
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::message::record::records;
use raftmq_proto::message::sys_flag::TRANSACTION_COMMIT_TYPE;

use crate::calls::{pull, pull_header, send, send_header};
use crate::support::{Member, within};

async fn send_keyed(member: &Member, topic: &str, keys: &str, unique: &str, body: Vec<u8>) -> u64 {
    let mut command = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(body);
    SendMessageRequestHeader {
        properties: Some(format!("KEYS\u{1}{keys}\u{2}UNIQ_KEY\u{1}{unique}\u{2}")),
        ..send_header(topic, 0)
    }
    .encode_v2(&mut command.ext_fields);
    let answer = member.ask(command).await;
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    let header = SendMessageResponseHeader::decode(&answer.ext_fields).unwrap();
    parse_offset_message_id(&header.msg_id).unwrap().1
}

fn for_key(topic: &str, key: &str) -> QueryMessageRequestHeader {
    QueryMessageRequestHeader {
        topic: topic.to_owned(),
        key: key.to_owned(),
        max_num: 64,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
    }
}

/// Code, first bytes of the bodies found, and the header.
async fn found(
    member: &Member,
    header: &QueryMessageRequestHeader,
    unique: bool,
) -> (i32, Vec<u8>, QueryMessageResponseHeader) {
    let mut command = RemotingCommand::request(request::QUERY_MESSAGE).with_header(header);
    if unique {
        command = command.with_field("_UNIQUE_KEY_QUERY", "true");
    }
    let answer = member.ask(command).await;
    let header = QueryMessageResponseHeader::decode(&answer.ext_fields).unwrap();
    let bytes = answer.body.into_bytes();
    let bodies = records(&bytes).map(|record| record.unwrap().body()[0]);
    (answer.code, bodies.collect(), header)
}

/// A producer is asked about its transaction whatever its clock says. With one that is days behind, a new transaction is not taken for one
/// that is too old.
#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_checked_whatever_the_producer_s_clock_says() {
    let member = Member::start("transactionCheckInterval=100\ntransactionTimeOut=0\n").await;
    let (producer, mut told) = member.client_told();
    let data = HeartbeatData {
        client_id: "p1".to_owned(),
        producer_data_set: vec![ProducerData {
            group_name: "p".to_owned(),
        }],
        ..HeartbeatData::default()
    };
    let heartbeat = RemotingCommand::request(request::HEART_BEAT).with_body(data.to_json());
    let answer = member.ask_by(&producer, heartbeat).await;
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    let year_2100 = 4_102_444_800_000;
    for (born_ms, key) in [(year_2100, "future"), (0, "past")] {
        let mut half = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(vec![1]);
        SendMessageRequestHeader {
            born_timestamp: born_ms,
            properties: Some(format!(
                "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}UNIQ_KEY\u{1}{key}\u{2}"
            )),
            ..send_header("T", 0)
        }
        .encode_v2(&mut half.ext_fields);
        let answer = member.ask_by(&producer, half).await;
        assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
        let asked = async {
            while let Some(question) = told.recv().await {
                assert_eq!(question.code, request::CHECK_TRANSACTION_STATE);
                if question.ext_fields.get("transactionId") == Some(key) {
                    return;
                }
            }
        };
        within(key, asked).await;
    }
    member.stop().await;
}

/// A message may say how long its producer has to end the transaction. That time does not begin before the message has come, whatever the
/// producer's clock says.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_in_time_counts_whatever_the_producer_s_clock_says() {
    let member = Member::start("").await;
    let mut half = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(vec![1]);
    let properties =
        "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}3600\u{2}";
    SendMessageRequestHeader {
        born_timestamp: 0,
        properties: Some(properties.to_owned()),
        ..send_header("T", 0)
    }
    .encode_v2(&mut half.ext_fields);
    let answer = member.ask(half).await;
    let sent = SendMessageResponseHeader::decode(&answer.ext_fields).unwrap();
    let place = parse_offset_message_id(&sent.msg_id).unwrap().1;
    let commit = EndTransactionRequestHeader {
        producer_group: "p".to_owned(),
        tran_state_table_offset: sent.queue_offset,
        commit_log_offset: place.try_into().unwrap(),
        commit_or_rollback: TRANSACTION_COMMIT_TYPE,
        ..EndTransactionRequestHeader::default()
    };
    let commit = RemotingCommand::request(request::END_TRANSACTION).with_header(&commit);
    let answer = member.ask(commit).await;
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    member.stop().await;
}

/// Overwrites the first byte of a body in the member's log.
fn damage(member: &Member, body: &[u8]) {
    let segment = member.log().options().dir.join("00000000000000000000");
    let bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(body.len()).position(|found| found == body);
    let file = std::fs::File::options().write(true).open(&segment).unwrap();
    file.write_all_at(b"\0", at.unwrap() as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_runtime_information_counts_delayed_messages() {
    let member = Member::start("").await;
    let in_an_hour = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 3_600_000;
    let ons = format!("__STARTDELIVERTIME\u{1}{in_an_hour}");
    for properties in ["DELAY\u{1}18", "TIMER_DELAY_SEC\u{1}3600", &ons] {
        let mut command = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body("m");
        SendMessageRequestHeader {
            properties: Some(properties.to_owned()),
            ..send_header("T", 0)
        }
        .encode_v2(&mut command.ext_fields);
        assert_eq!(member.ask(command).await.code, response::SUCCESS);
    }
    let is_counted = |info: &std::collections::BTreeMap<String, String>| {
        info["timerCongestNum"] == "2" && info["scheduleMessageOffset_18"] == "0,1"
    };
    member.until("two timers and a level", is_counted).await;
    member.stop().await;
}

/// A message that cannot be read may be repaired and delivered, so its recall does not succeed.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_message_is_not_recalled() {
    let member = Member::start("recallMessageEnable=true\n").await;
    let mut command =
        RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(b"first".to_vec());
    SendMessageRequestHeader {
        properties: Some("TIMER_DELAY_SEC\u{1}3600\u{2}".to_owned()),
        ..send_header("T", 0)
    }
    .encode_v2(&mut command.ext_fields);
    let answer = member.ask(command).await;
    let sent = SendMessageResponseHeader::decode(&answer.ext_fields).unwrap();
    send(&member, "T", 0, vec![1]).await;
    damage(&member, b"first");
    let view = ViewMessageRequestHeader {
        offset: parse_offset_message_id(&sent.msg_id)
            .unwrap()
            .1
            .try_into()
            .unwrap(),
        ..ViewMessageRequestHeader::default()
    };
    let view = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID).with_header(&view);
    // What was written a moment ago is not verified.
    let noticed = async {
        while member.ask(view.clone()).await.code == response::SUCCESS {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within("a refusal", noticed).await;
    let recall = RecallMessageRequestHeader {
        producer_group: None,
        topic: "T".to_owned(),
        recall_handle: sent.recall_handle.unwrap(),
    };
    let recall = RemotingCommand::request(request::RECALL_MESSAGE).with_header(&recall);
    assert_eq!(member.ask(recall).await.code, response::SYSTEM_ERROR);
    member.stop().await;
}

/// A damaged message that waits for its time does not hold up those that are due after it. A group of one has no other copy from which
/// the damage could be repaired.
#[tokio::test(flavor = "multi_thread")]
async fn damage_holds_up_no_other_delayed_message() {
    let member = Member::start("messageDelayLevel=3s\n").await;
    for body in [b"first", b"other"] {
        let mut command =
            RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(body.to_vec());
        SendMessageRequestHeader {
            properties: Some("DELAY\u{1}1\u{2}".to_owned()),
            ..send_header("T", 0)
        }
        .encode_v2(&mut command.ext_fields);
        let answer = member.ask(command).await;
        assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    }
    damage(&member, b"first");
    let delivered = async {
        loop {
            let (answer, _) = pull(&member, &pull_header("T", 0)).await;
            if answer.code == response::SUCCESS {
                return answer.body.into_bytes();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let found = within("a delayed message", delivered).await;
    assert_eq!(records(&found).next().unwrap().unwrap().body(), b"other");
    member.stop().await;
}

/// Messages are found by each word of KEYS, by unique key and within a time range: at most as many as asked for, oldest first. The header
/// says how far the index has come. All of this holds after a restart too.
#[tokio::test(flavor = "multi_thread")]
async fn messages_are_found_by_key() {
    let mut member = Member::start("maxMsgsNumBatch=4\ndefaultQueryMaxNum=2\n").await;
    let mut last = 0;
    for n in 0..6u8 {
        last = send_keyed(
            &member,
            "T",
            &format!("all k{n}"),
            &format!("U{n}"),
            vec![n],
        )
        .await;
    }
    send_keyed(&member, "Other", "k1", "U1", vec![9]).await;
    for n in 0..3u8 {
        send_keyed(&member, "T", "", "SAME", vec![n]).await;
    }
    for _ in 0..2 {
        let (code, bodies, header) = found(&member, &for_key("T", "k1"), false).await;
        assert_eq!((code, bodies), (response::SUCCESS, vec![1]));
        assert!(header.index_last_update_timestamp > 0);
        assert!(header.index_last_update_phyoffset > i64::try_from(last).unwrap());
        let (_, bodies, _) = found(&member, &for_key("T", "all"), false).await;
        assert_eq!(bodies, [2, 3, 4, 5], "the newest, oldest first");
        let few = QueryMessageRequestHeader {
            max_num: 1,
            ..for_key("T", "all")
        };
        assert_eq!(found(&member, &few, false).await.1, [5]);
        assert_eq!(found(&member, &for_key("T", "U3"), true).await.1, [3]);
        assert_eq!(found(&member, &for_key("T", "SAME"), true).await.1, [1, 2]);
        let before = QueryMessageRequestHeader {
            end_timestamp: 1000,
            ..for_key("T", "all")
        };
        for (header, unique) in [
            (before, false),
            (for_key("T", "k9"), false),
            (for_key("Missing", "k1"), false),
            (
                QueryMessageRequestHeader {
                    max_num: -1,
                    ..for_key("T", "all")
                },
                false,
            ),
            (for_key("T", "U9"), true),
        ] {
            let (code, bodies, _) = found(&member, &header, unique).await;
            assert_eq!(
                (code, bodies),
                (response::QUERY_NOT_FOUND, vec![]),
                "{header:?}"
            );
        }
        member = member.restart().await;
    }
    member.stop().await;
}

/// An answer stays far below the size limit of a frame, however large the messages are.
#[tokio::test(flavor = "multi_thread")]
async fn an_answer_is_bounded_in_bytes() {
    let member = Member::start("").await;
    for n in 0..4u8 {
        send_keyed(
            &member,
            "T",
            "big",
            &format!("U{n}"),
            vec![n; 3 * 1024 * 1024],
        )
        .await;
    }
    let (code, bodies, _) = found(&member, &for_key("T", "big"), false).await;
    assert_eq!((code, bodies), (response::SUCCESS, vec![2, 3]));
    member.stop().await;
}

/// Any member finds what was acknowledged, by key and by physical offset.
#[tokio::test(flavor = "multi_thread")]
async fn any_member_finds_what_was_acknowledged() {
    let members = Member::start_three().await;
    for n in 0..5u8 {
        let offset = send_keyed(&members[0], "T", "k", &format!("U{n}"), vec![n]).await;
        for member in &members {
            let header = for_key("T", &format!("U{n}"));
            assert_eq!(found(member, &header, true).await.1, [n]);
            let view = ViewMessageRequestHeader {
                offset: offset.try_into().unwrap(),
                ..ViewMessageRequestHeader::default()
            };
            let viewed = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID).with_header(&view);
            let viewed = member.ask(viewed).await;
            assert_eq!(viewed.code, response::SUCCESS);
            let bytes = viewed.body.into_bytes();
            assert_eq!(records(&bytes).next().unwrap().unwrap().body(), [n]);
        }
    }
    let nowhere = ViewMessageRequestHeader {
        offset: 7,
        ..ViewMessageRequestHeader::default()
    };
    let command = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID).with_header(&nowhere);
    assert_eq!(members[1].ask(command).await.code, response::SYSTEM_ERROR);
    for member in members {
        member.stop().await;
    }
}

/// Without the index nothing is found, and sends go on.
#[tokio::test(flavor = "multi_thread")]
async fn the_index_can_be_switched_off() {
    let member = Member::start("messageIndexEnable=false\n").await;
    assert_eq!(send(&member, "T", 0, vec![1]).await.code, response::SUCCESS);
    let (code, ..) = found(&member, &for_key("T", "KEY"), true).await;
    assert_eq!(code, response::QUERY_NOT_FOUND);
    member.stop().await;
}
