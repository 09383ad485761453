"""RocketMQ's rmq-proxy.json, its TLS guide, and the command lines of its proxy."""

import dataclasses
import json
import re
from pathlib import Path

from .. import proxy, remoting
from ..clusters import CLUSTER, GROUP, OurCluster
from ..paths import PROJECT, binaries
from ..process import Child, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from ..remoting import Login
from ..security.clients import JAVA_CLIENT, require_rejected
from ..v5.clients import JAVA_SDK
from ..v5.driver import PATIENCE, SdkError
from ..v5.probe import probe
from ..v5.session import Session

CLASSES = (
    "org.apache.rocketmq.proxy.config.ProxyConfig",
    "org.apache.rocketmq.auth.config.AuthConfig",
)
ROOT = Login("rocketmq", "guide#4711")
KEY_PASSWORD = "#secret 4712"
AUTH = "org.apache.rocketmq.auth"
# As in RocketMQ's ACL guide: the broker stores the users, and the proxy checks them.
BROKER = f"""authenticationEnabled = false
authorizationEnabled = false
authenticationMetadataProvider = {AUTH}.authentication.provider.LocalAuthenticationMetadataProvider
initAuthenticationUser = {json.dumps({"username": ROOT.user, "password": ROOT.password})}
"""
PROXY = {
    "rocketMQClusterName": CLUSTER,
    "authenticationEnabled": True,
    "authenticationProvider": f"{AUTH}.authentication.provider.DefaultAuthenticationProvider",
    "authenticationMetadataProvider": (
        "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider"
    ),
    "authorizationEnabled": True,
    "innerClientAuthenticationCredentials": json.dumps(
        {"accessKey": ROOT.user, "secretKey": ROOT.password}
    ),
    "enableTopicMessageTypeCheck": False,
}


@plain_case("proxy-config/keys", (*JAVA, "javap"), shared=False, only="ours")
def keys(ctx: Context) -> None:
    """Each field of the published classes takes effect, is ignored with a warning, or is fatal."""
    proxy.JARS.fetch()
    listing = run(["javap", "-p", "-cp", f"{proxy.JARS.lib}/*", *CLASSES]).stdout
    fields = re.findall(r"^  private (?!static |transient )[^(\n]* (\w+);$", listing, re.M)
    check({"grpcServerPort", "authenticationEnabled"} <= set(fields), f"javap printed {listing}")
    # A known key may be empty. All others are reported, whatever their value.
    file = ctx.work / "rmq-proxy.json"
    file.write_text(json.dumps(dict.fromkeys([*fields, "noSuchKey"], "")))
    done = run([binaries() / "mqbroker", "-pc", file, "-m", "brokerIP1=127.0.0.1"])
    unknown = re.findall(r"key (\w+) is not known", done.stdout)
    check(done.returncode == 0 and unknown == ["noSuchKey"], f"in no class: {unknown}")


def write_tls_files(directory: Path) -> Path:
    """What RocketMQ's TLS guide leads to: version 1 certificates, and keys under RC4."""
    script = """
        openssl req -newkey rsa:2048 -nodes -keyout ca.key -x509 -out ca.pem -subj /CN=ca
        openssl req -newkey rsa:2048 -nodes -keyout plain.key -out both.csr -subj /CN=both
        openssl x509 -req -days 90 -in both.csr -CA ca.pem -CAkey ca.key -out both.pem
        openssl pkcs8 -topk8 -v1 PBE-SHA1-RC4-128 -provider legacy -provider default \
            -in plain.key -out both.key -passout "pass:$0"
    """
    done = run(["sh", "-ec", script, KEY_PASSWORD], cwd=directory)
    check(done.returncode == 0, f"openssl failed:\n{done.stdout}")
    lines = ["tls.test.mode.enable=false   ", "tls.server.need.client.auth=require   "]
    for side in ("server", "client"):
        lines += [
            f"tls.{side}.keyPath={directory}/both.key",
            f"tls.{side}.keyPassword={KEY_PASSWORD}",
            f"tls.{side}.certPath={directory}/both.pem",
        ]
    file = directory / "tls.properties"
    file.write_text("\n".join(lines), newline="\r\n")
    return file


def write_configs(cluster: OurCluster, work: Path, tls: Path) -> tuple[Path, Path]:
    ports, broker, proxy_file = cluster.ports, work / "broker.conf", work / "proxy.json"
    broker.write_text(
        f"{BROKER}brokerClusterName={CLUSTER}\nbrokerName=broker-a\nbrokerIP1=127.0.0.1\n"
        f"bindAddress=127.0.0.1\nlistenPort={ports.broker['n0']}\nenableDLegerCommitLog=true\n"
        f"dLegerSelfId=n0\ndLegerPeers=n0-127.0.0.1:{ports.peer['n0']}\nenableLmq=true\n"
        f"storePathRootDir={work}/store\nmappedFileSizeCommitLog=16777216\n"
        f"metricsExporterType=DISABLE\ntls.config.file={tls}\n"
    )
    own = {"grpcServerPort": ports.grpc, "namesrvAddr": cluster.namesrv}
    proxy_file.write_text(json.dumps(PROXY | own, indent=2), encoding="utf-8-sig", newline="\r\n")
    return broker, proxy_file


def start(work: Path, name: str, *arguments: object) -> Child:
    server = Child(name, [binaries() / name, *arguments], work / f"{name}.log", {"HOME": str(work)})

    def has_started() -> bool:
        check(server.running(), f"{name} has exited:\n{server.log.read_text()}")
        return "boot success" in server.log.read_text()

    try:
        wait_until(has_started, PATIENCE, f"{name} to start")
    except BaseException:
        server.kill()
        raise
    return server


def exercise(s: Session) -> None:
    signed = dataclasses.replace(s, options={"user": ROOT.user, "password": ROOT.password})
    producer = signed.producer()
    signed.consumer(s.kinds[-1]).consume([producer.send(s.sdk.name)])
    require_rejected(s, "missing")
    try:
        producer.send("lmq", properties={"INNER_MULTI_DISPATCH": "%LMQ%a"})
    except SdkError as error:
        check("light message queues" in str(error), f"the reason is missing: {error}")
    else:
        check(False, "a send to a light message queue succeeded")
    # The topic's type is NORMAL.
    producer.send("ordered", group="g")


@plain_case("proxy-config/guides", (*JAVA, "openssl", "pgrep"), shared=False, only="ours")
def guides(ctx: Context) -> None:
    """A broker with the files of RocketMQ's ACL and TLS guides, and both Java clients."""
    # Only its ports and tools are used.
    cluster, work = OurCluster(ctx.work / "cluster"), ctx.work
    ctx = dataclasses.replace(ctx, cluster=cluster)
    tls = write_tls_files(work)
    broker_file, proxy_file = write_configs(cluster, work, tls)
    namesrv_file = work / "namesrv.conf"
    namesrv_file.write_text(
        f"bindAddress=127.0.0.1\nlistenPort={cluster.ports.namesrv}\nmetricsPromExporterPort=0\n"
        f"tls.config.file={tls}\n"
    )
    arguments = ("--enable-proxy", "-c", broker_file, "-pc", proxy_file, "-pm", "local")
    with (
        start(work, "mqnamesrv", "-c", namesrv_file),
        start(work, "mqbroker", *arguments) as broker,
    ):
        # Our mqadmin presents the encrypted key too.
        login = {"RAFTMQ_ACCESS_KEY": ROOT.user, "RAFTMQ_SECRET_KEY": ROOT.password}
        options = f"-Dtls.enable=true -Dtls.config.file={tls}"
        topic = ("-t", "guide", "-a", "+message.type=NORMAL", "-n", cluster.namesrv)
        address = f"127.0.0.1:{cluster.ports.broker['n0']}"
        command = [binaries() / "mqadmin", "updateTopic", "-b", address, *topic]
        bare = run(command, env=login | {"JAVA_OPT_EXT": "-Dtls.enable=true"})
        check(bare.returncode != 0, "remoting over TLS needs no client certificate")
        done = run(command, env=login | {"JAVA_OPT_EXT": options})
        check(done.returncode == 0, f"updateTopic failed:\n{done.stdout}")
        # The SDK uses TLS by default, and has no client certificate.
        with JAVA_SDK.start(work) as driver:
            s = Session(ctx, JAVA_SDK, driver, "guide")
            wait_until(lambda: s.route(s.name), PATIENCE, "the route")
            exercise(s)
        with JAVA_CLIENT.start(work, cluster.namesrv, {"JAVA_TOOL_OPTIONS": options}) as driver:
            exercise(Session(ctx, JAVA_CLIENT, driver, "guide"))
        log = broker.log.read_text()
        # The guide starts the proxy next. Its file must not seem to be in force if it is not.
        unread = work / "unread.json"
        unread.write_bytes(proxy_file.read_bytes())
        for file, status in ((proxy_file, 0), (unread, 1)):
            done = run(["sh", PROJECT / "deploy/bin/mqproxy", "-pc", file])
            check(done.returncode == status, f"mqproxy -pc {file} printed:\n{done.stdout}")
    for text in (str(proxy_file), "grpcTlsClientAuth is none", "gRPC clients need no certificate"):
        check(text in log, f"the log lacks '{text}'")
    check(ROOT.password not in log and KEY_PASSWORD not in log, "the log has a password")


@plain_case("proxy-config/separate", ("pip3",), shared=False, only="ours")
def separate(ctx: Context) -> None:
    """A separate proxy passes gRPC on through a leader kill, but not to brokers that check less."""
    own, file = OurCluster(ctx.work / "ports").ports, ctx.work / "proxy.json"
    grpc, routes = f"127.0.0.1:{own.grpc}", f"127.0.0.1:{own.namesrv}"

    def start_proxy(name: str, **settings: object) -> Child:
        ports = {"grpcServerPort": own.grpc, "remotingListenPort": own.namesrv}
        file.write_text(json.dumps(ports | settings))
        command = [binaries() / "raftmq", "proxy", "-n", cluster.namesrv, "-pc", file]
        return Child(name, command, ctx.work / f"{name}.log")

    def wait_said(child: Child, text: str) -> None:
        wait_until(lambda: child.log.exists() and text in child.log.read_text(), PATIENCE, text)

    with OurCluster(ctx.work / "cluster") as cluster:
        with start_proxy("strict", authenticationEnabled=True, tlsTestModeEnable=False) as strict:
            wait_said(strict, "lacks authenticationEnabled=true, grpcTlsCertPath")
            check(not remoting.routed(routes, "TBW102"), "it serves without a suitable broker")
        with start_proxy("open", maxMessageSize=1024) as passing:
            wait_said(passing, "rocketmq-proxy startup successfully")
            wait_said(passing, "ignoring maxMessageSize")
            probe(ctx.work, grpc)
            check(remoting.routed(routes, "Probe"), "its remoting port has no route")
            check(not remoting.members(routes, GROUP), "its remoting port lists the cluster")
            leader = cluster.leader()
            cluster.kill_leader()
            wait_until(lambda: cluster.leader() not in (None, leader), PATIENCE, "a leader")
            probe(ctx.work, grpc)
            check(passing.terminate() == 0, "it did not stop cleanly")
