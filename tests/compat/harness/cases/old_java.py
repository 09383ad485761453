"""Java clients that lack the API of the common drivers."""

import functools

from ..java import SOURCES
from ..process import check
from ..registry import JAVA, Context, plain_case
from ..sdk import SdkJars

PACKAGES = {"3.5.8": "com.alibaba.rocketmq", "4.5.2": "org.apache.rocketmq"}


def basics(version: str, ctx: Context) -> None:
    """Auto-creation, compression, a tag filter, a retry, a delay, and orderly consumption."""
    text, source = (SOURCES / "old/Old.java").read_text(encoding="utf-8"), ctx.work / "Old.java"
    source.write_text(text.replace("org.apache.rocketmq", PACKAGES[version]), encoding="utf-8")
    jars = SdkJars([source], version, "old-")
    jars.fetch()
    wanted = [*map(str, range(50)), "large", "retried", "delayed"]
    topic = "compat-old-" + version.replace(".", "")
    options = ["--topic", topic, "--bodies", ",".join(["unwanted", *wanted])]
    kinds = ("got", "ordered")
    with jars.start("Old", options, ctx.work, ctx.namesrv) as client:
        client.wait_for(lambda it: all(len(it.of(k)) >= len(wanted) for k in kinds), 150, "all")
    got, ordered = ([it["body"] for it in client.of(kind)] for kind in kinds)
    check(sorted(got) == sorted(wanted) and ordered == wanted, f"it got {got} and {ordered}")


for number in PACKAGES:
    register = plain_case(f"java-{number}/basics", JAVA, waits=40, is_long=True)
    register(functools.partial(basics, number))
