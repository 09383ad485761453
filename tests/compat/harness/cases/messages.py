"""Reading and sending by hand, connections, nameservers and exports: ours prints what the newest published mqadmin prints."""

import json
import re
from pathlib import Path

from ..clusters import CLUSTER, GROUP
from ..process import check, wait_until
from ..registry import JAVA, Context, plain_case
from .admin import ours_printed
from .send import produce, topic_of


def lines(printed: str) -> list[str]:
    """Non-empty lines in an order of their own: Java prints sets and maps in the order of their hashes."""

    def steady(line: str) -> str:
        return re.sub(r"properties=\{(.*?)\}, body", lambda found: f"{sorted(found[1].split(', '))}", line.strip())

    return sorted(steady(line) for line in printed.splitlines() if line.strip())


def same(ctx: Context, admin, *command: str) -> None:
    ours, theirs = lines(ours_printed(ctx, list(command))), lines(admin(*command))
    check(theirs, f"the published {command[0]} printed nothing")
    check(ours == theirs, f"{' '.join(command)}:\n{ours}\ninstead of\n{theirs}")


@plain_case("tools/our-messages", JAVA)
def our_messages(ctx: Context) -> None:
    """printMsg, printMsgByQueue, consumeMessage, sendMessage, queryMsgTraceById."""
    topic = topic_of(ctx, "our-messages")
    produce(ctx, "sync", topic, 12)
    queue = ["-t", topic, "-a", GROUP, "-i", "0"]
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
        same(ctx, admin, "printMsg", "-t", topic)
        same(ctx, admin, "printMsg", "-t", topic, "-s", "no-such-tag", "-d", "false")
        same(ctx, admin, "printMsgByQueue", *queue, "-p", "true", "-d", "true")
        same(ctx, admin, "consumeMessage", "-t", topic, "-b", GROUP, "-i", "0", "-o", "1")
        ours = ours_printed(ctx, ["sendMessage", "-t", topic, "-p", "traced", "-k", "a b", "-m", "true"])
        theirs = admin("sendMessage", "-t", topic, "-p", "traced", "-k", "a b", "-m", "true")
        check(ours.splitlines()[0] == theirs.splitlines()[0], f"sendMessage: {ours} instead of {theirs}")
        for printed in (ours, theirs):
            # The published client stores traces a moment later.
            sent = ["queryMsgTraceById", "-i", printed.split()[-1]]
            wait_until(lambda sent=sent: "success" in admin(*sent), 20, "the trace to be found")
            same(ctx, admin, *sent)


@plain_case("tools/our-connections", JAVA)
def our_connections(ctx: Context) -> None:
    """consumerConnection of a running group."""
    topic = topic_of(ctx, "our-connections")
    produce(ctx, "sync", topic, 4)
    group = f"{topic}-group"
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin, ctx.java("Push", topic=topic, group=group, instance="here") as consumer:
        consumer.wait_for(lambda child: child.of("queues"), 30, "the consumer to be given queues")
        same(ctx, admin, "consumerConnection", "-g", group)
        consumer.finish()


@plain_case("tools/our-nameservers", JAVA, alone=True)
def our_nameservers(ctx: Context) -> None:
    """The commands about nameservers, and the exports."""
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
        same(ctx, admin, "getNamesrvConfig")
        same(ctx, admin, "updateNamesrvConfig", "-k", "orderMessageEnable", "-v", "false")
        same(ctx, admin, "updateKvConfig", "-s", "compat", "-k", "key", "-v", "value")
        same(ctx, admin, "deleteKvConfig", "-s", "compat", "-k", "key")
        same(ctx, admin, "wipeWritePerm", "-b", GROUP)
        same(ctx, admin, "addWritePerm", "-b", GROUP)
        for command, name in (("exportMetadata", "metadata"), ("exportConfigs", "configs"), ("exportMetrics", "metrics")):
            folders = [ctx.work / "ours", ctx.work / "theirs"]
            ours_printed(ctx, [command, "-c", CLUSTER, "-f", str(folders[0])])
            admin(command, "-c", CLUSTER, "-f", str(folders[1]))
            ours, theirs = (exported(folder / f"{name}.json") for folder in folders)
            check(shape(ours) == shape(theirs), f"{command}: {ours} instead of {theirs}")
            check(command == "exportMetrics" or ours == theirs, f"{command}: {ours} instead of {theirs}")


def exported(path: Path) -> dict:
    document = json.loads(path.read_text(encoding="utf-8"))
    document.pop("exportTime", None)
    return document


def shape(value):
    """The keys alone: figures differ from one moment to the next."""
    return {key: shape(member) for key, member in value.items() if member is not None} if isinstance(value, dict) else None
