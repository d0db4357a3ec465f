"""The declarations that a program adds at its start. The node derives them from the JSON Schema of a model."""

import contextlib
import json
import warnings
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .._errors import SchemaWarning
from . import wire
from .calls import Call, Scope
from .codec import adapter, to_plain
from .concern import with_concern
from .effects import Steps
from .models import MASK

LOCAL_TIME = {"type": "string", "format": "local-date-time"}


@dataclass(frozen=True)
class Ensured:
    """The settings that were missing, the number of documents that need converting, and what is left to an operator."""

    added: tuple[str, ...]
    unconverted: int
    warnings: tuple[str, ...]


def json_schema(model: Any) -> dict[str, Any]:
    """The JSON Schema from which `Client.ensure` and `polyarch schema derive` derive the declarations of a model."""
    # Imported here, so that programs without models start faster.
    from pydantic.json_schema import GenerateJsonSchema

    class Generator(GenerateJsonSchema):
        def _get_alias_name(self, field: Any, name: str) -> str:
            # Documents have the name under which a field is written.
            by_name = getattr(self._config, "validate_by_name", None) or self._config.populate_by_name
            return written_name(field, name, bool(by_name))

        def generate_inner(self, schema: Any) -> dict[str, Any]:
            result = super().generate_inner(schema)
            has_serializer = schema.get("serialization", {}).get("type") in ("function-plain", "function-wrap")
            # Its own serializer can write a scalar in any form.
            if has_serializer and schema.get("type") in ("datetime", "date", "int", "float", "bool"):
                return {"x-type": "any", **result}
            return result

        def decimal_schema(self, schema: Any) -> dict[str, Any]:
            # Older versions of Pydantic describe a decimal like `float | str`.
            return dict(super().decimal_schema(schema)["anyOf"][0])

        def datetime_schema(self, schema: Any) -> dict[str, Any]:
            # The type `time` needs an offset.
            return dict(LOCAL_TIME) if schema.get("tz_constraint") == "naive" else super().datetime_schema(schema)

        def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> dict[str, Any]:
            return {"x-merge": "whole"}

        def default_schema(self, schema: Any) -> dict[str, Any]:
            # A default can be infinite or secret, so a node receives only those that it warns of.
            inner = self.generate_inner(schema["schema"])
            if not has_naive_default(schema):
                return inner | default_elements(schema)
            return {name: one for name, one in inner.items() if name != "anyOf"} | LOCAL_TIME

    return dict(adapter(model).json_schema(schema_generator=Generator))


def written_name(field: Any, name: str, is_read_by_name: bool) -> str:
    """The name of a field in documents. Raises `TypeError` if the model does not read what it writes."""
    written = str(field.get("serialization_alias", name))
    alias = field.get("validation_alias", name)
    is_read = alias in (written, [written]) or (isinstance(alias, list) and [written] in alias)
    if is_read or (is_read_by_name and written == name) or field.get("serialization_exclude"):
        return written
    raise TypeError(
        f"the model writes the field {name!r} as {written!r}, and does not read it under that name; give the field one"
        " `alias`, or a `validation_alias` with `AliasChoices` that has both names"
    )


def default_elements(schema: Any) -> dict[str, Any]:
    """The keyword `default`, if a core schema is that of a collection whose default has plain elements."""
    inner = schema["schema"]
    while inner["type"] == "nullable":
        inner = inner["schema"]
    if inner["type"] not in ("set", "frozenset", "list", "dict") or schema.get("default_factory_takes_data"):
        return {}
    default = schema["default_factory"]() if "default_factory" in schema else schema.get("default")
    with contextlib.suppress(ValueError):
        plain = to_plain(Any, default)
        if plain and MASK not in json.dumps(plain, allow_nan=False):
            return {"default": plain}
    return {}


def has_naive_default(schema: Any) -> bool:
    """Whether a core schema is that of a time with a default such as `datetime.now`, which has no offset."""
    inner = schema["schema"]
    while inner["type"] != "datetime":
        if inner["type"] not in ("nullable", "function-before", "function-after", "function-wrap"):
            return False
        inner = inner["schema"]
    has_factory = "default_factory" in schema and not schema.get("default_factory_takes_data")
    default = schema["default_factory"]() if has_factory else schema.get("default")
    return isinstance(default, datetime) and default.utcoffset() is None


def ensure(scope: Scope, body: wire.Json) -> Steps[Ensured]:
    # It can be repeated like a read.
    result = yield from with_concern(scope, Call(scope, "read", "POST", "/v1/schema/ensure", body).json())
    for text in result["warnings"]:
        warnings.warn(text, SchemaWarning, stacklevel=2)
    return Ensured(tuple(result["added"]), result["unconverted"], tuple(result["warnings"]))
