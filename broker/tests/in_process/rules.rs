//! Users, policies and accounts: how they are managed, replicated and reloaded.

use std::time::Duration;

use raftmq_broker::Broker;
use raftmq_broker::config::checked::{self, Environment};
use raftmq_proto::body::{AclInfo, SecurityStatus, UserInfo, from_json};
use raftmq_proto::code::request::*;
use raftmq_proto::code::response::{NO_PERMISSION, SUCCESS, SYSTEM_ERROR};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Credentials;
use tempfile::TempDir;

use crate::support::{Member, within};

const V2: &str = "authenticationEnabled=true\nauthorizationEnabled=true\n\
                  initAuthenticationUser={\"username\":\"root\",\"password\":\"root-pw\"}\n";
const FILE: &str = "accounts:
- {accessKey: operator, secretKey: operator-pw, admin: true}
- {accessKey: exporter, secretKey: exporter-pw}
";

/// Sends a request as `name`, whose password is `NAME-pw`.
async fn ask(member: &Member, name: &str, mut request: RemotingCommand) -> RemotingCommand {
    Credentials::new(name, format!("{name}-pw")).sign(&mut request);
    member.ask(request).await
}

async fn succeed(member: &Member, name: &str, request: RemotingCommand) -> RemotingCommand {
    let response = ask(member, name, request).await;
    assert_eq!(response.code, SUCCESS, "{name}: {:?}", response.remark);
    response
}

fn request(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    let add =
        |request: RemotingCommand, (name, value): &(&str, &str)| request.with_field(name, value);
    fields.iter().fold(RemotingCommand::request(code), add)
}

fn create_user(name: &str) -> RemotingCommand {
    let body = format!(r#"{{"password":"{name}-pw","username":"{name}"}}"#);
    request(AUTH_CREATE_USER, &[("username", name)]).with_body(body.into_bytes())
}

async fn may_read(member: &Member, name: &str) -> bool {
    let response = ask(member, name, request(AUTH_LIST_USER, &[])).await;
    response.code == SUCCESS
}

async fn status(member: &Member, name: &str) -> SecurityStatus {
    let response = succeed(member, name, request(RAFT_SECURITY_STATUS, &[])).await;
    SecurityStatus::from_json(&response.body.to_bytes()).unwrap()
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within(what, Box::pin(wait)).await;
}

async fn three(more: &str) -> [Member; 3] {
    let mut members = Box::pin(Member::start_three_with(more)).await;
    let is_ready = |it: &Member| it.group().store().state.feature_level() >= 5;
    let are_ready = async || members.iter().all(is_ready) && members.iter().any(Member::leads);
    until("feature level 5", are_ready).await;
    members.sort_by_key(|member| !member.leads());
    members
}

fn home_with(text: &str) -> (TempDir, String) {
    let home = TempDir::new().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    std::fs::write(home.path().join("conf/plain_acl.yml"), text).unwrap();
    let conf = format!("rocketmqHome={}\n", home.path().display());
    (home, conf)
}

#[tokio::test]
async fn changes_hold_on_all_members_at_once_and_survive_failover_and_restart() {
    let (_home, conf) = home_with(FILE);
    let members = three(&format!("{V2}{conf}migrateAuthFromV1Enabled=true\n")).await;
    let acl = r#"{"policies":[{"entries":[{"actions":["Get","List"],"decision":"Allow",
        "resource":"Cluster:c"}],"policyType":"Custom"}],"subject":"User:alice"}"#;
    let grant = request(AUTH_CREATE_ACL, &[("subject", "User:alice")]);
    let grant = grant.with_body(acl.as_bytes().to_vec());
    let delete = |name| request(AUTH_DELETE_USER, &[("username", name)]);
    assert!(may_read(&members[1], "exporter").await);
    // As `mqadmin -c` does, to every member.
    for change in [
        create_user("alice"),
        grant,
        delete("exporter"),
        delete("root"),
    ] {
        for member in members.iter().rev() {
            let response = succeed(member, "operator", change.clone()).await;
            assert_eq!(response.remark, None);
        }
    }
    let check = async |member: &Member| {
        let users = succeed(member, "alice", request(AUTH_LIST_USER, &[])).await;
        let users: Vec<UserInfo> = from_json(&users.body.to_bytes()).unwrap();
        let users: Vec<_> = users
            .iter()
            .map(|it| (&*it.username, &it.password))
            .collect();
        assert_eq!(users, [("alice", &None), ("operator", &None)]);
        assert!(!may_read(member, "root").await && !may_read(member, "exporter").await);
    };
    for member in &members {
        check(member).await;
    }
    let get = request(AUTH_GET_ACL, &[("subject", "User:alice")]);
    let found = succeed(&members[1], "alice", get).await.body.to_bytes();
    assert_eq!(
        AclInfo::from_json(&found),
        AclInfo::from_json(acl.as_bytes())
    );

    let [leader, second, third] = members;
    leader.hand_over().await;
    let restarted = Box::pin(leader.restart()).await;
    check(&restarted).await;
    let last = ask(&restarted, "operator", delete("operator")).await;
    assert_eq!(last.code, NO_PERMISSION, "{:?}", last.remark);
    assert!(last.remark.unwrap().contains("last enabled super user"));
    check(&second).await;
    let status = status(&third, "alice").await;
    assert!(
        status.warnings.concat().contains("raftTlsMode"),
        "{status:?}"
    );
}

#[tokio::test]
async fn a_new_name_in_one_follower_s_config_recovers_access() {
    let [leader, _second, third] = three(V2).await;
    let peers = leader.group().peers().into_iter();
    let peers: Vec<_> = peers
        .map(|it| format!("n{}-127.0.0.1:{}", it.id, it.port))
        .collect();
    let (id, port) = (third.id(), third.port);
    let store = Box::pin(third.stop()).await;
    let conf = format!(
        "brokerName=b\nbrokerClusterName=c\nbrokerIP1=127.0.0.1\nbindAddress=127.0.0.1\n\
         listenPort={port}\nenableDLegerCommitLog=true\ndLegerSelfId=n{id}\ndLegerPeers={}\n\
         mappedFileSizeCommitLog=16777216\nraftElectionTimeoutMinMs=20000\n\
         raftElectionTimeoutMaxMs=30000\nstorePathRootDir={}\n{}",
        peers.join(";"),
        store.path().display(),
        V2.replace("root", "rescue"),
    );
    let config = checked::read(conf.as_bytes(), &[], &Environment::default()).unwrap();
    let start = async {
        loop {
            match Broker::start(config.clone()).await {
                Ok(broker) => return broker,
                Err(error) => assert!(error.is_locked(), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let _third = within("a free store", Box::pin(start)).await;
    until("the new user", async || may_read(&leader, "rescue").await).await;
    succeed(&leader, "rescue", create_user("alice")).await;
}

#[tokio::test]
async fn accounts_follow_their_file_until_a_request_changes_them() {
    let (home, conf) = home_with(FILE);
    let member = Member::start(&format!("aclEnable=true\n{conf}")).await;
    let write = |text: &str| std::fs::write(home.path().join("conf/plain_acl.yml"), text).unwrap();
    write("accounts: [");
    let warns = async || !status(&member, "exporter").await.warnings.is_empty();
    until("a warning", warns).await;
    write(&FILE.replace("exporter", "another"));
    until("a reload", async || may_read(&member, "another").await).await;
    assert!(!may_read(&member, "exporter").await);

    let keys = [("accessKey", "created"), ("secretKey", "created-pw")];
    let create = request(UPDATE_AND_CREATE_ACL_CONFIG, &keys);
    assert_eq!(
        ask(&member, "another", create.clone()).await.code,
        SYSTEM_ERROR
    );
    succeed(&member, "operator", create).await;
    let delete = request(DELETE_ACL_CONFIG, &[("accessKey", "another")]);
    succeed(&member, "operator", delete).await;
    let with_path = [
        ("globalWhiteAddrs", "10.*.*.*"),
        ("aclFileFullPath", "a.yml"),
    ];
    let with_path = request(UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &with_path);
    assert_eq!(ask(&member, "operator", with_path).await.code, 211);

    let member = Box::pin(member.restart()).await;
    assert!(!may_read(&member, "another").await);
    let info = succeed(
        &member,
        "created",
        request(GET_BROKER_CLUSTER_ACL_INFO, &[]),
    )
    .await;
    let versions = info.ext_fields.get("allAclFileVersion").unwrap();
    assert!(
        versions.contains(r#""(replicated)":{"counter":2,"#),
        "{versions}"
    );
    assert!(versions.contains("conf/plain_acl.yml"), "{versions}");
}

#[tokio::test]
async fn below_feature_level_5_only_configured_users_exist() {
    let member = Member::start(&format!("{V2}raftFeatureLevelMax=4\n")).await;
    let shown = succeed(&member, "root", request(GET_BROKER_CONFIG, &[])).await;
    assert!(!String::from_utf8_lossy(&shown.body.to_bytes()).contains("root-pw"));
    let response = ask(&member, "root", create_user("alice")).await;
    assert_eq!(response.code, NO_PERMISSION);
    assert!(response.remark.unwrap().contains("feature level 5"));
}

#[tokio::test]
async fn users_can_be_prepared_while_access_control_is_off() {
    let member = Member::start("").await;
    assert_eq!(member.ask(create_user("alice")).await.code, SUCCESS);
    let get = |name| member.ask(request(AUTH_GET_USER, &[("username", name)]));
    let found = get("alice").await.body.to_bytes();
    assert_eq!(
        &found[..],
        br#"{"userStatus":"enable","userType":"Normal","username":"alice"}"#
    );
    let missing = get("bob").await;
    assert_eq!((missing.code, missing.body.len()), (SUCCESS, 0));
}
