"""The published clients on a secured cluster, as an ordinary user and with bad credentials."""

import contextlib
import dataclasses
import re
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from .. import golang, python, remoting
from ..clusters import CLUSTER
from ..java import SPRING
from ..paths import COMPAT, JAVA_VERSIONS, SERVER_VERSION
from ..process import Failure, check, run, wait_until
from ..registry import JAVA, Context
from ..v5 import features
from ..v5.clients import Sdk, launch_java
from ..v5.driver import PATIENCE, Client, Record, SdkError, bodies, now
from ..v5.features import QUIET_MS, Scenario, attempts
from ..v5.session import Session, run_all
from .cluster import PASSWORD, SecureCluster, java_tls_options, require_no_leak

# A user without any policy.
STRANGER = "stranger"
# How the clients report a rejection to their application. Go 2.1.1 has only the remark, and the
# SDKs for Python and Node drop the cause.
REJECTION = (
    r"(?i)code: 16\b|40100|unauthorized"
    r"|check signature failed|username cannot be null|has no permission"
    r"|failed to fetch topic\S* route"
)


def _go(version: str, _home: Path, namesrv: str) -> tuple[list[str], dict[str, str]]:
    return [str(golang.build(version)), "commands", "-namesrv", namesrv], {}


def _python(_home: Path, namesrv: str) -> tuple[list[str], dict[str, str]]:
    driver = COMPAT / "python" / "remoting_driver.py"
    return [sys.executable, "-B", str(driver), namesrv], {"PYTHONPATH": str(python.fetch())}


def _java(version: str, *classes: str) -> Sdk:
    lacks = ("grpc", "simple", *(() if version == SERVER_VERSION else ("pop",)))
    lacks += ("replies",) if classes else ()
    launcher = partial(launch_java, version, ("RemotingDriver", *classes))
    return Sdk(version if classes else f"java-{version}", JAVA, launcher, lacks)


# Clients that lack "eager" learn of a new retry topic only after half a minute.
_NOT_JAVA = ("grpc", "simple", "pop", "tls", "eager")
JAVA_CLIENT = _java(SERVER_VERSION)
OLD_JAVA_CLIENT = _java(JAVA_VERSIONS[0])
GO_CLIENT = Sdk("go", ("go",), partial(_go, golang.VERSION), _NOT_JAVA)
REMOTING_CLIENTS = (
    OLD_JAVA_CLIENT,
    JAVA_CLIENT,
    _java(SPRING, "SpringRemotingDriver"),
    GO_CLIENT,
    Sdk(f"go-{golang.OLD_VERSION}", ("go",), partial(_go, golang.OLD_VERSION), _NOT_JAVA),
    Sdk("python", ("pip3",), _python, (*_NOT_JAVA, "transactions", "trace", "replies", "causes")),
)


def require_bodies(consumer: Client, expected: list[str]) -> None:
    """Consumes until exactly these have arrived, in any order."""
    wait_until(lambda: len(consumer.got) >= len(expected), PATIENCE, f"{consumer.name}: {expected}")
    check(sorted(bodies(consumer.got)) == sorted(expected), f"got {bodies(consumer.got)}")


def send_and_retry(s: Session) -> None:
    """The user's first send creates the topic, and its first heartbeat the group."""
    producer = s.producer()
    producer.send("once", properties={"failures": "1"})
    producer.send("batched", copies=3)
    wait_until(lambda: s.route(s.name), PATIENCE, f"{s.name}'s route")
    if not s.has("eager"):
        retries = f"%RETRY%{s.group('push')}"
        s.admin("updateTopic", "-c", CLUSTER, "-t", retries, "-r", 1, "-w", 1)
        wait_until(lambda: s.route(retries), PATIENCE, f"the route of {retries}")
    consumer = s.consumer("push")
    require_bodies(consumer, ["once"] * 2 + ["batched"] * 3)
    check(attempts(consumer, "once") == [1, 2], f"the attempts are {attempts(consumer, 'once')}")
    s.wait_until_acknowledged("push")


def orderly(s: Session) -> None:
    s.create_topic()
    producer = s.producer()
    sent = [producer.send(f"m{n}", group="g") for n in range(10)]
    got = s.consumer("push", orderly=True).consume(sent)
    check(bodies(got) == bodies(sent), f"they arrived as {bodies(got)}")


def transactions(s: Session) -> None:
    s.create_topic()
    producer = s.producer(transactional=True)
    for outcome in ("commit", "rollback"):
        producer.send(outcome, transaction=outcome)
        producer.send(f"checked-{outcome}", transaction="open", properties={"check": outcome})
    consumer = s.consumer("push")
    wait_until(lambda: len(set(bodies(producer.checks))) >= 2, PATIENCE, "the check-backs")
    consumer.idle(now() + QUIET_MS)
    require_bodies(consumer, ["commit", "checked-commit"])
    checked = bodies(producer.checks)
    check(all(body.startswith("checked") for body in checked), f"an end had no effect: {checked}")


def trace(s: Session) -> None:
    s.create_topic()
    # Java 5.x does not trace what a consumer receives during its start.
    consumer = s.consumer("push", trace=True)
    sent = s.producer(trace=True).send("m")
    consumer.consume([sent])

    def is_traced() -> bool:
        query = ("queryMsgTraceById", "-i", sent["id"], "-n", s.ctx.namesrv)
        shown = run([*s.ctx.cluster.tool("mqadmin"), *query]).stdout
        return f"{s.name}-producer" in shown and s.group("push") in shown

    wait_until(is_traced, PATIENCE, f"the traces of {sent['id']}", 1)


def request_reply(s: Session) -> None:
    """Another user replies, without a policy for the reply topic."""
    assert isinstance(s.ctx.cluster, SecureCluster)
    s.create_topic()
    s.ctx.cluster.add_user("replier", s.name)
    server = dataclasses.replace(s, options={**s.options, "user": "replier"})
    server.consumer("push", replier=server.producer().name)
    reply = s.producer().call("request", body="echo", size=4, tag="TagA", keys="key")["reply"]
    check(reply == "echo", f"the reply is {reply!r}")


def pop(s: Session) -> None:
    s.create_topic()
    s.create_group("push")
    s.set_mode(s.name, s.group("push"), "POP")
    s.producer().send("once", properties={"failures": "1"})
    consumer = s.consumer("push", assigned=True)
    require_bodies(consumer, ["once"] * 2)
    check({record["mode"] for record in consumer.got} == {"POP"}, f"got {consumer.got}")
    s.wait_until_acknowledged("push")


def intruders(s: Session) -> Iterator[tuple[str, Session]]:
    """The same session with each kind of bad credentials."""
    anonymous = {name: s.options[name] for name in s.options.keys() - {"user", "password"}}
    for label, options in (
        ("wrong", {**s.options, "password": "not-the-password"}),
        ("missing", anonymous),
        ("unprivileged", {**s.options, "user": STRANGER}),
    ):
        yield label, dataclasses.replace(s, options=options)


def require_rejected(s: Session, label: str, pattern: str = REJECTION) -> None:
    """A producer fails to start or to send."""
    try:
        s.producer().send(label)
    except SdkError as error:
        # The message begins with names and paths, which may contain anything.
        cause = str(error).partition("): ")[2]
        check(re.search(pattern, cause) or not s.has("causes"), f"{label} credentials: {error}")
    else:
        raise Failure(f"a send with {label} credentials succeeded")


def rejected(s: Session) -> None:
    """Bad credentials neither store a message nor get one."""
    s.create_topic()
    kind, producer = s.kinds[-1], s.producer()
    sent = [producer.send("valid")]
    consumers = []
    for label, intruder in intruders(s):
        require_rejected(intruder, label)
        s.admin("updateSubGroup", "-c", CLUSTER, "-g", s.group(label))
        with contextlib.suppress(SdkError):
            consumers.append(intruder.consumer(kind, group=s.group(label)))
    s.consumer(kind).consume(sent)
    quiet_until = now() + QUIET_MS
    for consumer in consumers:
        with contextlib.suppress(SdkError):
            consumer.poll()
            consumer.idle(quiet_until)
        check(not consumer.got, f"a consumer with bad credentials got {consumer.got}")
    stored = sum(s.stored(at, s.name, queue) for at in s.leaders().values() for queue in range(4))
    check(stored == 1, f"{stored} messages are stored")


_REMOTING_SCENARIOS: list[tuple[Scenario, tuple[str, ...]]] = [
    (send_and_retry, ()),
    (orderly, ()),
    (transactions, ("transactions",)),
    (trace, ("trace",)),
    (request_reply, ("replies",)),
    (pop, ("pop",)),
]
# Together they use every RPC of the SDKs.
_GRPC_NAMES = ("normal", "invisible_time", "recall", "transactions", "retries", "fifo_dead_letter")


def scenarios(sdk: Sdk, brief: bool) -> list[Scenario]:
    candidates = _REMOTING_SCENARIOS
    if "grpc" not in sdk.lacks:
        candidates = [entry for entry in features.SCENARIOS if entry[0].__name__ in _GRPC_NAMES]
    chosen = [scenario for scenario, needs in candidates if set(sdk.lacks).isdisjoint(needs)]
    return [rejected, *(chosen[:1] if brief else chosen)]


@contextlib.contextmanager
def signed_in(ctx: Context, sdk: Sdk, ca: Path | None, user: str = "") -> Iterator[Session]:
    """Starts a driver. Its clients sign as `user`, and use TLS if there is a `ca` and they can."""
    options: dict[str, object] = {"eager": True}
    env = {}
    if user:
        options |= {"user": user, "password": PASSWORD}
    if ca and "tls" not in sdk.lacks:
        options["tls"] = True
        # The first is for the gRPC libraries of Python and Node, the second for that of Rust.
        env = {"GRPC_DEFAULT_SSL_ROOTS_FILE_PATH": str(ca), "SSL_CERT_FILE": str(ca)}
        env["JAVA_TOOL_OPTIONS"] = " ".join(java_tls_options(ca))
    namesrv = ctx.namesrv if "grpc" in sdk.lacks else ""
    with sdk.start(ctx.work / (user or "anonymous"), namesrv, env) as driver:
        yield Session(ctx, sdk, driver, topic_prefix(sdk), options)


def topic_prefix(sdk: Sdk) -> str:
    return re.sub(r"\W", "-", sdk.name)


def across_failover(s: Session) -> Callable[[], None]:
    """Starts clients, and returns the check that they continue after a leader's death."""
    s.create_topic()
    producer, count = s.producer(), 8 * len(s.leaders())

    def send(body: str) -> Record | None:
        with contextlib.suppress(SdkError):
            return producer.send(body)
        return None

    def send_all(prefix: str) -> list[Record]:
        return [wait_until(partial(send, f"{prefix}{n}"), PATIENCE, "a send") for n in range(count)]

    before = send_all("before")
    consumer = s.consumer(s.kinds[-1])
    consumer.consume(before)

    def continues() -> None:
        after = send_all("after")

        def has_all() -> bool:
            with contextlib.suppress(SdkError):
                for record in consumer.receive(15) if consumer.kind == "simple" else ():
                    consumer.ack(record)
            return set(bodies(after)) <= set(bodies(consumer.got))

        wait_until(has_all, PATIENCE, f"{consumer.name} to continue after the failover")
        for label, intruder in intruders(s):
            require_rejected(intruder, label)

    return continues


def require_plaintext_closed(cluster: SecureCluster) -> None:
    for address in cluster.members:
        try:
            remoting.call(address, remoting.GET_SECURITY_STATUS)
        except ConnectionError:
            continue
        except remoting.RemoteError:
            pass
        raise Failure(f"{address} responds in plaintext although TLS is enforced")


def run_clients(ctx: Context, sdks: tuple[Sdk, ...], groups: int, brief: bool = False) -> None:
    """If all clients support TLS, the brokers enforce it, which proves that they use it."""
    enforces = all("tls" not in sdk.lacks for sdk in sdks)
    settings = ["tls.server.mode=enforcing"] if enforces else []
    cluster = SecureCluster(ctx.work, *settings, groups=groups)
    ctx = dataclasses.replace(ctx, cluster=cluster)
    with cluster, contextlib.ExitStack() as stack:
        if enforces:
            require_plaintext_closed(cluster)
        cluster.mqadmin("createUser", "-c", CLUSTER, "-u", STRANGER, "-p", PASSWORD)
        sessions = []
        for sdk in sdks:
            user = f"{sdk.name}-user"
            cluster.add_user(user, topic_prefix(sdk))
            sessions.append(stack.enter_context(signed_in(ctx, sdk, cluster.ca, user)))

        def prepare(s: Session) -> Callable[[], None]:
            run_all(s, scenarios(s.sdk, brief))
            return across_failover(s.named("failover"))

        with ThreadPoolExecutor(len(sessions)) as pool:
            checks = list(pool.map(prepare, sessions))
            # That member also serves the gRPC endpoint.
            (killed,) = re.findall(r"killed (n\d)", cluster.kill_leader())
            list(pool.map(lambda continues: continues(), checks))
        stack.close()
        cluster.restart(killed)
        require_no_leak(cluster, cluster.secrets())
