import json
import re
import unittest
from pathlib import Path
from xml.etree import ElementTree

from chart import COLUMNS, render_chart
from results import Results
from tables import BLOCK, PAGES, TABLES, fill_page

ROOT = Path(__file__).resolve().parents[2]


def record(table, row, **values):
    return json.dumps({"table": table, "row": row, "values": values}) + "\n"


def setup(build="dist build", date="2026-01-02"):
    facts = {"version": "1.2.3", "cores": "2", "cpu": "Z80", "memory_gib": "4", "file_system": "xfs"}
    return "".join(record("setup", list(fact)) for fact in {**facts, "build": build, "date": date}.items())


def blocks(*names):
    return "".join(f"<!-- results: {name} -->\n<!-- end -->\n" for name in names)


def bars(panels):
    return "".join(
        record(panel.table, [panel.load, system], ratio=ratio)
        for panel in panels
        for system, ratio in [("Polyarch", 0.5), (panel.baseline, 1)]
    )


def texts(chart):
    return [text.text for text in ElementTree.fromstring(chart).findall("{*}text")]


class Report(unittest.TestCase):
    def test_a_table_has_the_medians_and_replaces_only_its_block(self):
        rounds = [(9000, 0.9), (1000, 0.1), (2000, 0.2)]
        lines = [record("writes", ["set 64 1", "A"], per_s=n, ratio=r, checkpoints=None) for n, r in rounds]
        results = Results({"writes": setup() + "".join(lines)})
        page = fill_page("before\n<!-- results: writes -->\nold\n<!-- end -->\nafter\n", results)
        self.assertIn("| SET, 64 clients | A | 2,000 | 0.20 (0.10–0.90) | n/a | n/a | n/a |", page)
        self.assertNotIn("old", page)
        self.assertTrue(page.startswith("before\n") and page.endswith("\nafter\n"))
        self.assertEqual(fill_page(page, results), page)

    def test_a_slow_load_of_orders_is_not_rounded_to_zero(self):
        text = setup() + record("orders", ["find", "A"], per_s=0.42, ratio=1, cpu_us=2400000.4, client_cpu_us=9.26)
        self.assertIn("| find | A | 0.4 | 1.00 | 2,400,000 | 9.3 |", fill_page(blocks("orders"), Results({"a": text})))

    def test_the_rows_of_a_load_are_adjacent(self):
        text = setup() + "".join(record("orders", [load, system]) for system in "BA" for load in ["put", "get"])
        page = fill_page(blocks("orders"), Results({"a": text}))
        self.assertRegex(page, r"put \| B .*\n\| put \| A .*\n\| get \| B .*\n\| get \| A ")

    def test_only_a_table_of_another_setup_states_its_own(self):
        results = Results(
            {
                "orders": setup("release build", "2026-03-04") + 2 * record("orders", ["get", "A"], ratio=1),
                "recovery": setup() + record("recovery", ["restart"]) + record("failover", ["kill"]),
            }
        )
        self.assertIn("1.2.3, dist build, measured on 2026-01-02", fill_page(blocks("setup"), results))
        self.assertIn("release build, measured on 2026-03-04. **Rounds:** 2.", fill_page(blocks("orders"), results))
        self.assertNotIn("measured on", fill_page(blocks("recovery", "failover"), results))

    def test_a_section_without_results_has_no_table_and_no_panel(self):
        results = Results({"others": setup() + bars(COLUMNS[1])})
        self.assertIn("no published results", fill_page(blocks("orders"), results))
        self.assertNotIn("MongoDB", render_chart(results) + fill_page(blocks("chart"), results))

    def test_invalid_results_are_errors_that_name_the_file(self):
        lag = record("lag", ["0"])
        with self.assertRaisesRegex(ValueError, "a: line 2"):
            Results({"a": lag + "{}"})
        with self.assertRaisesRegex(ValueError, "a: the table `setup` has no"):
            Results({"a": lag})
        with self.assertRaisesRegex(ValueError, "b: another file also has the table `lag`"):
            Results({"a": setup() + lag, "b": setup() + lag})
        with self.assertRaisesRegex(ValueError, "no results"):
            Results({})

    def test_the_pages_have_one_block_for_every_table(self):
        pages = "".join((ROOT / name).read_text(encoding="utf-8") for name in PAGES)
        self.assertCountEqual([block[2] for block in BLOCK.finditer(pages)], ["chart", "setup", *TABLES])

    def test_the_readme_repeats_results_of_the_page(self):
        page = (ROOT / "docs/benchmarks.md").read_text(encoding="utf-8")
        cells = re.findall(r"\| [\d,.]+ ", (ROOT / "README.md").read_text(encoding="utf-8"))
        self.assertTrue(cells)
        self.assertEqual([cell for cell in cells if cell not in page], [])

    def test_the_chart_names_the_build_and_draws_bars_in_proportion(self):
        panels = [panel for column in COLUMNS for panel in column]
        text = render_chart(Results({"all": setup("a <b> build") + bars(panels)}))
        self.assertIn("Polyarch 1.2.3, a <b> build.", texts(text))
        chart = ElementTree.fromstring(text)
        ours = chart.findall("{*}rect[@class='polyarch']")
        others = chart.findall("{*}rect[@class='other']")
        ratios = [float(a.get("width")) / float(b.get("width")) for a, b in zip(ours, others, strict=True)]
        self.assertEqual(ratios, [0.5] * len(panels))

    def test_the_chart_begins_with_documents_and_marks_the_build_of_each_load(self):
        files = {"others": setup() + bars(COLUMNS[1]), "orders": setup("release build") + bars(COLUMNS[0])}
        chart = texts(render_chart(Results(files)))
        self.assertEqual(chart[0], "Documents: get (MongoDB = 1) [1]")
        self.assertIn("BullMQ jobs (Redis = 1) [2]", chart)
        self.assertIn("[1] Polyarch 1.2.3, release build.", chart)
        self.assertIn("[2] Polyarch 1.2.3, dist build.", chart)
