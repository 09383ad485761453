"""How a procedure declares itself to the generator and to the episode."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import TypeVar

from ..sequence import Step
from ..world import World

# The values that an argument can have after these steps, given the arguments before it.
Subjects = Callable[[Sequence[Step], Mapping[str, str]], Sequence[str]]
Function = TypeVar("Function", bound=Callable[..., None])

INTERRUPTS = ("no", "no", "no", "15ms", "60ms", "300ms")


class Role(Enum):
    # It installs a feature, and comes early.
    SETUP = "setup"
    ACTION = "action"
    # An everyday event, which must do no harm.
    EVENT = "event"
    # It takes something down or holds it back, until another procedure or the episode's end.
    OUTAGE = "outage"
    # It ends an outage or continues an action, and is enabled together with that.
    SEQUEL = "sequel"
    # It makes earlier mistakes permanent, so it is also likely to come last.
    FINAL = "final"


@dataclass(frozen=True)
class Procedure:
    run: Callable[..., None]
    role: Role
    # The setup procedure that it belongs to; empty if every site has it.
    feature: str
    # The procedure that normally precedes it.
    after: str
    # A tuple lists the values of an optional argument, the default first.
    arguments: Mapping[str, tuple[str, ...] | Subjects]

    def defaults(self) -> dict[str, str]:
        return {name: it[0] for name, it in self.arguments.items() if isinstance(it, tuple)}


PROCEDURES: dict[str, Procedure] = {}
# By rank, what the operator does before the final checks.
CLOSERS: dict[int, Callable[[World], None]] = {}


def procedure(
    role: Role, feature: str = "", after: str = "", **arguments: tuple[str, ...] | Subjects
) -> Callable[[Function], Function]:
    def register(run: Function) -> Function:
        PROCEDURES[run.__name__.replace("_", "-")] = Procedure(run, role, feature, after, arguments)
        return run

    return register


def closer(rank: int) -> Callable[[Function], Function]:
    def register(run: Function) -> Function:
        assert rank not in CLOSERS
        CLOSERS[rank] = run
        return run

    return register


def named(procedure_name: str, argument: str) -> Subjects:
    """The values that earlier steps of a procedure had for an argument."""
    return lambda steps, _: [it.get(argument) for it in steps if it.name == procedure_name]


def topics(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    """Those that were created, and the copies that links make."""
    links = [it for it in steps if it.name == "link"]
    copies = [f"{it.get('to')}/{it.get('topic').partition('/')[2]}" for it in links]
    return [*named("create", "topic")(steps, {}), *copies]


def broker_groups(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    first = [f"{it.partition('/')[0]}/a" for it in topics(steps, {})]
    return [*first, *named("add-group", "group")(steps, {})]


def consumer_groups(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    consumes = [it for it in steps if it.name == "consume"]
    return [f"{it.get('topic').partition('/')[0]}/{it.get('group')}" for it in consumes]
