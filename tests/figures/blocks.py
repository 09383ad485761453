"""The text of each generated block."""

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

from . import tables
from .cells import MISSING, better, mean, number, ratio, rounds, spread, table
from .results import Results
from .tables import RATE, Row


@dataclass(frozen=True)
class Words:
    """What the READMEs say in one language."""

    is_chinese: bool
    absent: str
    run: str
    titles: tuple[str, str, str, str, str]
    overlap: str
    other: str


ENGLISH = Words(
    is_chinese=False,
    absent="Not measured yet: `deploy/bin/figures.sh` writes the results here.",
    run="RaftMQ {0.version}, measured on {0.date} with {0.cores} cores and {0.memory_gib} GiB.",
    titles=("measurement", "unit", "ratio", "better", "rounds"),
    overlap="ranges overlap",
    other="other system",
)
CHINESE = Words(
    is_chinese=True,
    absent="尚未测量：结果由 `deploy/bin/figures.sh` 写入此处。",
    run="RaftMQ {0.version}，测于 {0.date}，{0.cores} 核、{0.memory_gib} GiB。",
    titles=("测量项", "单位", "比值", "更优", "轮数"),
    overlap="区间重叠",
    other="对比系统",
)


def _titles(sides: Sequence[str], words: Words) -> list[str]:
    return [*words.titles[:2], *sides, *words.titles[2:]]


def _cells(results: Results, row: Row, sides: Sequence[str], words: Words) -> list[str]:
    one, other = map(results.values, row.names())
    verdict = MISSING
    if one and other:
        winner = better(one, other, higher_wins=row.unit == RATE)
        verdict = words.overlap if winner is None else sides[winner]
    numbers = [spread(one, mean), spread(other, mean), ratio(one, other)]
    return [row.label, row.unit, *numbers, verdict, rounds(one, other)]


def comparison(results: Results, rows: Sequence[Row], sides: Sequence[str]) -> str:
    return table(_titles(sides, ENGLISH), (_cells(results, row, sides, ENGLISH) for row in rows))


def _run(results: Results) -> str:
    failed = [name for name, outcome in results.stages.items() if not outcome.complete]
    rows = [
        ("binary", f"`lib/raftmq` of the {results.version} package, commit `{results.commit}`"),
        ("its SHA-256", f"`{results.sha256}`"),
        ("date", results.date),
        ("hardware", f"{results.cores} cores of {results.cpu}, {results.memory_gib} GiB"),
        ("software", f"{results.system}, {results.java}"),
    ]
    if failed:
        rows.append(("stages that failed, whose results are partial", ", ".join(failed)))
    return table(("run", ""), rows)


def _warm_up(results: Results, what: str, name: str) -> str:
    """Lets the reader judge whether a JVM was still getting faster."""
    rates = "; ".join(map(number, results.values(name))) or MISSING
    return textwrap.fill(f"- {what}, in msg/s: {rates}.", 100, subsequent_indent="  ")


def _client_notes(results: Results) -> str:
    def failed(side: str) -> str:
        works = {row.name.split("/")[1] for row in tables.CLIENTS}
        counts = [it for work in works for it in results.values(f"clients/{work}/{side}/failures")]
        return f"{sum(counts):,.0f} with {side}" if counts else MISSING

    name = "clients/warm-up-{}/RocketMQ/rate"
    notes = [
        _warm_up(results, "RocketMQ's warm-up with 64 threads", name.format("send-64")),
        _warm_up(results, "Its warm-up with gRPC sends", name.format("grpc-send")),
        f"- Failed remoting sends in the rounds: {', '.join(map(failed, tables.SYSTEMS))}.",
    ]
    return "\n".join(notes)


def _distant(results: Results) -> str:
    rows = [(label, unit, results.values(name)) for label, unit, name in tables.DISTANT]
    cells = [(label, unit, spread(values), rounds(values)) for label, unit, values in rows]
    return table(("measurement", "unit", "result", "rounds or samples"), cells)


def _faults(results: Results) -> str:
    rows = []
    for stage, label in tables.FAULTS.items():
        for application, client in tables.APPLICATIONS.items():
            names = (tables.fault_name(stage, application, it) for it in (*tables.GAPS, "failed"))
            *gaps, failed = map(results.values, names)
            total = f"{sum(failed):.0f}" if failed else MISSING
            rows.append((label, client, *map(spread, gaps), total, rounds(*gaps)))
    gaps_of = ("sends, s", "concurrent consumers, s", "orderly consumers, s")
    return table(("fault", "client", *gaps_of, "failed sends", "faults"), rows)


def _readme(results: Results, words: Words) -> dict[str, str]:
    """Selects from the manual's rows, so that the manual has the method of each."""
    lines = []
    for row, labels in tables.headlines():
        system = tables.OTHER_SIDES[row.sides[1]]
        _, unit, ours, theirs, *rest = _cells(results, row, ("RaftMQ", system), words)
        lines.append([labels[words.is_chinese], unit, ours, f"{system} {theirs}", *rest])
    headlines = table(_titles(("RaftMQ", words.other), words), lines)
    return {"headlines": f"{headlines}\n\n{words.run.format(results)}"}


def blocks(results: Results) -> dict[str, dict[str, str]]:
    """The blocks of each page, by their names."""
    nats, kafka = (comparison(results, it, ("RaftMQ", name)) for name, it in tables.OTHERS.items())
    warm_up = _warm_up(results, "Kafka's warm-up with 64 senders", "kafka/warm-up/kafka/rate")
    performance = {
        "run": _run(results),
        "clients": comparison(results, tables.CLIENTS, tables.SYSTEMS),
        "client-notes": _client_notes(results),
        "client-costs": comparison(results, tables.CLIENT_COSTS, tables.SYSTEMS),
        "nats": nats,
        "kafka": f"{kafka}\n\n{warm_up}",
        "cloud": comparison(results, tables.CLOUD, ("RaftMQ", "other")),
        "options": comparison(results, tables.OPTIONS, ("with", "without")),
        "distant": _distant(results),
    }
    failover = {
        "run": ENGLISH.run.format(results),
        "faults": _faults(results),
        "kill": comparison(results, [tables.KILL], tables.SYSTEMS),
    }
    pages = {
        "docs/performance.md": (performance, ENGLISH),
        "docs/failover.md": (failover, ENGLISH),
        "README.md": (_readme(results, ENGLISH), ENGLISH),
        "README.zh-CN.md": (_readme(results, CHINESE), CHINESE),
    }
    return {
        page: texts if results.sha256 else dict.fromkeys(texts, words.absent)
        for page, (texts, words) in pages.items()
    }
