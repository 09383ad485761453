"""Messages for later: delay levels of every client, and the timers of the newest."""

from .. import golang, python
from ..checks import all_of
from ..clusters import DELAYS
from ..java import SOURCES
from ..process import Child, check
from ..registry import JAVA, Context, java_case, plain_case
from ..sdk import SdkJars
from .go import GO, new_topic
from .retry import of, python_topic
from .send import topic_of

# Level 0 is no delay. Level 99 is above the highest one, and counts as that.
LEVELS = (0, 1, 2, 3, 99)


def delay_of(level: int) -> int:
    """What a level means, in ms."""
    return ([0, *DELAYS][level] if level <= len(DELAYS) else DELAYS[-1]) * 1000


def delayed(child: Child, bodies: dict[str, int]) -> None:
    """Each of the messages comes, after as many ms as it is to wait and not before, and once."""
    child.wait_for(*all_of(bodies, 120))
    check(child.finish() == 0, f"the client did not end cleanly (log: {child.log})")
    for body, delay in bodies.items():
        got = of(child, "got", body)
        check(len(got) == 1, f"{body} was received {len(got)} times")
        waited = int(got[0]["at"]) - int(got[0]["born"])
        check(waited >= delay, f"{body} was received {waited} ms after it was sent, {delay} ms were to pass")


@java_case("delay", waits=5)
def delay(ctx: Context) -> None:
    topic = topic_of(ctx, "delay")
    count = 5 * ctx.scale
    with ctx.java("Delay", topic=topic, group=f"{topic}-group", bodies=",".join(map(str, LEVELS)), count=count) as client:
        delayed(client, {f"{level}-{number}": delay_of(level) for level in LEVELS for number in range(count)})


@plain_case("go/delay", GO, waits=5)
def go_delay(ctx: Context) -> None:
    options = {"topic": "compat-delay-go", "group": "compat-delay-go-group", "bodies": ",".join(map(str, LEVELS))}
    new_topic(ctx, options["topic"])
    with golang.start(golang.build(), "delay", ctx.work, ctx.namesrv, **options) as client:
        delayed(client, {f"{level}-0": delay_of(level) for level in LEVELS})


@plain_case("python/delay", ("pip3",), waits=5)
def python_delay(ctx: Context) -> None:
    options = {"topic": "compat-delay-python", "group": "compat-delay-python-group"}
    bodies = [f"{level}-0" for level in LEVELS]
    python_topic(ctx, options["topic"])
    with python.start(ctx.work, ctx.namesrv, "python-delay", bodies=",".join(bodies), **options) as client:
        delayed(client, {f"{level}-0": delay_of(level) for level in LEVELS})


@plain_case("ons/delay", JAVA, only="ours", waits=6, is_long=True)
def ons_delay(ctx: Context) -> None:
    """`setStartDeliverTime`, in the past and in the future."""
    jars, topic = SdkJars([SOURCES / "ons" / "Ons.java"], "1.8.8.8", "ons-"), "compat-delay-ons"
    jars.fetch()
    new_topic(ctx, topic)
    bodies = ["-5000", "6000"]
    options = ["--namesrv", ctx.namesrv, "--topic", topic, "--bodies", ",".join(bodies)]
    with jars.start("Ons", options, ctx.work, "") as client:
        client.wait_for(*all_of(bodies, 120))
    for record in (of(client, "got", body)[0] for body in bodies):
        check(0 < int(record["due"]) <= int(record["at"]), f"delivered early: {record}")


@plain_case("java-5.5.0/timers", JAVA, waits=6)
def timers(ctx: Context) -> None:
    """Times in seconds and ms from now, and absolute ones; in the past; too far ahead; recalled in time, and too late."""
    due = ["seconds-2000", "millis-1500", "at-2500", "past-10000", "late-1000", "millis-6000"]
    # `timerMaxDelaySec` is three days.
    far = f"far-{(3 * 86400 + 60) * 1000}"
    topic = topic_of(ctx, "timers")
    count = 3 * ctx.scale
    bodies = ",".join([*due, "recall-3000", far])
    with ctx.java("Timers", topic=topic, group=f"{topic}-group", bodies=bodies, count=count) as client:
        wanted = {f"{body}-{number}" for body in due for number in range(count)}
        # The last of them are due long after those that were recalled.
        client.wait_for(*all_of(wanted, 120))
        client.wait_for(lambda c: len(c.of("recalled")) == 2 * count, 10, "an answer to every recall")
        check(client.finish() == 0, f"the client did not end cleanly (log: {client.log})")
    # The message `first` only made the topic.
    got = [record for record in client.of("got") if record["body"] != "first"]
    check(sorted(record["body"] for record in got) == sorted(wanted), f"received: {got}")
    # RocketMQ rounds due times down to whole seconds, and whole seconds down to the one before.
    early = 2000 if ctx.cluster.kind == "stock" else 0
    meant = {record["body"]: int(record["at"]) for record in client.of("due")}
    for record in got:
        ahead = meant[record["body"]] - int(record["at"])
        check(ahead <= early, f"{record['body']} came {ahead} ms before its time")
    refused = {(record["body"], record["code"]) for record in client.of("failed")}
    check(refused == {(f"{far}-{number}", "13") for number in range(count)}, f"refused sends: {refused}")
    codes = {(record["body"].split("-")[0], record["code"]) for record in client.of("recalled")}
    check(codes == {("recall", "0"), ("late", "604")}, f"recalls were answered: {codes}")
