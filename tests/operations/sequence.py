"""Steps, and their text: `create topic=one/Orders queues=4; offline group=one/pull`."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Step:
    name: str
    # An argument that is left out has its default.
    arguments: tuple[tuple[str, str], ...] = ()

    def get(self, name: str, default: str = "") -> str:
        return dict(self.arguments).get(name, default)

    def __str__(self) -> str:
        return " ".join([self.name, *(f"{name}={value}" for name, value in self.arguments)])


def text_of(steps: list[Step]) -> str:
    return "; ".join(map(str, steps))


def parse(text: str) -> list[Step]:
    steps = []
    for name, *words in filter(None, map(str.split, text.split(";"))):
        pairs = (word.partition("=") for word in words)
        steps.append(Step(name, tuple((key, value) for key, _, value in pairs)))
    return steps
