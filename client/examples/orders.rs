//! Sends a message, and consumes until it arrives.

use std::time::Duration;

use raftmq_client::{
    ConsumeFrom, Message, Producer, ProducerOptions, SimpleConsumer, SimpleConsumerOptions,
    Subscription,
};

#[tokio::main]
async fn main() -> raftmq_client::Result<()> {
    let nameserver = std::env::var("NAMESRV_ADDR").unwrap_or_else(|_| "127.0.0.1:9876".into());

    let producer = Producer::start(&nameserver, ProducerOptions::new("shop"))?;
    let order = Message::new("orders", "hello from Rust");
    let sent = producer.send(order).await?.msg_id;
    println!("sent {sent}");

    let mut options = SimpleConsumerOptions::new("billing-rust", Subscription::tags("orders", "*"));
    options.from = ConsumeFrom::FirstOffset;
    let consumer = SimpleConsumer::start(&nameserver, options).await?;
    let mut arrived = false;
    while !arrived {
        // A message that is not acknowledged within 30 s is delivered again.
        for received in consumer.receive(16, Duration::from_secs(30)).await? {
            let message = &received.message;
            let body = String::from_utf8_lossy(&message.body);
            println!("received {} {body}", message.msg_id);
            consumer.ack(&received.receipt).await?;
            arrived |= message.msg_id == sent;
        }
    }

    consumer.shutdown().await;
    producer.shutdown().await;
    Ok(())
}
