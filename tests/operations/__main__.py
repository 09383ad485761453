"""Runs random sequences of the manual's procedures under traffic, and accounts for every message.

RAFTMQ_BIN_DIR names the binaries. Exits with 1 if an episode violates the ledger.
"""

import argparse
import itertools
import random
import shlex
import signal
import sys
import time
from collections import Counter
from dataclasses import replace

from tests.compat.harness.process import free_port_base

from . import episode
from .generator import generate
from .ledger import Violation
from .procedures import PROCEDURES
from .sequence import Step, parse, text_of
from .shrinker import shrink
from .sites import PORTS

# Most attempts of the shrinker fail, so they wait less. Its result is confirmed in full.
_SHRINK_PATIENCE = 3


def _seeds(text: str) -> range:
    first, _, end = text.partition("..")
    return range(int(first), int(end) if end else int(first) + 1)


def _sequence(text: str) -> list[Step]:
    steps = parse(text)
    for step in steps:
        if step.name not in PROCEDURES:
            raise argparse.ArgumentTypeError(f"{step.name} is none of {', '.join(PROCEDURES)}")
        procedure = PROCEDURES[step.name]
        if {*procedure.defaults(), *dict(step.arguments)} != set(procedure.arguments):
            raise argparse.ArgumentTypeError(f"{step.name} takes {', '.join(procedure.arguments)}")
    return steps


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python3 -m tests.operations", description=__doc__)
    what = parser.add_mutually_exclusive_group(required=True).add_argument
    what("--seeds", nargs="+", type=_seeds, metavar="SEED", help="such as 7, or 0..100")
    what("--minutes", type=float, help="random seeds for this long")
    what("--replay", type=_sequence, metavar="SEQUENCE", help="what a failure has printed")
    option = parser.add_argument
    option("--no-shrink", action="store_true", help="print a failing sequence as it is")
    option("--patience", type=float, default=30, help="seconds to wait for a missing message")
    option("--verbose", action="store_true", help="print each step, command and output")
    option("--keep", action="store_true", help="keep the logs and stores")
    return parser.parse_args()


def _shortest(steps: list[Step], violation: Violation, options: episode.Options) -> list[Step]:
    quiet = episode.Options(options.port_base, options.patience)
    hasty = replace(quiet, patience=min(options.patience, _SHRINK_PATIENCE))

    def fails(candidate: list[Step], how: episode.Options = hasty) -> bool:
        found = episode.run(candidate, how).violations
        return any((it.kind, it.subject) == (violation.kind, violation.subject) for it in found)

    shrunk = shrink(steps, fails, lambda step, name: name in PROCEDURES[step.name].defaults())
    return shrunk if shrunk == steps or fails(shrunk, quiet) else steps


def _check(name: str, steps: list[Step], options: episode.Options, shrinks: bool) -> episode.Result:
    began = time.monotonic()
    result = episode.run(steps, options)
    size = f"{len(result.applied)} steps, {result.acknowledged} messages"
    word = "FAIL" if result.violations else "PASS"
    print(f"{word} {name}: {size}, {time.monotonic() - began:.0f} s")
    for violation in result.violations:
        print(f"  {violation}")
    if result.violations:
        steps = (
            _shortest(result.applied, result.violations[0], options) if shrinks else result.applied
        )
        print(f"  python3 -m tests.operations --replay {shlex.quote(text_of(steps))}")
    return result


def _summarize(results: list[episode.Result]) -> int:
    """Rejections are allowed, so this shows whether the commands have done anything at all."""
    commands: Counter[tuple[str, bool]] = sum((it.commands for it in results), Counter())
    names = sorted({name for name, _ in commands})
    counts = (
        f"{it} {commands[it, True]}/{commands[it, True] + commands[it, False]}" for it in names
    )
    print(f"commands that exited with 0: {', '.join(counts)}")
    failed = sum(bool(it.violations) for it in results)
    print(f"{len(results)} episodes, {failed} failed")
    return int(failed > 0)


def main() -> int:
    arguments = _arguments()
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    options = episode.Options(free_port_base(range(PORTS)), arguments.patience, keep=arguments.keep)
    if arguments.verbose:
        began = time.monotonic()
        options = replace(options, trace=lambda it: print(f"{time.monotonic() - began:6.2f} {it}"))
    shrinks = not arguments.no_shrink
    if arguments.replay is not None:
        return _summarize([_check("replay", arguments.replay, options, shrinks)])
    if arguments.seeds:
        seeds = itertools.chain(*arguments.seeds)
    else:
        end = time.monotonic() + 60 * arguments.minutes
        endless = itertools.count(random.randrange(10**9))
        seeds = itertools.chain(itertools.takewhile(lambda _: time.monotonic() < end, endless))
    return _summarize([_check(f"seed-{seed}", generate(seed), options, shrinks) for seed in seeds])


if __name__ == "__main__":
    sys.exit(main())
