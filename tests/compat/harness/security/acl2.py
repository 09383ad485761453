"""ACL 2.0 through the 5.5.0 mqadmin and the calls of RocketMQ's dashboard, over TLS."""

import re
from collections import defaultdict

from .. import remoting
from ..clusters import CLUSTER
from ..java import SMALL_HEAP, Jars, MqAdmin
from ..process import Child, check
from ..registry import Context
from ..remoting import Login
from .cluster import PASSWORD, SecureCluster, java_tls_options, require_no_leak

# Passwords.
FIRST, SECOND = "first-password", "second-password"
_USER = "Normal enable null"
_TOPIC, _GROUP = (f"{kind}:console [Sub] [10.0.0.0/8]" for kind in ("Topic", "Group"))
# What the dashboard lists after each step of ConsoleAcl.java.
PAGE = {
    "create user": [_USER],
    "create topic entry": [_USER, _TOPIC.replace("Sub", "Pub")],
    "create group entry": [_GROUP, _USER, _TOPIC.replace("Sub", "Pub")],
    "update entry": [_GROUP, _USER, _TOPIC],
    "delete entry": [_USER, _TOPIC],
    "update user": ["Normal disable null", _TOPIC],
    "delete ACL": ["Normal disable null"],
    "delete user": [],
}


def may_read(address: str, login: Login) -> bool:
    try:
        fields = {"topic": "orders", "queueId": "0"}
        remoting.call(address, remoting.GET_MAX_OFFSET, fields, login=login)
    except remoting.RemoteError as error:
        check(str(error).startswith("16:"), f"{address}: {error}")
        return False
    return True


def life_cycle(mqadmin: MqAdmin, where: tuple[str, str], members: list[str], name: str) -> None:
    """Each change is in force on all `members` when its command returns."""
    subject = ("-s", f"User:{name}")

    def change(command: str, *words: str, allows: bool, password: str) -> None:
        said = mqadmin(command, *where, *words)
        check("success" in said and "Exception" not in said, f"{command} {where}:\n{said}")
        found = [may_read(address, Login(name, password)) for address in members]
        check(found == [allows] * len(members), f"after {command} {words}, reads: {found}")

    def shows(pattern: str, command: str, *words: str) -> None:
        said = mqadmin(command, *where, *words)
        is_shown = re.search(pattern, said, re.MULTILINE) and "Exception" not in said
        check(is_shown and SECOND not in said, f"{command} {where} printed:\n{said}")

    def entry(resource: str, decision: str, source: str = "127.0.0.0/8") -> tuple[str, ...]:
        return (*subject, "-r", resource, "-a", "Pub,Sub", "-d", decision, "-i", source)

    change("createUser", "-u", name, "-p", FIRST, "-t", "Normal", allows=False, password=FIRST)
    change("createAcl", *entry("Topic:ord*,Group:g", "Allow"), allows=True, password=FIRST)
    change("updateUser", "-u", name, "-p", SECOND, allows=False, password=FIRST)
    shows(rf"^{name} +null +Normal +enable", "getUser", "-u", name)
    shows(rf"^{name} +null +Normal +enable", "listUser", "-f", name[1:])
    row = rf"^User:{name} +Custom +Topic:ord\* +\[Pub, Sub\] +\[127.0.0.0/8\] +Allow"
    shows(row, "getAcl", *subject)
    shows(row, "listAcl")
    for command, words, allows in (
        ("createAcl", entry("Topic:orders", "Deny"), False),
        ("deleteAcl", (*subject, "-r", "Topic:orders"), True),
        ("updateAcl", entry("Topic:ord*", "Allow", "192.0.2.1"), False),
        ("updateAcl", entry("Topic:ord*", "Allow"), True),
        ("updateUser", ("-u", name, "-s", "disable"), False),
        ("updateUser", ("-u", name, "-s", "enable"), True),
        ("deleteAcl", subject, False),
        ("updateUser", ("-u", name, "-t", "Super"), True),
        ("deleteUser", ("-u", name), False),
    ):
        change(command, *words, allows=allows, password=SECOND)


def dashboard(ctx: Context, jars: Jars, cluster: SecureCluster, admin: Login) -> None:
    arguments = ["--user", admin.user, "--password", admin.password]
    arguments += ["--new-password", SECOND]
    options = (*SMALL_HEAP, *java_tls_options(cluster.ca))
    command = jars.command("ConsoleAcl", arguments, ctx.work / "console", cluster.namesrv, options)
    with Child("ConsoleAcl", command, ctx.work / "ConsoleAcl.log") as console:
        check(console.wait(120) == 0, f"a call failed (log: {console.log})")
    shown = defaultdict(set)
    for record in console.of("shown"):
        shown[record["step"]].add(record["rows"])
    check(shown == {step: {"; ".join(rows)} for step, rows in PAGE.items()}, f"shown: {shown}")


def users_and_policies(ctx: Context) -> None:
    assert ctx.jars
    with SecureCluster(ctx.work, groups=2) as cluster:
        admin = cluster.admin
        cluster.mqadmin("updateTopic", "-c", CLUSTER, "-t", "orders")
        second_group = [f"127.0.0.1:{port + 100}" for port in cluster.ports.broker.values()]
        with ctx.jars.mqadmin(ctx.work, cluster.namesrv, java_tls_options(cluster.ca)) as mqadmin:
            said = mqadmin("createUser", "-c", CLUSTER, "-u", "intruder", "-p", SECOND)
            check("CODE: 16" in said and "success" not in said, f"without credentials:\n{said}")
            tools_file = cluster.security / "admin/conf/tools.yml"
            mqadmin.tools_file.write_bytes(tools_file.read_bytes())
            life_cycle(mqadmin, ("-c", CLUSTER), cluster.members + second_group, "in-cluster")
            # The first group's preferred leader is n0.
            life_cycle(mqadmin, ("-b", cluster.members[2]), cluster.members, "via-follower")

            cluster.add_user("copied", "ord")
            cluster.mqadmin("deleteAcl", "-b", second_group[0], "-s", "User:copied")
            check(not may_read(second_group[0], Login("copied", PASSWORD)), "the ACL is left")
            said = mqadmin("copyAcl", "-f", cluster.members[0], "-t", second_group[0])
            check(may_read(second_group[0], Login("copied", PASSWORD)), f"copyAcl:\n{said}")
        dashboard(ctx, ctx.jars, cluster, admin)
        require_no_leak(cluster, [*cluster.secrets(), FIRST, SECOND])
