"""Rewrites the tables and the chart of the benchmark pages from the results of benches/measure.sh."""

import argparse
import sys
from pathlib import Path

from chart import render_chart
from results import Results
from tables import PAGES, fill_page

ROOT = Path(__file__).resolve().parents[2]


def render_files(results: Results) -> dict[str, str]:
    pages = {name: fill_page((ROOT / name).read_text(encoding="utf-8"), results) for name in PAGES}
    return {"docs/benchmarks.svg": render_chart(results), **pages}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -B benches/report", description=__doc__)
    default = ROOT / "benches/results"
    parser.add_argument("results", nargs="?", type=Path, default=default, help="default: benches/results")
    path = parser.parse_args().results
    try:
        files = render_files(Results.read(path))
    except (OSError, ValueError) as error:
        sys.exit(f"error: {path}: {error}; no file was changed")
    for name, text in files.items():
        (ROOT / name).write_text(text, encoding="utf-8")
        print(f"wrote {name}")


main()
