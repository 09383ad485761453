"""The protocol of the SDK drivers. One process hosts many clients, and the harness directs them.

A command is a line `VERB<TAB>call=N<TAB>client=NAME<TAB>name=value…`. Commands run concurrently.
Each ends with `@response call=N`, which has `error` if the SDK reported a failure.

| verb | fields |
|---|---|
| producer | endpoint, timeout (s), topic; optional: plaintext or tls, user and password |
| push, simple | the same, and group, wait (s), tags or sql |
| send | topic, body, size (the body is padded with dots), tag, keys, p.NAME for each property; |
| | optional: group, due (ms), recallable, priority, transaction (commit, rollback or open) |
| recall | topic, handle |
| receive | topic, max, invisible (s) |
| ack, change | delivery; change also invisible (s) |
| close | |

Drivers of remoting clients have `producer`, `push`, `send` and `request` (which responds with
`reply`). Their clients also take `trace`, and `eager` for short route and heartbeat intervals.
`producer` takes `transactional`; `push` takes `orderly`, and `replier`, the name of the producer
that sends its replies; `send` takes `copies` for a batch, and in Java a delay `level`.

The Go SDK's `push` takes `blocked`: its listener returns only after the verb `unblock`. The Java
SDK's takes `threads`, the number of threads for its listener.

To stage trouble, a Java or Go `push` takes `hangs` (its listener never returns for a message with
the property `hang`), `pause` (ms for each message) and `instance`. In Java it also takes `threads`,
`retries`, `latest`, `queues` (the only ID that it reads), and the verb `suspend`.

With `bind`, a consumer is one of lite topics; that of Go also takes `invisible` (s). It has the
verbs `subscribe` and `unsubscribe` with a name in `lite`, which `send` also takes, and `names`,
which responds with the SDK's own set. `subscribe` may have a `start` (last, min, max, offset, tail
or time) with a `value`. A listener suspends for a second as often as the property `suspends` says.

Each delivery prints `@got`, and each transaction check `@check`. A push consumer fails as many
attempts as the property `failures` says, and a producer answers a check with the property `check`.
"""

import itertools
import re
import threading
import time
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from concurrent import futures
from pathlib import Path

from ..process import Child, Failure, check, parse_record, wait_until

Record = dict[str, str]

# For anything that is expected to happen. Several JVMs may be starting on the same cores.
PATIENCE = 120
# The shortest that a receive may ask for, as in RocketMQ.
INVISIBLE_SECONDS = 10
PROPERTIES = {"p.text": "größe 漢字 a=b"}


class SdkError(Failure):
    """The SDK returned an error to its application."""


def now() -> int:
    return time.time_ns() // 1_000_000


def bodies(records: Iterable[Record]) -> list[str]:
    return [record["body"] for record in records]


class Driver(Child):
    """A running driver. It adds the time of arrival to each record, as `at`."""

    def __init__(self, name: str, command: list[str], log: Path, env: dict[str, str]) -> None:
        self.numbers = itertools.count(1)
        self.events: defaultdict[tuple[str, str], list[Record]] = defaultdict(list)
        self._calls: dict[str, futures.Future[Record]] = {}
        self._writing = threading.Lock()
        super().__init__(name, command, log, env)

    def _lines(self) -> Iterator[str]:
        for line in super()._lines():
            # An SDK that logs in pieces may leave an unfinished line before a record.
            if found := re.search(r"@(?:response|got|check)\t.*", line):
                line = f"{found[0]}\tat={now()}\n"
                record = parse_record(line)
                if record["kind"] == "response":
                    self._calls[record["call"]].set_result(record)
                else:
                    self.events[record["kind"], record["client"]].append(record)
            yield line

    def call(self, verb: str, **fields: object) -> Record:
        """Runs one command and returns its response."""
        with self._writing:
            number = str(next(self.numbers))
            future = self._calls[number] = futures.Future()
            words = [f"{name}={value}" for name, value in fields.items()]
            self.write("\t".join([verb, f"call={number}", *words]))
        what = f"{verb} of {fields['client']} (log: {self.log})"
        wait_until(lambda: futures.wait([future], 1).done or not self.running(), PATIENCE, what, 0)
        check(future.done(), f"the driver exited during {what}")
        if "error" in (response := future.result()):
            raise SdkError(f"{what}: {response['error']}")
        return response


class Client:
    """A producer or consumer of one topic; `kind` is the verb that creates it."""

    def __init__(self, driver: Driver, kind: str, topic: str, **options: object) -> None:
        self.driver, self.kind, self.topic = driver, kind, topic
        self.name = f"{topic.strip('%')}-{kind}-{next(driver.numbers)}"
        self.got = driver.events["got", self.name]
        self.checks = driver.events["check", self.name]
        self.call(kind, **{"timeout": 10, "wait": 1, "tags": "*", **options})

    def call(self, verb: str, **fields: object) -> Record:
        return self.driver.call(verb, client=self.name, topic=self.topic, **fields)

    def send(
        self, body: str, size: int = 0, properties: Record | None = None, **options: object
    ) -> Record:
        """Returns the response, and the fields that a consumer should print for this message."""
        message = {"tag": "TagA", "keys": f"key-{body}", **PROPERTIES}
        message |= {f"p.{name}": value for name, value in (properties or {}).items()}
        message |= {name: str(value) for name, value in options.items()}
        padded = body.encode().ljust(size, b".")
        response = self.call("send", body=body, size=len(padded), **message)
        shown = f"{len(padded)}:{zlib.crc32(padded)}" if len(padded) > 256 else padded.decode()
        return {**message, **response, "topic": self.topic, "body": shown}

    def receive(self, invisible: int = PATIENCE, most: int = 16) -> list[Record]:
        """One receive of a simple consumer. Adds when it was requested, as `requested`."""
        seen, requested = len(self.got), str(now())
        self.call("receive", max=most, invisible=invisible)
        for record in self.got[seen:]:
            record["requested"] = requested
        return self.got[seen:]

    def ack(self, record: Record) -> None:
        self.call("ack", delivery=record["delivery"])

    def poll(self) -> None:
        """Lets a consumer of either kind consume for a moment."""
        if self.kind == "push":
            time.sleep(0.1)
            return
        for record in self.receive():
            self.ack(record)

    def consume(self, sent: Iterable[Record]) -> list[Record]:
        """Consumes until all of `sent` has arrived, and returns all deliveries so far."""
        wanted, deadline = set(bodies(sent)), time.monotonic() + PATIENCE
        while missing := sorted(wanted - set(bodies(self.got))):
            check(time.monotonic() < deadline, f"{self.name} lacks {len(missing)}: {missing[:5]}")
            self.poll()
        return list(self.got)

    def idle(self, until: int) -> None:
        """Consumes until the time `until`, to show that nothing more arrives."""
        while now() < until:
            self.poll()
