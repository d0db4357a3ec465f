"""The values that a model or a program assumes where a document has none."""

import contextlib
import copy
import functools
import itertools
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Any, cast

from .._errors import InvalidValue
from .codec import Codec, adapter, to_plain
from .fields import ABSENT, dump, is_same, names_of, pointer
from .paths import FIELD_LISTS, stored_fields
from .wire import Json

CONTAINERS = ("list", "set", "frozenset", "tuple", "dict", "model", "dataclass", "typed-dict", "definition-ref")


def with_defaults(fields: list[Json], stored: Any, assumed: Any) -> list[Json]:
    """Adds to each field edit what the program started from, so that a sum counts only the difference."""
    result = []
    for edit in fields:
        default = member_at(assumed, edit["path"])
        is_needed = "value" in edit and default is not ABSENT and not is_same(default, member_at(stored, edit["path"]))
        result.append(edit | {"default": dump(default)} if is_needed and default != {} else edit)
    return result


def member_at(value: Any, path: str) -> Any:
    for name in names_of(path):
        value = value.get(name, ABSENT) if isinstance(value, dict) else ABSENT
    return value


def schemas_along(model: Any, names: list[str]) -> Iterator[tuple[Any, list[str]]]:
    """Each of Pydantic's core schemas on the way to a member, with the names that remain."""
    schema = adapter(model).core_schema
    definitions = {one["ref"]: one for one in schema.get("definitions", ())}
    while isinstance(schema, dict):
        yield schema, names
        if schema["type"] == "definition-ref" or "schema" in schema:
            schema = schema.get("schema") or definitions[schema["schema_ref"]]
            continue
        if not names:
            return
        if schema["type"] in FIELD_LISTS:
            schema = next((one["schema"] for _, alias, one in stored_fields(schema) if alias == names[0]), None)
        else:
            schema = schema.get("items_schema") or schema.get("values_schema")
        names = names[1:]


def default_of(model: Any, path: str) -> Any:
    """The JSON that a model reads at a path if the document has nothing there, or `ABSENT`."""
    for schema, names in schemas_along(model, names_of(path)) if model else ():
        if schema["type"] != "default" or schema.get("default_factory_takes_data"):
            continue
        default = schema["default"] if "default" in schema else schema["default_factory"]()
        with contextlib.suppress(ValueError):
            found = member_at(to_plain(Any, default), functools.reduce(pointer, names, ""))
            if found is not ABSENT:
                return found
    return ABSENT


def declared_default(model: Any, path: str) -> Any:
    """The value that a model reads at a path if the object above it has no such member, or `ABSENT`."""
    for schema, names in schemas_along(model, names_of(path)) if model else ():
        if not names and schema["type"] == "default" and not schema.get("default_factory_takes_data"):
            return schema["default"] if "default" in schema else schema["default_factory"]()
    return ABSENT


def own_default(model: Any, path: str) -> Any:
    """The JSON of the `declared_default`, or `ABSENT`."""
    default = declared_default(model, path)
    with contextlib.suppress(InvalidValue):
        return default if default is ABSENT else Codec(cast(Any, Any)).to_json(default)
    return ABSENT


def object_defaults(model: Any, path: str) -> Json:
    """The member of a field edit with those defaults of the objects above it that their fields do not imply."""
    found = {}
    parts = path.split("/")
    for outer in ("/".join(parts[:end]) for end in range(2, len(parts))):
        plain = own_default(model, outer)
        members = plain.items() if isinstance(plain, dict) else ()
        if all(is_same(own_default(model, pointer(outer, name)), one) for name, one in members):
            continue
        default = declared_default(model, outer)
        found[outer] = dump(plain if isinstance(default, Mapping) else Codec(type(default)).to_valid_json(default))
    return {"object_defaults": found} if found else {}


def query_defaults(model: Any, paths: Iterable[str]) -> Json:
    """The member `defaults` of a query: those of its paths, and of the members above them."""
    found = {}
    for path in paths if model else ():
        for member in itertools.accumulate(names_of(path), pointer, initial=""):
            if (default := constant_default(model, member)) is not ABSENT:
                found[member] = default
    return {"defaults": found} if found else {}


@functools.lru_cache(maxsize=1024)
def constant_default(model: Any, path: str) -> Any:
    """The stored form of a member's own default, or `ABSENT` if it has none or a new one each time."""
    from pydantic_core import SchemaSerializer, core_schema

    own = (schema for schema, names in schemas_along(model, names_of(path)) if not names)
    schema = next((one for one in own if one["type"] == "default"), None)
    if schema is None or schema.get("default_factory_takes_data"):
        return ABSENT
    # The factory of a single value is usually a clock or a counter.
    create = schema.get("default_factory") or (lambda: schema["default"])
    if "default" not in schema and schema["schema"]["type"] not in CONTAINERS and not is_literal(create):
        return ABSENT
    default = create()
    definitions = adapter(model).core_schema.get("definitions", [])
    serializer = SchemaSerializer(core_schema.definitions_schema(schema, definitions))
    # The serializer of a field can need its model, and a default such as infinity has no JSON.
    with contextlib.suppress(RuntimeError, ValueError):
        text = serializer.to_json(default, by_alias=True, warnings=False)
        if create() == default:
            return json.loads(text)
    return ABSENT


def is_literal(factory: Any) -> bool:
    """Whether a factory such as `int` or `lambda: 10` uses nothing that can change."""
    code = getattr(factory, "__code__", None)
    if code is None:
        return factory in (bool, int, float, str, Decimal)
    return not code.co_freevars and not code.co_argcount and set(code.co_names) <= {"Decimal"}


def check_has_own_default(model: Any, path: str) -> None:
    """An addition does not read the document, so it cannot start from a default that depends on other fields."""
    for schema, _ in schemas_along(model, names_of(path)) if model else ():
        if schema.get("default_factory_takes_data"):
            message = f"nothing was added, because the default of {path!r} depends on other fields; use `edit`"
            raise InvalidValue(message, "invalid-value")


def digits_of(default: Any) -> str | None:
    """The digits of a default that is a number."""
    digits = str(default)
    return digits if re.fullmatch(r"-?\d+(\.\d+)?([eE][-+]?\d+)?", digits) else None


def default_numbers(model: Any, value: Any, path: str = "") -> Any:
    """A model's numeric defaults for the members of a new document."""
    if not isinstance(value, dict):
        return digits_of(default_of(model, path))
    members = {name: default_numbers(model, one, pointer(path, name)) for name, one in value.items()}
    return {name: one for name, one in members.items() if one}


def with_new_objects(model: Any, assumed: Any, edited: Any, path: str = "") -> Any:
    """`assumed` with the numeric defaults of the objects that an edit creates."""
    if not isinstance(edited, dict):
        return assumed
    if not isinstance(assumed, dict):
        return default_numbers(model, edited, path) or assumed
    result = dict(assumed)
    for name, one in edited.items():
        if isinstance(one, dict):
            result[name] = with_new_objects(model, assumed.get(name, ABSENT), one, pointer(path, name))
    return {name: one for name, one in result.items() if one is not ABSENT}


def with_emptied(model: Any, stored: Any) -> Any:
    """A copy with `{}` for each missing map. An object vanishes if two writers together remove all its members."""
    from pydantic import ValidationError

    completed = copy.deepcopy(stored)
    try:
        adapter(model).validate_json(dump(stored))
    except ValidationError as error:
        for *steps, name in (one["loc"] for one in error.errors() if one["type"] == "missing"):
            parent = completed
            for step in steps:
                # Any other step is the choice of a union.
                with contextlib.suppress(LookupError, TypeError):
                    parent = parent[step]
            schemas = schemas_along(model, [*map(str, steps), str(name)])
            if isinstance(parent, dict) and any(schema["type"] == "dict" and not rest for schema, rest in schemas):
                parent.setdefault(name, {})
    return completed
