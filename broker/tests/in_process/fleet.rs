//! Many idle consumers: where their long polls wait, and what wakes them.

use std::time::Duration;

use futures::future::join_all;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::message::pull_sys_flag::{SUBSCRIPTION, SUSPEND};

use crate::calls::{command, create_topics, heartbeat, pull_header, send, succeeds};
use crate::group::parts;
use crate::support::{Member, until};

/// The response codes of `count` long polls of a consumer group in queue 0 of topic T.
async fn polls(member: &Member, group: &str, count: usize) -> Vec<i32> {
    let header = PullMessageRequestHeader {
        consumer_group: group.to_owned(),
        sys_flag: SUBSCRIPTION | SUSPEND,
        suspend_timeout_millis: 60_000,
        ..pull_header("T", 0)
    };
    let pull = RemotingCommand::request(request::PULL_MESSAGE).with_header(&header);
    join_all((0..count).map(|_| async { member.ask(pull.clone()).await.code })).await
}

async fn holds(member: &Member, count: u64) {
    until("the polls are held", async || {
        member.metric("raftmq_pulls_held") == count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_holds_all_long_polls_of_a_follower() {
    let (leader, followers) = parts(Member::start_three_with("raftForwardMax=8\n").await).await;
    succeeds(&leader, create_topics(["T"], 1)).await;
    succeeds(&leader, heartbeat("c")).await;
    let wake = async {
        holds(&leader, 3000).await;
        assert_eq!(followers[0].metric("raftmq_pulls_held"), 0);
        assert_eq!(send(&followers[0], "T", 0, vec![1]).await.code, 0);
    };
    let (codes, ()) = tokio::join!(polls(&followers[0], "g", 3000), wake);
    assert_eq!(codes, [response::SUCCESS; 3000]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_of_one_group_wakes_no_poll_of_another() {
    let member = Member::start("").await;
    succeeds(&member, create_topics(["T"], 1)).await;
    let events = async {
        holds(&member, 110).await;
        let unused = [("groupName", "unused"), ("cleanOffset", "true")];
        succeeds(&member, command(request::DELETE_SUBSCRIPTIONGROUP, &unused)).await;
        let reset = [
            ("group", "reset"),
            ("topic", "T"),
            ("timestamp", "0"),
            ("isForce", "true"),
        ];
        let reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset);
        succeeds(&member, reset).await;
        holds(&member, 100).await;
        send(&member, "T", 0, vec![1]).await;
    };
    let (others, reset, ()) = tokio::join!(
        polls(&member, "g", 100),
        polls(&member, "reset", 10),
        events
    );
    assert_eq!(others, [response::SUCCESS; 100]);
    assert!(!reset.contains(&response::SUCCESS));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_is_reported_before_it_is_reached() {
    for key in ["longPollsMax", "pullThreadPoolQueueCapacity"] {
        let member = Member::start(&format!("{key}=10\n")).await;
        succeeds(&member, create_topics(["T"], 1)).await;
        assert!(!member.info().await.contains_key("limitsNear"));
        let observe = async {
            holds(&member, 9).await;
            let report = member.info().await.remove("limitsNear");
            let expected = "long_polls has 9 of 10 (raise longPollsMax)";
            assert_eq!(report.as_deref(), Some(expected));
            send(&member, "T", 0, vec![1]).await;
        };
        tokio::join!(polls(&member, "g", 9), observe);
    }
}

/// Neither consumer pulls, so both look stalled to a new leader.
#[tokio::test(flavor = "multi_thread")]
async fn only_an_old_java_consumer_is_told_to_rebalance_after_a_failover() {
    let (leader, followers) = parts(Member::start_three().await).await;
    succeeds(&leader, create_topics(["T"], 1)).await;
    let mut consumers = Vec::new();
    for (id, version) in [("4.9.8", 409), ("5.3.3", 479)] {
        let (client, told) = followers[0].client_told();
        let mut beat = heartbeat(id);
        (beat.language, beat.version) = (LanguageCode::JAVA, version);
        for member in &followers {
            assert_eq!(member.ask_by(&client, beat.clone()).await.code, 0);
        }
        consumers.push((client, told));
    }
    // The followers have just started, so they send no notice for these arrivals.
    leader.broker.abandon().await;
    let notice = tokio::time::timeout(Duration::from_secs(30), consumers[0].1.recv()).await;
    let code = notice.unwrap().unwrap().code;
    assert_eq!(code, request::NOTIFY_CONSUMER_IDS_CHANGED);
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(consumers[1].1.try_recv().is_err());
}
