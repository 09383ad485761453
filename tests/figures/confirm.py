"""Compares the ratios in the READMEs with those of a second run."""

from . import tables
from .cells import mean
from .results import Results

TOLERANCE = 0.2
ROWS = [row for row, _ in tables.headlines()]
STAGES = sorted({row.name.partition("/")[0] for row in ROWS})


def _ratio(results: Results, row: tables.Row) -> float:
    one, other = (mean(results.values(name)) for name in row.names())
    return one / other


def compare(first: Results, second: Results) -> tuple[str, bool]:
    """A line for each ratio, and whether all are confirmed. Both runs need complete `STAGES`."""
    lines, is_confirmed = [], True
    for row in ROWS:
        saved, repeated = _ratio(first, row), _ratio(second, row)
        change = repeated / saved - 1
        is_confirmed &= abs(change) <= TOLERANCE
        lines.append(f"{saved:8.3f} {repeated:8.3f} {change:+5.0%}  {row.label}")
    return "\n".join(lines), is_confirmed
