//! Topics with `dedup.window`.

use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::code::{request, response};
use raftmq_proto::command::{Op, TrimLog};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header, SendMessageRequestHeader, SendMessageResponseHeader};
use raftmq_proto::message::batch::{BatchItem, encode_batch};
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::message::properties;
use raftmq_proto::message::sys_flag::{TRANSACTION_COMMIT_TYPE, TRANSACTION_ROLLBACK_TYPE};
use raftmq_proto::table::FEATURE_LEVEL_DEDUP;

use crate::calls::{command, delete_topic, send_header, succeeds};
use crate::deferred::{HALF, bodies, end, send, try_send};
use crate::group::parts;
use crate::support::{Member, until};

const KEY: (&str, &str) = ("DEDUP_KEY", "order-1");

fn set_window(topic: &str, seconds: &str) -> RemotingCommand {
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "2"),
        ("writeQueueNums", "2"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("attributes", &format!("+dedup.window={seconds}")),
    ];
    command(request::UPDATE_AND_CREATE_TOPIC, &fields)
}

async fn with_window(leader: Member, seconds: &str) -> Member {
    let level = leader.group().raise_feature_level().await;
    assert!(level >= FEATURE_LEVEL_DEDUP);
    succeeds(&leader, set_window("T", seconds)).await;
    leader
}

async fn start(more: &str) -> Member {
    with_window(Member::start(more).await, "600").await
}

fn stored(member: &Member) -> u64 {
    let state = &member.group().store().state;
    state.next_offset("T", 0) + state.next_offset("T", 1)
}

async fn send_with(
    member: &Member,
    code: i32,
    header: SendMessageRequestHeader,
    body: Vec<u8>,
) -> SendMessageResponseHeader {
    let mut send = RemotingCommand::request(code).with_body(body);
    header.encode_v2(&mut send.ext_fields);
    let response = member.ask(send).await;
    assert_eq!(response.code, 0, "{:?}", response.remark);
    // Java clients fail without it.
    assert!(response.ext_fields.get("TRACE_ON").is_some());
    SendMessageResponseHeader::decode(&response.ext_fields).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_gets_the_first_response_after_a_failover_a_restart_and_a_wipe() {
    let (leader, mut others) = parts(Member::start_three().await).await;
    let leader = with_window(leader, "600").await;
    let firsts = join_all((0..20).map(|_| send(&leader, &[KEY], 1))).await;
    assert!(firsts.iter().all(|it| *it == firsts[0]));
    let wiped = others.remove(0).restart_empty().await;
    let restarted = others.remove(0);
    until("a vote", async || {
        stored(&wiped) == 1 && !wiped.group().recovering()
    })
    .await;
    let restarted = restarted.restart().await;
    let members = [&wiped, &restarted, &leader];
    for next in members {
        until("a transfer", async || {
            join_all(members.map(|it| it.offer(next.id()))).await;
            next.leads()
        })
        .await;
        assert_eq!(send(next, &[KEY], 2).await, firsts[0]);
        assert_eq!(next.metric("raftmq_dedup_conflicts_total"), 1);
    }
    assert_eq!(bodies(&leader, 1).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_in_another_queue_is_a_duplicate_and_a_changed_object_is_not() {
    let member = start("").await;
    let single = |header, body| send_with(&member, request::SEND_MESSAGE_V2, header, vec![body]);
    let first = single(send_header("T", 0), 1).await;
    let retry = SendMessageRequestHeader {
        born_timestamp: 99,
        ..send_header("T", 1)
    };
    assert_eq!(single(retry, 1).await, first);
    assert_eq!(single(send_header("T", 0), 2).await.queue_offset, 1);
    let resend = SendMessageRequestHeader {
        producer_group: "ReSendMsgById".to_owned(),
        ..send_header("T", 0)
    };
    assert_eq!(single(resend, 1).await.queue_offset, 2);
    for _ in 0..2 {
        single(send_header("Plain", 0), 1).await;
    }
    assert_eq!(member.group().store().state.next_offset("Plain", 0), 2);
    assert_eq!(member.metric("raftmq_dedup_keys"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_stores_its_new_messages_and_names_every_copy() {
    let member = start("").await;
    let batch = async |keys: &[u8]| {
        let items = keys.chunks(1).map(|key| BatchItem {
            flag: 0,
            body: key,
            properties: properties::encode([("DEDUP_KEY", &*key[0].to_string())]).into(),
        });
        let body = encode_batch(&items.collect::<Vec<_>>()).unwrap().to_vec();
        let header = send_header("T", 0);
        let sent = send_with(&member, request::SEND_BATCH_MESSAGE, header, body).await;
        Vec::from_iter(sent.msg_id.split(',').map(str::to_owned))
    };
    let first = batch(&[1, 2]).await;
    assert_eq!(batch(&[1, 2]).await, first);
    let mixed = batch(&[3, 2, 4, 3]).await;
    let others = batch(&[3, 4]).await;
    let expected = [&others[0], &first[1], &others[1], &others[0]];
    assert_eq!(Vec::from_iter(&mixed), expected);
    assert_eq!(bodies(&member, 4).await, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_deduplicated_at_its_commit() {
    let member = start("").await;
    let pairs = [HALF[0], HALF[1], ("UNIQ_KEY", "A")];
    let rolled_back = send(&member, &pairs, 1).await;
    assert_eq!(
        end(&member, &rolled_back, TRANSACTION_ROLLBACK_TYPE).await,
        0
    );
    let halves = join_all([1, 1, 1, 2].map(|body| send(&member, &pairs, body))).await;
    let commits = halves.iter();
    let commits = commits.map(|half| end(&member, half, TRANSACTION_COMMIT_TYPE));
    assert_eq!(join_all(commits).await, [0; 4]);
    let mut found = bodies(&member, 2).await;
    found.sort_unstable();
    assert_eq!(found, [1, 2]);
    let state = &member.group().store().state;
    for half in halves {
        let position = parse_offset_message_id(&half.msg_id).unwrap().1;
        assert_eq!(state.open_transaction(position).unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_message_is_delivered_once_and_can_be_sent_again_after_its_recall() {
    let member = start("recallMessageEnable=true\nmessageDelayLevel=1s\n").await;
    let late = [KEY, ("TIMER_DELAY_SEC", "3600")];
    let first = send(&member, &late, 1).await;
    assert_eq!(send(&member, &late, 1).await, first);
    let handle = first.recall_handle.unwrap();
    let fields = [("topic", "T"), ("recallHandle", &handle)];
    succeeds(&member, command(request::RECALL_MESSAGE, &fields)).await;
    let member = member.restart().await;
    let soon = [KEY, ("DELAY", "1")];
    let second = send(&member, &soon, 2).await;
    assert_eq!(bodies(&member, 1).await, [2]);
    assert_eq!(send(&member, &soon, 2).await, second);
    assert_eq!(member.metric("raftmq_dedup_duplicates_total"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_of_a_consumer_are_never_dropped() {
    let member = start("").await;
    let sent = send(&member, &[KEY], 1).await;
    assert_eq!(bodies(&member, 1).await, [1]);
    let position = parse_offset_message_id(&sent.msg_id).unwrap().1.to_string();
    let fields = [("offset", &*position), ("group", "g"), ("delayLevel", "-1")];
    for _ in 0..2 {
        succeeds(&member, command(request::CONSUMER_SEND_MSG_BACK, &fields)).await;
    }
    assert_eq!(member.group().store().state.next_offset("%DLQ%g", 0), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_index_rejects_new_keys_until_old_ones_expire() {
    let member = start("dedupMemoryMax=4096\n").await;
    let first = send(&member, &[KEY], 1).await;
    let half = send(&member, &HALF, 1).await;
    let numbered = async |nth: u32| try_send(&member, &[("DEDUP_KEY", &nth.to_string())], 1).await;
    for nth in 1..128 {
        assert_eq!(numbered(nth).await.code, response::SUCCESS);
    }
    for rejected in [numbered(128).await, try_send(&member, &HALF, 1).await] {
        assert_eq!(rejected.code, response::SERVICE_NOT_AVAILABLE);
        assert!(rejected.remark.unwrap().contains("dedupMemoryMax = 4096"));
    }
    assert_eq!(member.metric("raftmq_dedup_memory_bytes"), 4096);
    assert!(member.info().await["dedupFull"].contains("100 %"));
    assert_eq!(send(&member, &[KEY], 1).await, first);
    assert_eq!(end(&member, &half, TRANSACTION_COMMIT_TYPE).await, 0);

    succeeds(&member, set_window("T", "1")).await;
    until("expiry", async || member.metric("raftmq_dedup_keys") == 0).await;
    assert_eq!(numbered(128).await.code, response::SUCCESS);
    assert_ne!(send(&member, &[KEY], 1).await, first);
    assert_eq!(stored(&member), 131);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_fills_the_index_leaves_room_for_another() {
    let member = start("dedupMemoryMax=4096\n").await;
    succeeds(&member, set_window("Quiet", "600")).await;
    let accepted = async |topic: &str| {
        let mut count = 0;
        for nth in 0..200 {
            let header = SendMessageRequestHeader {
                properties: Some(format!("DEDUP_KEY\u{1}{nth}\u{2}")),
                ..send_header(topic, 0)
            };
            let mut send = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(vec![1]);
            header.encode_v2(&mut send.ext_fields);
            count += u32::from(member.ask(send).await.code == response::SUCCESS);
        }
        count
    };
    assert_eq!((accepted("T").await, accepted("Quiet").await), (128, 32));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_ends_with_its_topic_or_its_record() {
    let member = start("").await;
    send(&member, &[KEY], 1).await;
    succeeds(&member, delete_topic("T")).await;
    let member = with_window(member, "600").await;
    send(&member, &[KEY], 2).await;
    assert_eq!(bodies(&member, 1).await, [2]);

    let position = member.log().end_position();
    let trim = vec![Op::TrimLog(TrimLog { position })];
    member.group().propose(trim, Duration::MAX).await.unwrap();
    assert!(member.info().await["dedupTrimmed"].ends_with(": T"));
    assert_eq!(send(&member, &[KEY], 3).await.queue_offset, 1);
    assert_eq!(member.metric("raftmq_dedup_trimmed_total"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_window_that_would_not_hold_is_rejected() {
    let member = Member::start("raftFeatureLevelMax=6\n").await;
    member.group().raise_feature_level().await;
    for (topic, seconds, why) in [
        ("T", "120", "feature level 6"),
        ("%RETRY%g", "120", "retry, dead-letter"),
        ("T", "2w", "'2w' is not allowed: a number of seconds"),
        ("T", "-1", "'-1' is not allowed"),
        ("T", "86401", "up to 86400"),
        ("T", "", "'' is not allowed"),
    ] {
        let remark = member.ask(set_window(topic, seconds)).await.remark;
        assert!(remark.as_ref().unwrap().contains(why), "{remark:?}");
    }
    succeeds(&member, set_window("T", " 0")).await;
    for _ in 0..2 {
        send(&member, &[KEY], 1).await;
    }
    assert_eq!(stored(&member), 2);
}
