"""Checks of the rendered chart that need no cluster."""

from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]

from ..paths import binaries
from ..process import check
from .tools import Json, Tools, must, rejected

# Means something to YAML, to templates, to shells and to properties files.
TEXT = "{{ .Release.Name }}: $(POD_NAME) `id` \\n 'größe' \"x\" \\"
POD = {
    "storage": {"className": "123"},
    "env": [{"name": "TZ", "value": "Asia/Shanghai"}],
    "podAnnotations": {"note": TEXT},
    "nodeSelector": {"pool": "true"},
    "tolerations": [{"key": "pool", "operator": "Exists"}],
    "priorityClassName": "123",
}
BROKER_CONFIG = {"regionId": TEXT, "seedRateMax": 1 << 30, "traceOn": True}
CONFIGURED: Json = {
    "clusterName": "123",
    "imagePullSecrets": [{"name": "no"}],
    "spread": {"nodes": "preferred", "zones": "required"},
    "namesrv": POD,
    "broker": {**POD, "config": {**BROKER_CONFIG, "metricsExporterType": "PROM"}},
    "groups": [
        {"name": "no", "config": {"traceOn": False}, "memberConfig": {"n1": {"seedRateMax": 1e7}}},
        {"name": "1e3"},
    ],
}
NODE_PORT: Json = {
    "external": {"type": "NodePort", "host": "192.0.2.1"},
    "groups": [{"name": "a", "nodePort": 30910}, {"name": "b", "nodePort": 30922}],
}
LOAD_BALANCER = {
    "type": "LoadBalancer",
    "domain": "mq.test",
    "trafficPolicy": "Local",
    "sourceRanges": ["192.0.2.0/24"],
    "annotations": {"note": TEXT},
}
SECURITY: Json = {
    "tls": {"secret": "tls"},
    "raftTls": {"secret": "raft"},
    "access": {"credentialsSecret": "123", "aclSecret": "no", "namesrvAclSecret": "123"},
}
CONSOLE = {"enabled": True, "readOnly": True, "hosts": ["mq.test"]}
ARCHIVE = {"url": "s3://b/mq", "endpoint": "http://127.0.0.1:1", "secret": "123"}
EAST: Json = {"name": "east", "domain": "east.test", "peer": {"domain": "mq.test", "release": "w"}}
FOUNDING: Json = {"security": SECURITY, "region": EAST}
JOINING: Json = {
    "security": {"raftTls": {"secret": "raft"}},
    "external": LOAD_BALANCER,
    "region": {"name": "123", "join": True, "peer": {"domain": "east.test"}},
    "groups": [{"name": "a", "memberConfig": {"n4": {"seedRateMax": 1e7}}}],
}
APPLICATIONS = {"namespaceSelector": {"matchLabels": {"team": "shop"}}}
RESILIENT: Json = {
    **NODE_PORT,
    "external": {**NODE_PORT["external"], "internalRoutes": True},
    "console": CONSOLE,
    "withdrawal": {"enabled": True},
    "nodeProxy": {"image": "haproxy:test"},
    "networkPolicy": {
        "enabled": True,
        "clients": [APPLICATIONS, {"ipBlock": {"cidr": "192.0.2.0/24"}}],
    },
}
# Together they use every template but the PodMonitor, whose CRD a plain API server lacks.
VARIANTS = [
    {**NODE_PORT, "security": SECURITY, "console": CONSOLE},
    {**CONFIGURED, "external": LOAD_BALANCER, "console": {"enabled": True}},
    JOINING,
    RESILIENT,
]

REJECTED: list[tuple[str, Json]] = [
    ("image is required", {"image": ""}),
    ("replicas", {"broker": {"replicas": 5}}),
    ("regionId", {"broker": {"config": {"regionId": "a\nraftJoin=true"}}}),
    ("DLedgerPeers is not allowed", {"broker": {"config": {"DLedgerPeers": "n0-a:1"}}}),
    ("kvConfigPath is not allowed", {"namesrv": {"config": {"kvConfigPath": "/tmp/kv"}}}),
    ("only in groups[].memberConfig", {"broker": {"config": {"raftVoteDespiteLoss": True}}}),
    ("two Services", {"groups": [{"name": "a"}, {"name": "a-0"}]}),
    ("two Services", {"groups": [{"name": "namesrv"}]}),
    ("two Services", {"groups": [{"name": "grpc"}]}),
    ("grpcServerPort is not allowed", {"broker": {"config": {"grpcServerPort": 0}}}),
    ("can only be PROM", {"broker": {"config": {"metricsExporterType": "DISABLE"}}}),
    ("trafficPolicy", {"external": {"trafficPolicy": "local"}}),
    ("30081 is in use", {**NODE_PORT, "groups": [{"name": "a", "nodePort": 30080}]}),
    ("stored in a ConfigMap", {"broker": {"config": {"initAuthenticationUser": "{}"}}}),
    ("needs credentialsSecret", {"security": {"access": {"aclSecret": "a"}}}),
    ("must differ", {"security": {"tls": {"secret": "a"}, "raftTls": {"secret": "a"}}}),
    (
        "the security values set it",
        {"security": SECURITY, "groups": [{"name": "a", "config": {"RaftTlsMode": "disabled"}}]},
    ),
    ("at most 51", {"groups": [{"name": "a" * 51}]}),
    ("needs external.domain", {"external": {"type": "LoadBalancer"}}),
    ("needs groups[0].nodePort", {**NODE_PORT, "groups": [{"name": "a"}]}),
    ("30876 is in use", {**NODE_PORT, "groups": [{"name": "a", "nodePort": 30870}]}),
    ("region/name", {"region": {"name": "a\nraftJoin=true"}}),
    ("region/peer/domain", {"region": {"peer": {"domain": "mq.test:9876"}}}),
    ("need region.peer.domain", {"region": {"name": "west", "join": True}}),
    ("needs region.name", {**FOUNDING, "region": {**EAST, "name": ""}}),
    ("region.name sets it", {**FOUNDING, "broker": {"config": {"RegionId": "a"}}}),
    ("mode enforcing", {"region": EAST}),
    ("mode enforcing", {**JOINING, "security": {"raftTls": {"secret": "a", "mode": "preferred"}}}),
    ("needs region.domain or", {**JOINING, **NODE_PORT}),
    ("names this release", {**FOUNDING, "region": {**EAST, "peer": {"domain": "east.test"}}}),
    ("bootstrap is not allowed", {**JOINING, "groups": [{"name": "a", "bootstrap": True}]}),
    ("has n0 to n2", {"groups": JOINING["groups"]}),
    ("has n3 to n5", {**JOINING, "groups": CONFIGURED["groups"]}),
    ("Use archive.secret", {"broker": {"config": {"ArchiveSecretKey": "a"}}}),
    ("archive values set it", {"archive": ARCHIVE, "broker": {"config": {"archiveUrl": "a"}}}),
    ("without archive.url", {"archive": {"secret": "a"}}),
    ("either archive.secret or", {"archive": {**ARCHIVE, "secret": ""}}),
    ("needs archive.endpoint", {"archive": {**ARCHIVE, "endpoint": ""}}),
    ("needs archive.serviceAccount", {"archive": {**ARCHIVE, "secret": "", "auth": "container"}}),
    ("archive/url", {"archive": {**ARCHIVE, "url": "s3://id:secret@b"}}),
    ("without external.type", {"external": {"internalRoutes": True}}),
    ("of the other region", {**JOINING, "external": {**LOAD_BALANCER, "internalRoutes": True}}),
    ("nodeProxy is not allowed", {**FOUNDING, "nodeProxy": RESILIENT["nodeProxy"]}),
    ("networkPolicy.raft must admit", {**FOUNDING, "networkPolicy": {"enabled": True}}),
    ("without networkPolicy.enabled", {"networkPolicy": {"clients": [APPLICATIONS]}}),
    ("an ipBlock", {**NODE_PORT, "networkPolicy": {"enabled": True, "clients": [APPLICATIONS]}}),
]


def check_console(tools: Tools) -> None:
    """The binary accepts the pod's arguments, and the pod gets nobody's credentials."""
    rendered = must(*tools.helm, "template", "r", *tools.chart(VARIANTS[0]))
    (pod,) = (it for it in yaml.safe_load_all(rendered) if it and it["kind"] == "Deployment")
    program, *arguments = pod["spec"]["template"]["spec"]["containers"][0]["args"]
    must(binaries() / program, *arguments, "--help")
    check("ca.crt" in str(pod) and "tools.yml" not in str(pod), f"the console's pod: {pod}")


def check_external(tools: Tools) -> None:
    """Every version of ExternalDNS finds the names, and only external Services have the policy."""
    rendered = must(*tools.helm, "template", "r", *tools.chart(VARIANTS[1]))
    services = [it for it in yaml.safe_load_all(rendered) if it and it["kind"] == "Service"]
    external = [it for it in services if it["spec"]["type"] == "LoadBalancer"]
    with_policy = [it for it in services if it["spec"].get("externalTrafficPolicy") == "Local"]
    check(external and external == with_policy, f"these keep the client's address: {with_policy}")
    for metadata in (service["metadata"] for service in external):
        host = metadata["name"].removesuffix("-external") + ".mq.test"
        for prefix in ("external-dns.kubernetes.io", "external-dns.alpha.kubernetes.io"):
            check(metadata["annotations"].get(f"{prefix}/hostname") == host, f"{metadata}")


def render(tools: Tools, values: Json) -> dict[tuple[str, str], Json]:
    """The objects by kind and name."""
    rendered = yaml.safe_load_all(must(*tools.helm, "template", "r", *tools.chart(values)))
    return {(item["kind"], item["metadata"]["name"]): item for item in rendered if item}


def check_regions(tools: Tools) -> None:
    """Who a member is, whom it knows, whether it may form a group, and what is exposed."""

    def peers(first: int, host: str) -> str:
        return ";".join(f"n{first + n}-{host.format(n)}:40911" for n in range(3))

    def require(data: Json, pod: str, **expected: str | None) -> None:
        config = dict(line.split("=", 1) for line in data[f"{pod}.conf"].splitlines())
        check({key: config.get(key) for key in expected} == expected, f"{pod}: {config}")

    check(render(tools, {"region": None}) == render(tools, {}), "the region block is required")
    groups = [{"name": "a"}, {"name": "b", "bootstrap": True}]
    east, west = render(tools, {**FOUNDING, "groups": groups}), render(tools, JOINING)
    data = east["ConfigMap", "r-a"]["data"]
    require(data, "r-a-1", dLegerSelfId="n1", regionId="east", raftJoin="true")
    require(data, "r-a-1", brokerIP1="r-a-1.east.test", leaderEndpoint="r-a.east.test:10900")
    require(data, "r-a-1", dLegerPeers=f"{peers(0, 'r-a-{}.mq.svc')};{peers(3, 'w-a-{}.mq.test')}")
    data = east["ConfigMap", "r-b"]["data"]
    require(data, "r-b-1", dLegerPeers=peers(0, "r-b-{}.mq.svc"), raftJoin=None)
    data = west["ConfigMap", "r-a"]["data"]
    require(data, "r-a-1", dLegerSelfId="n4", raftJoin="true", seedRateMax="10000000")
    probe = data["caught-up.sh"]
    check("|learner" in probe and " + 3))" in probe, f"no standby passes this probe:\n{probe}")
    pods = str(east["StatefulSet", "r-a"])
    check("r-namesrv-2.mq.svc:9876;w-namesrv-0.mq.test:9876" in pods, f"one region only: {pods}")

    by_dns = render(tools, {**FOUNDING, "groups": groups, "external": LOAD_BALANCER})
    for objects, is_exposed in ((west, True), (by_dns, False)):
        ports = [port["name"] for port in objects["Service", "r-a-0-external"]["spec"]["ports"]]
        found = ["raft" in ports, ("Service", "r-namesrv-0-external") in objects]
        check(found == [is_exposed] * 2, f"Raft and single nameservers are exposed: {found}")


def check_archive(tools: Tools) -> None:
    """The binary finds the keys where the pod mounts them, and only brokers get them."""
    check(render(tools, {"archive": None}) == render(tools, {}), "the archive block is required")
    objects = render(tools, {"archive": {**ARCHIVE, "serviceAccountName": "123"}})
    check("AWS_" not in str(objects["StatefulSet", "r-namesrv"]), "a nameserver has the keys")
    pod = objects["StatefulSet", "r-broker-a"]["spec"]["template"]["spec"]
    check(pod["serviceAccountName"] == "123", f"the broker's pod: {pod}")
    (mount,) = (it for it in pod["containers"][0]["volumeMounts"] if it["name"] == "secrets")
    (volume,) = (it for it in pod["volumes"] if it["name"] == "secrets")
    for item in volume["projected"]["sources"][0]["secret"]["items"]:
        path = tools.work / "secrets" / item["path"]
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("hunter2", encoding="utf-8")
    file = tools.work / "r-broker-a-0.conf"
    config = objects["ConfigMap", "r-broker-a"]["data"][file.name]
    file.write_text(config.replace(mount["mountPath"], f"{tools.work}/secrets"), encoding="utf-8")
    local = ["-n", "127.0.0.1:9876", "brokerIP1=127.0.0.1"]
    shown = must(binaries() / "mqbroker", "-c", file, "-m", *local)
    check("archiveUrl=s3://b/mq" in shown and "hunter2" not in shown, shown)


def check_policies(tools: Tools) -> None:
    """Who reaches each port of each pod."""
    absent = dict.fromkeys(("withdrawal", "nodeProxy", "networkPolicy"))
    check(render(tools, absent) == render(tools, {}), f"one of {list(absent)} is required")
    objects = render(tools, RESILIENT)
    for (_, name), item in objects.items():
        if not (pod := item.get("spec", {}).get("template")):
            continue
        policy, labels = objects["NetworkPolicy", name]["spec"], pod["metadata"]["labels"]
        check(policy["podSelector"]["matchLabels"].items() <= labels.items(), f"{name}: {policy}")
        release = {"app.kubernetes.io/name": "raftmq", "app.kubernetes.io/instance": "r"}
        check(release.items() <= labels.items(), f"{name} cannot reach the others: {labels}")
        own = {"podSelector": {"matchLabels": release}}
        clients = [*RESILIENT["networkPolicy"]["clients"], own]
        special = {"raft": [{"podSelector": policy["podSelector"]}], "metrics": []}
        for port in pod["spec"]["containers"][0]["ports"]:
            number = {"port": port["containerPort"]}
            found = [it["from"] for it in policy["ingress"] if number in (it["ports"] or [number])]
            check(found == [special.get(port["name"], clients)], f"{name}, {port}: {found}")


def check_placement(tools: Tools) -> None:
    """The node proxies can leave nodes out, and the platform can choose the user."""

    def pods(**values: Json) -> dict[str, Json]:
        objects = render(tools, {**RESILIENT, **values}).items()
        templates = {name: it.get("spec", {}).get("template") for (_, name), it in objects}
        return {name: it["spec"] for name, it in templates.items() if it}

    proxy = pods()["r-node-proxy"]
    is_everywhere = proxy["tolerations"] == [{"operator": "Exists"}]
    check(is_everywhere and "fargate" in str(proxy["affinity"]), f"by default: {proxy}")
    narrow: dict[str, object] = {**RESILIENT["nodeProxy"], "tolerations": [], "affinity": None}
    proxy = pods(nodeProxy=narrow)["r-node-proxy"]
    check(proxy["tolerations"] == [] and "affinity" not in proxy, f"narrowed: {proxy}")
    ids = dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"))
    for name, pod in pods(podSecurityContext=ids).items():
        context = pod["securityContext"]
        check(context["runAsNonRoot"] and not ids.keys() & context, f"{name} has {context}")


def check_chart(work: Path) -> None:
    tools = Tools(work, "mq")
    must(*tools.helm, "lint", "--strict", *tools.chart({}))
    for text, values in REJECTED:
        rejected(text, *tools.helm, "template", "r", *tools.chart(values))

    check_console(tools)
    check_external(tools)
    check_regions(tools)
    check_archive(tools)
    check_policies(tools)
    check_placement(tools)
    objects = render(tools, {**CONFIGURED, "metrics": {"podMonitor": True}})
    monitor = objects["PodMonitor", "r"]["spec"]
    for name in ("r-namesrv", "r-no"):
        pod = objects["StatefulSet", name]["spec"]["template"]
        check(pod["metadata"]["annotations"]["note"] == TEXT, f"{name}: {pod['metadata']}")
        selected = monitor["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
        ports = [port["name"] for port in pod["spec"]["containers"][0]["ports"]]
        check(selected and monitor["podMetricsEndpoints"][0]["port"] in ports, f"{name}: {monitor}")

    for member, rate in (("r-no-0", 1 << 30), ("r-no-1", 10_000_000)):
        file = work / f"{member}.conf"
        file.write_text(objects["ConfigMap", "r-no"]["data"][file.name], encoding="utf-8")
        # The names exist only in a cluster.
        local = ["-n", "127.0.0.1:9876", "brokerIP1=127.0.0.1"]
        lines = must(binaries() / "mqbroker", "-c", file, "-m", *local).splitlines()
        warnings = [line for line in lines if line.startswith("mqbroker:")]
        check(not warnings, f"{member}: {warnings}")
        for line in (f"regionId={TEXT}", f"seedRateMax={rate}", "traceOn=false", "brokerName=no"):
            check(line in lines, f"{member} lacks {line}:\n" + "\n".join(lines))
