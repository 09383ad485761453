"""ACL 1.0 as a 4.x installation has it: plain_acl.yml, tools.yml, the 4.9.8 client and mqadmin."""

import dataclasses
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from ..clusters import CLUSTER, SOON, OurCluster
from ..java import Jars
from ..paths import JAVA_VERSIONS, PROJECT, binaries
from ..process import check, wait_until
from ..registry import Context
from ..remoting import Login
from ..v5.driver import PATIENCE, SdkError, bodies, now
from ..v5.features import QUIET_MS
from ..v5.session import Session, run_all
from . import clients
from .clients import OLD_JAVA_CLIENT, require_rejected, signed_in
from .cluster import require_no_leak, security_status

ADMIN = Login("rocketmq-ops", "0090817263")
TOOLS = f"# 管理员\naccessKey: {ADMIN.user}\nsecretKey: '{ADMIN.password}'\n"
SECRETS = {"shop-app": "86421357", "audit-app": "97531246"}
ACCOUNTS = f"""\ufeff# 全局白名单
globalWhiteRemoteAddresses:
- 192.0.2.*

accounts:
# 管理员账号
- accessKey: {ADMIN.user}
  secretKey: {ADMIN.password}
  whiteRemoteAddress:
  admin: true
- accessKey: shop-app\x20\x20
  secretKey: {SECRETS["shop-app"]}   # 订单服务
  whiteRemoteAddress: 198.51.100.{{3,4}}
  admin: false
  defaultTopicPerm: DENY
  defaultGroupPerm: SUB
  topicPerms:
  - shop=PUB|SUB
  - shop-send_and_retry=PUB|SUB
  - shop-orderly=SUB|PUB
  - shop-transactions=PUB|SUB
  - shop-trace=PUB|SUB
  groupPerms: []
- accessKey: audit-app
  secretKey: {SECRETS["audit-app"]}
  defaultTopicPerm: SUB
  groupPerms:
    # 审计
    - audit=SUB
"""


class PackageCluster(OurCluster):
    """Runs through the launchers of a package, which find `conf` without ROCKETMQ_HOME."""

    def __init__(self, work: Path) -> None:
        settings = (*SOON, "traceTopicEnable=true", "aclEnable=true")
        super().__init__(work / "cluster", settings=settings, endpoint=True)
        self.home, self.admin = work / "package", ADMIN
        shutil.copytree(PROJECT / "deploy" / "bin", self.home / "bin")
        (self.home / "lib").symlink_to(binaries())
        (self.home / "conf").mkdir()
        self.env = {"RAFTMQ_BIN_DIR": str(self.home / "bin"), "ROCKETMQ_HOME": ""}
        self.save("tools.yml", TOOLS)
        self.save("plain_acl.yml", ACCOUNTS)

    def save(self, name: str, text: str) -> None:
        """In place, as an editor on Windows would."""
        (self.home / "conf" / name).write_text(text, encoding="utf-8", newline="\r\n")

    def tool(self, name: str) -> list[object]:
        return ["env", "-u", "ROCKETMQ_HOME", self.home / "bin" / name]

    def statuses(self, field: str) -> list[object]:
        ports = self.ports.broker.values()
        return [security_status(f"127.0.0.1:{port}", ADMIN)[field] for port in ports]

    def reload(self, text: str, field: str = "filesDigest") -> None:
        """Saves the accounts, and waits until `field` has changed in each member's status."""
        before = self.statuses(field)
        self.save("plain_acl.yml", text)
        wait_until(
            lambda: all(new != old for new, old in zip(self.statuses(field), before, strict=True)),
            PATIENCE,
            f"{field} to change on all members",
        )


def as_account(s: Session, user: str, password: str = "") -> Session:
    login = {"user": user, "password": password or SECRETS[user]}
    return dataclasses.replace(s, options={**s.options, **login})


def reloads(cluster: PackageCluster, shop: Session) -> None:
    """A running consumer loses its group and gets it back. A broken file changes nothing."""
    producer = shop.producer()
    consumer = as_account(shop, "audit-app").consumer("push", group="audit")
    consumer.consume([producer.send("allowed")])
    cluster.reload(ACCOUNTS.replace("audit=SUB", "audit=DENY"))
    # Enough to wake the long poll of each queue.
    withheld = [producer.send(f"withheld{n}") for n in range(8)]
    cluster.reload(ACCOUNTS.replace("groupPerms: []", "groupPerms: ["), "warnings")
    withheld.append(producer.send("with a broken file"))
    consumer.idle(now() + QUIET_MS)
    check(bodies(consumer.got) == ["allowed"], f"after its revocation: {bodies(consumer.got)}")
    cluster.reload(ACCOUNTS)
    consumer.consume(withheld)


def commands(cluster: PackageCluster, shop: Session, mqadmin: Callable[..., str]) -> None:
    """The ACL commands of the 4.9.8 mqadmin. Their changes outlive the leader."""

    def change(*words: str) -> None:
        said = mqadmin(*words)
        check("success" in said and "Exception" not in said, f"{words[0]} printed:\n{said}")

    def can_send() -> bool:
        try:
            return bool(producer.send("m"))
        except SdkError:
            return False

    follower = ("-b", f"127.0.0.1:{cluster.ports.broker['n2']}")
    account = ("-a", "added-app", "-s", "added-secret")
    producer = as_account(shop, "added-app", "added-secret").producer()
    check(not can_send(), "an unknown account can send")
    change("updateAclConfig", "-c", CLUSTER, *account, "-t", "shop=PUB,other=SUB", "-u", "SUB")
    producer.send("m")
    (killed,) = re.findall(r"killed (n\d)", cluster.kill_leader())
    wait_until(can_send, PATIENCE, "a send to the new leader")
    cluster.restart(killed)
    wait_until(lambda: len(shop.admin("clusterList").splitlines()) > 4, PATIENCE, "all members")
    change("updateAclConfig", *follower, *account, "-t", "shop=SUB")
    check(not can_send(), "the account can send with SUB")
    change("updateAclConfig", *follower, *account, "-t", "shop=PUB")
    producer.send("m")
    versions = mqadmin("clusterAclConfigVersion", "-c", CLUSTER)
    check(re.search(rf"^{CLUSTER} +RaftNode00", versions, re.M), f"the versions are:\n{versions}")
    change("deleteAclConfig", "-c", CLUSTER, "-a", "added-app")
    check(not can_send(), "a deleted account can send")

    anonymous = dataclasses.replace(shop, options={})
    change("updateGlobalWhiteAddr", "-c", CLUSTER, "-g", "127.0.0.1,192.0.2.*")
    anonymous.producer().send("white-listed")
    change("updateGlobalWhiteAddr", *follower, "-g", "192.0.2.*")
    require_rejected(anonymous, "missing", "No accessKey is configured")


def acl_files(ctx: Context) -> None:
    cluster, jars = PackageCluster(ctx.work), Jars(JAVA_VERSIONS[0])
    jars.fetch()
    ctx = dataclasses.replace(ctx, cluster=cluster)
    with cluster, signed_in(ctx, OLD_JAVA_CLIENT, None) as started:
        anonymous = dataclasses.replace(started, name="shop")
        shop = as_account(anonymous, "shop-app")
        shop.create_topic()
        scenarios = (clients.send_and_retry, clients.orderly, clients.transactions, clients.trace)
        run_all(shop, list(scenarios))
        for label, session, remark in (
            ("missing", anonymous, "No accessKey is configured"),
            ("wrong", as_account(shop, "shop-app", "86421358"), "Check signature failed"),
            ("unprivileged", as_account(shop, "audit-app"), "No default permission"),
        ):
            require_rejected(session, label, rf"CODE: 1 .*{remark}")
        reloads(cluster, shop)
        with jars.mqadmin(ctx.work, ctx.namesrv) as mqadmin:
            secret = SECRETS["shop-app"]
            mqadmin.tools_file.write_text(f"accessKey: shop-app\nsecretKey: '{secret}'\n")
            promotion = ("-a", "shop-app", "-s", secret, "-m", "true")
            said = mqadmin("updateAclConfig", "-c", CLUSTER, *promotion)
            check("Need admin permission" in said, f"an account made itself an admin:\n{said}")
            mqadmin.tools_file.write_text(TOOLS, encoding="utf-8")
            commands(cluster, shop, mqadmin)
        started.driver.kill()
        require_no_leak(cluster, [ADMIN.password, "added-secret", *SECRETS.values()])
