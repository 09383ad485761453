//! Late ends of transactions, recalls of several copies, and properties at their size limit.

use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    EndTransactionRequestHeader, Header, SendMessageRequestHeader, SendMessageResponseHeader,
};
use raftmq_proto::message::id::{offset_message_id, parse_offset_message_id};
use raftmq_proto::message::name::TRANS_CHECK_MAX_TIME_TOPIC as GIVEN_UP;
use raftmq_proto::message::properties::{self, PROPERTIES_MAX};
use raftmq_proto::message::record::records;
use raftmq_proto::message::sys_flag::{TRANSACTION_COMMIT_TYPE, TRANSACTION_ROLLBACK_TYPE};
use raftmq_proto::table;

use crate::calls::{self, command, pull, pull_header, send_header, succeeds};
use crate::group::parts;
use crate::support::{Member, within};

const GIVES_UP: &str = "transactionCheckInterval=50\ntransactionTimeOut=0\ntransactionCheckMax=1\n";
pub(crate) const HALF: [(&str, &str); 2] = [("TRAN_MSG", "true"), ("PGROUP", "p")];

pub(crate) async fn try_send(member: &Member, pairs: &[(&str, &str)], body: u8) -> RemotingCommand {
    let mut send = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(vec![body]);
    let header = SendMessageRequestHeader {
        properties: Some(properties::encode(pairs.iter().copied())),
        ..send_header("T", 0)
    };
    header.encode_v2(&mut send.ext_fields);
    member.ask(send).await
}

pub(crate) async fn send(
    member: &Member,
    pairs: &[(&str, &str)],
    body: u8,
) -> SendMessageResponseHeader {
    let sent = try_send(member, pairs, body).await;
    assert_eq!(sent.code, response::SUCCESS, "{:?}", sent.remark);
    SendMessageResponseHeader::decode(&sent.ext_fields).unwrap()
}

pub(crate) async fn end(member: &Member, half: &SendMessageResponseHeader, outcome: i32) -> i32 {
    let position = parse_offset_message_id(&half.msg_id).unwrap().1;
    let header = EndTransactionRequestHeader {
        producer_group: "p".to_owned(),
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: position.try_into().unwrap(),
        commit_or_rollback: outcome,
        ..EndTransactionRequestHeader::default()
    };
    let end = RemotingCommand::request(request::END_TRANSACTION).with_header(&header);
    member.ask(end).await.code
}

/// Waits for at least `count` messages, and returns the body and the ID of each.
async fn stored(member: &Member, topic: &str, count: usize) -> Vec<(u8, String)> {
    let found = async {
        loop {
            let (pulled, _) = pull(member, &pull_header(topic, 0)).await;
            let bytes = pulled.body.into_bytes();
            let found = records(&bytes).map(Result::unwrap).map(|record| {
                let id = offset_message_id(record.store_host(), record.physical_offset());
                (record.body()[0], id)
            });
            let found: Vec<_> = found.collect();
            if found.len() >= count {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within(topic, found).await
}

pub(crate) async fn bodies(member: &Member, count: usize) -> Vec<u8> {
    let found = stored(member, "T", count).await;
    found.into_iter().map(|(body, _)| body).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_given_up_ends_once_at_the_next_leader() {
    let (leader, others) = parts(Member::start_three_with(GIVES_UP).await).await;
    let mut halves = Vec::new();
    for body in 0..3 {
        halves.push(send(&leader, &HALF, body).await);
    }
    let given_up = stored(&leader, GIVEN_UP, 3).await;
    leader.hand_over().await;
    let member = &others[0];
    let [committed, rolled_back, resumed] = &halves[..] else {
        unreachable!()
    };
    assert_eq!(end(member, committed, TRANSACTION_COMMIT_TYPE).await, 0);
    assert_eq!(end(member, rolled_back, TRANSACTION_ROLLBACK_TYPE).await, 0);
    let (_, id) = given_up.iter().find(|(body, _)| *body == 2).unwrap();
    succeeds(
        member,
        command(request::RESUME_CHECK_HALF_MESSAGE, &[("msgId", id)]),
    )
    .await;
    for half in [committed, rolled_back, resumed] {
        assert_ne!(end(member, half, TRANSACTION_COMMIT_TYPE).await, 0);
    }
    assert_eq!(bodies(member, 1).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_given_up_neither_pins_the_log_nor_outlives_it() {
    let member = Member::start(GIVES_UP).await;
    let half = send(&member, &HALF, 1).await;
    stored(&member, GIVEN_UP, 1).await;
    let state = &member.group().store().state;
    let rows = || state.rows(table::GIVEN_UP, &[], 10).unwrap().len();
    assert_eq!(rows(), 1);
    for _ in 0..6 {
        assert_eq!(calls::send(&member, "U", 0, vec![0; 3 << 20]).await.code, 0);
    }
    member.group().trim(16 << 20).await.unwrap();
    let swept = async {
        while rows() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within("deletion of the row", swept).await;
    assert_ne!(end(&member, &half, TRANSACTION_COMMIT_TYPE).await, 0);
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_removes_the_copies_of_a_retried_send_and_no_other() {
    let member = Member::start("recallMessageEnable=true\n").await;
    let timer = |delay| [("UNIQ_KEY", "K"), ("TIMER_DELAY_MS", delay)];
    send(&member, &timer("2500"), 1).await;
    send(&member, &timer("3000"), 2).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    let handle = send(&member, &timer("3000"), 2)
        .await
        .recall_handle
        .unwrap();
    let fields = [
        ("topic", "T"),
        ("recallHandle", &*handle),
        ("producerGroup", "p"),
    ];
    succeeds(&member, command(request::RECALL_MESSAGE, &fields)).await;
    send(&member, &[("TIMER_DELAY_MS", "3000")], 3).await;
    assert_eq!(bodies(&member, 2).await, [1, 3]);
    member.stop().await;
}

/// Deliveries and checks add properties, which must never make an accepted message undeliverable.
#[tokio::test(flavor = "multi_thread")]
async fn messages_with_the_largest_properties_are_delivered() {
    let member = Member::start(GIVES_UP).await;
    let largest = async |pairs: &[(&str, &str)], body| {
        for size in (PROPERTIES_MAX - 400..PROPERTIES_MAX).rev() {
            let filler = "x".repeat(size);
            let sent = try_send(&member, &[pairs, &[("filler", &*filler)]].concat(), body).await;
            if sent.code == response::SUCCESS {
                return SendMessageResponseHeader::decode(&sent.ext_fields).unwrap();
            }
        }
        panic!("no size was accepted");
    };
    largest(&[("TIMER_DELAY_MS", "100")], 1).await;
    assert_eq!(bodies(&member, 1).await, [1]);
    let half = largest(&[HALF[0], HALF[1], ("TIMER_DELAY_MS", "100")], 2).await;
    stored(&member, GIVEN_UP, 1).await;
    assert_eq!(end(&member, &half, TRANSACTION_COMMIT_TYPE).await, 0);
    assert_eq!(bodies(&member, 2).await, [1, 2]);
    member.stop().await;
}
