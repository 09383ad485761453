//! `allocateMQ`: how the given consumers would share a topic's queues.

use std::collections::BTreeMap;

use raftmq_client::{MessageQueue, allocate};
use raftmq_proto::body::{TopicRouteData, perm};
use serde_json::{Value, json};

use super::{Call, Command};

pub(super) const COMMAND: Command = command! {
    "allocateMQ" as "AllocateMQSubCommand" => run,
    "Allocate MQ.",
    "t" "topic" Required "topic name",
    "i" "ipList" Required "addresses or client ids of consumers, separated by commas",
};

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let topic = call.given.required("t");
    let route = call.admin.topic_route(topic).await?;
    let mut clients: Vec<String> = call
        .given
        .required("i")
        .split(',')
        .map(|client| client.trim().to_owned())
        .filter(|client| !client.is_empty())
        .collect();
    clients.sort();
    clients.dedup();
    anyhow::ensure!(!clients.is_empty(), "option -i names no consumer");
    let result = shares(&clients, &queues(topic, &route));
    // As in RocketMQ, the output is always JSON.
    writeln!(call.out, "{}", json!({"result": result}))?;
    Ok(())
}

fn queues(topic: &str, route: &TopicRouteData) -> Vec<MessageQueue> {
    let readable = route
        .queue_datas
        .iter()
        .filter(|data| perm::is_readable(data.perm));
    let mut queues: Vec<MessageQueue> = readable
        .flat_map(|data| {
            (0..data.read_queue_nums).map(|id| MessageQueue::new(topic, &data.broker_name, id))
        })
        .collect();
    queues.sort_by(|a, b| (&a.broker_name, a.queue_id).cmp(&(&b.broker_name, b.queue_id)));
    queues
}

fn shares(clients: &[String], queues: &[MessageQueue]) -> BTreeMap<String, Vec<Value>> {
    let share = |client: &String| {
        let queues = allocate::averagely(client, clients, queues);
        let queues = queues.iter().map(|queue| {
            json!({"brokerName": queue.broker_name, "queueId": queue.queue_id, "topic": queue.topic})
        });
        (client.clone(), queues.collect())
    };
    clients.iter().map(share).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_proto::body::QueueData;

    #[test]
    fn every_readable_queue_has_one_consumer() {
        let data = |broker: &str, perm| QueueData {
            broker_name: broker.to_owned(),
            perm,
            read_queue_nums: 3,
            write_queue_nums: 3,
            topic_sys_flag: 0,
        };
        let route = TopicRouteData {
            queue_datas: vec![data("b", 6), data("a", 4), data("c", 2)],
            ..TopicRouteData::default()
        };
        let clients = ["1", "2", "3", "4"].map(ToOwned::to_owned);
        let shares = shares(&clients, &queues("T", &route));
        let counts: Vec<usize> = shares.values().map(Vec::len).collect();
        assert_eq!(counts, [2, 2, 1, 1]);
        assert_eq!(shares["1"][0]["brokerName"], "a");
    }
}
