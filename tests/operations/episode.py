"""Runs one sequence on fresh processes, and returns the ledger's verdict."""

import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.compat.harness.process import Failure

from .ledger import Kind, Violation
from .procedures import CLOSERS, PROCEDURES, Role, archive, harm, outages
from .sequence import Step
from .sites import Inapplicable, Machine
from .world import World


@dataclass(frozen=True)
class Options:
    port_base: int
    # For how long a missing message is awaited without any progress, in seconds.
    patience: float
    trace: Callable[[str], None] = lambda _: None
    keep: bool = False


@dataclass(frozen=True)
class Result:
    violations: list[Violation]
    # The steps that were not skipped.
    applied: list[Step]
    acknowledged: int
    commands: Counter[tuple[str, bool]]


def run(steps: list[Step], options: Options) -> Result:
    directory = Path(tempfile.mkdtemp(prefix="raftmq-operator-"))
    machine = Machine(directory, options.port_base)
    world = World(machine, options.patience, options.trace)
    watchers = archive.expire, archive.read_counters, outages.forget_unseen, harm.count_prefixes
    world.watchers += [partial(it, world) for it in watchers]
    applied = []
    try:
        for world.step, step in enumerate(steps, 1):
            applied.append(step)
            if not _apply(world, step):
                applied.pop()
        world.step += 1
        _settle(world)
        violations = world.ledger.verdict()
    except Failure as failure:
        violations = [Violation(Kind.STUCK, "episode", f"step {world.step}: {failure}")]
    finally:
        world.close()
        machine.close()
        if options.keep:
            print(f"logs and stores are in {directory}")
        else:
            shutil.rmtree(directory)
    acknowledged = sum(it.acknowledged for it in world.ledger.messages.values())
    return Result(violations, applied, acknowledged, world.commands)


def _apply(world: World, step: Step) -> bool:
    procedure = PROCEDURES[step.name]
    world.trace(f"{world.step}. {step}")
    try:
        with harm.harmless(world) if procedure.role is Role.EVENT else nullcontext():
            procedure.run(world, **procedure.defaults() | dict(step.arguments))
    except Inapplicable as reason:
        world.trace(f"  skipped: {reason}")
        return False
    world.traffic()
    harm.check_sends(world)
    world.check_homes()
    return True


def _settle(world: World) -> None:
    """Ends every outage, and reads until nothing is missing or nothing more arrives."""
    world.trace("settling")
    for _, close in sorted(CLOSERS.items()):
        close(world)
    world.traffic()
    for topic in world.topics.values():
        world.producer.commit(topic)
    # The debts only shrink from here on, apart from those for a link's copies, so the loop ends.
    owed, deadline = None, 0.0
    while True:
        world.watch()
        world.consume()
        world.audit()
        now = sum(len(it.owed) for it in world.ledger.subscriptions.values())
        if owed is None or now < owed:
            owed, deadline = now, time.monotonic() + world.patience
        if world.ledger.is_settled() or time.monotonic() > deadline:
            return
        time.sleep(0.2)
