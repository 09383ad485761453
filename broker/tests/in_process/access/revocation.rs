//! A change of the rules reaches requests that are held, and clients that are registered.

use std::time::Duration;

use raftmq_proto::body::ConsumerListBody;
use raftmq_proto::message::pull_sys_flag::{SUBSCRIPTION, SUSPEND};

use super::*;
use crate::calls::{heartbeat, pull_header};

const CONSUMER: [&str; 2] = ["Allow Sub Topic:T", "Allow Sub Group:g"];

/// Both last longer than a test waits for a response.
fn long_polls() -> [RemotingCommand; 2] {
    let mut pull = pull_header("T", 0);
    (pull.sys_flag, pull.suspend_timeout_millis) = (SUBSCRIPTION | SUSPEND, 60_000);
    let pop = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "-1"),
        ("maxMsgNums", "1"),
        ("invisibleTime", "60000"),
        ("pollTime", "60000"),
    ];
    let pull = command(request::PULL_MESSAGE, &[]).with_header(&pull);
    [pull, command(request::POP_MESSAGE, &pop)]
}

fn user_change(code: i32, user: &str, json: &str) -> RemotingCommand {
    let body = format!(r#"{{"username":"{user}"{json}}}"#).into_bytes();
    signed("root", command(code, &[("username", user)]).with_body(body))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_revocation_ends_long_polls() {
    let members = start_three().await;
    let revocations = [
        ("a", policy("a", &["Deny Sub Topic:T"])),
        ("b", user_change(request::AUTH_DELETE_USER, "b", "")),
        (
            "c",
            user_change(request::AUTH_UPDATE_USER, "c", r#","userStatus":"disable""#),
        ),
        (
            "d",
            user_change(
                request::AUTH_UPDATE_USER,
                "d",
                r#","password":"another one""#,
            ),
        ),
    ];
    for (user, revocation) in revocations {
        add_user(&members[0], user, &CONSUMER).await;
        let polls = members[..2].iter().flat_map(|member| {
            long_polls().map(|poll| async move {
                // As consumers do, after a change of the rules that woke their pull.
                loop {
                    let response = member.ask(signed(user, poll.clone())).await;
                    if response.code != 19 {
                        return response;
                    }
                }
            })
        });
        let polls = futures::future::join_all(polls);
        tokio::pin!(polls);
        let early = tokio::time::timeout(Duration::from_millis(400), &mut polls).await;
        assert!(early.is_err(), "{early:?}");
        succeeds(&members[2], revocation).await;
        for response in polls.await {
            assert!(is_denied(&response), "{user}: {response:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_consumer_leaves_its_group() {
    let member = start_one("").await;
    let clients = ["a", "b"].map(|user| (user, member.client_told().0));
    for (user, client) in &clients {
        add_user(&member, user, &CONSUMER).await;
        member.ask_by(client, signed(user, heartbeat(user))).await;
    }
    let consumers = async || {
        let list = command(
            request::GET_CONSUMER_LIST_BY_GROUP,
            &[("consumerGroup", "g")],
        );
        let body = member.ask(signed("b", list)).await.body.into_bytes();
        ConsumerListBody::from_json(&body).unwrap().consumer_id_list
    };
    assert_eq!(consumers().await, ["a", "b"]);
    succeeds(&member, policy("a", &["Deny Sub Group:g"])).await;
    within("the eviction", async {
        while consumers().await != ["b"] {}
    })
    .await;
}
