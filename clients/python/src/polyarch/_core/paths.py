"""The fields that queries and indexes name."""

import functools
from typing import Any

from .codec import adapter
from .fields import pointer

# The types of Pydantic's core schemas that describe the fields of an object.
FIELD_LISTS = ("model-fields", "dataclass-args", "typed-dict")


def path_of(model: Any, field: str) -> str:
    """The JSON Pointer of a field. A name without a leading `/` is a top-level member, or an attribute of the model."""
    if not isinstance(field, str):
        raise TypeError(f"a field must be a name or a JSON Pointer, not {type(field).__name__}")
    if field.startswith("/"):
        return field
    if field == "*":
        raise ValueError("a member with the name `*` cannot be queried; the JSON Pointer `/*` means any member")
    names = {} if model is None else stored_names(model)
    if field in names.values():
        return pointer("", field)
    return pointer("", names.get(field, field))


@functools.lru_cache(maxsize=256)
def stored_names(model: Any) -> dict[str, str]:
    """The names under which a model stores its attributes."""
    schema = adapter(model).core_schema
    definitions = {one["ref"]: one for one in schema.get("definitions", ())}
    while schema["type"] not in FIELD_LISTS:
        if schema["type"] == "definition-ref":
            schema = definitions[schema["schema_ref"]]
        elif "schema" in schema:
            schema = schema["schema"]
        else:
            return {}
    return {name: alias for name, alias, _ in stored_fields(schema)}


def stored_fields(schema: Any) -> list[tuple[str, str, Any]]:
    """The attribute, the stored name and the schema of each field in one of `FIELD_LISTS`."""
    fields = schema["fields"]
    if isinstance(fields, list):
        fields = {one["name"]: one for one in fields}
    return [(name, one.get("serialization_alias") or name, one) for name, one in fields.items()]
