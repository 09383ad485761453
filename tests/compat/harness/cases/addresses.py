"""Advertised addresses behind a port mapping, and names that resolve late, slowly or differently.

Each server binds a loopback address of its own, so that a wrong or outdated address is refused.
"""

import re
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from .. import remoting
from ..checks import all_of
from ..clusters import GROUP, MEMBERS, Ports
from ..dns import private_dns
from ..forwarder import Forwarder, forward
from ..java import SMALL_HEAP
from ..paths import binaries
from ..process import Child, Failure, check, free_port_base, run, wait_until
from ..registry import JAVA, Context, plain_case

SEND_MESSAGE, UPDATE_BROKER_CONFIG = 10, 25
PATIENCE = 60
LOCAL, OUTSIDE = "127.0.0.1", "127.0.0.2"
NAMESRV = "namesrv.raftmq.test"


class Servers(ExitStack):
    """The processes of a case. `prefix` precedes each command."""

    def __init__(self, ctx: Context) -> None:
        super().__init__()
        self.ctx = ctx
        self.ports = Ports(free_port_base(range(100)))
        self.prefix: list[str] = []
        self.running: dict[str, Child] = {}
        self.started = 0

    def spawn(self, name: str, command: Sequence[object]) -> Child:
        self.started += 1
        log = self.ctx.work / f"{name}.{self.started}.log"
        self.running[name] = Child(name, [*self.prefix, *command], log)
        self.callback(self.running[name].kill)
        return self.running[name]

    def start(self, name: str, program: str = "mqbroker", **settings: object) -> None:
        """Starts a server. Without settings it uses the config file of its last start."""
        config = self.ctx.work / f"{name}.conf"
        if settings:
            settings["metricsExporterType"] = "DISABLE"
            config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.spawn(name, [binaries() / program, "-c", config])

    def namesrv(self, ip: str) -> str:
        """Starts a nameserver and returns its address."""
        port, kv = self.ports.namesrv, self.ctx.work / f"{ip}.json"
        self.start(ip, "mqnamesrv", bindAddress=ip, listenPort=port, kvConfigPath=kv)
        self.wait_logged(ip, "boot success")
        return f"{ip}:{port}"

    def member(self, name: str, peers: str = LOCAL, **settings: object) -> None:
        """Starts a member. `peers` is the host of each peer, with `{}` for its ID."""
        listed = (f"{peer}-{peers.format(peer)}:{port}" for peer, port in self.ports.peer.items())
        group = {"enableDLegerCommitLog": "true", "dLegerPeers": ";".join(listed)}
        self.broker(name, self.ports.broker[name], {**group, "dLegerSelfId": name, **settings})

    def broker(self, name: str, port: int, settings: dict[str, object]) -> None:
        defaults: dict[str, object] = {
            "brokerName": GROUP,
            "brokerIP1": LOCAL,
            "bindAddress": LOCAL,
            "listenPort": port,
            "storePathRootDir": self.ctx.work / name,
            "messageDelayLevel": "1s",
            "registerNameServerPeriod": 10000,
        }
        self.start(name, "mqbroker", **{**defaults, **settings})

    def wait_logged(self, name: str, pattern: str) -> None:
        log = self.running[name].log
        wait_until(lambda: re.search(pattern, log.read_text()), PATIENCE, f"{pattern} in {log}")

    def round_trip(self, namesrv: str, *options: str) -> set[str]:
        """Java sends and receives a plain and a delayed message. Returns their store hosts."""
        assert self.ctx.jars
        topic = f"addresses-{self.started}"
        arguments = ["--topic", topic, "--group", topic, "--bodies", "0,1"]
        home, jvm = self.ctx.work / "java.home", (*SMALL_HEAP, *options)
        command = self.ctx.jars.command("Delay", arguments, home, namesrv, jvm)
        with self.spawn("java", command) as client:
            client.wait_for(*all_of(["0-0", "1-0"], PATIENCE))
            records = client.of("sent") + client.of("got")
        return {store_host(record["offsetId"]) for record in records if "offsetId" in record}


def store_host(message_id: str) -> str:
    return f"{socket.inet_ntoa(bytes.fromhex(message_id[:8]))}:{int(message_id[8:16], 16)}"


def send(broker: str) -> str:
    """Sends one message. Returns its ID, or the error."""
    fields = {"producerGroup": "p", "topic": "addresses", "defaultTopic": "TBW102"}
    fields |= dict.fromkeys(("queueId", "sysFlag", "bornTimestamp", "flag"), "0")
    fields["defaultTopicQueueNums"] = "1"
    try:
        return str(remoting.exchange(broker, SEND_MESSAGE, fields, b"body", 10)[0]["msgId"])
    except (OSError, remoting.RemoteError) as error:
        return f"error {error}"


def wait_stored_by(broker: str, host: str) -> str:
    """Waits for a message whose ID has this store host, and returns that ID."""

    def stored() -> str | None:
        sent = send(broker)
        return sent if not sent.startswith("error") and store_host(sent) == host else None

    return str(wait_until(stored, PATIENCE, f"a message ID with {host}", every=0.5))


def wait_routed(namesrv: str, addresses: dict[str, str], seconds: float = PATIENCE) -> str:
    """Waits until the route has exactly these members and a leader. Returns the leader."""

    def leader() -> str | None:
        route = remoting.members(namesrv, GROUP)
        if sorted(route.values()) != sorted(addresses.values()):
            return None
        return next((name for name in addresses if addresses[name] == route.get(0)), None)

    try:
        return str(wait_until(leader, seconds, f"{namesrv} to list {addresses}"))
    except Failure as failure:
        raise Failure(f"{failure}; it has {remoting.members(namesrv, GROUP)}") from None


def without(addresses: dict[str, str], member: str) -> dict[str, str]:
    return {name: address for name, address in addresses.items() if name != member}


def check_rejected(broker: str, settings: str, reason: str) -> None:
    try:
        remoting.call(broker, UPDATE_BROKER_CONFIG, body=settings.encode(), seconds=PATIENCE)
    except remoting.RemoteError as error:
        check(reason in str(error), f"{settings!r} was rejected with {error}")
    else:
        raise Failure(f"{settings!r} was accepted at {broker}")


def case(name: str, waits: int, is_long: bool = False) -> Callable[[Callable[..., None]], object]:
    """Registers a case that gets its `Servers`."""

    def register(action: Callable[[Servers], None]) -> object:
        def with_servers(ctx: Context) -> None:
            with Servers(ctx) as servers:
                action(servers)

        return plain_case(
            f"addresses/{name}", JAVA, shared=False, only="ours", waits=waits, is_long=is_long
        )(with_servers)

    return register


def map_port(servers: Servers, port: int) -> tuple[int, Forwarder]:
    """Maps a port, and the fast port two below, to `OUTSIDE` and another number."""
    mapped = port + 50
    servers.enter_context(forward((OUTSIDE, mapped), (LOCAL, port)))
    return mapped, servers.enter_context(forward((OUTSIDE, mapped - 2), (LOCAL, port - 2)))


@case("mapped", waits=15)
def mapped_ports(servers: Servers) -> None:
    """Routes and message IDs have `advertisedPort`, before and after a leader kill."""
    namesrv, routes, fast = servers.namesrv(LOCAL), {}, {}
    for name, port in servers.ports.broker.items():
        mapped, fast[name] = map_port(servers, port)
        routes[name] = f"{OUTSIDE}:{mapped}"
        servers.member(name, namesrvAddr=namesrv, brokerIP1=OUTSIDE, advertisedPort=mapped)
    leader = wait_routed(namesrv, routes)
    wait_stored_by(routes[leader], routes[leader])
    servers.running[leader].kill()
    routes = without(routes, leader)
    wait_routed(namesrv, routes)
    hosts = servers.round_trip(namesrv, "-Dcom.rocketmq.sendMessageWithVIPChannel=true")
    check(hosts <= set(routes.values()), f"store hosts {hosts} are not in {routes}")
    check(any(one.connections for one in fast.values()), "no client used a mapped fast port")


@case("update", waits=15)
def update(servers: Servers) -> None:
    """The commands of a Testcontainers setup move one member at a time to its mapped port."""
    assert servers.ctx.jars
    namesrv = servers.namesrv(LOCAL)
    bound = {name: f"{LOCAL}:{port}" for name, port in servers.ports.broker.items()}
    for name in MEMBERS:
        # Only a prompt registration, not the periodic one, meets the deadline below.
        servers.member(name, namesrvAddr=namesrv, registerNameServerPeriod=60000)
    routes = dict(bound)
    wait_routed(namesrv, routes)
    with servers.ctx.jars.mqadmin(servers.ctx.work, namesrv) as admin:
        for name, port in servers.ports.broker.items():
            mapped, _ = map_port(servers, port)
            for key, value in (("brokerIP1", OUTSIDE), ("listenPort", str(mapped))):
                printed = admin("updateBrokerConfig", "-b", bound[name], "-k", key, "-v", value)
                check("success" in printed, f"updateBrokerConfig {key}:\n{printed}")
            routes[name] = f"{OUTSIDE}:{mapped}"
            leader = wait_routed(namesrv, routes, 20)
        sent = wait_stored_by(routes[leader], routes[leader])
        printed = admin("queryMsgById", "-t", "addresses", "-i", sent)
        check(re.search(rf"OffsetID:\s+{sent}", printed), f"asked for {sent}:\n{printed}")
    check_rejected(bound[leader], f"brokerIP1={LOCAL}\nlistenPort=65536", "3 to 65535")
    servers.running[leader].kill()
    wait_routed(namesrv, without(routes, leader))
    servers.start(leader)
    wait_routed(namesrv, routes)
    # The mapping leads to the original port, so this shows that the restart has bound it.
    wait_until(lambda: "error" not in send(routes[leader]), PATIENCE, f"a send to {leader}")
    hosts = servers.round_trip(namesrv)
    check(hosts <= set(routes.values()), f"store hosts {hosts} are not in {routes}")


@case("endpoint", waits=2)
def endpoint(servers: Servers) -> None:
    """The leader endpoint stands for no particular member, and keeps its place in the route."""
    namesrv, port = servers.namesrv(LOCAL), servers.ports.broker["n0"]
    routes = {"leader": f"{LOCAL}:{port + 10}", "own": f"{LOCAL}:{port}"}
    settings: dict[str, object] = {"namesrvAddr": namesrv, "leaderEndpoint": routes["leader"]}
    servers.broker("n0", port, settings)
    wait_routed(namesrv, routes)
    check_rejected(routes["leader"], f"listenPort={port + 50}", "own address")
    check_rejected(routes["own"], f"listenPort={port + 10}", "is the leaderEndpoint")
    remoting.call(routes["own"], UPDATE_BROKER_CONFIG, body=f"listenPort={port + 50}".encode())
    leader = wait_routed(namesrv, {**routes, "own": f"{LOCAL}:{port + 50}"})
    check(leader == "leader", "the endpoint is no longer broker 0")


@case("names", waits=60, is_long=True)
def names(servers: Servers) -> None:
    """`brokerIP1`, peers and the nameserver have names that resolve late, slowly, and move."""
    dns = servers.enter_context(private_dns(servers.ctx.work, servers.ports.base))
    servers.prefix, ports = dns.prefix, servers.ports.broker
    ips = {name: f"127.0.1.{number}" for number, name in enumerate(MEMBERS, 1)}
    routes = {name: f"{name}.raftmq.test:{ports[name]}" for name in MEMBERS}
    by_name = f"{NAMESRV}:{servers.ports.namesrv}"

    def start(name: str) -> None:
        own = {"brokerIP1": f"{name}.raftmq.test", "bindAddress": ips[name]}
        servers.member(name, "{}.peers.raftmq.test", namesrvAddr=by_name, **own)

    def publish(domain: str) -> None:
        dns.records |= {f"{name}.{domain}": [ip] for name, ip in ips.items()}

    def wait_serving(leader: str) -> None:
        wait_stored_by(f"{ips[leader]}:{ports[leader]}", f"{ips[leader]}:{ports[leader]}")

    namesrv = servers.namesrv(LOCAL)
    for name in MEMBERS:
        start(name)
    for name in MEMBERS:
        servers.wait_logged(name, f"brokerIP1 = '{name}.raftmq.test' has not resolved")
    printed = run([*dns.prefix, binaries() / "mqbroker", "-m", "brokerIP1=typo.raftmq.test"]).stdout
    check("'typo.raftmq.test' has not resolved" in printed, f"mqbroker -m printed:\n{printed}")

    # First the addresses of former pods, and neither peers nor the nameserver.
    dns.records = {f"{name}.raftmq.test": ["127.0.1.9"] for name in MEMBERS}
    for name in MEMBERS:
        servers.wait_logged(name, f"namesrvAddr: {by_name} does not resolve")
    # Slower than the connect timeouts for peers (1 s) and nameservers (3 s).
    dns.delay = 4
    dns.records[NAMESRV] = [LOCAL]
    publish("peers.raftmq.test")
    wait_routed(namesrv, routes)
    publish("raftmq.test")
    wait_serving(wait_routed(namesrv, routes))
    dns.delay = 0
    moved = wait_routed(namesrv, routes)
    check_rejected(f"{ips[moved]}:{ports[moved]}", "brokerIP1=typo.raftmq.test", "does not resolve")

    servers.running[moved].kill()
    wait_serving(wait_routed(namesrv, without(routes, moved)))
    ips[moved] = "127.0.1.4"
    publish("raftmq.test")
    publish("peers.raftmq.test")
    start(moved)
    leader = wait_routed(namesrv, routes)

    # Without DNS: the nameserver restarts, and the next quorum needs the member that has moved.
    dns.is_failing = True
    for name in MEMBERS:
        servers.wait_logged(name, "does not resolve, so message IDs keep its last address")
    victim = leader if leader != moved else next(iter(without(routes, moved)))
    routes = without(routes, victim)
    servers.running[LOCAL].kill()
    servers.running[victim].kill()
    servers.namesrv(LOCAL)
    wait_serving(wait_routed(namesrv, routes))

    # The nameserver moves while the old one still accepts connections.
    dns.records[NAMESRV], dns.is_failing = [OUTSIDE], False
    wait_routed(servers.namesrv(OUTSIDE), routes)
    hosts = servers.round_trip(by_name)
    check(hosts <= {f"{ips[name]}:{ports[name]}" for name in routes}, f"store hosts {hosts}")


@case("nameservers", waits=45, is_long=True)
def nameservers(servers: Servers) -> None:
    """With `fetchNameSrvAddrByDnsLookup` each address of a name is a nameserver."""
    dns = servers.enter_context(private_dns(servers.ctx.work, servers.ports.base))
    servers.prefix = dns.prefix
    ips = [f"127.0.2.{number}" for number in range(1, 6)]
    first, second, third, fourth, fifth = (servers.namesrv(ip) for ip in ips)
    routes = {name: f"{LOCAL}:{port}" for name, port in servers.ports.broker.items()}
    by_name = f"{NAMESRV}:{servers.ports.namesrv}"
    lookup: dict[str, object] = {"namesrvAddr": by_name, "fetchNameSrvAddrByDnsLookup": "true"}
    for name in MEMBERS:
        servers.member(name, LOCAL, **lookup)
    # A list that is empty so far is not one that needs no confirmation of the broker name.
    unconfirmed = "no nameserver has confirmed"
    wait_until(lambda: unconfirmed in send(routes["n0"]), PATIENCE, "a rejected send")
    dns.records[NAMESRV] = ips[:2]
    for namesrv in (first, second):
        wait_routed(namesrv, routes)
    dns.records[NAMESRV] = ips[1:3]
    wait_routed(third, routes)
    wait_until(lambda: not remoting.members(first, GROUP), PATIENCE, f"{first} to be left")

    dns.is_failing = True
    for name in MEMBERS:
        servers.wait_logged(name, "does not resolve, so its last addresses stay in use")
    leader = wait_routed(second, routes)
    servers.running[leader].kill()
    for namesrv in (second, third):
        wait_routed(namesrv, without(routes, leader))
        servers.round_trip(namesrv)

    # While the owner is down, another log must not get its name from a new, empty nameserver:
    # neither next to one that knows the owner, nor after all of those are gone.
    for name in MEMBERS:
        servers.running[name].kill()
    dns.records[NAMESRV], dns.is_failing = ips[2:4], False
    peers = f"n0-{LOCAL}:{servers.ports.base + 62}"
    alone = {"enableDLegerCommitLog": "true", "dLegerPeers": peers, "dLegerSelfId": "n0"}
    servers.broker("rival", servers.ports.base + 61, {**lookup, **alone})
    servers.wait_logged("rival", rf"another commit log.*updateKvConfig.*nameserver=\W?{fourth}")
    for ip in ips[:4]:
        servers.running[ip].kill()
    dns.records[NAMESRV] = ips[4:]
    servers.wait_logged("rival", rf"another commit log.*nameserver=\W?{fifth}")
    check(not remoting.members(fifth, GROUP), f"the rival is registered at {fifth}")
    for name in MEMBERS:
        servers.start(name)
    wait_routed(fifth, routes)


@case("alternate", waits=10)
def alternate(servers: Servers) -> None:
    """A client of the nameserver's second port needs none of the main addresses."""
    ports, kv = servers.ports, servers.ctx.work / "kv.json"
    first, second = ports.namesrv, ports.namesrv + 1
    listeners = {"bindAddress": LOCAL, "listenPort": first, "alternateListenPort": second}
    servers.start("namesrv", "mqnamesrv", kvConfigPath=kv, **listeners)
    servers.wait_logged("namesrv", "boot success")
    main, other = ({it: f"{ip}:{ports.broker[it]}" for it in MEMBERS} for ip in (OUTSIDE, LOCAL))
    namesrv = f"{LOCAL}:{second}"
    for name in MEMBERS:
        servers.member(name, namesrvAddr=namesrv, brokerIP1=OUTSIDE, alternateAddress=other[name])
    killed = wait_routed(namesrv, other)
    servers.round_trip(namesrv)
    servers.running[killed].kill()
    wait_routed(f"{LOCAL}:{first}", without(main, killed))
    wait_routed(namesrv, without(other, killed))
    hosts = servers.round_trip(namesrv)
    check(hosts <= set(main.values()), f"the message IDs have {hosts}")
