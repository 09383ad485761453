"""`python3 -m unittest tests.figures.test_figures`"""

import os
import re
import sys
import tempfile
import unittest
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from unittest import mock
from xml.etree import ElementTree

from . import cells, confirm, measure, pages, tables
from .results import Error, Outcome, Results, load, parse_samples, save
from .stages import PROJECT, Stage, stages

LINKS = r"\]\(([^)]*)\)"


def invented() -> Results:
    """Has every sample, each with other values."""
    results = Results("1.2.3", "abc", "2001-02-03", "00", "a CPU", 2, 24, "Linux", "Java")
    for nth, name in enumerate(sorted(tables.all_names()), 1):
        stage, _, sample = name.partition("/")
        outcome = results.stages.setdefault(stage, Outcome(True, 1, {}))
        outcome.samples[sample] = [nth, nth + 0.25, nth + 0.5]
    return results


def row(text: str, label: str) -> list[str]:
    line = next(line for line in text.splitlines() if line.startswith(f"| {label} |"))
    return line.strip("| ").split(" | ")[1:]


class Figures(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def test_the_pages_are_what_the_saved_results_render(self):
        for name, text in pages.render(load(PROJECT / pages.RESULTS), PROJECT).items():
            saved = (PROJECT / name).read_text(encoding="utf-8")
            self.assertEqual(saved, text, f"{name}: run deploy/bin/figures.sh --render")

    def test_the_readmes_have_the_same_numbers_links_and_commands(self):
        files = pages.render(invented(), PROJECT)

        def facts(text):
            generated = "".join(block[0] for block in pages.BLOCK.finditer(text))
            links = re.findall(LINKS, text.replace("docs/zh-CN/", "docs/"))
            return (
                re.findall(r"\d+(?:[.,]\d+)*", re.sub(r"^\|[^|]*", "", generated, flags=re.M)),
                {link for link in links if not link.startswith("README")},
                re.findall(r"^(deploy/bin/.*?) *#", text, re.M),
            )

        english = facts(files["README.md"])
        self.assertTrue(all(english))
        self.assertEqual(english, facts(files["README.zh-CN.md"]))

    def test_the_stages_fill_every_table(self):
        results = invented()
        self.assertEqual({it.name for it in stages(Path(), False)}, set(results.stages))
        for name, text in pages.render(results, PROJECT).items():
            self.assertNotIn(f"| {cells.MISSING} |", text, name)

    def test_a_row_names_the_better_side_by_its_unit(self):
        results = invented()
        samples = results.stages["clients"].samples
        for measure_name in ("send-1/{}/rate", "send-1/{}/p50"):
            samples[measure_name.format("RaftMQ")] = [800, 1250, 1000]
            samples[measure_name.format("RocketMQ")] = [1600, 1600, 3125.1]
        samples["drain/RaftMQ/rate"], samples["drain/RocketMQ/rate"] = [1, 3, 5], [4, 6]
        text = pages.render(results, PROJECT)["docs/performance.md"]
        numbers = ["1,000 (800–1,250)", "2,000 (1,600–3,130)", "0.500"]
        self.assertEqual(row(text, "send, 1 thread"), ["msg/s", *numbers, "RocketMQ", "3"])
        self.assertEqual(row(text, "send latency, 1 thread, p50"), ["ms", *numbers, "RaftMQ", "3"])
        self.assertEqual(row(text, "consume a backlog")[-2:], ["ranges overlap", "3 / 2"])

    def test_a_slow_minute_does_not_change_a_ratio(self):
        self.assertEqual(cells.ratio([20, 40, 80], [20, 10, 40]), "2.00")
        self.assertEqual(cells.ratio([20, 4, 80], [20, 1, 40]), "2.00")
        self.assertEqual(cells.ratio([20, 40, 8], [20, 10, 4]), "2.00")
        self.assertEqual(cells.ratio([0, 40], [20, 10]), cells.MISSING)

    def test_a_headline_names_the_other_system(self):
        results = invented()
        results.stages["cloud"].samples.update({"send-1/ours/rate": [1], "send-1/nats/rate": [2]})
        files, labels = pages.render(results, PROJECT), tables.HEADLINES["cloud/send-1/nats/rate"]
        expected = ["msg/s", "1.00", "NATS 2.00", "0.500", "NATS", "1"]
        self.assertEqual(row(files["README.md"], labels[0]), expected)
        self.assertEqual(row(files["README.zh-CN.md"], labels[1]), expected)

    def test_a_second_run_confirms_ratios_within_a_fifth(self):
        for factor, expected in (0.79, False), (0.81, True), (1.19, True), (1.21, False):
            second = invented()
            rates = second.values("cloud/send-1/ours/rate")
            rates[:] = [it * factor for it in rates]
            text, is_confirmed = confirm.compare(invented(), second)
            self.assertEqual(is_confirmed, expected, text)
            self.assertEqual(len(text.splitlines()), len(tables.HEADLINES))

    def test_a_failed_stage_is_named_and_leaves_gaps(self):
        results = invented()
        results.stages["clients"] = Outcome(False, 1, {"send-1/RaftMQ/rate": [5]})
        del results.stages["kafka"]
        text = pages.render(results, PROJECT)["docs/performance.md"]
        self.assertEqual(row(text, "send, 1 thread"), ["msg/s", "5.00", "–", "–", "–", "1 / 0"])
        self.assertIn("partial | clients |", text)

    def test_the_plot_has_a_bar_for_each_cell(self):
        svg = ElementTree.fromstring(pages.render(invented(), PROJECT)[pages.PLOT])
        self.assertEqual(len(svg.findall("{*}rect[@x]")), 2 * len(tables.CLIENTS))

    def test_numbers_have_three_digits(self):
        texts = [cells.number(it) for it in (0, 0.0123, 1.234, 9.996, 99.96, 123456)]
        self.assertEqual(texts, ["0", "0.012", "1.23", "10.0", "100", "123,000"])

    def test_filling_keeps_the_prose_and_needs_each_block(self):
        page = "before\n<!-- figures: a -->\nold\n<!-- end -->\nafter\n"
        filled = pages.fill("page", page, {"a": r"new \1"})
        self.assertEqual(filled, page.replace("old", "\nnew \\1\n"))
        for text, names in ((page, "ab"), (page, ""), (page * 2, "a"), (page[:30], "a")):
            self.assertRaises(Error, pages.fill, "page", text, dict.fromkeys(names, ""))

    def test_samples_are_grouped_by_name(self):
        text = "a 1\nb 0.1234567\na 2e3\nb inf\na 3"
        self.assertEqual(parse_samples(text), {"a": [1, 2000], "b": [0.12346]})
        for text in ("a\n", "a b\n", "a 1 2\n"):
            self.assertRaises(Error, parse_samples, text)

    def test_results_survive_their_file(self):
        file = self.directory / "figures.json"
        self.assertEqual(load(file), Results())
        save(invented(), file)
        self.assertEqual(load(file), invented())
        for text in ("", "[]", '{"stages": {"a": 1}}', '{"stages": {}, "other": 1}'):
            file.write_text(text)
            self.assertRaises(Error, load, file)

    def test_a_stage_is_complete_only_with_its_samples_and_in_time(self):
        def outcome(script, limit=60):
            script = 'touch "$TMPDIR/store"; ' + script.replace("SAMPLE", sample)
            stage, stores = Stage("link", 1, ["sh", "-c", script]), self.directory / "stores"
            # Namespaces need root.
            isolation = mock.patch.multiple(measure, ISOLATED=[], REAPER=[], DISK_BYTES=sys.maxsize)
            with isolation, mock.patch.object(os, "sync"), redirect_stdout(StringIO()):
                result = measure.measure(stage, Path("raftmq"), stores, self.directory, limit)
            self.assertFalse(stores.exists())
            return result.complete, result.samples

        sample, samples = 'echo copy/link/rate 7 >> "$RAFTMQ_SAMPLES"', {"copy/link/rate": [7]}
        self.assertEqual(outcome("SAMPLE"), (True, samples))
        self.assertEqual(outcome("SAMPLE; exit 1"), (False, samples))
        self.assertEqual(outcome("SAMPLE; echo ' link failed: why'"), (False, samples))
        self.assertEqual(outcome("true"), (False, {}))
        self.assertEqual(outcome("exec sleep 600", limit=0), (False, {}))
