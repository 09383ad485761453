//! Audit mode, white lists, address rules and ACL 1.0 accounts.

use raftmq_proto::body::SecurityStatus;
use raftmq_proto::header::FRONT_FIELD;
use raftmq_proto::signature::RELAYED_FOR;
use tempfile::TempDir;

use super::*;
use crate::calls::{delete_topic, heartbeat};
use crate::support::until;

#[tokio::test(flavor = "multi_thread")]
async fn audit_mode_counts_and_allows_all_but_grants() {
    let member = start_one("accessAuditOnly=true\n").await;
    succeeds(&member, message("T", "", b"x")).await;
    succeeds(&member, signed("stranger", message("T", "", b"x"))).await;
    let status = signed("root", command(request::RAFT_SECURITY_STATUS, &[]));
    let status = SecurityStatus::from_json(&member.ask(status).await.body.into_bytes()).unwrap();
    assert_eq!((&*status.access, status.would_reject), ("audit", 2));
    let mut create = user_requests("eve", &[]).remove(0);
    create.ext_fields = Default::default();
    assert!(is_denied(&member.ask(create).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_code_skips_only_the_check_whose_list_it_is_on() {
    let lists = "authenticationWhitelist=34,310,3001\nauthorizationWhitelist=310,215,3001\n";
    let member = start_one(lists).await;
    add_user(&member, "eve", &[]).await;
    succeeds(&member, message("T", "", b"x")).await;
    let producer = command(request::HEART_BEAT, &[]).with_body(br#"{"clientID":"p"}"#.to_vec());
    succeeds(&member, producer).await;
    let create = command(request::AUTH_CREATE_USER, &[]);
    for request in [heartbeat("id"), delete_topic("T"), create] {
        assert!(is_denied(&member.ask(request.clone()).await), "{request:?}");
    }
    succeeds(&member, signed("eve", delete_topic("T"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_can_ask_whether_a_change_would_be_allowed() {
    let member = start_one("authorizationWhitelist=207\n").await;
    add_user(&member, "ops", &["Allow Delete Topic:T"]).await;
    let ask = async |code: i32, field: &str, name: &str| {
        let code = code.to_string();
        let fields = [("checkedCode", code.as_str()), (field, name)];
        member
            .ask(signed("ops", command(request::RAFT_CHECK_ACCESS, &fields)))
            .await
    };
    let delete = request::DELETE_TOPIC_IN_BROKER;
    assert_eq!(ask(delete, "checked.topic", "T").await.code, 0);
    assert!(member.group().store().state.topic("T").is_some());
    assert!(is_denied(&ask(delete, "checked.topic", "secret").await));
    assert!(is_denied(
        &ask(request::UPDATE_AND_CREATE_TOPIC, "checked.topic", "T").await
    ));
    assert!(is_denied(
        &ask(request::AUTH_DELETE_USER, "checked.username", "x").await
    ));
    assert_eq!(
        ask(request::DELETE_SUBSCRIPTIONGROUP, "checked.groupName", "g")
            .await
            .code,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_trusted_relay_names_the_source() {
    for (proxies, is_trusted) in [("", false), ("trustedProxies=127.0.0.1\n", true)] {
        let member = start_one(proxies).await;
        add_user(&member, "local", &["Allow Pub Topic:T 127.0.0.1"]).await;
        add_user(&member, "office", &["Allow Pub Topic:T 192.0.2.0/24"]).await;
        let is_allowed = async |user, request| !is_denied(&member.ask(signed(user, request)).await);
        let direct = message("T", "", b"x").with_field(RELAYED_FOR, "192.0.2.7");
        let relayed = direct.clone().with_field(FRONT_FIELD, "true");
        assert!(is_allowed("local", direct.clone()).await);
        assert!(!is_allowed("office", direct).await);
        assert!(!is_allowed("local", relayed.clone()).await);
        assert_eq!(is_allowed("office", relayed).await, is_trusted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_shows_only_the_address_that_a_trusted_relay_names() {
    for (proxies, is_trusted) in [("", false), ("trustedProxies=127.0.0.1\n", true)] {
        let member = start_one(proxies).await;
        let topic =
            r#"{"topicConfigList":[{"topicName":"Traced","attributes":{"+trace.grpc":"true"}}]}"#;
        let create = command(request::UPDATE_AND_CREATE_TOPIC_LIST, &[]);
        succeeds(
            &member,
            signed("root", create.with_body(topic.as_bytes().to_vec())),
        )
        .await;
        let send = message("Traced", "UNIQ_KEY\u{1}A\u{2}", b"x").with_field(FRONT_FIELD, "true");
        succeeds(
            &member,
            signed("root", send.with_field(RELAYED_FOR, "192.0.2.7")),
        )
        .await;

        let state = &member.group().store().state;
        let traces = || state.units("RMQ_SYS_TRACE_TOPIC", 0, 0, 1).unwrap();
        until("the trace", async || !traces().is_empty()).await;
        let bytes = state.record(&traces()[0]).unwrap();
        let record = raftmq_proto::message::record::RecordRef::parse(&bytes).unwrap();
        let expected = if is_trusted { "192.0.2.7" } else { "127.0.0.1" };
        assert_eq!(record.born_host().ip().to_string(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_of_acl_1_read_metadata_but_not_messages() {
    let home = TempDir::new().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    let accounts = "accounts:\n\
        - {accessKey: the-admin, secretKey: secret of the-admin, admin: true}\n\
        - {accessKey: producer, secretKey: secret of producer, topicPerms: [T=PUB]}\n";
    std::fs::write(home.path().join("conf/plain_acl.yml"), accounts).unwrap();
    let config = format!("aclEnable=true\nrocketmqHome={}\n", home.path().display());
    let member = Member::start(&config).await;
    let sent = member.ask(signed("producer", message("T", "", b"x"))).await;
    let id = sent.ext_fields.get("msgId").unwrap();
    let (_, position) = raftmq_proto::message::id::parse_offset_message_id(id).unwrap();
    for allowed in [
        message("RMQ_SYS_TRACE_TOPIC", "", b"x"),
        command(request::GET_TOPIC_STATS_INFO, &[("topic", "T")]),
    ] {
        assert!(!is_denied(&member.ask(signed("producer", allowed)).await));
    }
    let read = view(&position.to_string(), "T");
    succeeds(&member, signed("the-admin", read.clone())).await;
    for (request, phrase) in [
        (read.clone(), "No accessKey is configured"),
        (
            signed("stranger", read.clone()),
            "Check signature failed for accessKey=",
        ),
        (signed("producer", read), "No default permission for"),
        (
            signed("producer", delete_topic("T")),
            "Need admin permission",
        ),
    ] {
        let response = member.ask(request).await;
        let remark = response.remark.unwrap();
        assert!(response.code == 1 && remark.contains(phrase), "{remark}");
    }
}
