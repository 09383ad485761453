//! A group of three: any member takes any request, and clients do not notice a change of leader.

use std::time::Duration;

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{
    ConsumerSendMsgBackRequestHeader, Header, PullMessageRequestHeader, SendMessageResponseHeader,
};
use raftmq_proto::message::pull_sys_flag::{SUBSCRIPTION, SUSPEND};
use raftmq_proto::message::record::records;

use crate::calls::{consumer_ids, heartbeat, pull, pull_header, query, save, send, update};
use crate::support::{Member, within};
use crate::time_targets::time_target;

/// Waits for a leader, and returns it and the other members.
pub(crate) async fn parts(members: impl Into<Vec<Member>>) -> (Member, Vec<Member>) {
    let mut members = members.into();
    let at = leader_among(&members).await;
    (members.swap_remove(at), members)
}

async fn leader_among(members: &[Member]) -> usize {
    let found = async {
        loop {
            match members.iter().position(Member::leads) {
                Some(at) => return at,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    within("a leader", found).await
}

fn offset_of(answer: &RemotingCommand) -> i64 {
    assert_eq!(
        (answer.code, answer.remark.as_deref()),
        (response::SUCCESS, None)
    );
    SendMessageResponseHeader::decode(&answer.ext_fields)
        .unwrap()
        .queue_offset
}

/// Sends, pulls, long polls and offsets give the same answers on every member.
#[tokio::test(flavor = "multi_thread")]
async fn any_member_takes_any_request() {
    let (leader, others) = parts(Member::start_three().await).await;
    let follower = &others[0];
    for n in 0..3 {
        assert_eq!(
            offset_of(&send(follower, "T", 0, vec![n]).await),
            i64::from(n)
        );
    }
    for member in [&leader, follower, &others[1]] {
        let (answer, header) = pull(member, &pull_header("T", 0)).await;
        assert_eq!(
            (
                answer.code,
                header.next_begin_offset,
                header.suggest_which_broker_id
            ),
            (0, 3, 0)
        );
        assert_eq!(records(&answer.body.into_bytes()).count(), 3);
        // Offsets are corrected by the leader, whichever member was asked.
        let (answer, header) = pull(member, &pull_header("T", 99)).await;
        assert_eq!(
            (answer.code, header.next_begin_offset),
            (response::PULL_OFFSET_MOVED, 3)
        );
    }
    assert_eq!(update(follower, 2).await, response::SUCCESS);
    let beyond = follower.ask(save(99, 0)).await;
    assert_eq!(beyond.code, response::SYSTEM_ERROR);
    assert_eq!(
        beyond.remark.as_deref(),
        Some("queueId = 99 is out of range for topic T: 0 to 3")
    );
    assert_eq!(query(&leader, None).await.1.as_deref(), Some("2"));
    assert_eq!(query(&others[1], None).await.1.as_deref(), Some("2"));

    let waiting = PullMessageRequestHeader {
        sys_flag: SUBSCRIPTION | SUSPEND,
        suspend_timeout_millis: 20_000,
        ..pull_header("T", 3)
    };
    let (woken, sent) = tokio::join!(pull(follower, &waiting), async {
        leader
            .until("a pull is held", |info| info["pullsHeld"] == "1")
            .await;
        send(&others[1], "T", 0, vec![3]).await
    });
    assert_eq!(
        (woken.0.code, woken.1.next_begin_offset, offset_of(&sent)),
        (0, 4, 3)
    );
    let unknown = follower.ask(RemotingCommand::request(9999)).await;
    assert_eq!(unknown.code, response::REQUEST_CODE_NOT_SUPPORTED);
    for member in [leader].into_iter().chain(others) {
        member.stop().await;
    }
}

/// While the leader stops gracefully, clients that stay with another member see no failed send, and no offset is used
/// twice or left out. Saved consumer offsets and topics are there under the new leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_planned_change_of_leader_fails_no_send() {
    let (leader, others) = parts(Member::start_three().await).await;
    assert_eq!(offset_of(&send(&others[0], "T", 0, vec![0]).await), 0);
    pull(&others[0], &pull_header("T", 0)).await;
    assert_eq!(update(&others[0], 1).await, response::SUCCESS);
    let sends = async {
        for n in 1..200u8 {
            let answer = within(
                "an answer",
                send(&others[usize::from(n % 2)], "T", 0, vec![n]),
            )
            .await;
            assert_eq!(offset_of(&answer), i64::from(n));
        }
    };
    tokio::join!(leader.stop(), sends);
    leader_among(&others).await;
    let (answer, header) = pull(&others[1], &pull_header("T", 180)).await;
    assert_eq!((answer.code, header.max_offset), (0, 200));
    assert_eq!(query(&others[1], None).await.1.as_deref(), Some("1"));
    for member in others {
        member.stop().await;
    }
}

/// Clients do not repeat a one-way save, so one that came just before leadership moved is saved by the next leader.
#[tokio::test(flavor = "multi_thread")]
async fn one_way_saves_survive_a_change_of_leader() {
    let (mut leader, mut others) = parts(Member::start_three().await).await;
    pull(&leader, &pull_header("T", 0)).await;
    for n in 0..10u8 {
        assert_eq!(
            offset_of(&send(&leader, "T", 0, vec![n]).await),
            i64::from(n)
        );
    }
    for round in 1..=10 {
        leader.tell(save(0, round)).await;
        // A connection's requests are handled in order, so this answer shows that the save has arrived.
        let unknown = leader.ask(RemotingCommand::request(9999)).await;
        assert_eq!(unknown.code, response::REQUEST_CODE_NOT_SUPPORTED);
        leader.hand_over().await;
        let shown = async {
            while query(&leader, None).await.1 != Some(round.to_string()) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        within(&format!("offset {round}"), shown).await;
        let mut all = others;
        all.push(leader);
        (leader, others) = parts(all).await;
    }
    for member in others.into_iter().chain([leader]) {
        member.stop().await;
    }
}

/// The heartbeats of consumers reach a member only some time after its start. If it leads before that,
/// it still names all consumers and serves them.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_has_just_started_knows_the_consumers() {
    let (leader, mut others) = parts(Member::start_three().await).await;
    send(&leader, "T", 0, vec![1]).await;
    for member in others.iter().chain([&leader]) {
        assert_eq!(member.ask(heartbeat("c1")).await.code, 0);
    }
    let restarted = others.remove(0).restart().await;
    // The restarted member may have to catch up first, and any other may have been elected meanwhile.
    let leads = async {
        while !restarted.leads() {
            for member in others.iter().chain([&leader]) {
                member.offer(restarted.id()).await;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within("it to lead", leads).await;
    assert_eq!(consumer_ids(&restarted, "g").await, ["c1"]);
    let by_heartbeat = PullMessageRequestHeader {
        sys_flag: 0,
        subscription: None,
        sub_version: 1,
        ..pull_header("T", 0)
    };
    let (answer, _) = pull(&restarted, &by_heartbeat).await;
    assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
    for member in others.into_iter().chain([leader, restarted]) {
        member.stop().await;
    }
}

/// With one member left of three no message is acknowledged: sends and queries of offsets are refused after a while, and
/// pulls are answered from what the member has applied.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_nothing_is_acknowledged() {
    let (leader, mut others) = parts(Member::start_three().await).await;
    assert_eq!(offset_of(&send(&leader, "T", 0, vec![0]).await), 0);
    let last = others.remove(0);
    // An acknowledged message is applied on the leader; the other members apply it a moment later.
    let index = |text: &str| text.parse::<u64>().unwrap();
    let applied = index(&leader.info().await["raftAppliedIndex"]);
    last.until("the entry is applied", |info| {
        index(&info["raftAppliedIndex"]) >= applied
    })
    .await;
    within("stops", async {
        tokio::join!(leader.stop(), others.remove(0).stop())
    })
    .await;
    let start = std::time::Instant::now();
    let answer = send(&last, "T", 0, vec![1]).await;
    assert!(
        matches!(
            answer.code,
            response::SYSTEM_BUSY | response::SYSTEM_ERROR | response::SERVICE_NOT_AVAILABLE
        ),
        "{answer:?}"
    );
    time_target("the rejection", start.elapsed(), 10_000);
    assert_ne!(query(&last, None).await.0, response::SUCCESS);
    // The Go client drops a message that it gives back as soon as it has any answer, so it gets none for as long as it waits.
    let header = ConsumerSendMsgBackRequestHeader {
        group: "g".to_owned(),
        ..Default::default()
    };
    for (language, waits) in [(LanguageCode::JAVA, false), (LanguageCode::GO, true)] {
        let start = std::time::Instant::now();
        let request = RemotingCommand {
            language,
            ..RemotingCommand::request(request::CONSUMER_SEND_MSG_BACK).with_header(&header)
        };
        assert_ne!(last.ask(request).await.code, response::SUCCESS);
        match waits {
            true => assert!(start.elapsed() > Duration::from_secs(3)),
            false => time_target("the rejection", start.elapsed(), 3000),
        }
    }
    let (answer, _) = pull(&last, &pull_header("T", 0)).await;
    assert_eq!(answer.code, response::SUCCESS);
    let info = last
        .ask(RemotingCommand::request(request::GET_BROKER_RUNTIME_INFO))
        .await;
    assert_eq!(info.code, response::SUCCESS);
    last.stop().await;
}

/// With `rejectPullConsumerEnable`, a client that is no push consumer of the group gets no messages from any member.
#[tokio::test(flavor = "multi_thread")]
async fn no_member_serves_a_rejected_pull_consumer() {
    let members = Member::start_three_with("rejectPullConsumerEnable=true\n").await;
    let (leader, others) = parts(members).await;
    send(&leader, "T", 0, vec![1]).await;
    for member in others.iter().chain([&leader]) {
        let (answer, _) = pull(member, &pull_header("T", 0)).await;
        assert_eq!(answer.code, response::SUBSCRIPTION_NOT_EXIST);
        assert_eq!(member.ask(heartbeat("c1")).await.code, response::SUCCESS);
        let (answer, _) = pull(member, &pull_header("T", 0)).await;
        assert_eq!(answer.code, response::SUCCESS);
    }
    for member in others.into_iter().chain([leader]) {
        member.stop().await;
    }
}
