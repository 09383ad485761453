"""The chart's `archive` values, with the commands of docs/kubernetes.md."""

import re

from ... import s3
from ...paths import binaries
from ...process import Child, check
from ..network import NODE
from ..release import NAMESRV, members
from ..tools import must
from .cluster import NodeRelease

SEGMENT = 16 << 20
TLS = """listen s3
    bind {address}:9000 ssl crt {certificate}
    timeout connect 5s
    timeout client 60s
    timeout server 60s
    server s3 {server}
"""


def create_secret(release: NodeRelease, name: str, **files: str) -> None:
    for key, text in files.items():
        (release.work / key).write_text(f"{text}\n")
    sources = (f"--from-file={key}={release.work / key}" for key in files)
    release.kubectl("create", "secret", "generic", name, *sources)


def archive(release: NodeRelease) -> None:
    """The manual's example starts. Then messages are read back from a bucket behind TLS."""
    keys = {"AWS_ACCESS_KEY_ID": s3.ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": s3.SECRET_KEY}
    create_secret(release, "temporary", **keys, AWS_SESSION_TOKEN="a-token")
    config = release.values["broker"]["config"]
    config |= {"tieredStoreFileReservedTime": "30d", "backupWindowHours": 24}
    # No name outside the cluster resolves, so this sends no request.
    example = {"url": "s3://history/mq", "region": "eu-west-1", "secret": "temporary"}
    release.values["archive"] = example
    release.apply()
    token = release.execute(members("a")[0], "cat", "/etc/raftmq-secrets/archive/AWS_SESSION_TOKEN")
    check(token == "a-token\n", f"the token is {token!r}")
    release.uninstall()
    release.kubectl("delete", "pvc", "--all")

    with s3.bucket(release.work) as lines:
        settings = dict(line.split("=") for line in lines)
        certificate, key = ((release.work / it).read_text() for it in ("api.crt", "api.key"))
        both, proxy = release.work / "s3.pem", release.work / "s3.cfg"
        both.write_text(certificate + key)
        server = settings["archiveEndpoint"].removeprefix("http://")
        proxy.write_text(TLS.format(address=NODE, certificate=both, server=server))
        Child("haproxy", ["haproxy", "-db", "-f", proxy], release.work / "haproxy.log")
        create_secret(release, "keys", **keys)
        create_secret(release, "ca", **{"ca.crt": certificate})
        location = {"url": settings["archiveUrl"], "endpoint": f"https://{NODE}:9000"}
        release.values["archive"] = {**location, "secret": "keys", "caSecret": "ca"}
        config |= {"fileReservedTime": 0, "deleteWhen": ";".join(map(str, range(24)))}
        release.apply()
        release.produce()
        release.admin("updateTopic", "-c", "DefaultCluster", "-t", "Filler")
        load = ["-t", "Filler", "-s", 8192, "-q", 3 * SEGMENT // 8192, "-w", 4]
        must(binaries() / "benchmark", "producer", "-n", NAMESRV, *load, seconds=300)

        def is_trimmed(pod: str) -> bool:
            status = release.admin("brokerStatus", "-b", f"{pod}:10911")
            return int(re.findall(r"commitLogMinOffset\D+(\d+)", status)[0]) >= SEGMENT

        release.wait(lambda: all(map(is_trimmed, members("a"))), "the first segment's deletion")
        release.read_back()
