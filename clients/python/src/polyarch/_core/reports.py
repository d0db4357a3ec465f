"""Reports: sums, averages, least and greatest values, for each group of documents."""

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, TypeAlias

from .calls import Scope
from .effects import Steps
from .search import last_page
from .wire import Json

Fields: TypeAlias = str | Sequence[str] | None
"""One field or several."""

SUFFIXES = (":hour", ":day", ":week", ":month", ":year", ":value")


@dataclass(frozen=True)
class ReportRow:
    """One group of `Documents.report`. Each dictionary has the fields as the call names them."""

    group: dict[str, Any]
    """Plain JSON values, or the names of periods. An absent value is None."""
    count: int
    """The number of documents."""
    sum: dict[str, Decimal]
    avg: dict[str, Decimal | None]
    """This, `min` and `max` have None if the group has no value."""
    min: dict[str, Decimal | str | None]
    """A time is a string."""
    max: dict[str, Decimal | str | None]


def listed(fields: Fields) -> list[str]:
    names = [fields] if isinstance(fields, str) else list(fields or ())
    if not all(isinstance(name, str) for name in names):
        raise TypeError("a field must be a name or a JSON Pointer")
    return names


def split_period(field: str) -> tuple[str, str]:
    suffix = next((suffix for suffix in SUFFIXES if field.endswith(suffix)), "")
    return field.removesuffix(suffix), suffix


def rows(
    scope: Scope, keyspace: str, query: Json, by: list[str], measures: dict[str, list[str]]
) -> Steps[list[ReportRow]]:
    page, exact = yield from last_page(scope, keyspace, "report", query)
    result = []
    for row, decimals in zip(page["rows"], exact["rows"], strict=True):
        values = {name: dict(zip(fields, decimals[name], strict=True)) for name, fields in measures.items()}
        result.append(ReportRow(dict(zip(by, row["group"], strict=True)), row["count"], **values))
    return result
