"""Clients inside and outside the cluster, each of which reaches only its own addresses."""

from ... import remoting
from ...process import check
from ...security.clients import JAVA_CLIENT
from ...v5.driver import Client, Record, bodies
from .. import network
from ..release import NAME, NAMESRV
from ..scenarios import require_no_failure
from ..tools import must
from .cluster import NodeRelease
from .traffic import Sender, start

TOPIC = "Shared"
EXTERNAL = f"{network.NODE}:30876"


def require_in_order(sent: list[Record], got: list[Record]) -> None:
    """Requires that the first deliveries of one key's messages are in the order of their sends."""
    wanted = set(bodies(sent))
    arrived = dict.fromkeys(bodies(sorted(got, key=lambda record: int(record["at"]))))
    first = [body for body in arrived if body in wanted]
    check(first == bodies(sent), f"they arrived as {first}")


def two_networks(release: NodeRelease) -> None:
    """Turns on internal routes under traffic. Then both sides share an ordered consumer group."""
    outside = network.Host(release.work, network.OUTSIDE, network.NODE).enter
    inside = release.nodes["node1"].host.enter
    release.values["groups"][0]["nodePort"] = 30910
    release.values["external"] = {"type": "NodePort", "host": network.NODE}
    release.apply()
    producers = release.produce(EXTERNAL, outside) + release.produce(NAMESRV, inside)
    release.values["external"]["internalRoutes"] = True
    release.apply()
    release.more_sends()
    release.read_back()
    require_no_failure([it for it in producers if "4.9" not in it.name])
    for namesrv, host in (NAMESRV, ".svc:"), (EXTERNAL, f"{network.NODE}:"):
        addresses = set(remoting.members(namesrv, "a").values())
        check([host in it for it in addresses] == [True] * 4, f"{namesrv} has {addresses}")

    rule = f"ip saddr != {network.OUTSIDE} ip daddr {network.NODE} tcp dport 30000-32000 drop"
    chain = f"type filter hook prerouting priority raw; {rule};"
    must("nft", f"table ip split {{ chain split {{ {chain} }}; }}")
    must(*release.tools.helm, "test", NAME, seconds=330)
    check("alternate_missing" not in release.doctor(), "doctor misses a part of the setup")
    release.admin("updateTopic", "-c", "DefaultCluster", "-t", TOPIC, "-r", "2", "-w", "2")
    consumers, senders = [], []
    for side, enter, namesrv in ("inside", inside, NAMESRV), ("outside", outside, EXTERNAL):
        driver = start(JAVA_CLIENT, release.work / side, enter, namesrv)
        consumers.append(Client(driver, "push", TOPIC, group=TOPIC, orderly=True))
        producer = Client(driver, "producer", TOPIC, timeout=3)
        senders += [Sender(producer, f"{side}-{key}", group=key) for key in "ab"]

    def wait_for_both() -> None:
        lists = [it.got for it in consumers] + [it.sent for it in senders]
        goals = [(records, len(records) + 30) for records in lists]
        release.wait(lambda: all(len(records) >= goal for records, goal in goals), "both sides")

    wait_for_both()
    release.kill(release.leader())
    wait_for_both()
    keys = [sender.stop() for sender in senders]
    wanted = {body for sent in keys for body in bodies(sent)}
    first, second = (consumer.got for consumer in consumers)
    release.wait(lambda: wanted <= set(bodies(first + second)), "all messages")
    for sent in keys:
        require_in_order(sent, first + second)
    print(f"{len(wanted)} messages in order: {len(first)} inside, and {len(second)} outside")
