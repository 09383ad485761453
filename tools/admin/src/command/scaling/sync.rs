//! `syncMetadata`: has broker groups copy from one of them. No password passes through this tool.

use std::time::Duration;

use anyhow::{Context, ensure};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_scaling::inventory::{DRY_RUN_FIELD, Difference, FROM_FIELD, SKIP_FIELD};
use serde_json::json;

use super::cluster::{Group, require_registered};
use super::{DRY_RUN, visible};
use crate::command::{Call, Command, clusters};

/// Each user is an entry of its own.
const COPIED_WITHIN: Duration = Duration::from_secs(120);

pub(super) const COMMAND: Command = command! {
    "syncMetadata" as "SyncMetadataCommand" => run,
    "Copy users, policies, quotas, consumer groups and topics between broker groups.",
    "f" "from" Required "the source broker group",
    "g" "brokerName" Optional "only this destination (default: all others of the cluster)",
    "" "skip" Optional "topics to skip, such as A,Orders*",
    use DRY_RUN,
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (given, info) = (call.given, call.admin.cluster_info().await?);
    let (from, only, is_dry) = (given.required("f"), given.value("g"), given.has("dry-run"));
    let source = info
        .broker_addr_table
        .get(from)
        .with_context(|| format!("broker group {from} is not registered at the nameserver"))?;
    require_registered(call.admin, Some(&source.cluster)).await?;
    let mut groups = clusters::groups(&info, &source.cluster)?;
    groups.retain(|it| it.broker_name != from && only.is_none_or(|name| it.broker_name == name));
    ensure!(
        !groups.is_empty(),
        "cluster {} has no other broker group {}",
        source.cluster,
        only.unwrap_or_default()
    );
    let mut request = RemotingCommand::request(request::RAFT_SYNC_METADATA)
        .with_field(FROM_FIELD, from)
        .with_field(SKIP_FIELD, given.value("skip").unwrap_or_default());
    if is_dry {
        request = request.with_field(DRY_RUN_FIELD, "true");
    }
    let (mut rows, mut outcome) = (Vec::new(), Ok(()));
    for data in groups {
        let mut group = Group::new(call.admin, data);
        group.patience = COPIED_WITHIN;
        match group.call(request.clone()).await {
            Ok(body) => {
                let differences: Vec<Difference> = serde_json::from_slice(&body)?;
                rows.extend(
                    differences
                        .into_iter()
                        .map(|it| (&data.broker_name, !is_dry && it.state.is_copied(), it)),
                );
            }
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    let row = |(name, copied, it): &(_, _, Difference)| json!({"brokerName": name, "item": it.item, "state": it.state, "copied": copied});
    let line = |(name, copied, it): &(&String, bool, Difference)| {
        let (name, item, state) = (visible(name), visible(&it.item), it.state.describe());
        let result = if *copied { "; copied" } else { "" };
        format!("{name:<20} {item:<40} {state}{result}")
    };
    call.print_lines(|| rows.iter().map(row).collect(), rows.iter().map(line))?;
    if rows.is_empty() && outcome.is_ok() {
        call.note(format!("no broker group differs from {from}"))?;
    }
    outcome
}
