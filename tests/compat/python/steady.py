"""An application with default settings: a producer, two concurrent and two orderly consumers.

Arguments: the nameserver's address and the topic. It runs until it is killed.
"""

import itertools
import sys
import time

from rocketmq.client import Message, Producer, PushConsumer, RecvMessage
from rocketmq.exceptions import RocketMQException


def say(kind: str, **fields: object) -> None:
    """One write for each record, as listeners run on the client's threads."""
    fields["at"] = int(time.time() * 1000)
    words = [f"@{kind}", *(f"{name}={value}" for name, value in fields.items())]
    sys.stdout.write("\t".join(words) + "\n")
    sys.stdout.flush()


def consume(namesrv: str, topic: str, mode: str, nth: int) -> PushConsumer:
    def report(got: RecvMessage) -> None:
        say(mode, body=got.body.decode(), consumer=nth, queue=got.queue_id, offset=got.queue_offset)

    consumer = PushConsumer(f"{topic}-{mode}", orderly=mode == "orderly")
    consumer.set_namesrv_addr(namesrv)
    consumer.set_instance_name(f"{mode}{nth}")
    consumer.subscribe(topic, report)
    consumer.start()
    return consumer


def main(namesrv: str, topic: str) -> None:
    # A consumer shuts down when its object is collected.
    _running = [
        consume(namesrv, topic, mode, nth) for nth in (0, 1) for mode in ("concurrent", "orderly")
    ]
    producer = Producer(topic)
    producer.set_namesrv_addr(namesrv)
    producer.start()
    for number in itertools.count():
        time.sleep(0.05)
        message = Message(topic)
        message.set_body(str(number))
        try:
            producer.send_sync(message)
            say("sent", body=number)
        except RocketMQException:
            say("failed", body=number)


if __name__ == "__main__":
    main(*sys.argv[1:])
