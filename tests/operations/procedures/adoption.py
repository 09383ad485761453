"""A cluster that begins as RocketMQ, is adopted, and is exported to RocketMQ again."""

import shutil
from collections.abc import Sequence

from tests.compat.harness.clusters import UNHURRIED
from tests.compat.harness.java import FAST_START, Jars
from tests.compat.harness.paths import SERVER_VERSION
from tests.compat.harness.process import Failure

from ..sites import DEADLINE, BrokerGroup, Cluster, Host, Inapplicable, Member, until
from ..world import Outcome, World
from .registry import INTERRUPTS, Role, closer, procedure

_SHARED = {"fileReservedTime": 72, "maxMessageSize": 128 << 10, "transactionCheckMax": 1000}
_OWN = (
    *UNHURRIED,
    "brokerIP1=127.0.0.1",
    f"mappedFileSizeCommitLog={16 << 20}",
    "mappedFileSizeConsumeQueue=60000",
    "cleanFileForciblyEnable=false",
    "registerNameServerPeriod=10000",
    "transactionCheckInterval=1000",
)


class OldBroker(Member):
    def start(self) -> None:
        if not self.child:
            jars, home = Jars(SERVER_VERSION), self.machine.path("rocketmq.home")
            jars.fetch()
            options = ("-Xmx256m", *FAST_START, f"-Drocketmq.home.dir={home}")
            main = "org.apache.rocketmq.broker.BrokerStartup"
            command = jars.command(main, ["-c", self.config], home, None, options)
            self.child = self.machine.start(self.name, command)
            if not until(lambda: "boot success" in self.log(), 2 * DEADLINE):
                raise Failure(f"RocketMQ does not start: {self.log()[-400:]}")


class AdoptingGroup(BrokerGroup):
    """Its leader is RocketMQ for as long as that has the route."""

    old: OldBroker
    is_finished = False

    def new_source(self) -> OldBroker:
        cluster = self.cluster
        keys: dict[str, object] = {
            "brokerClusterName": cluster.name,
            "brokerName": self.name,
            "namesrvAddr": cluster.nameserver.address,
            "haListenPort": cluster.machine.port(),
            **_SHARED,
        }
        return OldBroker(cluster.machine, "rocketmq", Host.new(cluster.machine, "n0"), keys)

    def begin(self, old: OldBroker, settings: Sequence[str] = ()) -> None:
        """Starts RocketMQ, and an empty group that can adopt it."""
        old.keys |= dict(line.split("=", 1) for line in (*_OWN, *settings))
        old.install()
        old.start()
        self.old, self.is_finished = old, False
        levels = {key: it for key, it in old.keys.items() if key == "messageDelayLevel"}
        self.installed = self.primary = self.install(1, (), adoptBroker="true", **_SHARED, **levels)
        self.start()

    def _serving(self) -> Member | None:
        return self.old if self.registered() == self.old.address else super()._serving()


def _group(world: World) -> AdoptingGroup:
    for group in world.groups():
        if isinstance(group, AdoptingGroup):
            return group
    raise Inapplicable("no cluster has begun as RocketMQ")


def _run(world: World, *options: str, interrupt: str = "no") -> Outcome:
    group = _group(world)
    sides = "-g", group.name, "-b", group.primary[0].address
    words = "adoptBroker", *sides, "-w", 1, "--timeoutSeconds", 150, *options
    return world.admin(group.cluster, *words, busy=True, interrupt=interrupt)


@procedure(Role.SETUP)
def rocketmq(world: World) -> None:
    if world.clusters:
        raise Inapplicable("the cluster exists already")
    world.counts_harm = False
    cluster = world.clusters["one"] = Cluster(world.machine, "one", {})
    group = cluster.groups["a"] = AdoptingGroup(cluster, "a")
    group.begin(group.new_source())


@procedure(Role.ACTION, "rocketmq", to=("shadow", "relay", "cut", "finish"), interrupt=INTERRUPTS)
def adopt(world: World, to: str, interrupt: str) -> None:
    """After the finish, the old broker's store is deleted."""
    done = _run(world, "--to", to, interrupt=interrupt)
    if not done.ok:
        raise Failure(f"the adoption does not reach {to}: {done.text[-400:]}")
    if to == "finish":
        _group(world).old.wipe()
        _group(world).is_finished = True


@procedure(Role.ACTION, "rocketmq", interrupt=INTERRUPTS)
def cancel_adoption(world: World, interrupt: str) -> None:
    """After a success, the new group's store is deleted."""
    if _run(world, "--cancel", interrupt=interrupt).ok:
        _group(world).primary[0].wipe()
        _group(world).start()


@procedure(Role.ACTION, "rocketmq")
def verify(world: World) -> None:
    if _group(world).is_finished:
        raise Inapplicable("the old broker is gone")
    adopt(world, "shadow", "no")
    if not (compared := _run(world, "--verify")).ok:
        raise Failure(f"the sides differ: {compared.text[-400:]}")


@procedure(Role.ACTION, "rocketmq", side=("new", "old", "nameserver"))
def crash(world: World, side: str) -> None:
    group = _group(world)
    server = {"new": group.primary[0], "old": group.old}.get(side, group.cluster.nameserver)
    if not server.child:
        raise Inapplicable("the old broker is gone")
    # A transaction whose commit is lost would stay open, as this producer answers no checks.
    for topic in world.topics.values():
        world.producer.commit(topic)
    server.kill()
    world.consume()
    server.start()
    group.leader()


@procedure(Role.ACTION, "rocketmq")
def export(world: World) -> None:
    """After a success, RocketMQ serves the clients, and the exported store is deleted."""
    group = _group(world)
    member, old = group.primary[0], group.new_source()
    for topic in world.topics.values():
        world.producer.commit(topic)
    member.kill()
    options = "-c", member.config, "--to", old.store, "--with-timers", "--json"
    if not (done := world.run("storetool", "export", *options)).ok:
        group.start()
        return
    shutil.rmtree(member.store)
    group.old.wipe()
    world.admin(group.cluster, "deleteKvConfig", "-s", "BROKER_NAME_OWNER", "-k", group.name)
    group.begin(old, done.json()["brokerConfig"])


@closer(25)
def cut_over(world: World) -> None:
    """Only RaftMQ has an endpoint for the gRPC consumers."""
    if any(isinstance(it, AdoptingGroup) for it in world.groups()):
        adopt(world, "cut", "no")
