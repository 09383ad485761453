//! A member that may have missed a revocation serves no client.

use std::time::Duration;

use raftmq_proto::code::response;

use super::*;
use crate::calls::pull_header;

/// `accessRulesMaxAgeMillis` by default.
const MAX_AGE: Duration = Duration::from_secs(1);

fn pull() -> RemotingCommand {
    let mut pull = pull_header("T", 0);
    pull.sys_flag = raftmq_proto::message::pull_sys_flag::SUBSCRIPTION;
    signed(
        "reader",
        command(request::PULL_MESSAGE, &[]).with_header(&pull),
    )
}

/// The only member left of a group. It cannot tell this from a partition.
async fn isolated(more: &str) -> Member {
    let mut members = Member::start_three_with(&format!("{ENFORCED}{more}")).await;
    prepare(&members[0]).await;
    members.sort_by_cached_key(|member| !member.leads());
    let [leader, other, alone] = members;
    store(&leader, message("T", "", b"x")).await;
    let grants = ["Allow Sub Topic:T", "Allow Sub Group:g"];
    add_user(&leader, "reader", &grants).await;
    within("a pull", async {
        while alone.ask(pull()).await.code != 0 {}
    })
    .await;
    other.stop().await;
    leader.stop().await;
    tokio::time::sleep(MAX_AGE).await;
    alone
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_member_rejects_reads_and_local_changes() {
    let member = isolated("").await;
    let update = command(request::UPDATE_BROKER_CONFIG, &[]);
    let update = signed("root", update.with_body(b"transactionCheckMax=3".to_vec()));
    for request in [pull(), update] {
        let rejection = member.ask(request).await;
        assert_eq!(rejection.code, response::SERVICE_NOT_AVAILABLE);
        let remark = rejection.remark.unwrap();
        assert!(remark.contains("accessRulesMaxAgeMillis"), "{remark}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_override_keeps_an_isolated_member_readable() {
    let member = isolated("accessRulesMaxAgeMillis=0\n").await;
    succeeds(&member, pull()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_store_does_not_revive_the_configured_password() {
    for more in ["", "accessRulesMaxAgeMillis=0\n"] {
        let [first, second, third] = Member::start_three_with(&format!("{ENFORCED}{more}")).await;
        prepare(&first).await;
        let body = br#"{"username":"root","password":"another one"}"#.to_vec();
        let change = command(request::AUTH_UPDATE_USER, &[("username", "root")]);
        succeeds(&first, signed("root", change.with_body(body))).await;
        second.stop().await;
        third.stop().await;
        let empty = first.restart_empty().await;
        let config = signed("root", command(request::GET_BROKER_CONFIG, &[]));
        assert_eq!(
            empty.ask(config).await.code,
            response::SERVICE_NOT_AVAILABLE
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_can_be_enabled_on_a_follower_first() {
    let user = ENFORCED.lines().last().unwrap();
    let mut members = Member::start_three_with(&format!("{user}\n")).await;
    members.sort_by_cached_key(|member| !member.leads());
    let [leader, _other, follower] = members;
    let follower = follower.restart_with("authenticationEnabled=true\n").await;
    let config = || command(request::GET_BROKER_CONFIG, &[]);
    within("a login", async {
        while follower.ask(signed("root", config())).await.code != 0 {}
    })
    .await;
    assert!(is_denied(&follower.ask(config()).await));
    assert!(!follower.leads());
    succeeds(&leader, config()).await;
}
