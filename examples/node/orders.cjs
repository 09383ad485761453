// Sends a message with the 5.x SDK, and consumes until it arrives.
const { Producer, SimpleConsumer } = require("rocketmq-client-nodejs");

async function main() {
  const options = { endpoints: process.env.GRPC_ENDPOINT ?? "127.0.0.1:8081", namespace: "" };
  const producer = new Producer({ ...options, topic: "orders" });
  await producer.startup();
  const subscriptions = new Map([["orders", "*"]]);
  const consumer = new SimpleConsumer({ ...options, consumerGroup: "billing-node", subscriptions });
  await consumer.startup();

  const sent = await producer.send({ topic: "orders", body: Buffer.from("hello from Node") });
  console.log("sent", sent.messageId);

  let arrived = false;
  while (!arrived) {
    // Up to 16 messages. One that is not acknowledged within 30 s is delivered again.
    for (const message of await consumer.receive(16, 30_000)) {
      console.log("received", message.messageId, message.body.toString());
      await consumer.ack(message);
      arrived ||= message.messageId === sent.messageId;
    }
  }

  await consumer.shutdown();
  await producer.shutdown();
}

main();
