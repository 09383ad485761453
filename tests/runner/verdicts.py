"""Reads test results from the output of test programs.

Invariant: a test passes only if its program says so, and it has left nothing out.
"""

import os
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum

# If this variable is set, a skipped test is a failure.
COMPLETE = "RAFTMQ_TESTS_COMPLETE"


class Status(Enum):
    PASS = "passed"
    FAIL = "failed"
    SKIP = "skipped"


@dataclass(frozen=True)
class Verdict:
    name: str
    status: Status
    reason: str = ""


# Takes the job's name and output.
Parser = Callable[[str, str], list[Verdict]]

_WORDS = {
    **dict.fromkeys(["ok", "PASS"], Status.PASS),
    **dict.fromkeys(["ignored", "skipped", "SKIP"], Status.SKIP),
}


def judge(name: str, code: int, output: str, parser: Parser | None) -> list[Verdict]:
    """Without a parser the job is a build or a lint, which counts only when it fails."""
    verdicts = parser(name, output) if parser else []
    if code != 0 and not any(verdict.status is Status.FAIL for verdict in verdicts):
        reason = "timed out" if code == 124 else f"exit code {code}"
        return [v for v in verdicts if v.name != name] + [Verdict(name, Status.FAIL, reason)]
    if parser and not verdicts:
        return [Verdict(name, Status.FAIL, "no test ran")]
    if COMPLETE in os.environ:
        return [replace(v, status=Status.FAIL) if v.status is Status.SKIP else v for v in verdicts]
    return verdicts


def program(name: str, _output: str) -> list[Verdict]:
    """A program that is one test."""
    return [Verdict(name, Status.PASS)]


def optional(name: str, output: str) -> list[Verdict]:
    """A program that is one test, and prints `SKIPPED: reason` if it cannot run."""
    skipped = re.search(r"SKIPPED: (.*)", output)
    return [Verdict(name, Status.SKIP, skipped[1])] if skipped else program(name, output)


def benchmark(name: str, output: str) -> list[Verdict]:
    """`bench` continues after a failure, so that a long comparison still gives its table."""
    problem = re.search(r".*(failed|left out): .*", output)
    if problem:
        return [Verdict(name, Status.FAIL, problem[0])]
    return optional(name, output)


def rust(name: str, output: str) -> list[Verdict]:
    """One Rust test. libtest cannot skip at run time, so such a test prints `SKIPPED: reason`."""
    reasons = re.findall(r"SKIPPED: (.*)", output) or re.findall(r"\.\.\. (ignored.*)", output)
    if reasons:
        return [Verdict(name, Status.SKIP, "; ".join(dict.fromkeys(reasons)))]
    return program(name, output) if "test result: ok. 1 passed" in output else []


def _lines(pattern: str) -> Parser:
    """A program that prints one line per test."""

    def parse(name: str, output: str) -> list[Verdict]:
        return [
            Verdict(
                f"{name} {line['name']}",
                _WORDS.get(line["status"], Status.FAIL),
                line["reason"].strip(" :,"),
            )
            for line in re.finditer(f"^{pattern}(?P<reason>.*)", output, re.MULTILINE)
        ]

    return parse


compat = _lines(r"(?P<status>PASS|FAIL|SKIP) +(?P<name>[^\s:]+)")
go = _lines(r"--- (?P<status>\w+): (?P<name>\S+)")
unittest = _lines(r"(?P<name>test_\w+) .* \.\.\. (?P<status>\w+)")
