"""Guards the API of the client crate: `python3 -m tests.runner.api [--update]`, after `cargo doc`.

The API includes every type of another workspace crate that a signature leads to. It is read from
rustdoc's HTML, because the JSON that API tools need is not available on stable Rust.
"""

import argparse
import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from .paths import PROJECT, TARGET

BASELINE = PROJECT / "client/api.txt"
# Each depends only on those after it.
CRATES = ["raftmq_client", "raftmq_remoting", "raftmq_proto"]

_PAGE = re.compile(r"(struct|enum|trait|type|fn|constant|static|macro)\.(\w+)\.html")
_DECLARATION = re.compile(r'<pre class="rust item-decl">(.*?)</pre>', re.S)
_HEADER = re.compile(r'<h[34] class="code-header">(.*?)</h[34]>', re.S)
_FIELD = re.compile(r'<span id="structfield\.\w+"[^>]*>.*?<code>(.*?)</code>', re.S)
_TRAIT_IMPL = re.compile(r'<h3 class="code-header">(impl.*?)</h3>', re.S)
# These differ between compiler versions, and stable code cannot name them.
_UNSTABLE = re.compile(r"\b(Freeze|UnsafeUnpin|StructuralPartialEq)\b")


def _text(markup: str) -> str:
    markup = re.sub(r'<summary class="hideme">.*?</summary>', "", markup, flags=re.S)
    plain = html.unescape(re.sub(r"<[^>]*>", "", markup.replace("<div", " <div")))
    plain = " ".join(plain.replace("ⓘ", "").split())
    return re.sub(r"(?<=\() |,? (?=\))|,(?= })", "", plain)


def _without_parameter_names(signature: str) -> str:
    is_function = re.search(r"\bfn ", signature)
    return re.sub(r"(\(|, )\w+: ", r"\1", signature) if is_function else signature


def _signatures(page: str) -> Iterator[str]:
    page = re.split(r'<h2 id="(?:blanket-implementations|implementors|foreign-impls)"', page)[0]
    own, *traits = re.split(r'<h2 id="(?:trait|synthetic)-implementations"', page)
    for declaration in map(_text, _DECLARATION.findall(own)):
        # Users can match or construct all other types exhaustively, so an addition breaks them.
        can_grow = re.search(r"private fields|non_exhaustive|^pub trait", declaration)
        yield re.split(r" ?[{(]", declaration)[0] if can_grow else declaration
    yield from map(_text, _FIELD.findall(own))
    yield from (line for line in map(_text, _HEADER.findall(own)) if not line.startswith("impl"))
    impls = map(_text, _TRAIT_IMPL.findall("".join(traits)))
    yield from (line for line in impls if not _UNSTABLE.search(line) and " !" not in line)


def _pages(docs: Path, crate: str) -> Iterator[tuple[str, Path]]:
    """The items of a crate. Its index is used, because rustdoc leaves the pages of removed ones."""
    index = (docs / crate / "all.html").read_text(encoding="utf-8")
    for link, name in re.findall(r'<li><a href="([^"#]+)">([^<]+)</a></li>', index):
        if _PAGE.fullmatch(Path(link).name):
            yield f"{crate}::{name}", docs / crate / link


def read(docs: Path) -> set[str]:
    """One line for each item, field, variant, method and trait implementation."""
    crates = [dict(_pages(docs, crate)) for crate in CRATES]
    by_name = [{item.rpartition("::")[2]: item for item in items} for items in crates]
    pending = [(0, item) for item in crates[0]]
    reached = set(pending)
    lines: set[str] = set()
    while pending:
        crate, item = pending.pop()
        page = crates[crate][item].read_text(encoding="utf-8")
        variants = re.findall(r'id="variant\.(\w+)"', page)
        for signature in _signatures(page):
            lines.add(f"{item}: {_without_parameter_names(signature)}")
            for name in set(re.findall(r"\b[A-Z]\w+", signature)).difference(variants):
                visible = range(crate, len(CRATES))
                found = [(n, by_name[n][name]) for n in visible if name in by_name[n]]
                if found and found[0] not in reached:
                    reached.add(found[0])
                    pending.append(found[0])
    return lines


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--update", action="store_true", help=f"add new items to {BASELINE.name}")
    update = parser.parse_args().update
    promised = set(BASELINE.read_text(encoding="utf-8").splitlines())
    current = read(TARGET / "doc")
    for line in sorted(promised - current):
        print(f"removed or changed, which breaks users: {line}")
    if update:
        BASELINE.write_text("\n".join(sorted(promised | current)) + "\n", encoding="utf-8")
        promised |= current
    for line in sorted(current - promised):
        print(f"new; promise it with `python3 -m tests.runner.api --update`: {line}")
    return int(promised != current)


if __name__ == "__main__":
    sys.exit(main())
