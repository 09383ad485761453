//! Access control: every request code, indirect access, and revocation.

mod indirect;
mod matrix;
mod modes;
mod outdated;
mod revocation;

use raftmq_proto::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Credentials;
use raftmq_proto::table::FEATURE_LEVEL_ACCESS;

use crate::calls::{command, create_topics, send_header, succeeds};
use crate::support::{Member, within};

/// ACL 2.0 with the super user `root`.
pub(crate) const ENFORCED: &str = "authenticationEnabled=true\nauthorizationEnabled=true\n\
     initAuthenticationUser={\"username\":\"root\",\"password\":\"secret of root\"}\n";

pub(crate) fn credentials(user: &str) -> Credentials {
    Credentials::new(user, format!("secret of {user}"))
}

pub(crate) fn signed(user: &str, mut request: RemotingCommand) -> RemotingCommand {
    credentials(user).sign(&mut request);
    request
}

/// Tells a rejection by access control from any other, by RocketMQ's phrases.
fn is_denied(response: &RemotingCommand) -> bool {
    let remark = response.remark.as_deref().unwrap_or_default();
    let phrases = [
        "username cannot be null",
        "No accessKey is configured",
        "Check signature failed",
        "has no permission to access",
        "No default permission for",
        "Need admin permission",
    ];
    response.code != 0 && phrases.iter().any(|phrase| remark.contains(phrase))
}

/// The requests that create a user. An entry is `Allow` or `Deny`, actions and a resource, such as
/// `Allow Pub,Sub Topic:T`, and perhaps a source address.
pub(crate) fn user_requests(user: &str, entries: &[&str]) -> Vec<RemotingCommand> {
    let info = UserInfo {
        username: user.to_owned(),
        password: Some(credentials(user).secret.expose().to_owned()),
        ..UserInfo::default()
    };
    let create = command(request::AUTH_CREATE_USER, &[("username", user)]);
    let create = signed("root", create.with_body(info.to_json()));
    let grant = (!entries.is_empty()).then(|| policy(user, entries));
    [create].into_iter().chain(grant).collect()
}

pub(crate) fn policy(user: &str, entries: &[&str]) -> RemotingCommand {
    let entry = |text: &&str| {
        let mut words = text.split(' ').map(str::to_owned);
        let (decision, actions) = (words.next().unwrap(), words.next().unwrap());
        PolicyEntryInfo {
            decision,
            actions: actions.split(',').map(str::to_owned).collect(),
            resource: words.next().unwrap(),
            source_ips: words.collect(),
        }
    };
    let acl = AclInfo {
        subject: format!("User:{user}"),
        policies: vec![PolicyInfo {
            entries: entries.iter().map(entry).collect(),
            policy_type: None,
        }],
    };
    let request = command(request::AUTH_CREATE_ACL, &[("subject", &acl.subject)]);
    signed("root", request.with_body(acl.to_json()))
}

async fn add_user(member: &Member, user: &str, entries: &[&str]) {
    for request in user_requests(user, entries) {
        succeeds(member, request).await;
    }
}

/// Waits until users can be stored, and creates the topics `T` and `secret`.
async fn prepare(member: &Member) {
    within("feature level 5", async {
        while member.group().store().state.feature_level() < FEATURE_LEVEL_ACCESS {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    succeeds(member, signed("root", create_topics(["T", "secret"], 1))).await;
}

async fn start_one(more: &str) -> Member {
    let member = Member::start(&format!("{ENFORCED}{more}")).await;
    prepare(&member).await;
    member
}

/// The leader comes first.
async fn start_three() -> [Member; 3] {
    let mut members = Member::start_three_with(ENFORCED).await;
    prepare(&members[0]).await;
    members.sort_by_cached_key(|member| !member.leads());
    members
}

/// A send by producer group `p`. `properties` has `=` and `;` for the separators.
fn message(topic: &str, properties: &str, body: &[u8]) -> RemotingCommand {
    let mut header = send_header(topic, 0);
    header.properties = Some(properties.replace('=', "\u{1}").replace(';', "\u{2}"));
    let mut request = RemotingCommand::request(request::SEND_MESSAGE_V2).with_body(body.to_vec());
    header.encode_v2(&mut request.ext_fields);
    request
}

/// A message that `root` has stored.
struct Stored {
    id: String,
    position: String,
    queue_offset: String,
}

async fn store(member: &Member, message: RemotingCommand) -> Stored {
    let response = member.ask(signed("root", message)).await;
    assert_eq!(response.code, 0, "{:?}", response.remark);
    let field = |name| response.ext_fields.get(name).unwrap().to_owned();
    let id = field("msgId");
    let (_, position) = raftmq_proto::message::id::parse_offset_message_id(&id).unwrap();
    Stored {
        id,
        position: position.to_string(),
        queue_offset: field("queueOffset"),
    }
}

fn view(position: &str, named_topic: &str) -> RemotingCommand {
    let fields = [("offset", position), ("topic", named_topic)];
    command(request::VIEW_MESSAGE_BY_ID, &fields)
}

fn send_back(message: &Stored) -> RemotingCommand {
    let fields = [
        ("group", "g"),
        ("offset", &message.position),
        ("delayLevel", "1"),
        ("originTopic", "T"),
    ];
    command(request::CONSUMER_SEND_MSG_BACK, &fields)
}

/// As 4.x producers send it: without a topic.
fn commit(half: &Stored) -> RemotingCommand {
    let fields = [
        ("producerGroup", "p"),
        ("tranStateTableOffset", &half.queue_offset),
        ("commitLogOffset", &half.position),
        ("commitOrRollback", "8"),
        ("fromTransactionCheck", "false"),
        ("msgId", "KEY"),
    ];
    command(request::END_TRANSACTION, &fields)
}
