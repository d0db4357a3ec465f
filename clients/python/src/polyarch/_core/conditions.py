"""The conditions of queries. An operator is an object, so that no JSON from a web request can become one."""

import json
from collections.abc import Callable, Iterator, Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from typing import Any, TypeAlias
from uuid import UUID

from .._errors import InvalidValue
from . import paths
from .amounts import json_number
from .codec import to_plain
from .fields import dump
from .wire import Json

VALUES_MAX = 1000


class Filter:
    """Conditions from `any_of`. `&` adds more, as in `{"stage": "new"} & any_of(...)`."""

    def __init__(self, build: Callable[[Callable[[str], str]], list[Json]]) -> None:
        self._build = build

    def __and__(self, other: "Where") -> "Filter":
        return Filter(lambda path: conditions_of(self, path) + conditions_of(other, path))

    __rand__ = __and__

    def __bool__(self) -> bool:
        raise TypeError("combine filters with `&` and `any_of`, not with `and` or `or`")


Where: TypeAlias = Mapping[str, object] | Filter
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


def none_of(*values: object) -> Operator:
    """The field equals none of up to 1,000 values, or does not exist."""
    if len(values) == 1 and isinstance(values[0], list | tuple):
        raise TypeError("unpack the values: `none_of(*values)`")
    return Operator(one_of(*values)._comparisons[0] | {"op": "nin"})


def contains(part: str) -> Operator:
    """The field is a string that contains `part`. The type `text` ignores case and accents."""
    if not isinstance(part, str):
        raise TypeError(f"the part must be str, not {type(part).__name__}")
    return comparison("contains", part)


def any_of(*alternatives: Where) -> Filter:
    """All conditions of at least one alternative hold: `any_of({"owner": "ada"}, {"author": "ada"})`."""
    if not all(isinstance(one, Mapping | Filter) for one in alternatives):
        raise TypeError("each alternative must be a mapping of fields to values; for values, use `one_of`")
    return Filter(
        lambda path: [
            {"path": "", "op": "any", "value": sorted((conditions_of(one, path) for one in alternatives), key=dump)}
        ]
    )


def element(conditions: Where | Operator) -> Operator:
    """One element of the array meets all conditions, which name its stored fields, or are an operator for its value."""
    if isinstance(conditions, Operator):
        return Operator({"op": "element", "value": [{"path": ""} | one for one in conditions._comparisons]})
    if conditions is None:
        raise TypeError("`element` needs conditions")
    return Operator({"op": "element", "value": conditions_of(conditions, lambda field: paths.path_of(None, field))})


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
    if isinstance(where, Filter):
        return sorted(where._build(path_of), key=dump)
    if not isinstance(where, Mapping):
        raise TypeError(f"`where` must be a mapping of fields to values, not {type(where).__name__}")
    conditions: list[Json] = []
    for field, wanted in where.items():
        operator = wanted if isinstance(wanted, Operator) else comparison("eq", wanted)
        conditions += [{"path": path_of(field)} | one for one in operator._comparisons]
    return sorted(conditions, key=dump)


def compared_paths(conditions: list[Json], base: str = "") -> Iterator[str]:
    """The complete JSON Pointer of each condition with a value."""
    for one in conditions:
        if one["op"] == "any":
            for group in one["value"]:
                yield from compared_paths(group, base)
        elif one["op"] == "element":
            yield from compared_paths(one["value"], base + one["path"].removesuffix("/*") + "/*")
        elif "value" in one:
            yield base + one["path"]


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
