use raftmq_proto::signature::{Credentials, Secret};
use raftmq_proto::table;

use super::*;
use crate::{AccountUpdate, Actions, Resource};

const FILE: &str = "
globalWhiteRemoteAddresses: [10.1.*.*]
accounts:
- {accessKey: shop-app, secretKey: file-secret, defaultTopicPerm: PUB, topicPerms: [a=DENY]}
- {accessKey: operator, secretKey: 12345678, admin: true}";

fn may_send(rules: &Rules, name: &str, topic: &str) -> bool {
    let user = rules.user(name);
    user.is_some_and(|user| user.allows(Actions::PUB, Resource::Topic(topic), None))
}

#[test]
fn users_and_policies_are_created_changed_and_deleted() {
    let mut member = Member::default();
    member.twice(&create("alice", ""));
    member.rejects(&create("alice", "Super"), "already exists");
    let allow = entry("allow", "pub", "topic:a*", "");
    member.twice(&put("alice", "", vec![allow]));
    member.twice(&put(
        "alice",
        "",
        vec![entry("Deny", "All", "Topic:ab", "")],
    ));
    assert!(may_send(&member.rules, "alice", "a") && !may_send(&member.rules, "alice", "ab"));
    let acl = member.rules.user("alice").unwrap().acl("*").unwrap();
    assert_eq!(
        acl.policies[0].entries,
        [entry("Allow", "Pub", "Topic:a*", "")]
    );

    let key_id = member.rules.user("alice").unwrap().key_id();
    member.twice(&Change::UpdateUser(info("alice", "", "", "disable")));
    assert!(!may_send(&member.rules, "alice", "a"));
    assert_eq!(member.restarted().user("alice").unwrap().key_id(), key_id);
    member.twice(&Change::UpdateUser(info("alice", "other", "", "enable")));
    assert_ne!(member.rules.user("alice").unwrap().key_id(), key_id);

    member.twice(&Change::DeletePolicies {
        user: "alice".into(),
        policy_type: None,
        resource: Some("TOPIC:ab".into()),
    });
    assert!(may_send(&member.restarted(), "alice", "ab"));
    member.twice(&Change::DeleteUser("alice".into()));
    assert_eq!(member.tables.rows.len(), 1, "only the version remains");
}

#[test]
fn invalid_changes_name_the_cause() {
    let mut member = Member::default();
    member.twice(&create("alice", ""));
    let one = |entry| put("alice", "Custom", vec![entry]);
    let both = ["Allow", "Deny"].map(|decision| entry(decision, "Pub", "*", ""));
    for (change, part) in [
        (create("a\0b", ""), "control"),
        (create("bob", "root"), "Super or Normal"),
        (Change::CreateUser(info("bob", " ", "", "")), "password"),
        (Change::UpdateUser(info("bob", "x", "", "")), "not exist"),
        (put("alice", "Other", vec![]), "Custom or Default"),
        (put("alice", "", vec![]), "no policy entry"),
        (put("alice", "", both.into()), "two entries"),
        (one(entry("", "Pub", "*", "")), "Allow or Deny"),
        (one(entry("Allow", "Any", "*", "")), "'Any'"),
        (one(entry("Allow", "", "*", "")), "empty"),
        (one(entry("Allow", "Pub", "orders", "")), "Topic:"),
        (one(entry("Deny", "Pub", "Topic:*x", "")), "prefix*"),
        (one(entry("Allow", "Pub", "*", "10.1.*.*")), "CIDR"),
        (one(entry("Allow", "Pub", "*", " ")), "CIDR"),
    ] {
        member.rejects(&change, part);
    }
}

#[test]
fn the_last_enabled_super_user_stays() {
    let mut member = Member::default();
    member.twice(&create("root", "Super"));
    member.twice(&Change::CreateUser(info("off", "x", "Super", "disable")));
    for change in [
        Change::DeleteUser("root".into()),
        Change::UpdateUser(info("root", "", "Normal", "")),
        Change::UpdateUser(info("root", "", "", "disable")),
    ] {
        member.rejects(&change, "last enabled super user");
    }
    member.twice(&create("next", "Super"));
    member.twice(&Change::DeleteUser("root".into()));

    let mut member = Member::new(with_file(FILE));
    let demote = AccountUpdate {
        access_key: "operator".into(),
        ..AccountUpdate::default()
    };
    for change in [
        Change::DeleteAccount("operator".into()),
        Change::PutAccount(demote),
        create("operator", "Normal"),
    ] {
        member.rejects(&change, "last enabled super user");
    }
}

#[test]
fn a_deleted_user_is_not_recreated_from_the_configuration() {
    let first = Credentials::new("first", "first-secret");
    let mut member = Member::new(Local {
        supers: vec![first.clone()],
        migrate: true,
        ..with_file(FILE)
    });
    assert!(may_send(&member.rules, "first", "a") && may_send(&member.rules, "shop-app", "b"));
    let stores = [
        Change::StoreConfigured(first),
        Change::StoreMigrated("shop-app".into()),
    ];
    stores.iter().for_each(|change| member.twice(change));
    let without_config = Rules::default().with_rows(&member.tables).unwrap();
    assert!(may_send(&without_config, "first", "a") && may_send(&without_config, "shop-app", "b"));
    assert!(!may_send(&without_config, "shop-app", "a"));

    for (name, store) in ["first", "shop-app"].into_iter().zip(&stores) {
        member.twice(&Change::DeleteUser(name.into()));
        assert_eq!(member.change(store), Ok(0));
        assert!(member.restarted().user(name).is_none());
    }
    member.twice(&create("first", ""));
    assert!(!member.rules.user("first").unwrap().is_super());
}

#[test]
fn requests_override_the_files() {
    let mut member = Member::new(with_file(FILE));
    let update = AccountUpdate {
        access_key: "shop-app".into(),
        topics: Some("b=DENY, c=SUB".into()),
        ..AccountUpdate::default()
    };
    member.twice(&Change::PutAccount(update.clone()));
    let rules = member.restarted();
    let secret = rules.user("shop-app").unwrap().secret();
    assert_eq!(secret.expose(), "file-secret");
    assert!(may_send(&rules, "shop-app", "a") && !may_send(&rules, "shop-app", "b"));
    assert!(rules.warnings().concat().contains("by a request: shop-app"));
    member.rejects(&Change::DeleteUser("shop-app".into()), "deleteAclConfig");
    member.twice(&Change::DeleteAccount("shop-app".into()));
    assert!(member.restarted().user("shop-app").is_none());
    member.rejects(&Change::PutAccount(update), "secretKey");

    member.twice(&Change::PutWhiteList("10.2.0.{1,2},10.3.*.*".into()));
    let is_listed = |rules: &Rules, ip: &str| rules.is_white_listed(ip.parse().unwrap());
    assert!(is_listed(&member.rules, "10.2.0.2") && !is_listed(&member.rules, "10.1.0.1"));
    member.twice(&Change::PutAccount(AccountUpdate {
        access_key: "new-admin".into(),
        secret: Some(Secret::new("new-secret")),
        is_admin: true,
        ..AccountUpdate::default()
    }));
    assert!(may_send(&member.rules, "new-admin", "a"));
    let without_acl_enable = Rules::default().with_rows(&member.tables).unwrap();
    assert!(!is_listed(&without_acl_enable, "10.2.0.2"));
    assert!(without_acl_enable.user("new-admin").is_none());
}

#[test]
fn digests_and_warnings_do_not_reveal_secrets() {
    let digest = |text: &str| Rules::new(with_file(text)).files_digest();
    assert_eq!(
        digest(FILE),
        digest(&FILE.replace("file-secret", "other-secret # x\n"))
    );
    assert_ne!(digest(FILE), digest(&FILE.replace("a=DENY", "a=SUB")));
    let mut member = Member::new(with_file(FILE));
    member.twice(&create("alice", ""));
    let before = member.rules.rules_digest();
    member.twice(&Change::UpdateUser(info("alice", "other-secret", "", "")));
    assert_eq!(member.rules.rules_digest(), before);
    member.twice(&put("alice", "", vec![entry("Allow", "Pub", "*", "")]));
    assert_ne!(member.rules.rules_digest(), before);

    let warnings = member.rules.warnings().join("\n");
    assert!(warnings.contains("sample secret: operator"), "{warnings}");
    assert!(warnings.contains("credentials: 10.1.*.*"), "{warnings}");
    let text = format!("{warnings}{:?}", member.rules);
    assert!(!text.contains("-secret") && !text.contains("12345678"));
}

#[test]
fn a_change_costs_only_the_rows_of_its_user() {
    let mut member = Member::default();
    let many = |from, to| {
        let topic = |nth: u32| entry("Allow", "Pub", &format!("Topic:t{nth}"), "");
        put("big", "", (from..to).map(topic).collect())
    };
    for change in [create("big", ""), many(0, 10_000), create("alice", "")] {
        member.change(&change).unwrap();
    }
    member.tables.rows_read.set(0);
    let change = put("alice", "", vec![entry("Allow", "Pub", "*", "")]);
    assert_eq!(member.change(&change), Ok(2));
    assert!(member.tables.rows_read.get() < 100);
    assert_eq!(member.change(&many(10_000, 10_001)), Ok(2));
    assert!(may_send(&member.restarted(), "big", "t9999"));
    member.rejects(&many(0, 60_000), "bytes for one user");
}

#[test]
fn a_malformed_row_is_an_error() {
    let mut member = Member::default();
    member.twice(&create("alice", ""));
    let value = br#"{"password":7,"enabled":"s3cret"}"#.to_vec();
    (member.tables.rows).insert((table::USERS, b"alice".to_vec()), value);
    let error = Rules::default().with_rows(&member.tables).unwrap_err();
    assert_eq!(error.to_string(), "a row of table users is malformed");
}
