"""Puts the generated blocks into the pages, between their markers."""

import re
from pathlib import Path

from .blocks import blocks
from .plot import plot
from .results import Error, Results

RESULTS = "docs/figures.json"
PLOT = "docs/performance.svg"
PAGES = tuple(blocks(Results()))
OUTPUTS = (*PAGES, PLOT)
BLOCK = re.compile(r"^<!-- figures: ([\w-]+) -->\n.*?^<!-- end -->$", re.MULTILINE | re.DOTALL)


def fill(page: str, text: str, texts: dict[str, str]) -> str:
    """The page must have each of its blocks once, and no other."""
    if sorted(found := BLOCK.findall(text)) != sorted(texts):
        raise Error(
            f"{page} has the blocks {found} and needs {list(texts)}, each from"
            " `<!-- figures: NAME -->` to `<!-- end -->`"
        )
    block = "<!-- figures: {} -->\n\n{}\n\n<!-- end -->"
    return BLOCK.sub(lambda it: block.format(it[1], texts[it[1]]), text)


def render(results: Results, root: Path) -> dict[str, str]:
    files = {
        page: fill(page, (root / page).read_text(encoding="utf-8"), texts)
        for page, texts in blocks(results).items()
    }
    return files | {PLOT: plot(results)}


def write(results: Results, root: Path) -> None:
    for name, text in render(results, root).items():
        (root / name).write_text(text, encoding="utf-8")
