//! The commands that change users, policies and accounts. Each builds its requests from the
//! options, and one function sends them to each broker group.

use std::io::{self, BufRead as _, Read as _};

use anyhow::{Context, ensure};
use raftmq_proto::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::{Call, Command, Running, SUBJECT, TIMEOUT, USERNAME, clusters, list, request_of};
use crate::command::rollout::{Rollout, naming, servers};
use crate::options::Need::{Optional, Required};
use crate::options::{Given, Opt};

const PASSWORD_BYTES_MAX: u64 = 4096;

/// Each line: constant, name, RocketMQ's class, description, options, the start of the success
/// message, and the function and request code that make the [`Change`].
macro_rules! changes {
    ($($constant:ident $name:literal $class:literal $description:literal [$($option:expr),*] $done:literal $build:ident($code:ident);)*) => {
        $(pub(super) const $constant: Command = Command {
            name: $name,
            class: $class,
            description: $description,
            own_options: &[clusters::MEMBER, clusters::CLUSTER, $($option),*],
            run: |call| -> Running<'_> { Box::pin(run(call, $done, request::$code, $build)) },
        };)*
    };
}

changes! {
    CREATE_USER "createUser" "CreateUserSubCommand" "Create user to cluster."
        [USERNAME, Opt::value("p", "password", Required, PASSWORD), USER_TYPE]
        "create user to" user(AUTH_CREATE_USER);
    UPDATE_USER "updateUser" "UpdateUserSubCommand" "Update user to cluster."
        [USERNAME, Opt::value("p", "password", Optional, PASSWORD), USER_TYPE,
         Opt::value("s", "userStatus", Optional, "enable or disable")]
        "update user to" user(AUTH_UPDATE_USER);
    DELETE_USER "deleteUser" "DeleteUserSubCommand" "Delete user from cluster."
        [USERNAME]
        "delete user to" delete_user(AUTH_DELETE_USER);
    CREATE_ACL "createAcl" "CreateAclSubCommand" "Create acl to cluster."
        [SUBJECT, RESOURCES, ACTIONS, SOURCE_IPS, DECISION]
        "create acl to" acl(AUTH_CREATE_ACL);
    UPDATE_ACL "updateAcl" "UpdateAclSubCommand" "Update acl to cluster."
        [SUBJECT, RESOURCES, ACTIONS, SOURCE_IPS, DECISION]
        "update acl to" acl(AUTH_UPDATE_ACL);
    DELETE_ACL "deleteAcl" "DeleteAclSubCommand" "Delete acl from cluster."
        [SUBJECT, Opt::value("r", "resources", Optional, "only the entries for these resources")]
        "delete acl to" delete_acl(AUTH_DELETE_ACL);
    UPDATE_ACCOUNT "updateAclConfig" "UpdateAccessConfigSubCommand" "Create or update an account of ACL 1.0."
        [ACCESS_KEY, Opt::value("s", "secretKey", Required, PASSWORD),
         Opt::value("w", "whiteRemoteAddress", Optional, "addresses that skip all checks with this key"),
         Opt::value("i", "defaultTopicPerm", Optional, "DENY, PUB, SUB or PUB|SUB, for other topics"),
         Opt::value("u", "defaultGroupPerm", Optional, "DENY or SUB, for other groups"),
         Opt::value("t", "topicPerms", Optional, "eg: topicA=DENY,topicD=SUB"),
         Opt::value("g", "groupPerms", Optional, "eg: groupA=DENY,groupD=SUB"),
         Opt::value("m", "admin", Optional, "true or false; false if left out, also in an update")]
        "create or update plain access config to" account(UPDATE_AND_CREATE_ACL_CONFIG);
    DELETE_ACCOUNT "deleteAclConfig" "DeleteAccessConfigSubCommand" "Delete an account of ACL 1.0."
        [ACCESS_KEY]
        "delete plain access config account from" delete_account(DELETE_ACL_CONFIG);
    UPDATE_WHITE_LIST "updateGlobalWhiteAddr" "UpdateGlobalWhiteAddrSubCommand" "Replace the addresses that skip all checks of ACL 1.0."
        [Opt::value("g", "globalWhiteRemoteAddresses", Required, "eg: 10.10.103.*,192.168.0.*"),
         Opt::value("p", "aclFileFullPath", Optional, "the file to change; only for RocketMQ's brokers")]
        "update global white remote addresses to" white_list(UPDATE_GLOBAL_WHITE_ADDRS_CONFIG);
}

const PASSWORD: &str = "the password; - reads it from standard input";
const USER_TYPE: Opt = Opt::value("t", "userType", Optional, "Normal or Super");
const RESOURCES: Opt = Opt::value("r", "resources", Required, "eg: Topic:orders,Group:shop-*");
const ACTIONS: Opt = option! {
    "a" "actions" Required "some of Pub,Sub,Create,Update,Delete,Get,List, or All"
};
const SOURCE_IPS: Opt = Opt::value("i", "sourceIp", Optional, "eg: 10.0.0.0/8,192.168.0.1");
const DECISION: Opt = Opt::value("d", "decision", Required, "Allow or Deny");
const ACCESS_KEY: Opt = Opt::value("a", "accessKey", Required, "the account's name");

struct Change {
    requests: Vec<RemotingCommand>,
    /// The last line of the output.
    summary: Option<String>,
}

impl From<RemotingCommand> for Change {
    fn from(request: RemotingCommand) -> Change {
        Change {
            requests: vec![request],
            summary: None,
        }
    }
}

async fn run(
    mut call: Call<'_>,
    done_text: &str,
    code: i32,
    build: fn(i32, &Given) -> anyhow::Result<Change>,
) -> anyhow::Result<()> {
    let change = build(code, call.given)?;
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let (admin, requests) = (call.admin, &change.requests);
    let changes = [RemotingCommand::request(code)];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let send = |address| async move {
        for request in requests {
            admin.invoke(address, request.clone(), TIMEOUT).await?;
        }
        Ok(())
    };
    let done = servers(rollout.each("the change", &leaders.addresses, send).await);
    let lines = done.iter().map(|it| format!("{done_text} {it} success."));
    let summary = change.summary.filter(|_| !done.is_empty());
    call.print_lines(|| json!({"brokers": done}), lines.chain(summary))?;
    rollout.finish_at(&leaders)
}

/// The value of a password option. `-` keeps it out of the process list and the shell's history.
pub(crate) fn password(given: &Given, option: &str) -> anyhow::Result<Option<String>> {
    let mut line = String::new();
    let password = match given.value(option) {
        None => return Ok(None),
        Some("-") => {
            let mut input = io::stdin().lock().take(PASSWORD_BYTES_MAX);
            let read = input.read_line(&mut line);
            read.context("read the password from standard input")?;
            ensure!(
                input.limit() > 0,
                "the password on standard input has {PASSWORD_BYTES_MAX} bytes or more"
            );
            line.trim_start_matches('\u{feff}').trim()
        }
        Some(password) => password,
    };
    ensure!(!password.is_empty(), "the password of -{option} is empty");
    Ok(Some(password.to_owned()))
}

pub(super) fn user_request(code: i32, user: &UserInfo) -> RemotingCommand {
    naming(code, "username", &user.username).with_body(user.to_json())
}

pub(super) fn acl_request(code: i32, acl: &AclInfo) -> RemotingCommand {
    naming(code, "subject", &acl.subject).with_body(acl.to_json())
}

fn user(code: i32, given: &Given) -> anyhow::Result<Change> {
    ensure!(
        ["p", "t", "s"].iter().any(|option| given.has(option)),
        "nothing to change: specify -p, -t or -s"
    );
    let user = UserInfo {
        username: given.required("u").to_owned(),
        password: password(given, "p")?,
        user_type: given.value("t").map(ToOwned::to_owned),
        user_status: given.value("s").map(ToOwned::to_owned),
    };
    Ok(user_request(code, &user).into())
}

fn delete_user(code: i32, given: &Given) -> anyhow::Result<Change> {
    Ok(request_of(code, given, &[("u", "username")]).into())
}

fn acl(code: i32, given: &Given) -> anyhow::Result<Change> {
    let (actions, source_ips) = (list(given, "a")?, list(given, "i")?);
    let entry = |resource| PolicyEntryInfo {
        resource,
        actions: actions.clone(),
        source_ips: source_ips.clone(),
        decision: given.required("d").to_owned(),
    };
    let acl = AclInfo {
        subject: given.required("s").to_owned(),
        policies: vec![PolicyInfo {
            entries: list(given, "r")?.into_iter().map(entry).collect(),
            policy_type: None,
        }],
    };
    Ok(acl_request(code, &acl).into())
}

fn delete_acl(code: i32, given: &Given) -> anyhow::Result<Change> {
    let all = request_of(code, given, &[("s", "subject")]);
    let resources = list(given, "r")?;
    if resources.is_empty() {
        return Ok(all.into());
    }
    let one = |resource| all.clone().with_field("resource", resource);
    Ok(Change {
        requests: resources.into_iter().map(one).collect(),
        summary: None,
    })
}

fn account(code: i32, given: &Given) -> anyhow::Result<Change> {
    let fields = [
        ("a", "accessKey"),
        ("w", "whiteRemoteAddress"),
        ("i", "defaultTopicPerm"),
        ("u", "defaultGroupPerm"),
        ("t", "topicPerms"),
        ("g", "groupPerms"),
    ];
    let request = request_of(code, given, &fields)
        .with_field("admin", given.boolean("m", false)?.to_string())
        .with_field("secretKey", password(given, "s")?.unwrap_or_default());
    Ok(request.into())
}

fn delete_account(code: i32, given: &Given) -> anyhow::Result<Change> {
    Ok(Change {
        summary: Some(format!("account's accesskey is:{}", given.required("a"))),
        ..request_of(code, given, &[("a", "accessKey")]).into()
    })
}

fn white_list(code: i32, given: &Given) -> anyhow::Result<Change> {
    let fields = [("g", "globalWhiteAddrs"), ("p", "aclFileFullPath")];
    Ok(request_of(code, given, &fields).into())
}
