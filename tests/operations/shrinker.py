"""Shortens a failing sequence. Any subsequence is valid: a step without its subject is skipped."""

from collections.abc import Callable
from dataclasses import replace

from .sequence import Step

Fails = Callable[[list[Step]], bool]


def shrink(steps: list[Step], fails: Fails, optional: Callable[[Step, str], bool]) -> list[Step]:
    """A sequence that `fails`, and from which no step and no `optional` argument can be removed."""
    known: dict[tuple[Step, ...], bool] = {}

    def accept(candidate: list[Step]) -> bool:
        nonlocal steps
        key = tuple(candidate)
        if key not in known:
            known[key] = fails(candidate)
        if known[key]:
            steps = candidate
        return known[key]

    # Each attempt costs an episode. Few procedures matter, so try without each of them first.
    for name in reversed(dict.fromkeys(step.name for step in steps)):
        accept([step for step in steps if step.name != name])
    before = None
    while before != steps:
        before = steps
        for index in reversed(range(len(steps))):
            accept(steps[:index] + steps[index + 1 :])
    for index in range(len(steps)):
        for name, _ in steps[index].arguments:
            step = steps[index]
            if optional(step, name):
                rest = tuple(it for it in step.arguments if it[0] != name)
                accept([*steps[:index], replace(step, arguments=rest), *steps[index + 1 :]])
    return steps
