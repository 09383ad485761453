//! `updateBrokerConfig`: changes a setting of running brokers, and in their conf files.

use futures::future::join_all;
use serde_json::json;

use super::{Call, Command, Running, clusters};
use crate::command::message_text::visible;
use crate::options::{Need, Opt};

pub(super) const COMMAND: Command = Command {
    name: "updateBrokerConfig",
    class: "UpdateBrokerConfigSubCommand",
    description: "Update broker's config.",
    own_options: &[
        Opt::value("b", "brokerAddr", Need::OneOf, "update which broker"),
        Opt::value(
            "c",
            "clusterName",
            Need::OneOf,
            "update which cluster: all members, as any of them may lead",
        ),
        Opt::value(
            "a",
            "updateAllBroker",
            Need::Optional,
            "update all brokers include slave; -c always does",
        ),
        Opt::value("k", "key", Need::Required, "config key"),
        Opt::value("v", "value", Need::Required, "config value"),
    ],
    run: |call| -> Running<'_> { Box::pin(run(call)) },
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (key, value) = (call.given.required("k"), call.given.required("v"));
    let addresses = match call.given.value("b") {
        Some(address) => [address.to_owned()].into(),
        None => clusters::members(call.admin, call.given.required("c")).await?,
    };
    let mut done = clusters::Done::default();
    let updates = addresses.iter();
    let updates =
        Vec::from_iter(updates.map(|it| call.admin.update_broker_setting(it, key, value)));
    for (address, outcome) in addresses.iter().zip(join_all(updates).await) {
        if done.note(address, outcome).is_some() && !call.given.has("json") {
            writeln!(call.out, "update broker config success, {address}")?;
        }
    }
    call.json(|| json!({"brokers": done.at, "key": visible(key), "value": visible(value)}))?;
    done.everywhere()
}
