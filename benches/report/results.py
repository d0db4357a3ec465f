"""The results file.

Each line is one round of one table row, such as
`{"table": "lag", "row": ["16"], "values": {"visible_p50_ms": 1.5}}`. A value that a system does not report is null.
"""

import json
import statistics
from collections import defaultdict
from dataclasses import dataclass, field


@dataclass
class Row:
    """All rounds of one table row."""

    names: tuple[str, ...]
    samples: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def median(self, key: str) -> float:
        return statistics.median(self.samples[key])


class Results:
    """The rows of each table, in the order of their first round."""

    def __init__(self, text: str) -> None:
        self._tables: defaultdict[str, dict[tuple[str, ...], Row]] = defaultdict(dict)
        for number, line in enumerate(text.splitlines(), start=1):
            try:
                self._add(line)
            except (AttributeError, KeyError, TypeError, ValueError) as error:
                raise ValueError(f"line {number} is not a result: {error!r}") from error

    def _add(self, line: str) -> None:
        record = json.loads(line)
        names = tuple(record["row"])
        row = self._tables[record["table"]].setdefault(names, Row(names))
        for key, value in record["values"].items():
            if value is not None:
                row.samples[key].append(float(value))

    def rows(self, table: str) -> list[Row]:
        if not self._tables[table]:
            raise ValueError(f"there are no results for the table `{table}`")
        return list(self._tables[table].values())

    def setup(self) -> dict[str, str]:
        return {row.names[0]: row.names[1] for row in self.rows("setup")}

    def describe_build(self) -> str:
        setup = self.setup()
        return f"Polyarch {setup['version']}, {setup['build']}"
