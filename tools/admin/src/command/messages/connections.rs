//! `producerConnection`, `consumerConnection` and `producer`: which clients are connected.

use anyhow::Context as _;
use raftmq_client::Admin;
use raftmq_proto::body::{Connection, ConsumerConnection, ProducerTableInfo};
use serde_json::{Value, json};

use super::message_text::visible;
use super::{Call, Command};
use crate::text::version_name;

pub(super) const OF_PRODUCERS: Command = command! {
    "producerConnection" as "ProducerConnectionSubCommand" => of_producers,
    "Query producer's socket connection and client version.",
    "g" "producerGroup" Required "producer group name",
    "t" "topic" Required "topic name",
};

pub(super) const OF_CONSUMERS: Command = command! {
    "consumerConnection" as "ConsumerConnectionSubCommand" => of_consumers,
    "Query consumer's socket connection, client version and subscription.",
    "g" "consumerGroup" Required "consumer group name",
    "b" "brokerAddr" Optional "broker address",
};

pub(super) const PRODUCERS: Command = command! {
    "producer" as "ProducerSubCommand" => producers,
    "Query producer's instances, connection, status, etc.",
    "b" "broker" Required "broker address",
};

async fn of_producers(mut call: Call<'_>) -> anyhow::Result<()> {
    let group = call.given.value("g").unwrap_or_default();
    let topic = call.given.value("t").unwrap_or_default();
    let found = call.admin.producer_connection(group, topic).await?;
    let lines = (1..).zip(&found.connection_set).map(|(number, client)| {
        format!(
            "{number:04}  {:<32} {:<22} {:<8} {}",
            visible(&client.client_id),
            client.client_addr,
            client.language.name(),
            version_name(client.version)
        )
    });
    call.print_lines(|| found.connection_set.iter().map(as_json).collect(), lines)
}

async fn of_consumers(mut call: Call<'_>) -> anyhow::Result<()> {
    let group = call.given.value("g").unwrap_or_default();
    let mut found = match call.given.value("b") {
        Some(address) => call.admin.consumer_connection_at(address, group).await?,
        None => call.admin.consumer_connection(group).await?,
    };
    found
        .connection_set
        .sort_by(|a, b| a.client_id.cmp(&b.client_id));
    call.print(|| consumers_as_json(&found), &consumers(&found))
}

fn consumers(found: &ConsumerConnection) -> String {
    let mut text = format!(
        "{:<36} {:<22} {:<10} {}\n",
        "#ClientId", "#ClientAddr", "#Language", "#Version"
    );
    for client in &found.connection_set {
        text.push_str(&format!(
            "{:<36} {:<22} {:<10} {}\n",
            visible(&client.client_id),
            client.client_addr,
            client.language.name(),
            version_name(client.version)
        ));
    }
    text.push_str("\nBelow is subscription:\n");
    text.push_str(&format!("{:<20} {}\n", "#Topic", "#SubExpression"));
    for wanted in found.subscription_table.values() {
        text.push_str(&format!(
            "{:<20} {}\n",
            visible(&wanted.topic),
            visible(&wanted.sub_string)
        ));
    }
    text.push_str(&format!(
        "\nConsumeType: {}\nMessageModel: {}\nConsumeFromWhere: {}\n",
        found.consume_type.name(),
        found.message_model.name(),
        found.consume_from_where.name()
    ));
    text
}

fn consumers_as_json(found: &ConsumerConnection) -> Value {
    let subscriptions = found.subscription_table.values().map(|wanted| {
        json!({
            "topic": wanted.topic,
            "subExpression": wanted.sub_string,
            "expressionType": wanted.expression_type,
        })
    });
    json!({
        "connections": found.connection_set.iter().map(as_json).collect::<Value>(),
        "subscriptions": subscriptions.collect::<Value>(),
        "consumeType": found.consume_type.name(),
        "messageModel": found.message_model.name(),
        "consumeFromWhere": found.consume_from_where.name(),
    })
}

fn as_json(client: &Connection) -> Value {
    json!({
        "clientId": client.client_id,
        "clientAddr": client.client_addr,
        "language": client.language.name(),
        "version": version_name(client.version),
    })
}

/// The address itself, or that of the leader of the broker group with this name.
pub(super) async fn broker_address(admin: &Admin, broker: &str) -> anyhow::Result<String> {
    if broker.contains(':') {
        return Ok(broker.to_owned());
    }
    let mut groups = admin.cluster_info().await?.broker_addr_table;
    let leader = groups
        .remove(broker)
        .and_then(|mut group| group.broker_addrs.remove(&0));
    leader.with_context(|| {
        format!("{broker:?} is neither an address (host:port) nor a broker group with a leader")
    })
}

async fn producers(mut call: Call<'_>) -> anyhow::Result<()> {
    let broker = call.given.value("b").unwrap_or_default();
    let address = broker_address(call.admin, broker).await?;
    let found = call.admin.all_producers(&address).await?;
    call.print(|| json!(found.data), &instances(&found))
}

fn instances(found: &ProducerTableInfo) -> String {
    let mut text = String::new();
    for (group, producers) in &found.data {
        let group = visible(group);
        if producers.is_empty() {
            text.push_str(&format!("producer group ({group}) instances are empty\n"));
        }
        for producer in producers {
            text.push_str(&format!(
                "producer group ({group}) instance : clientId={},remoteIP={}, language={}, version={}, \
                 lastUpdateTimestamp={}\n",
                visible(&producer.client_id),
                producer.remote_ip,
                producer.language.name(),
                producer.version,
                producer.last_update_timestamp
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_proto::body::{ProducerInfo, SubscriptionData};

    #[test]
    fn consumers_stand_in_rocketmq_s_columns() {
        let client = Connection {
            client_addr: "127.0.0.1:5000".to_owned(),
            client_id: "10.0.0.1@7".to_owned(),
            version: 475,
            ..Connection::default()
        };
        let wanted = SubscriptionData {
            topic: "T".to_owned(),
            sub_string: "a || b".to_owned(),
            ..SubscriptionData::default()
        };
        let text = consumers(&ConsumerConnection {
            connection_set: vec![client],
            subscription_table: [("T".to_owned(), wanted)].into(),
            ..ConsumerConnection::default()
        });
        let expected = "\
#ClientId                            #ClientAddr            #Language  #Version
10.0.0.1@7                           127.0.0.1:5000         OTHER      V5_3_1

Below is subscription:
#Topic               #SubExpression
T                    a || b

";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.contains("\nMessageModel: "), "{text}");
    }

    #[test]
    fn producers_take_a_line_each() {
        let producer = ProducerInfo {
            client_id: "a\nb".to_owned(),
            ..ProducerInfo::default()
        };
        let data = [
            ("g".to_owned(), vec![producer]),
            ("h".to_owned(), Vec::new()),
        ];
        assert_eq!(
            instances(&ProducerTableInfo { data: data.into() }),
            "producer group (g) instance : clientId=a\\nb,remoteIP=, language=OTHER, version=0, \
             lastUpdateTimestamp=0\nproducer group (h) instances are empty\n"
        );
    }
}
