//! Drives the crate `rocketmq`. The protocol is described in harness/v5/driver.py.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rocketmq::conf::{ClientOption, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::{MessageBuilder, MessageView};
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};
use tokio::io::{AsyncBufReadExt, BufReader};

struct Command(HashMap<String, String>);

impl Command {
    fn text(&self, name: &str) -> Result<&str> {
        let value = self.0.get(name).map(String::as_str);
        value.with_context(|| format!("{name} is missing"))
    }

    fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.text(name)?.parse().ok();
        value.with_context(|| format!("{name} is not a number"))
    }
}

enum Client {
    Producer(Producer),
    Simple(SimpleConsumer, FilterExpression),
}

#[derive(Default)]
struct Driver {
    clients: Mutex<HashMap<String, Arc<Client>>>,
    received: Mutex<Vec<Arc<MessageView>>>,
}

impl Driver {
    /// Returns the fields of the response, each with a tab before it.
    async fn run(&self, verb: &str, command: &Command) -> Result<String> {
        let name = command.text("client")?;
        let client = self.clients.lock().unwrap().get(name).cloned();
        match (verb, client.as_deref()) {
            ("producer" | "simple", None) => {
                let client = Arc::new(create(verb, command).await?);
                self.clients.lock().unwrap().insert(name.to_owned(), client);
            }
            ("send", Some(Client::Producer(producer))) => {
                return Ok(format!("\tid={}", send(producer, command).await?));
            }
            ("receive", Some(Client::Simple(consumer, filter))) => {
                let (topic, max) = (command.text("topic")?, command.number("max")?);
                let invisible = Duration::from_secs(command.number("invisible")?);
                for message in consumer.receive_with(topic, filter, max, invisible).await? {
                    let mut received = self.received.lock().unwrap();
                    show("got", name, &message, received.len());
                    received.push(Arc::new(message));
                }
            }
            ("ack", Some(Client::Simple(consumer, _))) => {
                let delivery: usize = command.number("delivery")?;
                let message = self.received.lock().unwrap()[delivery].clone();
                consumer.ack(&*message).await?;
            }
            ("close", Some(_)) => {
                self.clients.lock().unwrap().remove(name);
                match client.and_then(Arc::into_inner).context("still in use")? {
                    Client::Producer(producer) => producer.shutdown().await?,
                    Client::Simple(consumer, _) => consumer.shutdown().await?,
                }
            }
            _ => bail!("{name} does not support {verb}"),
        }
        Ok(String::new())
    }
}

async fn create(verb: &str, command: &Command) -> Result<Client> {
    let mut common = ClientOption::default();
    common.set_access_url(command.text("endpoint")?);
    common.set_timeout(Duration::from_secs(command.number("timeout")?));
    common.set_enable_tls(command.text("tls").is_ok());
    if let Ok(user) = command.text("user") {
        common.set_access_key(user);
        common.set_secret_key(command.text("password")?);
    }
    let topics = vec![command.text("topic")?];
    if verb == "producer" {
        let mut option = ProducerOption::default();
        option.set_topics(topics);
        let name = command.text("client")?.to_owned();
        let checker = Box::new(move |_, message: MessageView| {
            show("check", &name, &message, 0);
            match message.properties().get("check").map(String::as_str) {
                Some("commit") => TransactionResolution::COMMIT,
                _ => TransactionResolution::ROLLBACK,
            }
        });
        let mut producer = Producer::new_transaction_producer(option, common, checker)?;
        producer.start().await?;
        return Ok(Client::Producer(producer));
    }
    common.set_long_polling_timeout(Duration::from_secs(command.number("wait")?));
    let mut option = SimpleConsumerOption::default();
    option.set_topics(topics);
    option.set_consumer_group(command.text("group")?);
    let filter = match command.text("sql") {
        Ok(sql) => FilterExpression::new(FilterType::Sql, sql),
        Err(_) => FilterExpression::new(FilterType::Tag, command.text("tags")?),
    };
    let mut consumer = SimpleConsumer::new(option, common)?;
    consumer.start().await?;
    Ok(Client::Simple(consumer, filter))
}

/// Returns the message ID.
async fn send(producer: &Producer, command: &Command) -> Result<String> {
    let mut body = command.text("body")?.as_bytes().to_vec();
    body.resize(command.number("size")?, b'.');
    let fields = command.0.iter();
    let properties = fields.filter_map(|(name, value)| Some((name.strip_prefix("p.")?, value)));
    let mut message = MessageBuilder::builder()
        .set_topic(command.text("topic")?)
        .set_body(body)
        .set_tag(command.text("tag")?)
        .set_keys(command.text("keys")?.split(' ').collect())
        .set_properties(properties.collect());
    if let Ok(group) = command.text("group") {
        message = message.set_message_group(group);
    }
    if let Ok(due) = command.number::<i64>("due") {
        message = message.set_delivery_timestamp(due / 1000);
    }
    let Ok(end) = command.text("transaction") else {
        let receipt = producer.send(message.build()?).await?;
        return Ok(receipt.message_id().to_owned());
    };
    let message = message.enable_transaction().build()?;
    let transaction = producer.send_transaction_message(message).await?;
    let id = transaction.message_id().to_owned();
    match end {
        "commit" => transaction.commit().await?,
        "rollback" => transaction.rollback().await?,
        _ => {}
    }
    Ok(id)
}

fn show(kind: &str, client: &str, message: &MessageView, delivery: usize) {
    let body = match message.body() {
        long if long.len() > 256 => format!("{}:{}", long.len(), crc32fast::hash(long)),
        text => String::from_utf8_lossy(text).into_owned(),
    };
    let mut fields = vec![
        format!("client={client}\tdelivery={delivery}\tbody={body}"),
        format!("id={}", message.message_id()),
        format!("topic={}", message.topic()),
        format!("tag={}", message.tag().unwrap_or_default()),
        format!("keys={}", message.keys().join(" ")),
        format!("group={}", message.message_group().unwrap_or_default()),
        format!("due={}", message.delivery_timestamp().unwrap_or(0) * 1000),
        format!("attempt={}", message.delivery_attempt()),
    ];
    let properties = message.properties().iter();
    fields.extend(properties.map(|(name, value)| format!("p.{name}={value}")));
    println!("@{kind}\t{}", fields.join("\t"));
}

#[tokio::main]
async fn main() -> Result<()> {
    let driver = Arc::new(Driver::default());
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = input.next_line().await? {
        let driver = driver.clone();
        tokio::spawn(async move {
            let mut words = line.split('\t');
            let verb = words.next().unwrap_or_default();
            let pairs = words.filter_map(|word| word.split_once('='));
            let command = Command(pairs.map(|(k, v)| (k.into(), v.into())).collect());
            let response = driver.run(verb, &command).await;
            let fields = response.unwrap_or_else(|error| format!("\terror={error:#}"));
            let call = command.text("call").unwrap_or_default();
            println!("@response\tcall={call}{}", fields.replace('\n', " "));
        });
    }
    Ok(())
}
