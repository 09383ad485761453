"""The raw results of a run, and their file."""

import json
import math
import re
from dataclasses import asdict, dataclass, field
from pathlib import Path

# The values of each `WORK/SIDE/MEASURE`, one for each round.
Samples = dict[str, list[float]]


class Error(Exception):
    """Ends the command with its text."""


@dataclass
class Outcome:
    """What one stage has measured. An incomplete stage has failed, and may have some samples."""

    complete: bool
    seconds: int
    samples: Samples


@dataclass
class Results:
    """Without a checksum, nothing has been measured."""

    version: str = ""
    commit: str = ""
    date: str = ""
    sha256: str = ""
    cpu: str = ""
    cores: int = 0
    memory_gib: int = 0
    system: str = ""
    java: str = ""
    stages: dict[str, Outcome] = field(default_factory=dict)

    def values(self, name: str) -> list[float]:
        """The samples of `STAGE/WORK/SIDE/MEASURE`."""
        stage, _, sample = name.partition("/")
        return self.stages[stage].samples.get(sample, []) if stage in self.stages else []


def parse_samples(text: str) -> Samples:
    """Reads lines of `NAME VALUE`. A last line that a killed program left unfinished is ignored."""
    samples: Samples = {}
    for line in text.split("\n")[:-1]:
        try:
            name, number = line.split()
            value = float(number)
        except ValueError:
            raise Error(f"the sample {line!r} is not a name and a number") from None
        if math.isfinite(value):
            samples.setdefault(name, []).append(float(f"{value:.5g}"))
    return samples


def load(path: Path) -> Results:
    if not path.exists():
        return Results()
    try:
        fields = json.loads(path.read_text(encoding="utf-8"))
        stages = {name: Outcome(**stage) for name, stage in fields.pop("stages").items()}
        return Results(**fields, stages=stages)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Error(f"{path} is not a file of results: {error!r}") from None


def save(results: Results, path: Path) -> None:
    text = json.dumps(asdict(results), indent=1)
    # One line for each list of samples.
    text = re.sub(r"\[\n([^\]]*)\]", lambda it: f"[{' '.join(it[1].split())}]", text)
    unfinished = path.with_suffix(".new")
    unfinished.write_text(text + "\n", encoding="utf-8")
    unfinished.replace(path)
