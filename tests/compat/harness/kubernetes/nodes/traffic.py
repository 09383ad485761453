"""Published clients that send and consume all the time, and how long each of them pauses."""

import contextlib
import dataclasses
import itertools
import threading
from collections.abc import Sequence
from pathlib import Path

from ...security.clients import GO_CLIENT, JAVA_CLIENT, OLD_JAVA_CLIENT
from ...v5.clients import JAVA_SDK, Sdk
from ...v5.driver import Client, Driver, Record, SdkError, bodies, now
from ..release import GRPC, NAMESRV, Release

CLIENTS = (OLD_JAVA_CLIENT, JAVA_CLIENT, GO_CLIENT, JAVA_SDK)


def start(sdk: Sdk, work: Path, enter: Sequence[str], namesrv: str = NAMESRV) -> Driver:
    """Starts a driver in another network namespace."""

    def launcher(home: Path, namesrv: str) -> tuple[list[str], dict[str, str]]:
        command, env = sdk.launcher(home, namesrv)
        return [*enter, *command], env

    # The Go client accepts a host name only with this prefix.
    prefix = "http://" if sdk is GO_CLIENT else ""
    return dataclasses.replace(sdk, launcher=launcher).start(work, prefix + namesrv)


class Sender:
    """Sends ten messages per second until `stop`."""

    def __init__(self, producer: Client, name: str, **options: object):
        self.sent: list[Record] = []
        self._stopped = threading.Event()

        def run() -> None:
            for number in itertools.count():
                if self._stopped.wait(0.1):
                    return
                with contextlib.suppress(SdkError):
                    self.sent.append(producer.send(f"{name}-{number}", 0, None, **options))

        self._thread = threading.Thread(target=run, daemon=True)
        self._thread.start()

    def stop(self) -> list[Record]:
        self._stopped.set()
        self._thread.join()
        return self.sent


class Traffic:
    """A producer and a consumer group of each client, with default timeouts, on one topic."""

    def __init__(self, release: Release, topic: str, enter: Sequence[str] = ()):
        self._release = release
        self._senders: dict[str, Sender] = {}
        self._consumers: dict[str, Client] = {}
        release.admin("updateTopic", "-c", "DefaultCluster", "-t", topic, "-r", "4", "-w", "4")
        producers = {}
        for number, sdk in enumerate(CLIENTS):
            group = f"{topic}-{number}"
            release.admin("updateSubGroup", "-c", "DefaultCluster", "-g", group)
            driver = start(sdk, release.work / topic, enter)
            options = {"endpoint": GRPC, "plaintext": True, "timeout": 3}
            self._consumers[sdk.name] = Client(driver, "push", topic, group=group, **options)
            producers[sdk.name] = Client(driver, "producer", topic, **options)
        self._senders = {name: Sender(producer, name) for name, producer in producers.items()}
        self.wait_for_all()

    def _records(self) -> dict[str, list[Record]]:
        sent = {f"{name} producer": it.sent for name, it in self._senders.items()}
        return sent | {f"{name} consumer": it.got for name, it in self._consumers.items()}

    def wait_for_all(self) -> None:
        """Waits until each client has made progress."""
        records = self._records()
        goals = {name: len(its) + 20 for name, its in records.items()}
        self._release.wait(lambda: all(len(records[it]) >= goals[it] for it in goals), "traffic")

    def pauses(self, since: int) -> dict[str, float]:
        """For each client, the most seconds without progress; for a consumer, in any one queue."""
        found = {}
        for name, records in self._records().items():
            times: dict[str | None, list[int]] = {}
            for record in records:
                queue = record.get("queue") if name.endswith("consumer") else None
                times.setdefault(queue, []).append(max(since, int(record["at"])))
            gaps = (b - a for its in times.values() for a, b in itertools.pairwise([*its, now()]))
            found[name] = round(max(gaps) / 1000, 1)
        return found

    def read_back(self) -> None:
        """Stops the clients, once each consumer has every acknowledged message."""
        sent = [record for sender in self._senders.values() for record in sender.stop()]
        for consumer in self._consumers.values():
            consumer.consume(sent)
            consumer.driver.kill()
        print(f"each consumer has all {len(set(bodies(sent)))} acknowledged messages")
