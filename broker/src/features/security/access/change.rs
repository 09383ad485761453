//! Requests that change users, policies and accounts (50, 51, 53, 3001 to 3003, 3006 to 3008), and
//! the wait until the other members enforce a change (41009).

use std::sync::Arc;
use std::time::Duration;

use raftmq_access::{AccountUpdate, Change};
use raftmq_proto::body::{AclInfo, UserInfo};
use raftmq_proto::code::{request as code, response};
use raftmq_proto::command::{Op, Step};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::reason::Reason;
use raftmq_proto::signature::{Credentials, Secret};
use raftmq_proto::{properties_file, table};
use tokio::time::{sleep, timeout};

use super::AccessRules;
use super::configured::CONFIGURED_FIELD;
use super::query::{field, user_of};
use crate::base::request::{Outcome, Refusal, json_body};
use crate::base::runtime::{spawn, spawn_blocking};
use crate::base::time::now_ms;
use crate::features::cluster::metadata_writer::propose_in_term;
use crate::features::cluster::peers::{Peers, VERSION_FIELD};

/// Together, the two limits stay below the 5 s that tools wait.
const APPLIED_WITHIN: Duration = Duration::from_millis(2500);
const ENFORCED_WITHIN: Duration = Duration::from_millis(1500);
const AWAIT_STEP: Duration = Duration::from_millis(2);

/// ACL 1.0's response codes for a failure of 50, 51 and 53. RocketMQ 5 reuses the numbers.
const UPDATE_ACCOUNT_FAILED: i32 = 209;
const DELETE_ACCOUNT_FAILED: i32 = 210;
const UPDATE_WHITE_LIST_FAILED: i32 = 211;

impl AccessRules {
    /// Makes a change on the leader, and responds once the reachable members enforce it.
    pub(crate) async fn change(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let applied = timeout(APPLIED_WITHIN, self.apply(parse(request)?)).await;
        let version = applied.map_err(|_elapsed| {
            Refusal::unknown("no quorum has acknowledged the change; try again")
        })??;
        let confirmed = Peers(&self.cx.group)
            .await_rules(version, ENFORCED_WITHIN)
            .await;
        let others = self.cx.group.others_with_clients().len();
        let mut response = RemotingCommand::success();
        if let late @ 1.. = others.saturating_sub(confirmed) {
            let text = format!("{late} of the other members will enforce it once they catch up");
            response.remark = Some(text);
        }
        Ok(response)
    }

    /// Responds once this member enforces the version that the request names.
    pub(crate) async fn await_rules(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let wanted = field(request, VERSION_FIELD).and_then(|text| text.parse::<u64>().ok());
        let wanted =
            wanted.ok_or_else(|| Refusal::invalid("the request does not specify a version"))?;
        match timeout(ENFORCED_WITHIN, self.reach(wanted)).await {
            Ok(()) => Ok(self.with_confirmation(RemotingCommand::success())),
            Err(_elapsed) => Err(Refusal::busy("this member has not applied the change yet")),
        }
    }

    pub(super) async fn reach(self: &Arc<Self>, version: u64) {
        while !(self.refresh().await).is_ok_and(|rules| rules.version().counter >= version) {
            sleep(AWAIT_STEP).await;
        }
    }

    /// Replicates a change, and returns the counter of the version that has it.
    pub(crate) async fn apply(self: &Arc<Self>, change: Change) -> Result<u64, Refusal> {
        // A task of its own keeps the lock until the outcome is known, even if the caller gives
        // up. The next change would otherwise be planned on outdated rows.
        let applied = spawn(Arc::clone(self).apply_locked(change)).await;
        applied.unwrap_or_else(|error| Err(Refusal::unknown(error)))
    }

    async fn apply_locked(self: Arc<Self>, change: Change) -> Result<u64, Refusal> {
        let Ok(_one_at_a_time) = timeout(APPLIED_WITHIN, self.changing.lock()).await else {
            return Err(Refusal::busy(
                "an earlier change is pending; nothing was done",
            ));
        };
        // Read before the rows: a serving leader has applied every change of earlier terms.
        let role = self.cx.role();
        if !role.serving {
            return Err(Refusal::not_leader("no leader is ready; nothing was done"));
        }
        let failure = failure_code(&change);
        let needed = table::FEATURE_LEVEL_ACCESS;
        let level = self.cx.state().feature_level();
        if level < needed {
            let text = format!(
                "users, policies and accounts need feature level {needed}, and the group is at \
                 {level}: upgrade all members, and check raftFeatureLevelMax"
            );
            return Err(Refusal::new(failure, text).because(Reason::Unsupported));
        }
        let rules = self.refresh().await.map_err(Refusal::error)?;
        let writes = spawn_blocking(move || rules.plan(&change, now_ms())).await?;
        let writes = writes.map_err(|error| Refusal::new(failure, error.to_string()))?;
        if !writes.is_empty() {
            let ops = vec![Op::Step(Step { records: 0, writes })];
            propose_in_term(&self.cx.group, role.term, ops).await?;
        }
        Ok(self
            .refresh()
            .await
            .map_err(Refusal::error)?
            .version()
            .counter)
    }
}

fn failure_code(change: &Change) -> i32 {
    match change {
        Change::PutAccount(_) => UPDATE_ACCOUNT_FAILED,
        Change::DeleteAccount(_) => DELETE_ACCOUNT_FAILED,
        Change::PutWhiteList(_) => UPDATE_WHITE_LIST_FAILED,
        _ => response::NO_PERMISSION,
    }
}

fn parse(request: &RemotingCommand) -> Result<Change, Refusal> {
    let raw = |name: &str| request.ext_fields.get(name).map(str::to_owned);
    let given = |name: &str| field(request, name).map(str::to_owned);
    let blank = |name: &str| Refusal::invalid(format!("{name} is blank"));
    let required = |name: &str| given(name).ok_or_else(|| blank(name));
    Ok(match request.code {
        code::AUTH_CREATE_USER if given(CONFIGURED_FIELD).is_some() => {
            let user = user_info(request)?;
            let password = user.password.unwrap_or_default();
            Change::StoreConfigured(Credentials::new(user.username, password))
        }
        code::AUTH_CREATE_USER => Change::CreateUser(user_info(request)?),
        code::AUTH_UPDATE_USER => Change::UpdateUser(user_info(request)?),
        code::AUTH_DELETE_USER => Change::DeleteUser(required("username")?),
        code::AUTH_CREATE_ACL | code::AUTH_UPDATE_ACL => {
            let acl: AclInfo = json_body(request, "ACL")?;
            let subject = agreed(request, "subject", acl.subject)?;
            Change::PutPolicies(user_of(&subject)?.to_owned(), acl.policies)
        }
        code::AUTH_DELETE_ACL => Change::DeletePolicies {
            user: user_of(&required("subject")?)?.to_owned(),
            policy_type: given("policyType"),
            resource: given("resource"),
        },
        code::UPDATE_AND_CREATE_ACL_CONFIG => Change::PutAccount(AccountUpdate {
            access_key: required("accessKey")?,
            secret: raw("secretKey").map(Secret::new),
            white_address: raw("whiteRemoteAddress"),
            is_admin: field(request, "admin").is_some_and(properties_file::boolean),
            default_topic: raw("defaultTopicPerm"),
            default_group: raw("defaultGroupPerm"),
            topics: raw("topicPerms"),
            groups: raw("groupPerms"),
        }),
        code::DELETE_ACL_CONFIG => Change::DeleteAccount(required("accessKey")?),
        code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG if given("aclFileFullPath").is_some() => {
            let text = "the white list is replicated, not written to a file: omit the path (-p)";
            return Err(Refusal::new(UPDATE_WHITE_LIST_FAILED, text));
        }
        code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => {
            Change::PutWhiteList(raw("globalWhiteAddrs").ok_or_else(|| blank("globalWhiteAddrs"))?)
        }
        other => {
            return Err(Refusal::error(format!(
                "request code {other} is not an access rule change"
            )));
        }
    })
}

fn user_info(request: &RemotingCommand) -> Result<UserInfo, Refusal> {
    let user = UserInfo::from_json(&request.body.to_bytes());
    let user = user.map_err(|_may_quote_the_password| {
        Refusal::invalid("the body is not JSON with username, password, userType and userStatus")
    })?;
    Ok(UserInfo {
        username: agreed(request, "username", user.username)?,
        ..user
    })
}

/// A name that tools send in both the header and the body. The audit log shows the header.
fn agreed(request: &RemotingCommand, name: &str, in_body: String) -> Result<String, Refusal> {
    match (field(request, name), in_body.is_empty()) {
        (None, true) => Err(Refusal::invalid(format!("{name} is blank"))),
        (Some(in_header), true) => Ok(in_header.to_owned()),
        (Some(in_header), false) if in_header != in_body => Err(Refusal::invalid(format!(
            "header and body differ in {name}"
        ))),
        (_, false) => Ok(in_body),
    }
}
