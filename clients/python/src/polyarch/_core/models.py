"""Objects of the application's models, compared with their JSON and with each other."""

import dataclasses
import functools
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple

# What Pydantic writes instead of a secret.
MASK = "**********"
SEQUENCES = (list, tuple, deque)


class Member(NamedTuple):
    """A field of a model, or an entry of a mapping."""

    name: Any
    json_name: Any
    value: Any
    is_explicit: bool = False
    """Whether the program assigned the field, as far as the model knows."""
    has_factory: bool = False
    is_compared: bool = True
    aliases: tuple[str, ...] = ()
    """The names from which the model reads the field, in the order in which it tries them."""


def unwrapped(value: Any) -> Any:
    """The content of a `RootModel`."""
    while getattr(type(value), "__pydantic_root_model__", False):
        value = value.root
    return value


def members(value: Any) -> list[Member] | None:
    """The members of a model or a mapping; None for other values."""
    if isinstance(value, Mapping):
        return [Member(name, name if isinstance(name, str) else str(name), one) for name, one in value.items()]
    if dataclasses.is_dataclass(value):
        return list(dataclass_members(value))
    if not hasattr(type(value), "__pydantic_complete__"):
        return None
    result = []
    for name, info in type(value).model_fields.items():
        is_explicit = name in value.model_fields_set
        json_name = info.serialization_alias or name
        has_factory = info.default_factory is not None
        result.append(Member(name, json_name, vars(value).get(name), is_explicit, has_factory, True, aliases_of(info)))
    return result + [Member(name, name, one) for name, one in (value.model_extra or {}).items()]


def dataclass_members(value: Any) -> Iterator[Member]:
    infos = getattr(value, "__pydantic_fields__", {})
    for field in dataclasses.fields(value):
        info = infos.get(field.name, field.default)
        json_name = getattr(info, "serialization_alias", None) or field.name
        has_factory = field.default_factory is not dataclasses.MISSING or bool(getattr(info, "default_factory", None))
        member = getattr(value, field.name, None)
        yield Member(field.name, json_name, member, False, has_factory, field.compare, aliases_of(info))


def aliases_of(info: Any) -> tuple[str, ...]:
    choices = getattr(getattr(info, "validation_alias", None), "choices", ())
    return tuple(one for one in choices if isinstance(one, str))


def members_in_json(value: Any, plain: dict[str, Any]) -> dict[str, Member]:
    """The members of a value by the names that they have in its JSON."""
    found = members(value) or []
    if isinstance(value, Mapping) and len(found) == len(plain):
        return dict(zip(plain, found, strict=True))
    by_name = {one.json_name: one for one in found if one.json_name in plain}
    # A dataclass does not show the aliases of an enclosing model, but the JSON has its fields in their order.
    if len(by_name) < len(found) == len(plain):
        return dict(zip(plain, found, strict=True))
    return by_name


def reveal_secrets(value: Any, plain: Any, to_json: Any) -> Any:
    """Replaces the masks in the JSON of a value with its secrets."""
    value = unwrapped(value)
    if plain == MASK and hasattr(value, "get_secret_value"):
        return to_json(value.get_secret_value())
    if isinstance(plain, dict):
        found = members_in_json(value, plain)
        return plain | {name: reveal_secrets(one.value, plain[name], to_json) for name, one in found.items()}
    if isinstance(plain, list) and isinstance(value, (*SEQUENCES, set, frozenset)) and len(value) == len(plain):
        return [reveal_secrets(one, element, to_json) for one, element in zip(value, plain, strict=True)]
    return plain


def without_absent(value: Any, plain: Any) -> Any:
    """Removes the nulls of fields such as `price: float = None`, which the model reads only if they are absent."""
    value = unwrapped(value)
    if isinstance(plain, dict):
        found = members_in_json(value, plain)
        model: Any = type(value)
        absent = fields_without_null(model)
        result = plain | {name: without_absent(one.value, plain[name]) for name, one in found.items()}
        for name, one in found.items():
            if result[name] is None and one.name in absent:
                del result[name]
        return result
    if isinstance(plain, list) and isinstance(value, SEQUENCES) and len(value) == len(plain):
        return [without_absent(one, element) for one, element in zip(value, plain, strict=True)]
    return plain


@functools.lru_cache(maxsize=256)
def fields_without_null(model: Any) -> frozenset[str]:
    """The fields of a class that have the default `None`, and a type that rejects it."""
    from pydantic import TypeAdapter, ValidationError

    types: dict[str, Any]
    if dataclasses.is_dataclass(model):
        types = {field.name: field.type for field in dataclasses.fields(model) if field.default is None}
    else:
        fields = getattr(model, "model_fields", {})
        types = {name: info.annotation for name, info in fields.items() if info.default is None}
    rejecting = set()
    for name, annotation in types.items():
        try:
            TypeAdapter(annotation).validate_python(None)
        except ValidationError:
            rejecting.add(name)
        except (TypeError, AttributeError, NameError, RuntimeError):
            # The type has no schema outside its model, or a validator that fails.
            continue
    return frozenset(rejecting)


def first_difference(value: Any, read: Any, path: str = "") -> str | None:
    """The path at which a read differs from the program's value. Private attributes are not part of a value."""
    ours, theirs = members(value), members(read)
    if ours is not None and theirs is not None:
        others = {one.name: one.value for one in theirs}
        if not is_same_kind(value, read) or {one.name for one in ours} != others.keys():
            return path
        pairs = [(one.name, one.value, others[one.name]) for one in ours if one.is_compared]
    elif isinstance(value, SEQUENCES) and isinstance(read, SEQUENCES) and len(value) == len(read):
        pairs = list(zip(range(len(value)), value, read, strict=True))
    else:
        return None if is_equal(value, read) else path
    differences = (first_difference(one, other, f"{path}/{name}") for name, one, other in pairs)
    return next((found for found in differences if found is not None), None)


def is_same_kind(value: Any, read: Any) -> bool:
    if isinstance(read, Mapping):
        return isinstance(value, Mapping)
    # `Box(...)` is read as a `Box[int]`, which is a subclass.
    origin = getattr(read, "__pydantic_generic_metadata__", {}).get("origin")
    return isinstance(value, origin or type(read))


def is_equal(value: Any, read: Any) -> bool:
    # Times of different zones are never equal in the hour in which clocks are set back.
    if isinstance(value, datetime) and isinstance(read, datetime) and value.tzinfo and read.tzinfo:
        return not value - read
    if type(value) is type(read) and not any("__eq__" in vars(kind) for kind in type(value).__mro__[:-1]):
        return getattr(value, "__dict__", None) == getattr(read, "__dict__", None)
    result = value == read
    # Arrays compare their elements.
    return bool(result.all() if hasattr(result, "all") else result)
