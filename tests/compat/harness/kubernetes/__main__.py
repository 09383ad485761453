"""Runs one scenario: `python3 -m harness.kubernetes NAME WORK`. Needs PyYAML.

All but `chart` need root, in network, mount and process namespaces of their own. The end of the
process namespace stops everything that a scenario has started.
"""

import sys
from pathlib import Path

from ..process import Failure
from . import chart, regions, scenarios, secure
from .nodes import bucket, networks, paused, power
from .nodes.cluster import NodeRelease
from .standin import StandInRelease

ON_NODES = (scenarios, secure, bucket, networks, paused, power)


def main(name: str, work: Path) -> int:
    try:
        if name == "chart":
            chart.check_chart(work)
        elif name == "install":
            scenarios.install(StandInRelease(work))
        elif name == "regions":
            regions.regions(StandInRelease(work))
        else:
            module = next(it for it in ON_NODES if hasattr(it, name))
            getattr(module, name)(NodeRelease(work))
    except Failure as failure:
        print(failure)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2])))
