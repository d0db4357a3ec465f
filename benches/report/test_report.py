import json
import unittest
from pathlib import Path
from xml.etree import ElementTree

from chart import COLUMNS, render_chart
from results import Results
from tables import BLOCK, TABLES, fill_page


def record(table, row, **values):
    return json.dumps({"table": table, "row": row, "values": values}) + "\n"


class Report(unittest.TestCase):
    def test_a_table_has_the_medians_and_replaces_only_its_block(self):
        rounds = [(9000, 0.9), (1000, 0.1), (2000, 0.2)]
        lines = [record("writes", ["set 64 1", "A"], per_s=n, ratio=r, checkpoints=None) for n, r in rounds]
        results = Results("".join(lines))
        page = fill_page("before\n<!-- results: writes -->\nold\n<!-- end -->\nafter\n", results)
        self.assertIn("| set 64 1 | A | 2,000 | 0.20 (0.10–0.90) | n/a | n/a | n/a |", page)
        self.assertNotIn("old", page)
        self.assertTrue(page.startswith("before\n") and page.endswith("\nafter\n"))
        self.assertEqual(fill_page(page, results), page)

    def test_missing_and_invalid_results_are_errors(self):
        with self.assertRaisesRegex(ValueError, "`lag`"):
            fill_page("<!-- results: lag -->\n<!-- end -->", Results(""))
        with self.assertRaisesRegex(ValueError, "line 2"):
            Results(record("lag", ["0"]) + "{}")

    def test_the_page_has_a_block_for_every_table(self):
        page = (Path(__file__).resolve().parents[2] / "docs/benchmarks.md").read_text(encoding="utf-8")
        self.assertCountEqual([block[2] for block in BLOCK.finditer(page)], ["setup", *TABLES])

    def test_the_chart_names_the_build_and_draws_bars_in_proportion(self):
        text = record("setup", ["version", "1.2.3"]) + record("setup", ["build", "a <b> build"])
        panels = [panel for column in COLUMNS for panel in column]
        for panel in panels:
            text += record(panel.table, [panel.load, "Polyarch"], ratio=0.5)
            text += record(panel.table, [panel.load, "Redis"], ratio=1)
        chart = ElementTree.fromstring(render_chart(Results(text)))
        self.assertIn("Polyarch 1.2.3, a <b> build", "".join(chart.itertext()))
        ours = chart.findall("{*}rect[@class='polyarch']")
        others = chart.findall("{*}rect[@class='other']")
        ratios = [float(a.get("width")) / float(b.get("width")) for a, b in zip(ours, others, strict=True)]
        self.assertEqual(ratios, [0.5] * len(panels))
