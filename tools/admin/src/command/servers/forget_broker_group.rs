//! `forgetBrokerGroup`: stops the nameservers from reporting a retired broker group as absent.

use std::time::Duration;

use futures::future::join_all;
use raftmq_client::{Admin, Error};
use raftmq_proto::adoption::LOG_IDS;
use raftmq_proto::code::{request, response};
use serde_json::json;

use super::message_text::visible;
use super::{Call, Command, name_server_settings, one_line};
use crate::command::rollout::naming;
use crate::known_groups::{self, Survey, View};

const MEMBER_WITHIN: Duration = Duration::from_secs(2);

pub(super) const COMMAND: Command = command! {
    "forgetBrokerGroup" as "ForgetBrokerGroupCommand" => run,
    "Remove a retired broker group from all nameservers.",
    "g" "brokerName" Required "the broker group; all its members must be stopped",
};

/// A nameserver that fails does not hold up the others. If the group runs after all, and only that
/// nameserver knew, the others remember it again at its next registration.
async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, name) = (call.admin, call.given.required("g"));
    let addresses = name_server_settings::addresses(admin)?;
    let (survey, allowed) = tokio::join!(Survey::of(admin), name_server_settings::begin(admin));
    check(&survey, name, has_binding(admin, name).await)?;
    allowed?;
    let mut requests = Vec::new();
    for (address, view) in survey.0 {
        requests.push(forget(admin, address, view, name));
    }
    let (mut results, mut failure) = (Vec::new(), None);
    for (address, outcome) in addresses.iter().zip(join_all(requests).await) {
        match outcome {
            Ok(result) => results.push((address, result, None)),
            Err(error) => {
                let error = anyhow::Error::from(error);
                results.push((address, "failed", Some(one_line(&error))));
                failure.get_or_insert(error);
            }
        }
    }
    let is_unsupported = |it: &Error| it.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED);
    tell_members(admin, name, MEMBER_WITHIN, is_unsupported).await;
    let as_json = || {
        let rows = results.iter().map(|(address, result, error)| {
            json!({"nameServer": address, "result": result, "error": error})
        });
        rows.collect()
    };
    let lines = results.iter().map(|(address, result, error)| {
        let cause = error.as_ref().map(|it| format!(": {}", visible(it)));
        let (name, cause) = (visible(name), cause.unwrap_or_default());
        format!("broker group {name} at name server {address}: {result}{cause}")
    });
    call.print_lines(as_json, lines)?;
    let context = "not every nameserver has forgotten the group, so repeat the command";
    failure.map_or(Ok(()), |error| Err(error.context(context)))
}

/// A member that kept the group in its gRPC routes would place keys differently from the others.
pub(crate) async fn tell_members(
    admin: &Admin,
    name: &str,
    within: Duration,
    is_harmless: fn(&Error) -> bool,
) {
    let (info, mut requests) = (admin.cluster_info().await.unwrap_or_default(), Vec::new());
    for group in info.broker_addr_table.values() {
        for address in group.broker_addrs.values() {
            let request = naming(request::RAFT_FORGET_GROUP, "brokerName", name);
            requests.push(admin.invoke(address, request, within));
        }
    }
    for error in join_all(requests).await.into_iter().filter_map(Result::err) {
        if !is_harmless(&error) {
            eprintln!(
                "warning: a member may keep the broker group in its gRPC routes for an hour: {error}"
            );
        }
    }
}

/// Whether a log has had this name. Nameservers forget a renamed group by themselves, but keep its
/// binding, which tells its former name from a typo.
async fn has_binding(admin: &Admin, name: &str) -> bool {
    let query = naming(request::GET_KV_CONFIG, "key", name).with_field("namespace", LOG_IDS);
    let mut queries = Vec::new();
    for address in admin.instance().name_servers().addresses() {
        queries.push(admin.invoke(address, query.clone(), MEMBER_WITHIN));
    }
    join_all(queries).await.iter().any(Result::is_ok)
}

/// Rejects a group that runs, and a name that all nameservers say they do not know.
fn check(survey: &Survey<'_>, name: &str, has_binding: bool) -> anyhow::Result<()> {
    if let Some(address) = survey.registered_at(name) {
        anyhow::bail!(
            "broker group {name:?} is registered at nameserver {address}, so nothing was changed: \
             stop all its members first"
        );
    }
    let absent = survey.absent();
    if !has_binding && !absent.contains_key(name) && survey.views().count() == survey.0.len() {
        let names: Vec<_> = absent.keys().collect();
        anyhow::bail!("no nameserver remembers a broker group {name:?}; absent groups: {names:?}");
    }
    Ok(())
}

async fn forget(
    admin: &Admin,
    address: &str,
    view: Result<View, Error>,
    name: &str,
) -> Result<&'static str, Error> {
    if !view?.remembered.contains_key(name) {
        return Ok("unknown");
    }
    known_groups::forget(admin, address, name).await?;
    Ok("forgotten")
}
