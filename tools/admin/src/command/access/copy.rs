//! `copyUser` and `copyAcl`: from one broker group to another, such as a new one.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};

use anyhow::{Context, bail, ensure};
use raftmq_proto::body::{AclInfo, UserInfo};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::changes::{acl_request, user_request};
use super::{Call, Command, TIMEOUT, fetch, list};
use crate::command::message_text::visible;
use crate::options::Need::Required;
use crate::options::Opt;

const PASSWORDS_BYTES_MAX: u64 = 16 << 20;

const FROM: Opt = Opt::value("f", "fromBroker", Required, "address of the source broker");
const TO: Opt = Opt::value("t", "toBroker", Required, "address of the target broker");

pub(super) const COPY_USER: Command = command! {
    "copyUser" as "CopyUsersSubCommand" => copy_users,
    "Copy user to cluster. Users that the target lacks need --passwords.",
    use FROM,
    use TO,
    "u" "usernames" Optional "only these, eg: alice,bob",
    "" "passwords" Optional
        "file with lines NAME=PASSWORD, or - for standard input. RaftMQ never returns \
         passwords, so for other users only type and status are copied",
};

pub(super) const COPY_ACL: Command = command! {
    "copyAcl" as "CopyAclsSubCommand" => copy_acls,
    "Copy acl to cluster.",
    use FROM,
    use TO,
    "s" "subjects" Optional "only these, eg: User:alice",
};

fn get_user(name: &str) -> RemotingCommand {
    RemotingCommand::request(request::AUTH_GET_USER).with_field("username", name)
}

fn get_acl(subject: &str) -> RemotingCommand {
    RemotingCommand::request(request::AUTH_GET_ACL).with_field("subject", subject)
}

/// What `option` names at the source, or else everything there.
async fn source<T: DeserializeOwned>(
    call: &mut Call<'_>,
    option: &str,
    get: fn(&str) -> RemotingCommand,
    list_code: i32,
) -> anyhow::Result<Vec<T>> {
    let (from, names) = (call.given.required("f"), list(call.given, option)?);
    if names.is_empty() {
        return fetch(call.admin, from, RemotingCommand::request(list_code)).await;
    }
    let mut all = Vec::new();
    for name in names {
        let found = fetch(call.admin, from, get(&name)).await?;
        ensure!(!found.is_empty(), "{from} has nothing to copy for {name}");
        all.extend(found);
    }
    Ok(all)
}

fn report(call: &mut Call<'_>, kind: &str, name: &str) -> anyhow::Result<()> {
    let [from, to] = ["f", "t"].map(|it| call.given.required(it));
    let name = visible(name);
    call.note(format!(
        "copy {kind} of {name} from {from} to {to} success."
    ))
}

async fn copy_users(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, to) = (call.admin, call.given.required("t"));
    let mut passwords = match call.given.value("passwords") {
        Some(path) => read_passwords(path).with_context(|| format!("--passwords {path}"))?,
        None => BTreeMap::new(),
    };
    let users: Vec<UserInfo> = source(&mut call, "u", get_user, request::AUTH_LIST_USER).await?;
    let (mut copied, mut missing) = (Vec::new(), Vec::new());
    for mut user in users {
        // A RocketMQ broker as the source does return passwords.
        user.password = passwords.remove(&user.username).or(user.password);
        let existing: Vec<UserInfo> = fetch(admin, to, get_user(&user.username)).await?;
        if existing.is_empty() {
            if user.password.is_none() {
                missing.push(user.username);
                continue;
            }
            let create = user_request(request::AUTH_CREATE_USER, &user);
            admin.invoke(to, create, TIMEOUT).await?;
        }
        // Also for a new user, because a broker may ignore the status when it creates one.
        let update = user_request(request::AUTH_UPDATE_USER, &user);
        admin.invoke(to, update, TIMEOUT).await?;
        report(&mut call, "user", &user.username)?;
        copied.push(user.username);
    }
    call.json(|| json!({"copied": copied, "withoutPassword": missing}))?;
    ensure!(
        missing.is_empty(),
        "not copied, because the source does not return passwords: {}; repeat with \
         --passwords FILE, which has a line NAME=PASSWORD for each",
        visible(&missing.join(", "))
    );
    Ok(())
}

async fn copy_acls(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, to) = (call.admin, call.given.required("t"));
    let acls: Vec<AclInfo> = source(&mut call, "s", get_acl, request::AUTH_LIST_ACL).await?;
    for acl in &acls {
        let existing: Vec<AclInfo> = fetch(admin, to, get_acl(&acl.subject)).await?;
        let code = match existing.is_empty() {
            true => request::AUTH_CREATE_ACL,
            false => request::AUTH_UPDATE_ACL,
        };
        admin.invoke(to, acl_request(code, acl), TIMEOUT).await?;
        report(&mut call, "acl", &acl.subject)?;
    }
    let subjects: Vec<_> = acls.iter().map(|acl| &acl.subject).collect();
    call.json(|| json!({"copied": subjects}))?;
    Ok(())
}

fn read_passwords(path: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let input: Box<dyn Read> = match path {
        "-" => Box::new(io::stdin()),
        path => Box::new(File::open(path)?),
    };
    let (mut input, mut text) = (input.take(PASSWORDS_BYTES_MAX), String::new());
    input.read_to_string(&mut text)?;
    ensure!(input.limit() > 0, "the file has 16 MiB or more");
    // Not the properties syntax, which would change passwords with a backslash.
    let mut passwords = BTreeMap::new();
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    for (line, number) in lines.zip(1..) {
        match line.split_once('=') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some((name, password)) if !name.is_empty() && !password.is_empty() => {
                let earlier = passwords.insert(name.trim().to_owned(), password.trim().to_owned());
                ensure!(earlier.is_none(), "line {number} repeats a name");
            }
            _ => bail!("line {number} is not NAME=PASSWORD"),
        }
    }
    Ok(passwords)
}
