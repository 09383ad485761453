"""Messages that wait for their time, while the leader that is to deliver them dies."""

import contextlib
import re
from collections.abc import Iterator

from .. import golang, remoting
from ..checks import all_of
from ..clusters import DELAYS
from ..process import Child, Failure, check, wait_until
from ..registry import JAVA, Context, own_cluster, plain_case
from .delay import delay_of
from .go import GO, new_topic
from .retry import MAX, WAYS, known_group
from .transactions import places

LATE_SECONDS = 120


def bodies(child: Child, kind: str, begin: str | tuple[str, ...] = "") -> set[str]:
    """Bodies in the records of a kind."""
    return {record["body"] for record in child.of(kind) if record["body"].startswith(begin)}


def compared(child: Child, wanted: set[str], never: set[str], due: dict[str, int]) -> Iterator[str]:
    """What is wrong with the messages that a client received. `wanted` were acknowledged, `never` must not come; `due` has the
    times before which the others must not, in ms."""
    got = child.of("got")
    came = {record["body"] for record in got}
    yield wrong("were lost", wanted - came)
    yield wrong("came that must not", came & never)
    yield wrong("came too early", {record["body"] for record in got if int(record["at"]) < due.get(record["body"], 0)})
    # Each was sent once. A client may receive a message again, but from the same place.
    yield wrong("were stored twice", {body for body, times in places(child, "got").items() if times > 1})


def wrong(how: str, messages: set[str]) -> str:
    return f"{len(messages)} messages {how}, e.g. {sorted(messages)[:5]}" if messages else ""


def delays(child: Child) -> Iterator[str]:
    """Delay levels."""
    levels = {body: int(body.split("-")[0]) for body in bodies(child, "got", ("1", "3", "5"))}
    born = {record["body"]: int(record["born"]) for record in child.of("got")}
    return compared(child, bodies(child, "sent"), set(), {body: born[body] + delay_of(level) for body, level in levels.items()})


def timers(child: Child) -> Iterator[str]:
    """Timers, some of which are recalled at once."""
    recalled = {record["body"] for record in child.of("recalled") if record["code"] == "0"}
    due = {record["body"]: int(record["at"]) for record in child.of("due")}
    return compared(child, bodies(child, "sent", ("millis", "seconds")), recalled, due)


def transactions(child: Child) -> Iterator[str]:
    """Transactions, half of which only a check-back ends."""
    never = {body for body in bodies(child, "got") if "rollback" in body}
    return compared(child, bodies(child, "sent", ("commit", "checked-commit")), never, {})


def retries(child: Child) -> Iterator[str]:
    """Retries and dead letters. A consumer may ask for a retry twice if the first answer did not come."""
    yield wrong("did not become dead letters", bodies(child, "sent", ("later", "level1")) - bodies(child, "dead"))
    first: dict[tuple[str, int], int] = {}
    early = set()
    for record in child.of("got"):
        body, times, at = record["body"], int(record["times"]), int(record["at"])
        first.setdefault((body, times), at)
        levels = WAYS.get(body.split("-")[0], ((), False))[0]
        if 0 < times <= len(levels) and at - first[body, times - 1] < DELAYS[levels[times - 1] - 1] * 1000:
            early.add(body)
    yield wrong("were retried too early", early)


KINDS = {
    "Delay": (delays, {"bodies": "1,3,5"}),
    "Timers": (timers, {"bodies": "millis-1700,seconds-3000,recall-4000"}),
    "Transactions": (transactions, {"bodies": "commit,rollback,checked-commit,checked-rollback", "consume": "true"}),
    "Retry": (retries, {"bodies": "later,level1", "max": MAX}),
}


@plain_case("later/kill", JAVA, waits=12)
@own_cluster
def kill(ctx: Context) -> None:
    """Clients send messages of every kind while the leader is killed: what was acknowledged comes, none before its time, nothing
    that was rolled back or recalled, and nothing twice by the brokers' doing."""
    # A message whose send failed is not sent again.
    common = {"count": 1_000_000, "pause": 100, "retries": 0, "timeout": 3000}
    children = {
        driver: ctx.java(driver, topic=f"compat-kill-{driver}", group=f"compat-kill-{driver}-group", **options, **common)
        for driver, (_, options) in KINDS.items()
    }
    try:
        for _ in range(1 if ctx.scale == 1 else 5):
            more_sends(children, "before the kill")
            killed = re.search(r"killed (n\d)", ctx.cluster.kill_leader()).group(1)
            more_sends(children, f"after the death of {killed}")
            ctx.cluster.restart(killed)
            ctx.cluster.wait_ready(60)
        for child in children.values():
            child.write("enough")
            child.wait_for(lambda c: c.of("all-sent"), 30, "the end of the sends")

        # Messages that are still missing then are reported below, with all other faults.
        with contextlib.suppress(Failure):
            wait_until(lambda: not faults(children), LATE_SECONDS, "all messages", every=0.5)
        sums = ", ".join(f"{name} {len(bodies(c, 'sent'))} sent, {len(c.of('failed'))} failed" for name, c in children.items())
        print(f"      later/kill: {sums}", flush=True)
        said = faults(children)
        check(not said, "\n".join(said))
    finally:
        for child in children.values():
            child.kill()


def faults(children: dict[str, Child]) -> list[str]:
    """What is wrong now with the messages of each kind."""
    return [f"{driver}: {said}" for driver, (judge, _) in KINDS.items() for said in judge(children[driver]) if said]


@plain_case("go/kill", GO, waits=45)
def go_kill(common: Context) -> None:
    """A Go consumer asks for a hundred retries each second while the leader is killed. This client takes any answer for a yes, so
    a refusal would cost the message; in the end each is a dead letter."""
    # This client learns of a new leader within half a minute. Other cases do not have to wait for
    # that.
    ctx = common.on_another_cluster()
    with ctx.cluster:
        retry_through_kill(ctx)


def retry_through_kill(ctx: Context) -> None:
    topic = "compat-kill-go"
    group = f"{topic}-group"

    def start(name: str, bodies: str) -> Child:
        options = {"topic": topic, "group": group, "max": 10, "bodies": bodies}
        return golang.start(golang.build(), "retry", ctx.work, ctx.namesrv, name=name, **options)

    new_topic(ctx, topic)
    known_group(ctx, start, group)
    failing = [f"level1-{number}" for number in range(100)]
    with start("go-retry", ",".join(failing)) as consumer:
        consumer.wait_for(lambda c: any(int(record["times"]) > 2 for record in c.of("got")), 60, "retries")
        killed = re.search(r"killed (n\d)", ctx.cluster.kill_leader()).group(1)
        wait_until(lambda: ctx.cluster.leader() not in (None, killed), 60, "another member to lead")
        ctx.cluster.restart(killed)
        ctx.cluster.wait_ready(60)
        dlq = {"topic": f"%DLQ%{group}", "group": f"{group}-dead"}
        wait_until(lambda: remoting.routed(ctx.namesrv, dlq["topic"]), LATE_SECONDS, "dead letters")
        with golang.start(golang.build(), "push", ctx.work, ctx.namesrv, name="go-dead", **dlq) as reader:
            reader.wait_for(*all_of(failing, LATE_SECONDS))


def more_sends(children: dict[str, Child], when: str) -> None:
    seen = {name: len(child.of("sent")) for name, child in children.items()}
    for name, child in children.items():
        child.wait_for(lambda c, name=name: len(c.of("sent")) >= seen[name] + 40, 120, f"more sends {when}")
