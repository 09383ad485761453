//! Commands about users, policies and accounts, and the setup of a secured cluster.

mod changes;
mod copy;
mod init_security;
mod init_texts;
mod queries;

use std::time::Duration;

use raftmq_client::Admin;
use raftmq_proto::body::from_json;
use raftmq_proto::frame::RemotingCommand;
use serde::de::DeserializeOwned;

use super::{Call, Command, Running, clusters};
use crate::options::{Given, Need, Opt};
pub(super) use changes::password;

/// A change is confirmed once all reachable members enforce it.
const TIMEOUT: Duration = Duration::from_secs(15);

const USERNAME: Opt = Opt::value("u", "username", Need::Required, "the user's name");
const SUBJECT: Opt = Opt::value("s", "subject", Need::Required, "the user, eg: User:alice");

/// ACL 2.0 in RocketMQ's order, then ACL 1.0, then RaftMQ's own.
pub(super) const COMMANDS: &[Command] = &[
    changes::CREATE_USER,
    changes::UPDATE_USER,
    changes::DELETE_USER,
    queries::GET_USER,
    queries::LIST_USER,
    copy::COPY_USER,
    changes::CREATE_ACL,
    changes::UPDATE_ACL,
    changes::DELETE_ACL,
    queries::GET_ACL,
    queries::LIST_ACL,
    copy::COPY_ACL,
    changes::UPDATE_ACCOUNT,
    changes::DELETE_ACCOUNT,
    Command {
        name: "deleteAccessConfig",
        ..changes::DELETE_ACCOUNT
    },
    queries::ACL_VERSION,
    changes::UPDATE_WHITE_LIST,
    init_security::COMMAND,
];

/// A request with a header field for each `(option, field)` whose option is given.
fn request_of(code: i32, given: &Given, fields: &[(&str, &str)]) -> RemotingCommand {
    let mut request = RemotingCommand::request(code);
    for (option, field) in fields {
        if let Some(value) = given.value(option) {
            request.ext_fields.insert(field, value);
        }
    }
    request
}

/// The items of a comma-separated option, if it is given. An empty list is an error: leaving the
/// option out often means "all", which an unset shell variable must not turn into.
fn list(given: &Given, option: &str) -> anyhow::Result<Vec<String>> {
    let Some(value) = given.value(option) else {
        return Ok(Vec::new());
    };
    let items = value.split(',').map(str::trim).filter(|it| !it.is_empty());
    let items: Vec<String> = items.map(ToOwned::to_owned).collect();
    anyhow::ensure!(!items.is_empty(), "option -{option} is empty");
    Ok(items)
}

async fn fetch<T: DeserializeOwned>(
    admin: &Admin,
    address: &str,
    request: RemotingCommand,
) -> anyhow::Result<Vec<T>> {
    objects(admin.invoke(address, request, TIMEOUT).await?)
}

/// The objects in a response, whose body is empty, one object, or an array.
fn objects<T: DeserializeOwned>(response: RemotingCommand) -> anyhow::Result<Vec<T>> {
    let body = response.body.into_bytes();
    Ok(match body.trim_ascii_start().first() {
        None => Vec::new(),
        Some(b'[') => from_json(&body)?,
        Some(_) => vec![from_json(&body)?],
    })
}
