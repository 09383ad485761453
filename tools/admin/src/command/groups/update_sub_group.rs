//! `updateSubGroup` and `updateSubGroupList`: create or change consumer groups.

use std::collections::BTreeMap;

use raftmq_client::Admin;
use raftmq_proto::body::{
    GroupRetryPolicy, SubscriptionGroupConfig, SubscriptionGroupList, TopicConfig, to_json,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use serde_json::{Value, json};

use super::{Call, Command, clusters, config};
use crate::command::list_file;
use crate::command::resets::warn_of_resets;
use crate::command::rollout::{Rollout, servers};
use crate::command::update_topic::attributes;
use crate::options::{Given, Opt};

pub(super) const BROKER: Opt = option! {
    "b" "brokerAddr" OneOf "create subscription group to which broker"
};
pub(super) const CLUSTER: Opt = option! {
    "c" "clusterName" OneOf "create subscription group to which cluster"
};

pub(crate) const ONE: Command = command! {
    "updateSubGroup" as "UpdateSubGroupSubCommand" => one,
    "Update or create subscription group.",
    use BROKER,
    use CLUSTER,
    "g" "groupName" Required "consumer group name",
    "s" "consumeEnable" Optional "consume enable",
    "m" "consumeFromMinEnable" Optional "from min offset",
    "d" "consumeBroadcastEnable" Optional "broadcast",
    "o" "consumeMessageOrderly" Optional "consume message orderly",
    "q" "retryQueueNums" Optional
        "retry queue nums (0: failed messages are not delivered again)",
    "r" "retryMaxTimes" Optional "retry max times",
    "p" "groupRetryPolicy" Optional "delays between retries, as JSON",
    "i" "brokerId" Optional "consumer from which broker id",
    "w" "whichBrokerWhenConsumeSlowly" Optional "which broker id when consume slowly",
    "a" "notifyConsumerIdsChanged" Optional "notify consumerId changed",
    "" "attributes" Optional "attribute(+a=b,+c=d,-e)",
};

pub(super) const SEVERAL: Command = command! {
    "updateSubGroupList" as "UpdateSubGroupListSubCommand" => several,
    "Update or create subscription group in batch.",
    use BROKER,
    use CLUSTER,
    "f" "filename" Required "path to a file with a list of group configs in json format",
};

async fn one(mut call: Call<'_>) -> anyhow::Result<()> {
    let wanted = wanted(call.given)?;
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let admin = call.admin;
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
    let changes = [change.with_body(to_json(&wanted))];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let kept = |address| async move {
        let old = stored(admin, address, call.given.required("g")).await?;
        old.map_or_else(|| self::wanted(call.given), |it| altered(call.given, it))
    };
    warn_of_resets("alterSubGroup", &leaders.addresses, &wanted, kept).await;
    let what = format!("update of consumer group {}", wanted.group_name);
    let update = |address| admin.update_group(address, &wanted);
    let addresses = servers(rollout.each(&what, &leaders.addresses, update).await);
    if addresses.is_empty() {
        return rollout.finish_at(&leaders);
    }
    if wanted.retry_queue_nums != SubscriptionGroupConfig::default().retry_queue_nums {
        let fit = |address| fit_retry_topic(admin, address, &wanted);
        rollout
            .each("update of its retry topic", addresses.clone(), fit)
            .await;
    }
    for address in &addresses {
        call.note(format!("create subscription group to {address} success."))?;
    }
    let shown: Value = serde_json::from_slice(&to_json(&wanted))?;
    let json = || json!({"brokers": addresses, "subscriptionGroupConfig": shown});
    call.print_lines(json, [config::line(&wanted)])?;
    rollout.finish_at(&leaders)
}

fn wanted(given: &Given) -> anyhow::Result<SubscriptionGroupConfig> {
    // RocketMQ's tool switches these two off unless they are asked for.
    let built_in = SubscriptionGroupConfig {
        consume_broadcast_enable: false,
        consume_from_min_enable: false,
        ..SubscriptionGroupConfig::new(given.required("g"))
    };
    altered(given, built_in)
}

/// A group's settings. RocketMQ creates a group that is requested by name, so that request is only
/// for a user who may not list all.
pub(crate) async fn stored(
    admin: &Admin,
    address: &str,
    name: &str,
) -> raftmq_client::Result<Option<SubscriptionGroupConfig>> {
    match admin.group_table(address).await {
        Err(error) if error.is_access_denied() => admin.group_config(address, name).await,
        all => Ok(all?.subscription_group_table.remove(name)),
    }
}

/// `base` with the options that were given. Its attributes are changes.
pub(crate) fn altered(
    given: &Given,
    base: SubscriptionGroupConfig,
) -> anyhow::Result<SubscriptionGroupConfig> {
    let policy = match given.value("p") {
        None => base.group_retry_policy.clone(),
        Some(text) => match serde_json::from_str::<GroupRetryPolicy>(text) {
            Ok(policy) => policy,
            Err(error) => anyhow::bail!(
                "option -p {text} is not a valid retry policy ({error}): for example \
                 {{\"type\":\"CUSTOMIZED\",\"customizedRetryPolicy\":{{\"next\":[1000,5000]}}}}"
            ),
        },
    };
    Ok(SubscriptionGroupConfig {
        consume_enable: given.boolean("s", base.consume_enable)?,
        consume_from_min_enable: given.boolean("m", base.consume_from_min_enable)?,
        consume_broadcast_enable: given.boolean("d", base.consume_broadcast_enable)?,
        consume_message_orderly: given.boolean("o", base.consume_message_orderly)?,
        retry_queue_nums: given.number("q", base.retry_queue_nums)?,
        retry_max_times: given.number("r", base.retry_max_times)?,
        group_retry_policy: policy,
        attributes: attributes(given.value("attributes").unwrap_or_default().trim())?,
        broker_id: given.number("i", base.broker_id)?,
        which_broker_when_consume_slowly: given
            .number("w", base.which_broker_when_consume_slowly)?,
        notify_consumer_ids_changed_enable: given
            .boolean("a", base.notify_consumer_ids_changed_enable)?,
        ..base
    })
}

/// Has a retry topic that exists already use as many queues as the group wants. Queues that are not written to any more can still be
/// read, as messages may wait in them.
pub(crate) async fn fit_retry_topic(
    admin: &Admin,
    address: &str,
    wanted: &SubscriptionGroupConfig,
) -> raftmq_client::Result<()> {
    if wanted.retry_queue_nums <= 0 {
        // The group wants no retries. The broker sees to that, and consumers get those that wait already.
        return Ok(());
    }
    let topic = name::retry_topic(&wanted.group_name);
    // If there is no retry topic yet, it is created with the right number of queues for the first
    // consumer.
    if let Ok(known) = admin.topic_config(address, &topic).await
        && known.write_queue_nums != wanted.retry_queue_nums
    {
        let fitting = TopicConfig {
            read_queue_nums: known.read_queue_nums.max(wanted.retry_queue_nums),
            write_queue_nums: wanted.retry_queue_nums,
            // Attributes are sent as changes: without any the broker keeps those that it has.
            attributes: BTreeMap::new(),
            ..known
        };
        admin.update_topic(address, &fitting).await?;
    }
    Ok(())
}

async fn several(call: Call<'_>) -> anyhow::Result<()> {
    let configs: Vec<SubscriptionGroupConfig> =
        list_file::read(call.given.required("f"), "subscriptionGroupTable")?;
    let names = configs.iter().map(|it| it.group_name.clone()).collect();
    let body = to_json(&SubscriptionGroupList {
        group_config_list: configs,
    });
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST);
    list_file::submit(call, "group", names, change.with_body(body)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::parse;

    fn of(line: &str) -> anyhow::Result<SubscriptionGroupConfig> {
        let words: Vec<String> = line.split(' ').map(ToOwned::to_owned).collect();
        wanted(&parse(&ONE.options(), &words)?)
    }

    #[test]
    fn options_become_settings_and_slips_are_named() {
        let config = of("-b h:1 -g g -s FALSE -r 3 -q 2").unwrap();
        assert!(!config.consume_enable && !config.consume_broadcast_enable);
        assert_eq!((config.retry_max_times, config.retry_queue_nums), (3, 2));
        let policy = "{\"type\":\"CUSTOMIZED\",\"customizedRetryPolicy\":{\"next\":[1000]}}";
        let config = of(&format!("-b h:1 -g g -p {policy}")).unwrap();
        assert!(config.group_retry_policy.customized_retry_policy.is_some());
        for (line, part) in [
            ("-b h:1 -g g -s yes", "-s yes is not allowed: true or false"),
            ("-b h:1 -g g -r x", "-r x is not a valid number"),
            ("-b h:1 -g g -p x", "-p x is not a valid retry policy"),
        ] {
            let refused = of(line).unwrap_err().to_string();
            assert!(refused.contains(part), "{refused}");
        }
    }
}
