"""How long the lists take with many topics and groups, and how soon a leader kill shows."""

import json
import os
import re
import signal
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from ..clusters import OurCluster
from ..process import wait_until
from ..registry import Context
from .browser import Browser, browse
from .scene import Scene

NAMES = 10_000
QUEUES = 4
ROUNDS = 10
UPDATE_AND_CREATE_TOPIC_LIST = 18
UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST = 225


def _populate(scene: Scene) -> None:
    """Every group lags in every queue of its topic, which is the most work for a broker."""
    queues = {"readQueueNums": QUEUES, "writeQueueNums": QUEUES, "perm": 6}
    for first in range(0, NAMES, 500):
        numbers = range(first, first + 500)
        topics = [{"topicName": f"topic-{number}", **queues} for number in numbers]
        groups = [{"groupName": f"group-{number}"} for number in numbers]
        for code, body in (
            (UPDATE_AND_CREATE_TOPIC_LIST, {"topicConfigList": topics}),
            (UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, {"groupConfigList": groups}),
        ):
            scene.call(code, {}, json.dumps(body).encode())

    def fill(number: int) -> None:
        for queue in range(QUEUES):
            scene.send(f"topic-{number}", b"x", queue)
        scene.commit(f"group-{number}", f"topic-{number}", 0, 0)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(fill, range(NAMES)))


def _until_shown(browser: Browser, pattern: str) -> None:
    """Playwright's own waits poll as rarely as every 500 ms."""
    wait_until(lambda: re.search(pattern, browser.main.inner_text()), 30, pattern, every=0.02)


def _load(browser: Browser, path: str) -> float:
    browser.page.goto("about:blank")
    began = time.monotonic()
    browser.open(path)
    _until_shown(browser, f"of {NAMES:,}")
    return time.monotonic() - began


def _kill(browser: Browser, cluster: OurCluster) -> float:
    """Until the page shows the member as unreachable, and another one as the leader."""
    browser.sees("3 / 3")
    browser.main.get_by_text("Catching up").wait_for(state="detached")
    member = browser.row("Leader").locator("td").first.inner_text()
    began = time.monotonic()
    os.kill(int((cluster.folder / f"run/{member}.pid").read_text()), signal.SIGKILL)
    # Without the anchor, a failing search takes quadratic time in the length of the page.
    _until_shown(browser, rf"(?s)\A(?=.*{member}\s+Unreachable)(?=.*n\d\s+Leader)")
    seconds = time.monotonic() - began
    cluster.restart(member)
    return seconds


def _report(what: str, seconds: list[float]) -> None:
    low, middle, high = (1000 * pick(seconds) for pick in (min, statistics.median, max))
    print(f"      {what}: min {low:.0f}, median {middle:.0f}, max {high:.0f} ms", flush=True)


def measure(ctx: Context) -> None:
    with OurCluster(ctx.work / "cluster", endpoint=True) as cluster:
        scene = Scene(cluster)
        _populate(scene)
        with browse(scene.url, ctx.work) as browser:
            for path in ("topics", "consumers?sort=lag"):
                _report(f"{path}, {NAMES:,} rows", [_load(browser, path) for _ in range(ROUNDS)])
            browser.open("cluster")
            _report("leader kill", [_kill(browser, cluster) for _ in range(ROUNDS)])
