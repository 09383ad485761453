//! `alterTopic` and `alterSubGroup`: change only the settings that are named, and create nothing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use serde::Serialize;
use serde_json::json;

use super::clusters::{self, Leaders};
use super::groups::update_sub_group;
use super::rollout::{Rollout, naming, servers};
use super::{Call, Command, Running, update_topic};
use crate::options::{Given, Need, Opt};

pub(super) const COMMANDS: [Command; 2] = [
    Command {
        name: "alterTopic",
        class: "AlterTopicCommand",
        description: "Change some settings of a topic, and keep the others.",
        own_options: &options::<10>(update_topic::COMMAND),
        run: |call| -> Running<'_> { Box::pin(topic(call)) },
    },
    Command {
        name: "alterSubGroup",
        class: "AlterSubGroupCommand",
        description: "Change some settings of a consumer group, and keep the others.",
        own_options: &options::<14>(update_sub_group::ONE),
        run: |call| -> Running<'_> { Box::pin(group(call)) },
    },
];

/// The options of an update command, whose first two speak of creating something.
const fn options<const N: usize>(update: Command) -> [Opt; N] {
    let mut options = [clusters::MEMBER; N];
    options.copy_from_slice(update.own_options);
    (options[0], options[1]) = (clusters::MEMBER, clusters::CLUSTER);
    options
}

fn require_setting(command: &Command, given: &Given) -> anyhow::Result<()> {
    let is_set =
        |it: &Opt| it.need == Need::Optional && (given.has(it.short) || given.has(it.long));
    ensure!(
        command.own_options.iter().any(is_set),
        "no setting is named; -h lists them"
    );
    Ok(())
}

async fn topic(call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given, name) = (call.admin, call.given, call.given.required("t"));
    require_setting(&update_topic::COMMAND, given)?;
    // `updateTopic` takes any other word for false.
    ["o", "u", "s"]
        .into_iter()
        .try_for_each(|key| given.boolean(key, false).map(drop))?;
    let leaders = clusters::chosen(admin, given).await?;
    let what = format!("topic {name}");
    let changes = [naming(request::UPDATE_AND_CREATE_TOPIC, "topic", name)];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let read = |address| async move {
        match admin.topic_config(address, name).await {
            Err(error) if error.code() == Some(response::TOPIC_NOT_EXIST) => Ok(None),
            config => config.map(Some),
        }
    };
    let mut wanted = BTreeMap::<String, TopicConfig>::new();
    for (address, old) in rollout.look_up(&what, &leaders.addresses, read).await {
        let new = update_topic::config(given, old.clone())?;
        ensure!(
            new.order == old.order && (!new.order || old.write_queue_nums == new.write_queue_nums),
            "the nameservers also list the queues of a topic with order=true: use resizeTopic, or \
             updateTopic and updateOrderConf"
        );
        let (read, write) = (new.read_queue_nums, new.write_queue_nums);
        ensure!(
            write <= read || given.has("r") == given.has("w"),
            "consumers would read only {read} of {write} write queues at {address}: name both -r and -w"
        );
        wanted.insert(address.clone(), new);
    }
    for (address, new) in &wanted {
        if ["r", "w", "p"].iter().any(|key| given.has(key)) {
            update_topic::warn_before(admin, &BTreeSet::from([address.clone()]), new).await;
        }
    }
    let update = |address| admin.update_topic(address, &wanted[address]);
    let step = format!("update of {what}");
    let done = servers(rollout.each(&step, wanted.keys(), update).await);
    let sent = BTreeMap::from_iter(done.iter().map(|it| (it.as_str(), &wanted[*it])));
    if let Some(least) = sent.values().min_by_key(|it| it.write_queue_nums) {
        update_topic::warn_after(admin, &done, least).await;
    }
    finish(call, rollout, &leaders, (&what, "updateTopic"), &sent)
}

async fn group(call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given, name) = (call.admin, call.given, call.given.required("g"));
    require_setting(&update_sub_group::ONE, given)?;
    let leaders = clusters::chosen(admin, given).await?;
    let what = format!("consumer group {name}");
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
    let changes = [change.with_body(SubscriptionGroupConfig::new(name).to_json())];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let read = |address| update_sub_group::stored(admin, address, name);
    let mut wanted = BTreeMap::<String, SubscriptionGroupConfig>::new();
    for (address, old) in rollout.look_up(&what, &leaders.addresses, read).await {
        wanted.insert(address.clone(), update_sub_group::altered(given, old)?);
    }
    let update = |address| {
        let config = &wanted[address];
        async move {
            admin.update_group(address, config).await?;
            match given.has("q") {
                true => update_sub_group::fit_retry_topic(admin, address, config).await,
                false => Ok(()),
            }
        }
    };
    let step = format!("update of {what}");
    let done = servers(rollout.each(&step, wanted.keys(), update).await);
    let sent = BTreeMap::from_iter(done.iter().map(|it| (it.as_str(), &wanted[*it])));
    finish(call, rollout, &leaders, (&what, "updateSubGroup"), &sent)
}

/// `sent` has the settings that each leader has accepted.
fn finish(
    mut call: Call<'_>,
    rollout: Rollout,
    leaders: &Leaders,
    (what, creator): (&str, &str),
    sent: &BTreeMap<&str, impl Serialize>,
) -> anyhow::Result<()> {
    let lines = sent.keys().map(|it| format!("changed {what} at {it}"));
    call.print_lines(|| json!({"brokers": sent}), lines)?;
    rollout.finish_at(leaders)?;
    ensure!(
        !sent.is_empty(),
        "{what} does not exist: create it with {creator}"
    );
    Ok(())
}
