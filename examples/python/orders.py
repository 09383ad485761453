"""Sends a message with the 5.x SDK, and consumes until it arrives."""

import os

from rocketmq import (
    ClientConfiguration,
    Credentials,
    FilterExpression,
    Message,
    Producer,
    SimpleConsumer,
)

config = ClientConfiguration(os.environ.get("GRPC_ENDPOINT", "127.0.0.1:8081"), Credentials())
producer = Producer(config, ("orders",))
producer.startup()
consumer = SimpleConsumer(config, "billing-python", {"orders": FilterExpression()})
consumer.startup()

order = Message()
order.topic = "orders"
order.body = b"hello from Python"
sent = producer.send(order).message_id
print("sent", sent)

arrived = False
while not arrived:
    # Up to 16 messages. One that is not acknowledged within 30 s is delivered again.
    for message in consumer.receive(16, 30):
        print("received", message.message_id, message.body.decode(errors="replace"))
        consumer.ack(message)
        arrived |= message.message_id == sent

consumer.shutdown()
producer.shutdown()
