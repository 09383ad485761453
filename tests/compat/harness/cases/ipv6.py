"""A group whose configs have only IPv6 addresses, and the default `bindAddress`."""

import socket
from contextlib import ExitStack

from .. import remoting
from ..checks import all_of
from ..clusters import GROUP, MEMBERS, PORTS, Ports, start_namesrv
from ..paths import binaries
from ..process import Child, Skip, check, free_port_base, wait_until
from ..registry import JAVA, Context, plain_case


@plain_case("deploy/ipv6", JAVA, shared=False, only="ours", waits=5)
def ipv6(ctx: Context) -> None:
    """Members elect a leader and register over IPv6, and Java sends and receives."""
    assert ctx.jars
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError as error:
        raise Skip(f"no IPv6 loopback: {error}") from error
    ports = Ports(free_port_base(PORTS))
    namesrv = f"[::1]:{ports.namesrv}"
    peers = ";".join(f"{member}-[::1]:{port}" for member, port in ports.peer.items())
    with ExitStack() as running:
        running.enter_context(start_namesrv(ctx.work, ports.namesrv))
        for member in MEMBERS:
            settings = [
                f"brokerName={GROUP}",
                "brokerIP1=::1",
                f"listenPort={ports.broker[member]}",
                f"namesrvAddr={namesrv}",
                f"storePathRootDir={ctx.work / member}",
                "enableDLegerCommitLog=true",
                f"dLegerPeers={peers}",
                f"dLegerSelfId={member}",
                "metricsExporterType=DISABLE",
            ]
            command = [binaries() / "mqbroker", *settings]
            running.enter_context(Child(member, command, ctx.work / f"{member}.log"))
        # Over IPv4, which the same sockets must still accept.
        over_ipv4 = f"127.0.0.1:{ports.namesrv}"
        leader = wait_until(lambda: remoting.members(over_ipv4, GROUP).get(0), 30, "a leader")
        check(leader.startswith("[::1]:"), f"the leader is registered as {leader}")
        options = ["--topic", "ipv6", "--group", "ipv6", "--bodies", "0"]
        with ctx.jars.start("Delay", options, ctx.work, namesrv) as client:
            client.wait_for(*all_of(["0-0"], 60))
