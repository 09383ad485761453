"""Drives the Python client over C++. The protocol is described in harness/v5/driver.py.

Argument: the nameserver's address.
"""

import os
import sys
import threading
from typing import Any

from rocketmq.client import Message, Producer, PushConsumer, RecvMessage
from rocketmq.ffi import dll

Fields = dict[str, str]

clients: dict[str, Any] = {}
starting = threading.Lock()


def say(kind: str, **fields: object) -> None:
    """One write for each record, as listeners run on the client's threads."""
    words = [f"@{kind}", *(f"{name}={value}" for name, value in fields.items())]
    os.write(1, ("\t".join(words).replace("\n", " ") + "\n").encode())


def consume(client: str, message: Any) -> int:
    """Returns 1 to request a retry."""
    attempt = message.reconsume_times + 1
    say("got", client=client, body=message.body.decode(), attempt=attempt)
    return int(attempt <= int(message["failures"] or 0))


def start(verb: str, command: Fields) -> None:
    name = command["client"]
    if verb == "producer":
        client = clients[name] = Producer(name, timeout=int(command["timeout"]) * 1000)
        dll.SetProducerInstanceName(client._handle, name.encode())
    else:
        client = clients[name] = PushConsumer(command["group"], orderly="orderly" in command)
        client.set_instance_name(name)
        client.set_message_batch_max_size(1)
        # The callback of PushConsumer.subscribe returns no status.
        dll.Subscribe(client._handle, command["topic"].encode(), b"*")
        client._register_callback(lambda _, handle: consume(name, RecvMessage(handle)))
    client.set_namesrv_addr(sys.argv[1])
    if "user" in command:
        client.set_session_credentials(command["user"], command["password"], "ALIYUN")
    client.start()


def build(command: Fields) -> Any:
    message = Message(command["topic"])
    message.set_body(command["body"])
    for name, value in command.items():
        if name.startswith("p."):
            message.set_property(name[2:], value)
    return message


def send(command: Fields) -> None:
    producer = clients[command["client"]]
    if "copies" in command:
        result = producer.send_batch([build(command) for _ in range(int(command["copies"]))])
    elif "group" in command:
        result = producer.send_orderly(build(command), 0, queue_selector=lambda *_: 0)
    else:
        result = producer.send_sync(build(command))
    if result.status != 0:
        raise ValueError(f"the status is {result.status}")


def respond(verb: str, *words: str) -> None:
    command = dict(word.split("=", 1) for word in words)
    try:
        if verb == "send":
            send(command)
        elif verb in ("producer", "push"):
            with starting:
                start(verb, command)
        else:
            raise ValueError(f"unknown command {verb}")
    except Exception as failure:
        say("response", call=command["call"], error=f"{type(failure).__name__}: {failure}")
    else:
        say("response", call=command["call"])


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=respond, args=line.rstrip("\n").split("\t")).start()
    # The threads of open clients would keep the process alive.
    os._exit(0)
