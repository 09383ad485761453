"""Runs one scenario: `python3 -m harness.kubernetes NAME WORK`. Needs PyYAML.

All but `chart` need root, in network, mount and process namespaces of their own. The end of the
process namespace stops everything that a scenario has started.
"""

import sys
from pathlib import Path

from ..process import Failure
from . import chart, regions, scenarios, secure
from .release import Release


def main(name: str, work: Path) -> int:
    try:
        if name == "chart":
            chart.check_chart(work)
        elif name == "secure":
            secure.secure(Release(work))
        elif name == "regions":
            regions.regions(Release(work))
        else:
            getattr(scenarios, name)(Release(work))
    except Failure as failure:
        print(failure)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2])))
