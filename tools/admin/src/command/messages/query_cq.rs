//! `queryCq`: what a consume queue says about messages, and whether they pass a group's filter.

use anyhow::Context as _;
use raftmq_proto::body::{ConsumeQueueData, QueryConsumeQueueResponseBody};
use raftmq_proto::header::QueryConsumeQueueRequestHeader;
use serde_json::json;

use super::connections::broker_address;
use super::message_text::visible;
use super::{Call, Command};

/// Most units of one query: they all come in one answer.
const COUNT_MAX: i32 = 10_000;
const RULER: &str = "======================================\n";

pub(super) const COMMAND: Command = command! {
    "queryCq" as "QueryConsumeQueueCommand" => run,
    "Query cq command.",
    "t" "topic" Required "topic name",
    "q" "queue" Required "queue num, ie. 1",
    "i" "index" Required "start queue index.",
    "c" "count" Optional "how many.",
    "b" "broker" Optional "broker addr.",
    "g" "consumer" Optional "consumer group.",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let topic = given.value("t").unwrap_or_default();
    let (queue_id, index): (i32, i64) = (given.number("q", 0)?, given.number("i", 0)?);
    let count = given.number("c", 10)?;
    if queue_id < 0 || index < 0 || !(1..=COUNT_MAX).contains(&count) {
        anyhow::bail!("options -q and -i are 0 or more, -c is 1 to {COUNT_MAX}");
    }
    let address = match given.value("b") {
        Some(broker) => broker_address(call.admin, broker).await?,
        None => {
            let route = call.admin.topic_route(topic).await?;
            let leader = route
                .broker_datas
                .iter()
                .find_map(|group| group.broker_addrs.get(&0).cloned());
            leader.with_context(|| format!("no broker group of topic {topic} has a leader"))?
        }
    };
    let query = QueryConsumeQueueRequestHeader {
        topic: Some(topic.to_owned()),
        queue_id: Some(queue_id),
        index: Some(index),
        count: Some(count),
        consumer_group: given.value("g").map(ToOwned::to_owned),
    };
    let found = call.admin.consume_queue_units(&address, &query).await?;
    call.print(|| json!(found), &text(&found, index))
}

fn text(found: &QueryConsumeQueueResponseBody, index: i64) -> String {
    let mut text = String::new();
    if let Some(wanted) = &found.subscription_data {
        let wanted = crate::text::pretty(&json!(wanted));
        text.push_str(&format!("Subscription data: \n{wanted}\n{RULER}"));
    }
    if let Some(filter) = &found.filter_data {
        text.push_str(&format!("Filter data: \n{}\n{RULER}", visible(filter)));
    }
    text.push_str(&format!(
        "Queue data: \nmax: {}, min: {}\n{RULER}",
        found.max_queue_index, found.min_queue_index
    ));
    for (at, unit) in (index..).zip(&found.queue_data) {
        text.push_str(&format!("idx: {at}\n{}\n{RULER}", unit_text(unit)));
    }
    text
}

/// A unit as Java prints it.
fn unit_text(unit: &ConsumeQueueData) -> String {
    let optional = |text: &Option<String>| {
        let text = text.as_deref().unwrap_or("null");
        visible(text).into_owned()
    };
    format!(
        "ConsumeQueueData{{physicOffset={}, physicSize={}, tagsCode={}, extendDataJson='{}', bitMap='{}', \
         eval={}, msg='{}'}}",
        unit.physic_offset,
        unit.physic_size,
        unit.tags_code,
        optional(&unit.extend_data_json),
        optional(&unit.bit_map),
        unit.eval,
        optional(&unit.msg)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_numbered_from_the_first_one_asked_for() {
        let unit = ConsumeQueueData {
            physic_offset: 48,
            physic_size: 200,
            ..ConsumeQueueData::default()
        };
        let found = QueryConsumeQueueResponseBody {
            max_queue_index: 9,
            queue_data: vec![unit.clone(), unit],
            ..QueryConsumeQueueResponseBody::default()
        };
        let text = text(&found, 7);
        let unit = "ConsumeQueueData{physicOffset=48, physicSize=200, tagsCode=0, extendDataJson='null', \
                    bitMap='null', eval=false, msg='null'}";
        assert_eq!(
            text,
            format!(
                "Queue data: \nmax: 9, min: 0\n{RULER}idx: 7\n{unit}\n{RULER}idx: 8\n{unit}\n{RULER}"
            )
        );
    }
}
