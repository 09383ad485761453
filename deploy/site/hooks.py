"""Adapts the manual for MkDocs, so that its pages need nothing that only the site understands."""

import posixpath
import re
from pathlib import Path
from typing import Any

LINK = re.compile(r"(?<!!)\[([^]]+)\]\(([^)#:\s]+)(?:#[^)\s]*)?\)")
CHINESE = "zh-CN/"


def on_config(config: Any) -> None:
    """Each section of the index becomes a tab, with the pages that it lists."""
    index = Path(config.docs_dir, "README.md").read_text(encoding="utf-8")
    opening, *sections = index.split("\n## ")
    config.nav = [{"Home": "README.md"}]
    for section in sections:
        config.nav.append({section.partition("\n")[0]: [it for _, it in LINK.findall(section)]})
    config.nav.append({"中文": [it for _, it in LINK.findall(opening) if it.startswith(CHINESE)]})


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """A link to another directory of the repository would lead nowhere, so it names that path."""

    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page.file.src_uri), link[2]))
        return f"{link[1]} (`{path[3:]}`)" if path.startswith("../") else link[0]

    return LINK.sub(replace, markdown)


def on_post_page(output: str, page: Any, **_: object) -> str:
    """Browsers choose fonts and line breaks by the language."""
    is_chinese = page.file.src_uri.startswith(CHINESE)
    return output.replace('<html lang="en"', '<html lang="zh-CN"', 1) if is_chinese else output
