"""The manual's index is complete, its links resolve, and it stays short and current."""

import re
import subprocess
import unittest

from .paths import PROJECT

DOCS = PROJECT / "docs"
WORDS_MAX = 34_000
TOTAL_WORDS_MAX = 72_000
BLOCK = re.compile(r"(?ms)^ *```.*?^ *```")
LINK = re.compile(r"\]\(([^)#:\s]*)(?:#([^)\s]+))?\)")


def tracked(*patterns):
    names = subprocess.check_output(["git", "ls-files", *patterns], cwd=PROJECT, text=True)
    return [PROJECT / name for name in names.splitlines() if (PROJECT / name).exists()]


def prose(page):
    return BLOCK.sub("", page.read_text())


def words(page):
    """Without table bars, bullets, pictures, and diagrams that are drawn with characters."""
    text = BLOCK.sub(lambda it: "" if re.search("[─│]", it[0]) else it[0], page.read_text())
    return sum(bool(it.strip("|-")) for it in re.sub(r"(?m)^!\[.*", "", text).split())


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def parts():
    sections = re.findall(r"(?ms)^## (\w+)\n(.*?)(?=^## |\Z)", prose(DOCS / "README.md"))
    return {title: [name for name, _ in LINK.findall(text)] for title, text in sections}


def code(page):
    """The lines of the code blocks without trailing comments, and then all inline code, sorted."""
    blocks = "\n".join(BLOCK.findall(page.read_text()))
    inline = [" ".join(span.split()) for span in re.findall(r"`[^`]+`", prose(page))]
    return re.sub(r" +# .*", "", blocks).splitlines() + sorted(inline)


class Manual(unittest.TestCase):
    def test_each_page_is_in_one_of_six_parts(self):
        titles = ["Start", "Concepts", "Develop", "Operate", "Reference", "Internals"]
        self.assertEqual(list(parts()), titles)
        listed = [name for names in parts().values() for name in names]
        self.assertCountEqual([*listed, "README.md"], [page.name for page in DOCS.glob("*.md")])

    def test_the_first_four_parts_are_short(self):
        names = ["README.md", *(name for names in list(parts().values())[:4] for name in names)]
        self.assertLessEqual(sum(words(DOCS / name) for name in names), WORDS_MAX)

    def test_the_whole_manual_is_short(self):
        self.assertLessEqual(sum(map(words, DOCS.glob("*.md"))), TOTAL_WORDS_MAX)

    def test_links_resolve(self):
        broken = []
        # The package's README is checked in the package.
        for page in tracked("*.md", ":!deploy/package"):
            for name, anchor in LINK.findall(prose(page)):
                target = page.parent / name if name else page
                if not target.exists() or (anchor and anchor not in anchors(target)):
                    broken.append(f"{page.relative_to(PROJECT)}: {name}#{anchor}")
        self.assertEqual(broken, [])

    def test_translations_have_the_same_commands(self):
        pairs = [(DOCS / page.name, page) for page in DOCS.glob("zh-CN/*.md")]
        self.assertTrue(pairs)
        for english, chinese in [*pairs, (PROJECT / "README.md", PROJECT / "README.zh-CN.md")]:
            with self.subTest(english.name):
                self.assertEqual(code(english), code(chinese))

    def test_code_refers_to_existing_pages(self):
        search = ["git", "grep", "-IoE", r"docs/[A-Za-z-]+\.md(#[a-z0-9-]+)?", "--", ":!*.md"]
        broken = []
        for line in subprocess.check_output(search, cwd=PROJECT, text=True).splitlines():
            name, _, anchor = line.partition(":")[2].partition("#")
            page = PROJECT / name
            if not page.exists() or (anchor and anchor not in anchors(page)):
                broken.append(line)
        self.assertEqual(broken, [])

    def test_troubleshooting_quotes_existing_messages(self):
        files = tracked("*/src/*.rs", ":!tests")
        source = re.sub(r"\\\n\s*", "", "".join(file.read_text() for file in files))
        tables = (DOCS / "errors.md").read_text().partition("## Log messages")[2]
        cells = re.findall(r"(?m)^\| (`.*?) \|", tables)
        quotes = [quote for cell in cells for quote in re.findall(r"`([^`]+)`", cell)]
        self.assertGreater(len(quotes), 20)
        pieces = [piece.strip() for quote in quotes for piece in quote.split("…")]
        self.assertEqual([piece for piece in pieces if piece not in source], [])

    def test_the_version_is_the_same_everywhere(self):
        version = re.search(r'(?m)^version = "(.*)"', (PROJECT / "Cargo.toml").read_text())[1]
        for name, pattern in [
            ("CHANGELOG.md", r"(?m)^## (\d\S*)"),
            ("deploy/helm/Chart.yaml", r"(?m)^version: (\S+)"),
        ]:
            self.assertEqual(re.search(pattern, (PROJECT / name).read_text())[1], version, name)
        pages = "".join(page.read_text() for page in tracked("*.md"))
        self.assertEqual(set(re.findall(r"raftmq-(?:try-)?(\d+\.\d+\.\d+)", pages)), {version})
