"""The conditions of queries. An operator is an object, so that no JSON from a web request can become one."""

import json
from collections.abc import Callable, Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from typing import Any, TypeAlias
from uuid import UUID

from .._errors import InvalidValue
from .amounts import json_number
from .codec import to_plain
from .fields import dump
from .wire import Json

VALUES_MAX = 1000

Where: TypeAlias = Mapping[str, object]
"""Values or operators by the name or JSON Pointer of a field. All must hold, and a plain value means equality."""


class Operator:
    """A condition on a field, from a function such as `at_least`. `at_least(1) & less_than(5)` requires both."""

    def __init__(self, *comparisons: Json) -> None:
        self._comparisons = comparisons

    def __and__(self, other: "Operator") -> "Operator":
        if not isinstance(other, Operator):
            return NotImplemented
        return Operator(*self._comparisons, *other._comparisons)

    def __bool__(self) -> bool:
        """`and` and `or` would silently drop one of their operands."""
        raise TypeError("combine operators with `&`, not with `and` or `or`")

    def __repr__(self) -> str:
        return f"Operator({dump(self._comparisons)})"


def not_equal(value: object) -> Operator:
    """The field exists, and has another value or type."""
    return comparison("ne", value)


def less_than(value: object) -> Operator:
    """The field has the type of `value`, and is less."""
    return comparison("lt", value)


def at_most(value: object) -> Operator:
    """The field has the type of `value`, and is less or equal."""
    return comparison("lte", value)


def greater_than(value: object) -> Operator:
    """The field has the type of `value`, and is greater."""
    return comparison("gt", value)


def at_least(value: object) -> Operator:
    """The field has the type of `value`, and is greater or equal."""
    return comparison("gte", value)


def one_of(*values: object) -> Operator:
    """The field equals one of up to 1,000 values. A list is one value, so unpack it: `one_of(*stages)`."""
    # A model stores a `Decimal` as a string, and a sum or an `Amount` as a number.
    if 2 * len(values) <= VALUES_MAX:
        values += tuple(str(value) for value in values if isinstance(value, Decimal))
    # A cursor belongs to one query, and each process iterates over a set in another order.
    return Operator({"op": "in", "value": sorted(map(operand, values), key=dump)})


def starts_with(prefix: str) -> Operator:
    """The field is a string that begins with `prefix`."""
    if not isinstance(prefix, str):
        raise TypeError(f"the prefix must be str, not {type(prefix).__name__}")
    return comparison("prefix", prefix)


def exists() -> Operator:
    """The field has a value, which can be None."""
    return Operator({"op": "exists"})


def absent() -> Operator:
    """The document does not have the field."""
    return Operator({"op": "absent"})


def mistyped() -> Operator:
    """The field has a value that does not fit its declared type."""
    return Operator({"op": "mistyped"})


def conditions_of(where: Where | None, path_of: Callable[[str], str]) -> list[Json]:
    """The conditions in the JSON of the HTTP API. Their order does not depend on that of `where`."""
    if where is None:
        return []
    if not isinstance(where, Mapping):
        raise TypeError(f"`where` must be a mapping of fields to values, not {type(where).__name__}")
    conditions: list[Json] = []
    for field, wanted in where.items():
        operator = wanted if isinstance(wanted, Operator) else comparison("eq", wanted)
        conditions += [{"path": path_of(field)} | one for one in operator._comparisons]
    return sorted(conditions, key=dump)


def comparison(op: str, value: object) -> Operator:
    if op == "eq" and isinstance(value, Decimal):
        return one_of(value)
    return Operator({"op": op, "value": operand(value)})


def operand(value: object) -> Any:
    """A copy of a value as plain JSON."""
    try:
        text = json.dumps(value, default=stored_form, allow_nan=False, ensure_ascii=False)
        return json.loads(text.encode())
    except (TypeError, ValueError) as error:
        raise InvalidValue(f"the value of a condition is not JSON: {error}", "invalid-value") from error


def stored_form(value: object) -> Any:
    """The JSON that a model stores for a value of another type."""
    if isinstance(value, Decimal):
        try:
            return json_number(value)
        except InvalidValue:
            if not value.is_finite():
                raise
            return str(value)
    if isinstance(value, date | time | timedelta | UUID | Enum | PurePath | IPv4Address | IPv6Address):
        return to_plain(Any, value)
    if isinstance(value, Operator):
        raise TypeError("it contains an operator; name a nested field by its JSON Pointer, and combine with `&`")
    raise TypeError(f"it contains a value of the type {type(value).__name__}")
