//! Quotas through a follower and a change of leader. `tests/compat` measures their rates.

use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::pull_sys_flag;
use raftmq_proto::message::record::records;

use crate::calls::{command, pull, pull_header, send, succeeds};
use crate::group::parts;
use crate::pop::pop;
use crate::support::{Member, until};

pub(crate) fn quota(subject: &str, rate: &str, value: &str) -> RemotingCommand {
    command(
        request::RAFT_UPDATE_QUOTA,
        &[("subject", subject), (rate, value)],
    )
}

async fn with_messages(count: u8) -> Member {
    let member = Member::start("").await;
    member.group().raise_feature_level().await;
    for nth in 0..count {
        send(&member, "T", 0, vec![nth]).await;
    }
    member
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_are_delayed_and_then_rejected_by_any_leader() {
    let (former, others) = parts(Member::start_three().await).await;
    former.group().raise_feature_level().await;
    succeeds(&former, quota("Topic:T", "sendMessages", "10")).await;
    succeeds(&former, quota("Topic:Closed", "sendBytes", "0")).await;
    former.hand_over().await;
    until("the quotas", async || {
        let list = former.ask(command(request::RAFT_LIST_QUOTAS, &[])).await;
        String::from_utf8_lossy(&list.body.to_bytes()).contains("Closed")
    })
    .await;
    let began = Instant::now();
    for nth in 0..22 {
        assert_eq!(send(&former, "T", 0, vec![nth]).await.code, 0);
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
    let rejected = send(&former, "Closed", 0, vec![1]).await;
    assert_eq!(rejected.code, response::FLOW_CONTROL);
    assert!(rejected.remark.unwrap().contains("Topic:Closed"));
    let leader = others.iter().find(|it| it.leads()).unwrap_or(&former);
    assert_eq!(leader.group().store().state.next_offset("Closed", 0), 0);
    assert!(leader.info().await["quotaRejects"].contains("Topic:Closed"));
}

/// The leader has room to delay only seven of these rejections.
#[tokio::test(flavor = "multi_thread")]
async fn a_flood_through_a_follower_gets_no_early_rejection() {
    let (leader, others) = parts(Member::start_three().await).await;
    leader.group().raise_feature_level().await;
    succeeds(&leader, quota("Topic:T", "sendBytes", "0")).await;
    let flood = (0..16).map(async |_| {
        let began = Instant::now();
        let code = send(&others[0], "T", 0, vec![0; 1 << 20]).await.code;
        (code, began.elapsed() >= Duration::from_secs(1))
    });
    assert_eq!(join_all(flood).await, [(response::FLOW_CONTROL, true); 16]);
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_pulls_and_pops_get_every_message_once() {
    let member = with_messages(30).await;
    succeeds(&member, quota("Group:g@T", "receiveMessages", "30")).await;
    let (began, mut next, mut pulled, mut popped) = (Instant::now(), 0, Vec::new(), Vec::new());
    until("the messages", async || {
        let (response, header) = pull(&member, &pull_header("T", next)).await;
        let body = response.body.to_bytes();
        assert!(records(&body).count() <= 3);
        pulled.extend(records(&body).map(|it| it.unwrap().body()[0]));
        next = header.next_begin_offset;
        let got = pop(&member, 32, 60_000, 0).await;
        popped.extend(got.iter().map(|it| it.body.as_bytes()[0]));
        next == 30 && popped.len() >= 30
    })
    .await;
    assert!(pulled.into_iter().eq(0..30) && popped.into_iter().eq(0..30));
    assert!(began.elapsed() >= Duration::from_millis(900));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_group_gets_nothing_through_a_restart_until_it_is_resumed() {
    let member = with_messages(1).await;
    succeeds(&member, quota("Group:g", "receiveMessages", "0")).await;
    let (member, mut header) = (member.restart().await, pull_header("T", 0));
    let ((response, empty), popped) = tokio::join!(pull(&member, &header), pop(&member, 1, 1, 0));
    assert_eq!(
        (response.code, empty.next_begin_offset),
        (response::PULL_RETRY_IMMEDIATELY, 0)
    );
    assert!(response.body.is_empty() && popped.is_empty());

    header.sys_flag |= pull_sys_flag::SUSPEND;
    header.suspend_timeout_millis = 60_000;
    let resume = succeeds(&member, quota("Group:g", "receiveMessages", "none"));
    let ((response, _), popped, ()) = tokio::join!(
        pull(&member, &header),
        pop(&member, 1, 9000, 60_000),
        resume
    );
    assert_eq!((response.code, popped[0].retries), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_without_effect_is_rejected() {
    let member = with_messages(0).await;
    for subject in ["User:alice", "Group:g", "Topic:%RETRY%g", "T"] {
        let response = member.ask(quota(subject, "sendMessages", "1")).await;
        assert_eq!(response.code, response::INVALID_PARAMETER, "{subject}");
    }
    let held_back = Member::start("raftFeatureLevelMax=9\n").await;
    let response = held_back.ask(quota("Topic:T", "sendMessages", "1")).await;
    assert!(response.remark.unwrap().contains("feature level 10"));
}
