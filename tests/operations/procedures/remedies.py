"""What the operator does about a problem of `doctor`. Any other one has to end by itself."""

import re
from typing import Any

from ..remoting import LOGIN
from ..sites import Cluster
from ..world import World
from .links import reset_link
from .scaling import resize_topic

RETENTION_KEYS = re.compile(
    r"fileReservedTime|tieredStoreFileReservedTime|diskSpace\w+Ratio|transactionCheckMax"
)


def value_in_force(world: World, cluster: Cluster, address: str, key: str) -> str:
    config = world.admin(cluster, "getBrokerConfig", "-b", address).text
    found = re.search(rf"(?m)^{key}\s*=[ \t]*(\S*)", config)
    return found[1] if found else ""


def _give_up_absent_source(world: World, target: Cluster, link: str, cause: str) -> None:
    source, absent = world.clusters.get(link), re.search(r"know no leader of (\w+)", cause)
    if not (source and absent) or absent[1] in source.groups:
        return
    if absent[1] == source.staging:
        # A nameserver that has restarted does not know which topics an absent group has.
        world.admin(source, "forgetBrokerGroup", "-g", source.staging)
    else:
        # The group was renamed, and is copied again under its new name.
        names = "-c", target.name, "-l", link
        world.admin(target, "resetLink", *names, "-g", absent[1], "-s", "last")


def apply_remedy(world: World, cluster: Cluster, problem: dict[str, Any]) -> None:
    values, group = problem["values"], cluster.groups.get(problem["values"].get("group", ""))
    match problem["id"]:
        case "group_absent" if not group:
            world.admin(cluster, "forgetBrokerGroup", "-g", values["group"])
        case "layouts_differ":
            resize_topic(world, world.topic(f"{cluster.name}/{values['topic']}"), "-w", 3)
        case "link_diverged":
            reset_link(world, cluster.name)
        case "link_fails":
            _give_up_absent_source(world, cluster, values["link"], values["cause"])
        case "link_differs":
            link = "-c", cluster.name, "-l", values["link"]
            world.admin(cluster, "updateLink", *link, "-u", LOGIN.user, "-p", LOGIN.password)
        case "retention_overruled" if group:
            # The command also corrects the member's config file.
            for key in set(RETENTION_KEYS.findall(problem["problem"])):
                value = value_in_force(world, cluster, group.leader().address, key)
                change = "-b", values["address"], "-k", key, "-v", value
                world.admin(cluster, "updateBrokerConfig", *change)
