"""Differences between JSON documents."""

import json
from collections.abc import Iterator
from typing import Any, Final

from .._errors import InvalidValue
from .wire import Json

ABSENT: Final = object()


def dump(value: object) -> str:
    try:
        return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
    except (TypeError, ValueError) as error:
        raise InvalidValue(f"the value is not JSON, so nothing was written: {error}", "invalid-value") from error


def is_same(one: Any, other: Any) -> bool:
    """Equality in JSON, where 20 equals 20.0 but true does not equal 1."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(is_same(one[name], other[name]) for name in one)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(is_same, one, other))
    return isinstance(one, bool) == isinstance(other, bool) and bool(one == other)


def rebased(stored: Any, before: Any, after: Any) -> Any:
    """Applies the changes of a model to the stored document.

    `before` is the model as it was read. It can have defaults that are not stored, and omit stored members.
    """
    if is_same(before, after):
        return stored
    if not (isinstance(stored, dict) and isinstance(before, dict) and isinstance(after, dict)):
        return after
    result = dict(stored)
    for name in before | after:
        result[name] = rebased(stored.get(name, ABSENT), before.get(name, ABSENT), after.get(name, ABSENT))
    return {name: value for name, value in result.items() if value is not ABSENT}


def difference(before: Any, after: Any, path: str = "") -> Iterator[Json]:
    """The `fields` of an edit that turns one document into another."""
    if isinstance(before, dict) and isinstance(after, dict) and after:
        for name in before | after:
            below = path + "/" + name.replace("~", "~0").replace("/", "~1")
            yield from difference(before.get(name, ABSENT), after.get(name, ABSENT), below)
    elif not is_same(before, after):
        yield field_edit(path, after)


def field_edit(path: str, value: object) -> Json:
    return {"path": path} if value is ABSENT else {"path": path, "value": dump(value)}


def overlaps(one: str, other: str) -> bool:
    """Whether two JSON Pointers are equal, or one is below the other."""
    return f"{one}/".startswith(f"{other}/") or f"{other}/".startswith(f"{one}/")
