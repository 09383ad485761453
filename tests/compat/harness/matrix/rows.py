"""The rows of the matrix: a deployment and a fault."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from .setups import Balanced, BalancedOnFollower, FastTry, Setup, Supervised


class Row(NamedTuple):
    setup: Callable[[Path], Setup]
    fault: str


ROWS = {
    "restart-kill": Row(Supervised, "kill"),
    "fast-try-kill": Row(FastTry, "kill"),
    "haproxy-kill": Row(Balanced, "kill"),
    "haproxy-vanish": Row(Balanced, "vanish"),
    "haproxy-freeze": Row(Balanced, "freeze"),
    "haproxy-kill-follower": Row(BalancedOnFollower, "kill"),
}
