//! `queryMsgTraceById`: who sent and who consumed a message, as their clients traced it.

use std::collections::BTreeMap;

use raftmq_client::local_time::LocalTime;
use raftmq_client::{KeyQuery, MessageExt};
use raftmq_proto::message::name;
use serde_json::{Value, json};

use super::message_text::visible;
use super::trace::{self, Kind, Trace};
use super::{Call, Command};
use crate::command::query_msg_by_key::{BEGIN, END};

pub(super) const COMMAND: Command = command! {
    "queryMsgTraceById" as "QueryMsgTraceByIdSubCommand" => run,
    "Query a message trace.",
    "i" "msgId" Required "Message Id",
    "t" "traceTopic" Optional "The name value of message trace topic",
    use BEGIN,
    use END,
    "c" "maxNum" Optional "The maximum number of messages returned by the query, default:64",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let msg_id = given.value("i").unwrap_or_default();
    let query = KeyQuery {
        topic: given.value("t").unwrap_or(name::TRACE_TOPIC).to_owned(),
        key: msg_id.to_owned(),
        is_unique: false,
        max: given.number("c", 64)?,
        begin_ms: given.time("b", 0)?,
        end_ms: given.time("e", i64::MAX)?,
        cluster: None,
    };
    let stored = call.admin.messages_by_key(&query).await?;
    let mut traces: Vec<Trace> = stored
        .iter()
        .flat_map(|message| trace::about(msg_id, message))
        .collect();
    traces.sort_by_key(|it| (it.time_ms, it.kind));
    call.print(|| traces.iter().map(as_json).collect(), &tables(&traces))
}

fn as_json(trace: &Trace) -> Value {
    json!({
        "type": type_name(trace.kind),
        "group": trace.group,
        "clientHost": trace.client_host,
        "timestamp": trace.time_ms,
        "costTime": trace.took_ms,
        "status": status(trace),
    })
}

/// What a record of the trace topic says about a message, as `queryMsgTraceById --json` prints it.
pub fn traces_as_json(msg_id: &str, stored: &MessageExt) -> Vec<Value> {
    trace::about(msg_id, stored).iter().map(as_json).collect()
}

fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Pub => "Pub",
        Kind::Sub | Kind::Delivery => "Sub",
    }
}

fn status(trace: &Trace) -> &'static str {
    match trace.kind {
        Kind::Delivery => "delivered",
        _ if trace.success => "success",
        _ => "failed",
    }
}

/// A table for each send, then one for each consumer group.
fn tables(traces: &[Trace]) -> String {
    let header = |group: &str, time: &str| {
        row(["#Type", group, "#ClientHost", time, "#CostTimes", "#Status"])
    };
    let line = |trace: &Trace| {
        row([
            type_name(trace.kind),
            &visible(&trace.group),
            &trace.client_host,
            &LocalTime::from_epoch_ms(trace.time_ms).to_seconds_text(),
            &format!("{}ms", trace.took_ms),
            status(trace),
        ])
    };
    let mut text = String::new();
    let mut consumers: BTreeMap<&str, String> = BTreeMap::new();
    for trace in traces {
        match trace.kind {
            Kind::Pub => {
                text.push_str(&header("#ProducerGroup", "#SendTime"));
                text.push_str(&line(trace));
                text.push('\n');
            }
            Kind::Sub | Kind::Delivery => consumers
                .entry(&trace.group)
                .or_default()
                .push_str(&line(trace)),
        }
    }
    for lines in consumers.values() {
        text.push_str(&header("#ConsumerGroup", "#ConsumerTime"));
        text.push_str(lines);
        text.push('\n');
    }
    text
}

fn row([kind, group, host, time, took, status]: [&str; 6]) -> String {
    format!("{kind:<10} {group:<20} {host:<20} {time:<20} {took:<10} {status:<10}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_has_a_table() {
        let trace = |kind, group: &str| Trace {
            kind,
            group: group.to_owned(),
            client_host: "127.0.0.1".to_owned(),
            time_ms: 0,
            took_ms: 3,
            success: true,
        };
        let text = tables(&[
            trace(Kind::Sub, "a"),
            trace(Kind::Pub, "p"),
            trace(Kind::Sub, "a"),
            trace(Kind::Sub, "b"),
        ]);
        let firsts: Vec<&str> = text
            .lines()
            .map(|line| line.split_whitespace().nth(1).unwrap_or_default())
            .collect();
        let expected = [
            "#ProducerGroup",
            "p",
            "",
            "#ConsumerGroup",
            "a",
            "a",
            "",
            "#ConsumerGroup",
            "b",
            "",
        ];
        assert_eq!(firsts, expected);
        assert!(text.starts_with(
            "#Type      #ProducerGroup       #ClientHost          #SendTime            #CostTimes \
             #Status   \nPub        p                    127.0.0.1            1970-01-01"
        ));
    }
}
