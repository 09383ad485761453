"""The image under Podman, used as public compose files and test classes use RocketMQ's."""

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from .. import remoting
from ..clusters import GROUP
from ..engine import IMAGE, PATIENCE, Engine, Json, running, succeed
from ..paths import PROJECT, binaries
from ..process import Skip, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from ..v5.probe import probe
from .deploy import PACKAGING, packages

HOME = "/home/rocketmq/rocketmq-5.3.2"
STARTED = "rocketmq-proxy startup successfully"
NAMESRV = "127.0.0.1:9876"
FIND_NAMESRV = "NAMESRV_ADDR=namesrv:9876"
SEND = "sh mqadmin sendMessage -t orders -p hello"


def published(*ports: int) -> list[str]:
    return [f"127.0.0.1:{port}:{port}" for port in ports]


def service(command: str | list[str], *ports: int, **more: object) -> Json:
    return {"command": command, "environment": [FIND_NAMESRV], "ports": published(*ports), **more}


def image_archive(ctx: Context) -> Path:
    directory = Path(os.environ.get("RAFTMQ_PACKAGES") or packages(ctx)[0].parent)
    if not any(directory.glob("*-image.tar")):
        succeed(PROJECT / "deploy/container/image.py", directory)
    return max(directory.glob("*-image.tar"))


def image_case(action: Callable[[Engine], None]) -> None:
    def with_engine(ctx: Context) -> None:
        if os.geteuid() != 0:
            raise Skip("Podman's bridges need root")
        with running(ctx.work, image_archive(ctx)) as engine:
            action(engine)

    name = f"image/{action.__name__.replace('_', '-')}"
    tools = (*JAVA, *PACKAGING, "podman", "docker-compose", "mmdebstrap")
    plain_case(name, tools, shared=False, only="ours", is_long=True, alone=True)(with_engine)


def exchange(namesrv: str) -> None:
    """Remoting clients on this machine send and receive 1,000 messages."""
    wait_until(lambda: remoting.routed(namesrv, "TBW102"), PATIENCE, "a route")
    for words, line in (["producer"], "SEND_OK"), (["consumer", "-c", "1000"], "Receive New"):
        said = succeed(binaries() / "quickstart", *words, env={"NAMESRV_ADDR": namesrv})
        check(said.count(line) >= 1000, f"quickstart printed:\n{said[-2000:]}")


def wait_registered() -> None:
    wait_until(lambda: remoting.routed(NAMESRV, "TBW102"), PATIENCE, "a route")


@image_case
def quick_start(engine: Engine) -> None:
    """Three services and a job that creates a topic, without any config file."""
    create = "./mqadmin updateTopic -c DefaultCluster -t orders"
    engine.up(
        namesrv=service("sh mqnamesrv", 9876),
        broker=service("sh mqbroker", 10909, 10911, 10912),
        proxy=service("sh mqproxy", 8080, 8081),
        init=service(["sh", "-c", f"until {create} | grep success; do sleep 1; done; echo made"]),
    )
    engine.wait_said("proxy", STARTED)
    engine.wait_said("init", "made")
    probe(engine.work, "127.0.0.1:8081")
    exchange("127.0.0.1:8080")
    engine.shell("broker", f"{HOME}/bin/mqadmin brokerStatus -b 127.0.0.1:10911")
    engine.shell("broker", "grep -q BEGIN /etc/ssl/certs/ca-certificates.crt; ! command -v cc")
    engine.compose("restart", "--timeout", 0, "broker")
    address = engine.shell("broker", "hostname -I").split()[0]
    engine.wait_said("proxy", f"[{address}:8081]")
    probe(engine.work, "127.0.0.1:8081")


@image_case
def host_address(engine: Engine) -> None:
    """The broker advertises the host, whose port 8081 leads to the proxy."""
    engine.up(namesrv=(namesrv := service("./mqnamesrv", 9876)))
    host = engine.shell("namesrv", "hostname -I").split()[0].rpartition(".")[0] + ".1"
    conf = engine.mount(f"brokerIP1 = {host}\r\n", f"{HOME}/conf/broker.conf")
    broker = service("sh mqbroker -c ../conf/broker.conf", volumes=[conf])
    engine.up(
        namesrv=namesrv,
        broker=broker | {"ports": [f"{host}:10911:10911"]},
        proxy=service("sh mqproxy") | {"ports": [f"{host}:8081:8081"]},
    )
    engine.wait_said("broker", f"{host}:10911] boot success")
    engine.wait_said("proxy", STARTED)
    probe(engine.work, f"{host}:8081")


@image_case
def stores(engine: Engine) -> None:
    """Wherever a file puts the store, its messages outlive the containers."""
    for target, user, options in (
        ("/home/rocketmq/store", "900", ""),
        ("/home/rocketmq/store", "3000", ""),
        ("/root/store", "root", ""),
        ("/opt/store", "root", "-Duser.home=/opt"),
        ("/var/lib/raftmq", "900", "-Duser.home=/home/rocketmq"),
    ):
        broker = service(f"sh mqbroker -c {HOME}/conf/broker.conf", volumes=[f"data:{target}"])
        broker |= {"user": user, "environment": [FIND_NAMESRV, f"JAVA_OPT_EXT=-Xmx1g {options}"]}
        for script, text in (SEND, "SEND_OK"), ("sh mqadmin printMsg -t orders", "hello"):
            engine.up(namesrv=service("nameserver", 9876, user=user), broker=broker)
            wait_registered()
            check(text in engine.shell("broker", script), f"{target}: {script} lacks {text}")
            engine.wait_said("broker", "have no effect: -Xmx1g")
            engine.compose("down", "--timeout", 0, *(["--volumes"] if script != SEND else []))


@image_case
def unused_settings(engine: Engine) -> None:
    """RocketMQ does not read JAVA_OPTS either, but says nothing."""
    volumes = ["data:/opt/store", "data:/home/rocketmq/logs"]
    engine.up(broker=service("broker", volumes=volumes, environment=["JAVA_OPTS=-Duser.home=/opt"]))
    for text in "JAVA_OPTS", "NOT on the volume /opt/store", "not to /home/rocketmq/logs":
        engine.wait_said("broker", text)


@image_case
def access_control(engine: Engine) -> None:
    """The ACL files are mounted into the installation of some version."""
    conf = "/home/rocketmq/rocketmq-4.9.4/conf"
    account = {"accessKey": "operator", "secretKey": "operator-pw"}
    tools = engine.mount("accessKey: operator\nsecretKey: operator-pw\n", f"{conf}/tools.yml")
    accounts = json.dumps({"accounts": [account | {"admin": True}]})
    rules = engine.mount(accounts, f"{conf}/plain_acl.yml")
    proxy = engine.mount('{"enableACL": true}', f"{conf}/rmq-proxy.json")
    for is_on, text in ("false", "lacks aclEnable=true"), ("true", STARTED):
        broker = f"sh mqbroker brokerName=a shutdownForwardMs=0 aclEnable={is_on}"
        engine.up(
            namesrv=service("sh mqnamesrv", 9876),
            broker=service(broker, volumes=[rules, tools, "data:/home/rocketmq/store"]),
            proxy=service("sh mqproxy", volumes=[proxy, tools]),
        )
        engine.wait_said("proxy", text)
    check("SEND_OK" in engine.shell("broker", SEND), "the account cannot send")
    done = run([binaries() / "mqadmin", *SEND.split()[2:], "-n", NAMESRV])
    check(done.returncode != 0, "a send without credentials succeeded")


@image_case
def random_ports(engine: Engine) -> None:
    """Both servers share a container, and the broker is told its mapped port afterwards."""
    script = "#!/bin/bash\n./mqnamesrv &\n./mqbroker -n localhost:9876 autoCreateTopicEnable=true"
    engine.up(mq={"command": ["sh", "-c", script], "ports": [*published(9876), "127.0.0.1::10911"]})
    wait_registered()
    address = engine.compose("port", "mq", 10911).strip()
    host, port = address.split(":")
    for key, value in ("brokerIP1", host), ("listenPort", port), ("brokerPermission", "6"):
        engine.shell("mq", f"./mqadmin updateBrokerConfig -b localhost:10911 -k {key} -v {value}")
    name = engine.shell("mq", "hostname").strip()
    wait_until(lambda: remoting.members(NAMESRV, name) == {0: address}, PATIENCE, "the address")
    exchange(NAMESRV)


@image_case
def one_container(engine: Engine) -> None:
    """Scripts that replace the entry point, and start the proxy in or beside the broker."""
    file = engine.mount('{"grpcServerPort": 18081}', "/tmp/proxy.json")
    for script, port in (
        ("exec sh mqbroker --enable-proxy", 8081),
        (f"sh {HOME}/bin/mqbroker & exec sh {HOME}/bin/mqproxy -pm cluster", 8081),
        ("./mqbroker & ./mqproxy -pc /tmp/proxy.json", 18081),
    ):
        command = ["-lc", f"./mqnamesrv & {script}"]
        engine.up(namesrv=service(command, port, entrypoint="/bin/bash", volumes=[file]))
        engine.wait_said("namesrv", STARTED)
        engine.shell("namesrv", "sh mqadmin updateTopic -c DefaultCluster -t Probe")
        probe(engine.work, f"127.0.0.1:{port}")
        engine.compose("down", "--volumes", "--timeout", 0)


@image_case
def standalone(engine: Engine) -> None:
    """Without arguments, and then in the Testcontainers example with both Java clients."""
    engine.up(mq={"ports": published(9876, 10911, 8081)})
    engine.wait_said("mq", "ready namesrv=")
    exchange(NAMESRV)
    example = Path(shutil.copytree(PROJECT / "examples/junit", engine.work / "junit"))
    # These two would pull images.
    env = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
    env |= engine.env | {"JAVA_TOOL_OPTIONS": f"-Drocketmq.log.root={engine.work}/logs"}
    said = succeed("mvn", "test", "-Dtest=OrdersIT", f"-Dimage={IMAGE}", env=env, cwd=example)
    check("Tests run: 1, Failures: 0, Errors: 0, Skipped: 0" in said, said[-3000:])


@image_case
def cluster(engine: Engine) -> None:
    """The cluster of compose.yaml survives a kill of the leader's container."""
    directory = engine.work / "deploy/container"
    shutil.copytree(PROJECT / "deploy/container", directory)
    engine.file = directory / "compose.yaml"
    # Debian's Compose does not know this key.
    engine.file.write_text(engine.file.read_text().replace("\nname: raftmq\n", "\n"))
    engine.compose("up", "--detach", "--no-build")
    exchange(NAMESRV)
    leader = remoting.members(NAMESRV, GROUP)[0]
    engine.compose("kill", f"n{int(leader[-2]) - 1}")
    wait_until(lambda: remoting.members(NAMESRV, GROUP).get(0, leader) != leader, 30, "a leader")
    exchange(NAMESRV)
    successor = remoting.members(NAMESRV, GROUP)[0]
    stored = sum(remoting.stored(successor, "TopicTest", queue) for queue in range(8))
    check(stored == 2000, f"the new leader has {stored} of 2,000 messages")
