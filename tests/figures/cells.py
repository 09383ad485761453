"""Numbers and tables in Markdown."""

from collections.abc import Callable, Iterable, Sequence
from statistics import geometric_mean, median

MISSING = "–"


def number(value: float) -> str:
    """Three significant digits, and at most three decimals."""
    value = float(f"{value:.3g}")
    decimals = sum(abs(value) < limit for limit in (100, 10, 1)) if value else 0
    return f"{value:,.{decimals}f}"


def mean(values: Sequence[float]) -> float:
    """The geometric mean, for sides that take turns.

    A slow minute of the machine scales a round of each side alike, and so cancels out of the ratio
    of these means. Two medians may come from different minutes.
    """
    return geometric_mean(values) if min(values) > 0 else 0


def spread(values: Sequence[float], center: Callable[[Sequence[float]], float] = median) -> str:
    """The center of the values, with their range if there are several."""
    if len(values) < 2:
        return number(values[0]) if values else MISSING
    return f"{number(center(values))} ({number(min(values))}–{number(max(values))})"


def ratio(one: Sequence[float], other: Sequence[float]) -> str:
    if not one or not other or not mean(one) or not mean(other):
        return MISSING
    return number(mean(one) / mean(other))


def better(one: Sequence[float], other: Sequence[float], higher_wins: bool) -> int | None:
    """The index of the side whose worst round beats the other's best, if there is one."""
    if min(one) <= max(other) and min(other) <= max(one):
        return None
    return 0 if (min(one) > max(other)) == higher_wins else 1


def rounds(*sides: Sequence[float]) -> str:
    """One count, or that of each side if they differ."""
    counts = [str(len(side)) for side in sides]
    return counts[0] if len(set(counts)) == 1 else " / ".join(counts)


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(cells)} |" for cells in (titles, *rows)]
    lines.insert(1, "|" + "---|" * len(titles))
    return "\n".join(lines)
