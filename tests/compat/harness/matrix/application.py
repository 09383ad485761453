"""An application with default settings in each published client, and what it has seen."""

import itertools
import sys
from collections import defaultdict
from pathlib import Path

from .. import golang, python
from ..java import Jars
from ..paths import COMPAT
from ..process import Child, check

MODES = ("concurrent", "orderly")
QUEUES = 4

Record = dict[str, str]


class Application:
    """`client` is go, python or a Java version. The topic has to exist."""

    def __init__(self, client: str, topic: str, work: Path, namesrv: str) -> None:
        self.client = client
        if client == "go":
            self.child = golang.start(golang.build(), "steady", work, namesrv, topic=topic)
        elif client == "python":
            command = [sys.executable, "-B", COMPAT / "python/steady.py", namesrv, topic]
            env = {"HOME": str(work), "PYTHONPATH": str(python.fetch())}
            self.child = Child(client, command, work / "python.log", env=env)
        else:
            self.child = Jars(client).start("Steady", ["--topic", topic], work, namesrv, topic)

    def since(self, kind: str, start: float) -> list[Record]:
        return [record for record in self.child.of(kind) if int(record["at"]) >= start * 1000]

    def queues(self, mode: str, start: float) -> list[list[Record]]:
        by_queue = defaultdict(list)
        for record in self.since(mode, start):
            by_queue[record["queue"]].append(record)
        return list(by_queue.values())

    def is_balanced(self, start: float) -> bool:
        """Whether each consumer has received messages from its half of the queues, and no other."""

        def owners(mode: str) -> list[list[str]]:
            queues = self.queues(mode, start)
            return sorted(sorted({got["consumer"] for got in queue}) for queue in queues)

        return all(owners(mode) == [["0"], ["0"], ["1"], ["1"]] for mode in MODES)

    def has_recovered(self, fault: float) -> bool:
        """Whether every queue has delivered a message that was sent well after the fault."""
        fresh = {sent["body"] for sent in self.since("sent", fault + 0.5)[1:]}
        queues = [queue for mode in MODES for queue in self.queues(mode, fault)]
        return sum(any(got["body"] in fresh for got in queue) for queue in queues) == 2 * QUEUES

    def send_gap(self, start: float) -> float:
        return _longest_gap(self.since("sent", start))

    def consumer_gap(self, mode: str, start: float) -> float:
        """The longest time in which a queue delivered no new message."""
        gaps = []
        for queue in self.queues(mode, start):
            first = {got["offset"]: got for got in reversed(queue)}
            gaps.append(_longest_gap(list(first.values())))
        return max(gaps)

    def redelivered(self, start: float) -> int:
        queues = [queue for mode in MODES for queue in self.queues(mode, start)]
        return sum(len(queue) - len({got["offset"] for got in queue}) for queue in queues)

    def has_all(self, start: float, end: float) -> bool:
        """Whether both consumer groups have received all that was acknowledged in this time."""
        sent = {it["body"] for it in self.since("sent", start) if int(it["at"]) < end * 1000}
        return all(sent <= {got["body"] for got in self.child.of(mode)} for mode in MODES)

    def check_order(self, start: float) -> None:
        """No queue has changed its owner, and orderly consumers have never skipped ahead."""
        check(self.is_balanced(start), f"{self.client}: a queue has changed its owner")
        for queue in self.queues("orderly", start):
            for before, after in itertools.pairwise(queue):
                is_next = int(after["offset"]) <= int(before["offset"]) + 1
                check(is_next, f"{self.client}: {after} was delivered after {before}")


def _longest_gap(records: list[Record]) -> float:
    times = sorted(int(record["at"]) for record in records)
    return max(later - earlier for earlier, later in itertools.pairwise(times)) / 1000
