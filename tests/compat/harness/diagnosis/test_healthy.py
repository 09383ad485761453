"""Everyday events are no problem."""

import contextlib
import time

from ..process import Failure, check

# A pull that a failover loses can stall a queue for 30 s, and the client then pauses for 3 s.
PROBLEM_AFTER = 40
WATCHED_FOR = 2 * PROBLEM_AFTER + 15


def watch(stage, each=lambda: None):
    """Returns the identifiers of the advice. Sends and diagnoses may fail during the election."""
    end, advice = time.monotonic() + WATCHED_FOR, set()
    while time.monotonic() < end:
        found = []
        with contextlib.suppress(Failure, OSError, KeyError):
            each()
            found = stage.diagnose("-g", stage.name)["findings"]
        check(all(it["severity"] == "advice" for it in found), f"a false alarm: {found}")
        advice |= {it["id"] for it in found}
        time.sleep(1)
    check(not stage.findings(), "a false alarm at the end")
    return advice


def idle(stage):
    """Only messages that the filter rejects arrive, and those only rarely."""
    stage.create()
    stage.has_received(stage.client(tags="A"), stage.send())
    stage.send(tag="B")
    watch(stage)


def slow(stage):
    """One thread has a backlog in one queue, and later a message in the other."""
    stage.create()
    consumer = stage.client(pause=700, threads=1)
    stage.has_received(consumer, stage.send())
    for _ in range(150):
        stage.send()
    time.sleep(2)
    stage.send(1)
    check(watch(stage) & {"consumers_slow", "queue_blocked"}, "there is no advice")


def rolling(stage):
    """Each new instance has other tags, and overlaps with the one before."""
    stage.create()
    running, changed = [stage.client(tags="A")], [time.monotonic()]

    def deploy():
        stage.send(len(running) % 2)
        if time.monotonic() - changed[-1] > 8:
            running.append(stage.client(tags=f"A || v{len(running)}"))
            stage.is_connected(2)
            overlaps.extend(it["id"] for it in stage.findings("advice"))
            changed.append(time.monotonic())
            running[-2].call("close")
            changed.append(time.monotonic())

    overlaps = []
    watch(stage, deploy)
    check(overlaps.count("subscriptions_differ") >= 2, f"too few instances overlapped: {overlaps}")


def reset(stage):
    stage.create()
    stage.has_received(stage.client(), stage.send(), stage.send(1))
    times = iter(["0", "now"] * 3)

    def step():
        stage.send()
        if int(time.monotonic()) % 10 == 0 and (to := next(times, None)):
            stage.admin(f"resetOffsetByTime -g {stage.name} -t {stage.name} -s {to} -f true")

    watch(stage, step)


def leader_kill(stage):
    """All other scenarios go through it too."""
    stage.create()
    consumer = stage.client()
    stage.has_received(consumer, stage.send())
    kills = [time.monotonic() + PROBLEM_AFTER + 10]

    def step():
        if kills and time.monotonic() > kills[0]:
            kills.clear()
            stage.cluster.kill_leader()
        stage.send()

    watch(stage, step)
    check(not kills, "the leader was not killed")
