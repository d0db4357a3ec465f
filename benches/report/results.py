"""The results: a file for each section of benches/measure.sh.

Each line is one round of one table row, such as
`{"table": "lag", "row": ["16"], "values": {"visible_p50_ms": 1.5}}`. A value that a system does not report is null.
The table `setup` has the build, date and machine of the file's other tables, and `versions` the other programs.
"""

import json
import statistics
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Row:
    """All rounds of one table row."""

    names: tuple[str, ...]
    samples: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def median(self, key: str) -> float:
        return statistics.median(self.samples[key])


@dataclass(frozen=True)
class Setup:
    build: str
    date: str
    machine: str


Tables = dict[str, list[Row]]


class Results:
    """The rows of each table, in the order of their first round."""

    def __init__(self, files: dict[str, str]) -> None:
        """`files` has the text of each file by its name."""
        if not files:
            raise ValueError("there are no results")
        self.versions: set[str] = set()
        self._tables: Tables = {}
        self._setups: dict[str, Setup] = {}
        for name, text in files.items():
            try:
                self._add(parse_tables(text))
            except ValueError as error:
                raise ValueError(f"{name}: {error}") from error

    @classmethod
    def read(cls, directory: Path) -> "Results":
        return cls({path.name: path.read_text(encoding="utf-8") for path in sorted(directory.glob("*.jsonl"))})

    def _add(self, tables: Tables) -> None:
        setup = parse_setup(tables.pop("setup", []))
        self.versions.update(row.names[0] for row in tables.pop("versions", []))
        if not tables:
            raise ValueError("there are no results")
        for table, rows in tables.items():
            if table in self._tables:
                raise ValueError(f"another file also has the table `{table}`")
            self._tables[table] = rows
            self._setups[table] = setup

    def rows(self, table: str) -> list[Row]:
        """Empty if the table has not been measured."""
        return self._tables.get(table, [])

    def setup(self, table: str) -> Setup:
        return self._setups[table]

    def usual_setup(self) -> Setup:
        """The setup of most tables."""
        return Counter(self._setups.values()).most_common(1)[0][0]


def parse_tables(text: str) -> Tables:
    tables: defaultdict[str, dict[tuple[str, ...], Row]] = defaultdict(dict)
    for number, line in enumerate(text.splitlines(), start=1):
        try:
            record = json.loads(line)
            names = tuple(record["row"])
            row = tables[record["table"]].setdefault(names, Row(names))
            for key, value in record["values"].items():
                if value is not None:
                    row.samples[key].append(float(value))
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise ValueError(f"line {number} is not a result: {error!r}") from error
    return {table: list(rows.values()) for table, rows in tables.items()}


def parse_setup(rows: list[Row]) -> Setup:
    facts = {row.names[0]: row.names[1] for row in rows}
    try:
        processor = f"{facts['cores']} cores ({facts['cpu']})"
        return Setup(
            build=f"Polyarch {facts['version']}, {facts['build']}",
            date=facts["date"],
            machine=f"{processor}, {facts['memory_gib']} GiB of memory and {facts['file_system']}",
        )
    except KeyError as error:
        raise ValueError(f"the table `setup` has no {error}") from error
