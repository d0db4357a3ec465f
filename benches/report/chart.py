"""The README's chart: for each load, one bar for every system that ran it."""

from dataclasses import dataclass
from html import escape

from results import Results, Row


@dataclass(frozen=True)
class Panel:
    title: str
    table: str
    load: str


COLUMNS = [
    [
        Panel("SET, 64 clients (Redis = 1)", "writes", "set 64 1"),
        Panel("New JSON documents over HTTP (CouchDB = 1)", "documents", "documents 64 1"),
    ],
    [
        Panel("BullMQ jobs (Redis = 1)", "queues", "jobs 16 1"),
        Panel("SET, 16 clients with pipelines of 16 (Redis = 1)", "commands", "set 16 16"),
        Panel("GET, 64 clients (Redis = 1)", "commands", "get 64 1"),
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


def render_chart(results: Results) -> str:
    elements = []
    bottom = 0
    for index, panels in enumerate(COLUMNS):
        left = MARGIN + index * COLUMN_WIDTH
        top = MARGIN
        for panel in panels:
            rows = [row for row in results.rows(panel.table) if row.names[0] == panel.load]
            elements += render_panel(panel, rows, left, top)
            top += (len(rows) + 2) * LINE
        bottom = max(bottom, top)
    caption = f"{results.describe_build()}. Longer is faster; each load has its own scale."
    elements.append(render_text(caption, MARGIN, bottom - LINE // 2, 'class="caption"'))
    width = 2 * MARGIN + len(COLUMNS) * COLUMN_WIDTH
    height = bottom + LINE
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img">',
        "<title>Throughput of Polyarch and other systems</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="background" width="{width}" height="{height}" rx="6"/>',
        *elements,
        "</svg>\n",
    ]
    return "\n".join(lines)


def render_panel(panel: Panel, rows: list[Row], left: int, top: int) -> list[str]:
    if not rows:
        raise ValueError(f"there are no results for the load `{panel.load}`")
    rows = sorted(rows, key=lambda row: row.median("ratio"), reverse=True)
    scale = BAR_WIDTH_MAX / rows[0].median("ratio")
    axis = left + LABEL_WIDTH
    elements = [render_text(panel.title, left, top, 'class="title"')]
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
