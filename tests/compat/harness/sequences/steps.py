"""Generates a sequence from its seed. A step is one or two actions, separated by a comma.

Messages have consecutive numbers from 0, and each number is sent to every queue.

| action | meaning |
|---|---|
| `create N KIND POSITION` | a topic with N queues, and the configuration of its consumer |
| `send N` | the next N numbers |
| `timestamp` | the time of `CONSUME_FROM_TIMESTAMP` is now |
| `start`, `stop` | the consumer |
| `forget` | a stopped broadcasting consumer loses its offset file |
| `hang Q` | sends two numbers; the consumer never finishes the first one in queue Q |
| `seek N` | the lite pull consumer goes to number N |
| `rewind N`, `advance N` | `resetOffsetByTime` to number N, back or forward |
| `skip` | `skipAccumulatedMessage` |
| `grow N` | adds N queues |
| `recreate N` | deletes and creates the topic, and sends N numbers at once |
| `expire` | retention deletes all messages, so that a start position applies to clustering too |
"""

import random
from collections.abc import Sequence
from typing import TypeVar

KINDS = ("push", "lite", "broadcast")
POSITIONS = ("first_offset", "last_offset", "timestamp")
OPENINGS = (
    "timestamp",
    "send timestamp send",
    "send timestamp send",
    "send expire send timestamp send",
    "timestamp start stop",
)
OUTAGES = ("send expire send", "grow send expire send", "recreate send expire send")
STEPS_MIN = 17
# After the following actions, the running consumer is sent a message in the same step.
# These take effect with the response to a pull, which RocketMQ holds until a message arrives.
REDIRECTING = ("rewind", "advance", "skip", "recreate")
# After these, a push consumer lacks an offset. Whether it stores one while idle depends on timing.
WITHOUT_OFFSET = ("grow", "forget")
T = TypeVar("T")


def generate(seed: int) -> list[str]:
    return _Generator(seed).generate()


class _Generator:
    def __init__(self, seed: int):
        self.random = random.Random(seed)
        self.kind = KINDS[seed % 3]
        self.position = POSITIONS[seed // 3 % 3]
        self.queues = self.pick((1, 2))
        self.steps = [f"create {self.queues} {self.kind} {self.position}"]
        self.sent = 0
        # The first number that the consumer has not finished, had it started at the beginning.
        self.consumed = 0
        self.has_run = self.has_file = self.is_online = self.is_hung = False
        self.needs_message = self.kind != "lite"

    def pick(self, choices: Sequence[T]) -> T:
        # Only `random()` is guaranteed to be the same in every version of Python.
        return choices[int(self.random.random() * len(choices))]

    def generate(self) -> list[str]:
        for action in self.pick(OPENINGS).split():
            if action != "timestamp" or self.position == "timestamp":
                self.add(action)
        while len(self.steps) < STEPS_MIN:
            for action in self.pick(self.possible()).split():
                self.add(action)
        # A last restart shows which offsets were stored.
        for action in ("stop", "send", "start")[0 if self.is_online else 1 :]:
            self.add(action)
        return self.steps

    def possible(self) -> list[str]:
        """What can follow. Repetition is weight."""
        actions = ["send"] * 2 + ["grow"] * (self.queues < 3)
        # A hung lite application commits its own offset again, whatever an operator does.
        if not (self.is_hung and self.kind == "lite"):
            actions += ["skip"] + ["rewind"] * (self.consumed > 0)
            actions += ["advance"] * 2 * (self.consumed < self.sent)
        if self.is_hung:
            return actions + ["stop"] * 4
        actions += ["recreate"]
        if self.is_online:
            return actions + ["stop"] * 3 + ["hang"] * 2 + ["seek"] * 3 * (self.kind == "lite")
        actions += OUTAGES * 2 * (self.has_run and "expire" not in self.steps)
        actions += ["forget"] * 3 * self.has_file
        return actions + ["start"] * (5 if self.has_run else 12)

    def add(self, action: str) -> None:
        number = self.apply(action)
        step = action if number is None else f"{action} {number}"
        self.needs_message |= action in REDIRECTING + WITHOUT_OFFSET * (self.kind != "lite")
        if self.is_online and self.needs_message:
            step += ", send 1"
            self.sent += 1
            self.needs_message = False
        if self.is_online and not self.is_hung:
            self.consumed = self.sent
        self.steps.append(step)

    def apply(self, action: str) -> int | None:
        """Updates the state, and returns the action's argument."""
        number = None
        match action:
            case "send":
                number = self.pick((1, 2, 3))
                self.sent += number
            case "start":
                self.has_run = self.is_online = True
                self.has_file = self.kind == "broadcast"
            case "forget":
                self.has_file = False
            case "stop":
                self.is_online = self.is_hung = False
            case "hang":
                number, self.is_hung = self.pick(range(self.queues)), True
                self.sent += 2
            case "seek":
                number = self.pick(range(self.sent + 1))
            case "rewind":
                number = self.consumed = self.pick(range(self.consumed))
                self.is_hung = False
            case "advance":
                number = self.consumed = self.pick(range(self.consumed, self.sent)) + 1
                self.is_hung = False
            case "skip":
                self.consumed, self.is_hung = self.sent, False
            case "grow":
                number = 1
                self.queues += number
            case "recreate":
                number, self.consumed = self.pick((0, 2, 5, 8)), self.sent
                self.sent += number
        return number
