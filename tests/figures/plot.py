"""The bar chart of the comparison with RocketMQ."""

from html import escape

from .cells import mean, number
from .results import Results
from .tables import CLIENTS, RATE, SYSTEMS

LINE, LEFT, LONGEST, WIDTH = 18, 300, 380, 860
COLORS = ("#1a6fb5", "#9db4c6")


def _text(x: float, y: int, text: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y + 13}" text-anchor="{anchor}">{escape(text)}</text>'


def plot(results: Results) -> str:
    """Each workload has its own scale. A bar is the mean, and its line the range."""
    shapes, y = [], 10
    for row in CLIENTS:
        sides = [results.values(name) for name in row.names()]
        if not all(sides):
            continue
        scale = LONGEST / (max(map(max, sides)) or 1)
        hint = f"({'higher' if row.unit == RATE else 'lower'} is better)"
        shapes += [_text(6, y, row.label), _text(6, y + LINE, hint)]
        for system, color, values in zip(SYSTEMS, COLORS, sides, strict=True):
            low, high = (LEFT + end(values) * scale for end in (min, max))
            size = f'width="{mean(values) * scale:.0f}" height="14"'
            shapes += [
                _text(LEFT - 6, y, system, "end"),
                f'<rect x="{LEFT}" y="{y + 2}" {size} fill="{color}"/>',
                f'<path d="M{low:.0f} {y + 9}H{high:.0f}" stroke="black"/>',
                _text(high + 6, y, f"{number(mean(values))} {row.unit}"),
            ]
            y += LINE
        y += LINE // 2
    if not shapes:
        shapes, y = [_text(6, y, "Not measured yet")], y + 2 * LINE
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{y}"'
        ' font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
        *shapes,
        "</svg>\n",
    ]
    return "\n".join(lines)
