"""Makes a sequence from a seed, without looking at any process.

This is swarm testing: a seed enables only a few features and procedures. They then meet in many
orders within a short episode, which starts only the processes that they need.
"""

import random

from .procedures import PROCEDURES, Role
from .sequence import Step

_FEATURES = ("add-group", "bucket", "link", "standby")
# Each is a few everyday events, with the steps that they are most likely to interfere with.
_THEMES = (
    ("move-stores", "power-loss", "redeploy"),
    ("restart", "restart-nameserver", "switch-off-staging", "stop"),
    ("rename", "recreate-empty", "queues", "restart-nameserver"),
    ("redeploy", "extend-and-revert", "queues", "delete"),
    ("copy-stores", "clone-beside", "put-back", "restart"),
    ("restore", "redeploy", "move-stores"),
    ("regenerate-configs", "restart", "power-loss"),
    ("step-clocks", "expire-old", "restart"),
    ("intrude", "restart-nameserver", "delete"),
)


class _Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.steps: list[Step] = []

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def some(self, names: list[str], *counts: int) -> list[str]:
        return self.random.sample(names, min(len(names), self.random.choice(counts)))

    def add(self, name: str) -> Step | None:
        """Appends a step with random arguments, usually after the one that it follows."""
        procedure = PROCEDURES[name]
        if procedure.after and self.chance(0.9):
            if not any(it.name == procedure.after for it in self.steps):
                self.add(procedure.after)
        arguments: dict[str, str] = {}
        for argument, values in procedure.arguments.items():
            choices = values if isinstance(values, tuple) else values(self.steps, arguments)
            if not choices:
                return None
            # Procedures interfere only if they concern the same topic or group.
            used = [it.get(argument) for it in self.steps if it.get(argument) in choices]
            sticks = used and name not in ("create", "consume", "link") and self.chance(0.6)
            arguments[argument] = used[-1] if sticks else self.random.choice(choices)
        given = (it for it in arguments.items() if it not in procedure.defaults().items())
        self.steps.append(Step(name, tuple(given)))
        return self.steps[-1]

    def follow(self, step: Step, probability: float) -> None:
        """May append the step that ends an outage or continues an action."""
        for name, it in PROCEDURES.items():
            if it.role is Role.SEQUEL and it.after == step.name and self.chance(probability):
                self.steps.append(
                    Step(name, tuple(a for a in step.arguments if a[0] in it.arguments))
                )

    def enable(self, features: list[str], role: Role, *counts: int) -> list[str]:
        """Some procedures of each feature."""
        enabled = []
        for feature in features:
            names = [
                name for name, it in PROCEDURES.items() if (it.feature, it.role) == (feature, role)
            ]
            enabled += self.some(sorted(names), *counts)
        return enabled

    def install(self, features: list[str]) -> None:
        if self.chance(0.07):
            self.add("three-members")
        if self.chance(0.1):
            self.add("secure")
        if "bucket" in features:
            self.add("bucket")
        early = "add-group" in features and self.chance(0.8)
        if early:
            self.add("add-group")
        for _ in range(self.random.choice((1, 2, 2, 3))):
            self.add("create")
        for _ in range(self.random.choice((1, 2, 3, 4))):
            self.add("consume")
        if "add-group" in features and (not early or self.chance(0.15)):
            self.add("add-group")
        if "bucket" in features:
            for name in self.some(["retention", "default-retention"], 1, 1, 2):
                self.add(name)
        if "standby" in features:
            self.add("standby")
        if "link" in features:
            for _ in range(self.random.choice((1, 2))):
                self.add("link")

    def chapter(self, outages: list[str], actions: list[str], finals: list[str]) -> None:
        """Something goes down, the operator acts meanwhile, and it may come back."""
        begun = [self.add(name) for name in self.some(outages, 0, 1, 1, 2, 2)]
        for name in self.some(actions, 1, 2, 2, 3) + self.some(finals, 0, 1, 1):
            if step := self.add(name):
                if self.chance(0.12):
                    self.steps.append(step)
                self.follow(step, 0.5)
        for step in filter(None, begun):
            self.follow(step, 0.6)

    def generate(self) -> list[Step]:
        features = self.some(list(_FEATURES), 1, 1, 1, 2, 2)
        outages = self.enable([""], Role.OUTAGE, 0, 1, 1, 2) + self.enable(
            features, Role.OUTAGE, 0, 1, 1, 1
        )
        actions = self.enable([""], Role.ACTION, 1, 2, 2, 3) + self.enable(
            features, Role.ACTION, 0, 1, 1, 2
        )
        if self.chance(0.5):
            actions += self.enable([""], Role.EVENT, 1, 2)
        finals = self.enable(features, Role.FINAL, 1, 1, 2)
        # With an archive, a trim is what shows whether the bucket has the messages.
        trims = ["trim"] if "bucket" in features or self.chance(0.15) else []
        self.install(features)
        for _ in range(self.random.choice((1, 2, 2))):
            self.chapter(outages, actions + trims, finals)
        for name in self.some(finals, 1) + trims:
            self.add(name)
        return self.steps

    def generate_everyday(self) -> list[Step]:
        """A site that is mostly healthy, so that every kind of harm can be checked."""
        themes = self.random.sample(_THEMES, self.random.choice((1, 1, 2)))
        names = [name for theme in themes for name in theme]
        features = self.some(list(_FEATURES), 0, 1, 1)
        if self.chance(0.2):
            self.add("three-members")
        if "power-loss" in names and self.chance(0.25):
            self.add("async-flush")
        if "intrude" in names:
            self.add("secure")
        if "step-clocks" in names:
            self.add("clocks")
            features = [it for it in features if it != "bucket"]
        self.install(features)
        topic = next(it.get("topic") for it in self.steps if it.name == "create")
        # Consumers may precede a topic's first message.
        if self.chance(0.3):
            topic = self.random.choice(("one/Events", "one/Logs", "one/Invoices"))
            self.steps.append(Step("create", (("topic", topic), ("producer", "none"))))
        for group in self.some(["pull", "broadcast", "external"], 1, 2, 3):
            self.steps.append(Step("consume", (("topic", topic), ("group", group))))
        if any(it.get("producer") == "none" for it in self.steps):
            self.steps.append(Step("create", (("topic", topic),)))
        for name in self.random.choices(names, k=self.random.choice((4, 5, 6))):
            if step := self.add(name):
                if self.chance(0.25):
                    self.steps.append(step)
                self.follow(step, 0.6)
        return self.steps

    def generate_adoption(self) -> list[Step]:
        """The cluster begins as RocketMQ, which knows none of the other procedures."""
        self.add("rocketmq")
        for topic in "one/Events", "one/Payments", "one/Reminders":
            self.steps.append(Step("create", (("topic", topic),)))
            for group in self.some(["pull", "latest", "broadcast", "external", "pop"], 1, 2):
                self.steps.append(Step("consume", (("topic", topic), ("group", group))))
        names = ["adopt"] * 4 + ["cancel-adoption", "verify", "crash", "crash", "export", "offline"]
        for name in self.random.choices(names, k=9):
            self.add(name)
        return self.steps


def generate(seed: int) -> list[Step]:
    generator = _Generator(seed)
    if seed % 20 == 19:
        return generator.generate_adoption()
    return generator.generate_everyday() if seed % 2 else generator.generate()
