"""The generated parts of the pages, as Markdown."""

import re
from dataclasses import dataclass

from chart import describe_chart
from results import Results, Row

# Each table is on one of these pages.
PAGES = ["docs/benchmarks.md", "benches/comparisons.md", "benches/scale.md"]


@dataclass(frozen=True)
class Column:
    key: str
    header: str
    decimals: int = 0
    shows_range: bool = False
    small_decimals: int = 0
    """The least number of decimals of a median below 100, in a column that also has large numbers."""


@dataclass(frozen=True)
class Table:
    name_headers: list[str]
    columns: list[Column]
    is_sorted: bool = False
    """For rows that are measured concurrently, and so arrive in any order."""


COMPARISON = Table(
    ["load", "system"],
    [
        Column("per_s", "operations/s"),
        Column("ratio", "relative rate", 2, shows_range=True),
        Column("p99_ms", "p99, ms", 1),
        Column("cpu_us", "CPU, µs"),
        Column("checkpoints", "checkpoints"),
    ],
)

TABLES = {
    "orders": Table(
        ["load", "system"],
        [
            Column("per_s", "operations/s", small_decimals=1),
            Column("ratio", "relative rate", 2, shows_range=True),
            Column("cpu_us", "server CPU, µs", small_decimals=1),
            Column("client_cpu_us", "client CPU, µs", small_decimals=1),
        ],
    ),
    "million": Table(["step"], [Column("sled", "sled", small_decimals=1), Column("fjall", "fjall", small_decimals=1)]),
    "lists": Table(["call"], [Column("array", "plain array, CPU ms", 1), Column("list", "declared list, CPU ms", 1)]),
    "writes": COMPARISON,
    "commands": COMPARISON,
    "queues": COMPARISON,
    "documents": COMPARISON,
    "lag": Table(
        ["other writers"],
        [
            Column("acked_p50_ms", "acknowledged, p50, ms", 2),
            Column("visible_p50_ms", "visible, p50, ms", 2),
            Column("visible_p99_ms", "visible, p99, ms", 2),
        ],
    ),
    "recovery": Table(
        ["case"],
        [
            Column("listening_seconds", "listening after, s", 1),
            Column("equal_seconds", "equal after, s", 1),
            Column("cpu_seconds", "CPU, s", 1),
            Column("received_mb", "received, MB", 1),
        ],
    ),
    "failover": Table(["case"], [Column("seconds", "commits resume after, s", 1, shows_range=True)]),
    "growth": Table(
        ["backend", "records"],
        [
            Column("put_per_s", "puts/s"),
            Column("put_cpu_us", "CPU per put, µs"),
            Column("checkpoints", "checkpoints"),
            Column("get_per_s", "gets/s"),
            Column("get_cpu_us", "CPU per get, µs"),
            Column("memory_mib", "memory, MiB"),
            Column("state_mib", "state store, MiB"),
        ],
    ),
    "sites": Table(
        ["case"],
        [Column("seconds", "time, s", 1), Column("cpu_seconds", "CPU, s", 1), Column("sent_mb", "traffic, MB", 1)],
        is_sorted=True,
    ),
    "stars": Table(["a star"], [Column(sites, f"{sites} sites, s") for sites in ["32", "160"]]),
    "idle-stars": Table(
        ["idle node", "sites"],
        [
            Column("bytes_per_s", "traffic, bytes/s"),
            Column("cpu_percent", "CPU, % of a core", 1),
            Column("memory_mib", "memory, MiB"),
        ],
    ),
    "placements": Table(
        ["clients use"],
        [
            Column("per_s", "writes/s"),
            Column("cpu_us", "CPU, µs"),
            Column("memory_mib", "memory, MiB"),
            Column("threads", "threads"),
        ],
    ),
    "transfers": Table(
        ["link", "transfer"],
        [
            Column("seconds", "time, s", 1),
            Column("percent", "share of the link's rate, %"),
            Column("overhead", "bytes sent per byte", 2),
        ],
        is_sorted=True,
    ),
    "idle-links": Table(["link", "settings"], [Column("mb_per_day", "MB a day", 1)], is_sorted=True),
}

# As benches/compare.sh names a load.
LOAD = re.compile(r"(?P<operation>[a-z]+) (?P<clients>\d+) (?P<pipeline>\d+)")
OPERATIONS = {"documents": "new document", "jobs": "BullMQ job", "script": "Lua script"}
BLOCK = re.compile(r"(<!-- results: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)


def fill_page(page: str, results: Results) -> str:
    """Replaces the text between each `<!-- results: NAME -->` and the next `<!-- end -->`."""
    return BLOCK.sub(lambda block: f"{block[1]}\n{render_block(block[2], results)}\n\n{block[3]}", page)


def render_block(name: str, results: Results) -> str:
    if name == "setup":
        return render_setup(results)
    if name == "chart":
        return f"![{describe_chart(results)}](benchmarks.svg)"
    table = TABLES[name]
    rows = results.rows(name)
    if not rows:
        return "This table has no published results."
    text = render_table(table, rows)
    setup = results.setup(name)
    if setup != results.usual_setup():
        rounds = max(len(samples) for row in rows for samples in row.samples.values())
        text += f"\n\n**Build:** {setup.build}, measured on {setup.date}. **Rounds:** {rounds}."
        text += f" **Machine:** {setup.machine}."
    return text


def render_setup(results: Results) -> str:
    setup = results.usual_setup()
    versions = ", ".join(sorted(results.versions, key=str.lower))
    lines = [
        f"- **Build:** {setup.build}, measured on {setup.date}.",
        f"- **Machine:** {setup.machine}.",
        f"- **Other systems:** {versions}.",
    ]
    return "\n".join(lines)


def render_table(table: Table, rows: list[Row]) -> str:
    if table.is_sorted:
        rows = sorted(rows, key=lambda row: row.names)
    # One system can run all its loads before the next.
    groups = list(dict.fromkeys(row.names[0] for row in rows))
    rows = sorted(rows, key=lambda row: groups.index(row.names[0]))
    lines = [
        render_line(table.name_headers + [column.header for column in table.columns]),
        "|" + "---|" * len(table.name_headers) + "---:|" * len(table.columns),
    ]
    for row in rows:
        names = [render_name(name) for name in row.names]
        lines.append(render_line(names + [render_cell(column, row) for column in table.columns]))
    return "\n".join(lines)


def render_name(name: str) -> str:
    if name.isdigit():
        return f"{int(name):,}"
    if not (load := LOAD.fullmatch(name)):
        return name
    operation = OPERATIONS.get(load["operation"], load["operation"].upper())
    clients = "1 client" if load["clients"] == "1" else f"{load['clients']} clients"
    pipeline = "" if load["pipeline"] == "1" else f", pipelines of {load['pipeline']}"
    return f"{operation}, {clients}{pipeline}"


def render_line(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |"


def render_cell(column: Column, row: Row) -> str:
    samples = row.samples[column.key]
    if not samples:
        return "n/a"
    decimals = column.decimals
    if row.median(column.key) < 100:
        decimals = max(decimals, column.small_decimals)
    spec = f",.{decimals}f"
    median = format(row.median(column.key), spec)
    least = format(min(samples), spec)
    greatest = format(max(samples), spec)
    if column.shows_range and least != greatest:
        return f"{median} ({least}–{greatest})"
    return median
