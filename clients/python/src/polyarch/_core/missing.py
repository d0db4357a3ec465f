"""The members that a model needs and a stored document does not have."""

from collections.abc import Iterator
from typing import Any

from .codec import adapter
from .fields import pointer


def missing_members(model: Any, stored: Any, error: BaseException | None) -> list[str]:
    """The patterns of the members that Pydantic's error reports as missing, as a keyspace can require them."""
    from pydantic import ValidationError

    if not isinstance(error, ValidationError):
        return []
    declared = set(declared_names(adapter(model).core_schema))
    locations = [one["loc"] for one in error.errors() if one["type"] == "missing"]
    # A tuple that is too short is missing an index.
    patterns = (pattern_of(one, stored, declared) for one in locations if one and isinstance(one[-1], str))
    return list(dict.fromkeys(patterns))


def pattern_of(location: tuple[int | str, ...], stored: Any, declared: set[str]) -> str:
    """Indexes and the keys of mappings become `*`. A step that the document does not have is a choice of a union."""
    pattern = ""
    for step in location[:-1]:
        if isinstance(stored, list) and isinstance(step, int):
            pattern += "/*"
            stored = stored[step] if step < len(stored) else None
        elif isinstance(stored, dict) and step in stored:
            pattern = pointer(pattern, str(step) if step in declared else "*")
            stored = stored[step]
    return pointer(pattern, str(location[-1]))


def declared_names(schema: Any) -> Iterator[str]:
    """The names and aliases of all fields in a core schema of Pydantic."""
    if isinstance(schema, dict):
        if isinstance(schema.get("fields"), dict):
            yield from schema["fields"]
        for member in ("name", "validation_alias"):
            if isinstance(schema.get(member), str):
                yield schema[member]
        schema = list(schema.values())
    if isinstance(schema, list | tuple):
        for part in schema:
            yield from declared_names(part)
