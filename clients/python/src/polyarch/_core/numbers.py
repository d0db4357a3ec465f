"""Declared numbers that are stored as strings, whose digits `*` would repeat and `+` would join."""

import re
from collections.abc import Sequence
from typing import Any, NoReturn, TypeAlias

from .fields import pointer

Types: TypeAlias = Sequence[Sequence[str]]
"""Pairs of a pattern and its type, from a read. The first pattern that matches applies."""

DECIMAL = re.compile(r"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?", re.ASCII)
REMEDY = "convert it with `Decimal()` to compute, or with `str()` to use it as text"


# Pickles name this class and its module.
class NumericString(str):
    """A `str` that rejects repetition, and addition to another of its kind."""

    __slots__ = ()

    def __add__(self, other: str) -> str:
        if isinstance(other, NumericString):
            raise TypeError(f"the number {self!r} is stored as a string, which `+` would join; {REMEDY}")
        return str(self) + other

    def __mul__(self, other: object) -> NoReturn:
        raise TypeError(f"the number {self!r} is stored as a string, which `*` would repeat; {REMEDY}")

    __rmul__ = __mul__


def with_numeric_strings(value: Any, types: Types, path: str = "") -> Any:
    """The JSON at `path`, with a `NumericString` for each declared number in a string."""
    if not types:
        return value
    if isinstance(value, dict):
        return {name: with_numeric_strings(one, types, pointer(path, name)) for name, one in value.items()}
    if isinstance(value, list):
        return [with_numeric_strings(one, types, f"{path}/{index}") for index, one in enumerate(value)]
    if not isinstance(value, str) or not DECIMAL.fullmatch(value.strip()):
        return value
    declared = next((name for pattern, name in types if matches(pattern, path)), None)
    return NumericString(value) if declared in ("number", "integer") else value


def matches(pattern: str, path: str) -> bool:
    wanted = pattern.split("/")
    parts = path.split("/")
    if wanted[-1] == "**":
        wanted.pop()
        parts = parts[: len(wanted)]
    return len(parts) == len(wanted) and all(name in ("*", part) for name, part in zip(wanted, parts, strict=True))
