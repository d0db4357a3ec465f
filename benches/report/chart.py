"""The chart of docs/benchmarks.md: for each load, one bar for every system that ran it."""

from dataclasses import dataclass
from html import escape

from results import Results, Row


@dataclass(frozen=True)
class Panel:
    title: str
    table: str
    load: str
    baseline: str

    def rows(self, results: Results) -> list[Row]:
        return [row for row in results.rows(self.table) if row.names[0] == self.load]


COLUMNS = [
    [
        Panel("Documents: get", "orders", "get", "MongoDB"),
        Panel("Documents: insert one", "orders", "insert one", "MongoDB"),
        Panel("Documents: change one field", "orders", "change one field", "MongoDB"),
        Panel("Documents: insert, 200 at a time", "orders", "insert, 200 at a time", "MongoDB"),
        Panel("Documents: read all", "orders", "read all", "MongoDB"),
        Panel("Documents: find with an index", "orders", "find with an index", "MongoDB"),
        Panel("Documents: find without an index", "orders", "find without an index", "MongoDB"),
    ],
    [
        Panel("New documents at three sites", "documents", "documents 64 1", "CouchDB"),
        Panel("SET, 64 clients", "writes", "set 64 1", "Redis"),
        Panel("BullMQ jobs", "queues", "jobs 16 1", "Redis"),
        Panel("SET, 16 clients with pipelines of 16", "commands", "set 16 16", "Redis"),
        Panel("GET, 64 clients", "commands", "get 64 1", "Redis"),
    ],
]

# In pixels.
MARGIN = 16
LINE = 22
LABEL_WIDTH = 270
BAR_WIDTH_MAX = 130
COLUMN_WIDTH = LABEL_WIDTH + BAR_WIDTH_MAX + 56

# The background is opaque, because a page's theme can differ from the browser's.
STYLE = """
text { font: 12px system-ui, sans-serif; fill: #1f2328 }
.title, text.polyarch { font-weight: 600 }
.background { fill: #ffffff }
rect.polyarch { fill: #0b62d6 }
rect.other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .background { fill: #0d1117 }
  rect.polyarch { fill: #58a6ff }
  rect.other { fill: #6e7681 }
}
"""


def measured_columns(results: Results) -> list[list[Panel]]:
    columns = [[panel for panel in column if panel.rows(results)] for column in COLUMNS]
    if not any(columns):
        raise ValueError("there are no results for the chart")
    return [column for column in columns if column]


def describe_chart(results: Results) -> str:
    baselines = dict.fromkeys(panel.baseline for column in measured_columns(results) for panel in column)
    return f"Throughput of Polyarch relative to {', '.join(baselines)}"


def mark_builds(panels: list[Panel], results: Results) -> dict[str, str]:
    """The footnote mark of each build, which is empty if there is only one."""
    builds = dict.fromkeys((results.setup(panel.table).build for panel in panels), "")
    if len(builds) == 1:
        return builds
    return {build: f"[{number}]" for number, build in enumerate(builds, start=1)}


def render_chart(results: Results) -> str:
    columns = measured_columns(results)
    marks = mark_builds([panel for column in columns for panel in column], results)
    elements = []
    bottom = 0
    for index, panels in enumerate(columns):
        left = MARGIN + index * COLUMN_WIDTH
        top = MARGIN
        for panel in panels:
            rows = panel.rows(results)
            title = f"{panel.title} ({panel.baseline} = 1) {marks[results.setup(panel.table).build]}"
            elements += render_panel(title.strip(), rows, left, top)
            top += (len(rows) + 2) * LINE
        bottom = max(bottom, top)
    captions = [f"{mark} {build}.".strip() for build, mark in marks.items()]
    captions.append("Longer is faster; each load has its own scale.")
    for index, caption in enumerate(captions):
        elements.append(render_text(caption, MARGIN, bottom - LINE // 2 + index * LINE, 'class="caption"'))
    width = 2 * MARGIN + len(columns) * COLUMN_WIDTH
    height = bottom + len(captions) * LINE
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img">',
        "<title>Throughput of Polyarch and other systems</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="background" width="{width}" height="{height}" rx="6"/>',
        *elements,
        "</svg>\n",
    ]
    return "\n".join(lines)


def render_panel(title: str, rows: list[Row], left: int, top: int) -> list[str]:
    rows = sorted(rows, key=lambda row: row.median("ratio"), reverse=True)
    scale = BAR_WIDTH_MAX / rows[0].median("ratio")
    axis = left + LABEL_WIDTH
    elements = [render_text(title, left, top, 'class="title"')]
    for index, row in enumerate(rows, start=1):
        system = row.names[1]
        ratio = row.median("ratio")
        kind = 'class="polyarch"' if system.startswith("Polyarch") else 'class="other"'
        y = top + index * LINE
        elements.append(render_text(system, axis - 8, y, f'{kind} text-anchor="end"'))
        elements.append(f'<rect {kind} x="{axis}" y="{y + 3}" width="{ratio * scale:.1f}" height="14"/>')
        elements.append(render_text(f"{ratio:.2f}", round(axis + ratio * scale + 6), y, kind))
    return elements


def render_text(text: str, x: int, top: int, attributes: str) -> str:
    return f'<text {attributes} x="{x}" y="{top + 14}">{escape(text)}</text>'
