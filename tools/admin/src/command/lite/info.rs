//! The commands that show a broker group, a parent, a lite topic or a client.

use raftmq_proto::body::{BrokerLiteInfo, LiteClientInfo, LiteTopicInfo, ParentTopicInfo};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite;
use serde_json::json;

use super::{GROUP, PARENT, Responses, row, time_or};
use crate::command::message_text::visible;
use crate::command::{Call, Command, clusters};
use crate::text::front;

pub(super) const BROKER: Command = command! {
    "getBrokerLiteInfo" as "GetBrokerLiteInfoSubCommand" => broker,
    "Get broker lite info.",
    "b" "brokerAddr" OneOf "Broker address",
    "c" "cluster" OneOf "Cluster name",
    "d" "showDetail" Flag "Show topic and group detail info",
};

pub(super) const PARENT_TOPIC: Command = command! {
    "getParentTopicInfo" as "GetParentTopicInfoSubCommand" => parent,
    "Get parent topic info.",
    use PARENT,
};

pub(super) const TOPIC: Command = command! {
    "getLiteTopicInfo" as "GetLiteTopicInfoSubCommand" => topic,
    "Get lite topic info.",
    use PARENT,
    "l" "liteTopic" Required "Lite topic name",
    "s" "showClientId" Flag "Show all clientId",
};

pub(super) const CLIENT: Command = command! {
    "getLiteClientInfo" as "GetLiteClientInfoSubCommand" => client,
    "Get lite client info.",
    use PARENT,
    use GROUP,
    "c" "clientId" Required "Client id",
    "s" "showDetail" Flag "Show details",
};

/// As Java prints a collection.
fn bracketed(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let items = items.into_iter();
    let items = Vec::from_iter(items.map(|it| visible(it.as_ref()).into_owned()));
    format!("[{}]", items.join(", "))
}

async fn broker(mut call: Call<'_>) -> anyhow::Result<()> {
    const WIDTHS: [usize; 9] = [30, 17, 10, 14, 20, 17, 15, 18, 15];
    let leaders = clusters::chosen(call.admin, call.given).await?;
    let targets = Vec::from_iter(leaders.addresses.iter().map(|it| (it.clone(), it.clone())));
    let request = RemotingCommand::request(request::GET_BROKER_LITE_INFO);
    let all = Responses::<BrokerLiteInfo>::of(call.admin, targets, request).await;
    #[rustfmt::skip]
    let mut text = row(WIDTHS, [
        &"#Broker", &"#Store Type", &"#Max LMQ", &"#Current LMQ", &"#SubscriptionCount",
        &"#OrderInfoCount", &"#CQTableSize", &"#OffsetTableSize", &"#eventMapSize",
    ]);
    text += &all.lines(|address, it| {
        #[rustfmt::skip]
        let line = row(WIDTHS, [
            &address, &it.store_type, &it.max_lmq_num, &it.current_lmq_num,
            &it.lite_subscription_count, &it.order_info_count, &it.cq_table_size,
            &it.offset_table_size, &it.event_map_size,
        ]);
        let (topics, groups) = (json!(it.topic_meta), json!(it.group_meta));
        match call.given.has("d") {
            true => format!("{line}Topic Meta: {topics}\nGroup Meta: {groups}\n\n"),
            false => line,
        }
    });
    all.print(&mut call, &text)?;
    leaders.of_all_groups()
}

async fn parent(mut call: Call<'_>) -> anyhow::Result<()> {
    const WIDTHS: [usize; 6] = [50, 8, 14, 14, 100, 0];
    let parent = call.given.required("p");
    let request = RemotingCommand::request(request::GET_PARENT_TOPIC_INFO);
    let request = request.with_field("topic", parent);
    let all = Responses::<ParentTopicInfo>::of_parent(call.admin, parent, request).await?;
    let mut text = format!("Parent Topic Info: [{parent}]\n");
    #[rustfmt::skip]
    let head = row(WIDTHS, [
        &"#Broker Name", &"#TTL", &"#Lite Count", &"#LMQ NUM", &"#GROUPS", &"",
    ]);
    text += &head;
    text += &all.lines(|name, it| {
        let (name, groups) = (front(name, 40), bracketed(&it.groups));
        let count = it.lite_topic_count;
        row(WIDTHS, [&name, &it.ttl, &count, &it.lmq_num, &groups, &""])
    });
    all.print(&mut call, &text)
}

async fn topic(mut call: Call<'_>) -> anyhow::Result<()> {
    const WIDTHS: [usize; 7] = [50, 14, 14, 30, 12, 18, 0];
    let [parent, name] = ["p", "l"].map(|it| call.given.required(it));
    let request = RemotingCommand::request(request::GET_LITE_TOPIC_INFO)
        .with_field("parentTopic", parent)
        .with_field("liteTopic", name);
    let all = Responses::<LiteTopicInfo>::of_parent(call.admin, parent, request).await?;
    let queue = lite::queue_name(parent, name);
    let mut text = format!("Lite Topic Info: [{parent}] [{name}] [{queue}]\n");
    #[rustfmt::skip]
    let head = row(WIDTHS, [
        &"#Broker Name", &"#MinOffset", &"#MaxOffset", &"#LastUpdate", &"#Sharding",
        &"#SubClientCount", &"",
    ]);
    text += &head;
    text += &all.lines(|name, it| {
        let (offsets, clients) = (&it.topic_offset, it.subscriber.iter());
        #[rustfmt::skip]
        let line = row(WIDTHS, [
            &front(name, 40), &offsets.min_offset, &offsets.max_offset,
            &time_or(offsets.last_update_timestamp, "-"), &it.sharding_to_broker, &clients.len(),
            &"",
        ]);
        let clients = clients.map(|it| format!("{}@{}", it.client_id, it.group));
        match call.given.has("s") {
            true => format!("{line}{}\n", bracketed(clients)),
            false => line,
        }
    });
    all.print(&mut call, &text)
}

async fn client(mut call: Call<'_>) -> anyhow::Result<()> {
    const WIDTHS: [usize; 5] = [30, 20, 30, 30, 0];
    let [parent, group, client] = ["p", "g", "c"].map(|it| call.given.required(it));
    let request = RemotingCommand::request(request::GET_LITE_CLIENT_INFO)
        .with_field("parentTopic", parent)
        .with_field("group", group)
        .with_field("clientId", client);
    let all = Responses::<LiteClientInfo>::of_parent(call.admin, parent, request).await?;
    let mut text = format!("Lite Client Info: [{parent}] [{group}] [{client}]\n");
    #[rustfmt::skip]
    let head = row(WIDTHS, [
        &"#Broker", &"#LiteTopicCount", &"#LastAccessTime", &"#LastConsumeTime", &"",
    ]);
    text += &head;
    text += &all.lines(|name, it| {
        let count = match it.lite_topic_count {
            count @ 1.. => count.to_string(),
            _ => "N/A".to_owned(),
        };
        let accessed = time_or(it.last_access_time, "N/A");
        let consumed = time_or(it.last_consume_time, "N/A");
        let line = row(WIDTHS, [&name, &count, &accessed, &consumed, &""]);
        match it.lite_topic_set.as_ref().filter(|_| call.given.has("s")) {
            Some(names) => format!("{line}Lite Topics: {}\n\n", bracketed(names)),
            None => line,
        }
    });
    all.print(&mut call, &text)
}
