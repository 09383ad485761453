//! `getLiteGroupInfo` and `triggerLiteDispatch`.

use std::cmp::Reverse;

use raftmq_client::local_time::now_ms;
use raftmq_proto::body::{LiteGroupInfo, LiteLag};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::Value;

use super::{GROUP, PARENT, Responses, row, targets, time_or};
use crate::command::{Call, Command};

/// What a broker lists at most.
const TOP_MAX: usize = 10_000;

pub(super) const INFO: Command = command! {
    "getLiteGroupInfo" as "GetLiteGroupInfoSubCommand" => info,
    "Get lite group info.",
    use PARENT,
    use GROUP,
    "l" "liteTopic" Optional "query lite topic detail",
    "k" "topK" Optional "topK value of each broker",
};

pub(super) const TRIGGER: Command = command! {
    "triggerLiteDispatch" as "TriggerLiteDispatchSubCommand" => trigger,
    "Trigger Lite Dispatch.",
    use PARENT,
    use GROUP,
    "c" "clientId" Optional "clientId (optional)",
    "b" "brokerName" Optional "brokerName (optional)",
};

pub(super) fn lag_request(group: &str, top: usize) -> RemotingCommand {
    RemotingCommand::request(request::GET_LITE_GROUP_INFO)
        .with_field("group", group)
        .with_field("topK", top.to_string())
}

async fn info(mut call: Call<'_>) -> anyhow::Result<()> {
    let [parent, group] = ["p", "g"].map(|it| call.given.required(it));
    let name = call.given.value("l").filter(|it| !it.is_empty());
    let mut request = lag_request(group, call.given.count("k", 20, TOP_MAX)?);
    if let Some(name) = name {
        request = request.with_field("liteTopic", name);
    }
    let all = Responses::of_parent(call.admin, parent, request).await?;
    let report = report(&all, name.is_some(), now_ms());
    let text = format!("Lite Group Info: [{group}] [{parent}]\n{report}");
    all.print(&mut call, &text)
}

fn report(all: &Responses<LiteGroupInfo>, is_one: bool, now_ms: i64) -> String {
    let mut text = match is_one {
        true => offsets(all),
        false => all.lines(|_, _| String::new()),
    };
    let found = || all.found().map(|it| it.1);
    let total = found().map(|it| it.total_lag_count.max(0));
    let total = total.fold(0, i64::saturating_add);
    let times = found().map(|it| it.earliest_unconsumed_timestamp);
    let earliest = times.filter(|it| *it > 0).fold(now_ms, i64::min);
    let age = (now_ms - earliest) / 1000;
    text += &format!("Total Lag Count: {total}\n");
    text += &format!("Min Unconsumed Timestamp: {earliest} ({age} s ago)\n\n");
    if is_one {
        return text;
    }
    let mut most = Vec::from_iter(found().flat_map(|it| &it.lag_count_top_k));
    most.sort_by_key(|it| Reverse(it.lag_count));
    let mut oldest = Vec::from_iter(found().flat_map(|it| &it.lag_timestamp_top_k));
    oldest.sort_by_key(|it| it.earliest_unconsumed_timestamp);
    let (most, oldest) = (ranking(&most), ranking(&oldest));
    format!("{text}------TopK by lag count-----\n{most}\n------TopK by lag time------\n{oldest}")
}

fn offsets(all: &Responses<LiteGroupInfo>) -> String {
    const WIDTHS: [usize; 5] = [50, 16, 16, 16, 30];
    #[rustfmt::skip]
    let head = row(WIDTHS, [
        &"#Broker Name", &"#BrokerOffset", &"#ConsumeOffset", &"#LagCount", &"#LastUpdate",
    ]);
    let lines = all.lines(|name, it| {
        let Some(it) = &it.lite_topic_offset_wrapper else {
            return row(WIDTHS, [&name, &"-", &"-", &"-", &"-"]);
        };
        let (end, next) = (it.broker_offset, it.consumer_offset);
        let (lag, time) = (end.saturating_sub(next), time_or(it.last_timestamp, "-"));
        row(WIDTHS, [&name, &end, &next, &lag, &time])
    });
    format!("{head}{lines}")
}

fn ranking(lags: &[&LiteLag]) -> String {
    const WIDTHS: [usize; 4] = [6, 40, 12, 30];
    let mut text = row(
        WIDTHS,
        [&"NO", &"Lite Topic", &"Lag Count", &"UnconsumedTimestamp"],
    );
    for (rank, it) in (1_usize..).zip(lags) {
        let time = time_or(it.earliest_unconsumed_timestamp, "-");
        text += &row(WIDTHS, [&rank, &it.lite_topic, &it.lag_count, &time]);
    }
    text
}

async fn trigger(mut call: Call<'_>) -> anyhow::Result<()> {
    let [parent, group] = ["p", "g"].map(|it| call.given.required(it));
    let mut targets = targets(call.admin, parent).await?;
    if let Some(wanted) = call.given.value("b") {
        let names = Vec::from_iter(targets.iter().map(|it| it.0.as_str())).join(", ");
        targets.retain(|it| it.0 == wanted);
        anyhow::ensure!(
            !targets.is_empty(),
            "option -b {wanted} is not a broker group of topic {parent}: {names}"
        );
    }
    let request = RemotingCommand::request(request::TRIGGER_LITE_DISPATCH);
    let mut request = request.with_field("group", group);
    if let Some(client) = call.given.value("c") {
        request = request.with_field("clientId", client);
    }
    let all = Responses::<Value>::of(call.admin, targets, request).await;
    let mut text = format!("Group And Topic Info: [{group}] [{parent}]\n\n");
    for (name, outcome) in &all.rows {
        let outcome = outcome.as_ref().map_or("error", |_| "dispatched");
        text += &row([30, 12], [name, &outcome]);
    }
    all.print(&mut call, &text)
}
