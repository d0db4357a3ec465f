"""Conversion between the application's types and stored values."""

import functools
import json
from typing import Any, Generic, TypeVar, cast

from .._errors import InvalidValue
from .fields import dump
from .models import MASK, first_difference, reveal_secrets, without_absent
from .text import utf8

T = TypeVar("T")


class Codec(Generic[T]):
    """Stores `bytes` as they are, `str` as UTF-8, and other types as JSON. Without a model, values are plain JSON."""

    def __init__(self, model: type[T] | None) -> None:
        self.model: Any = model

    def encode(self, value: T) -> bytes:
        if self.model is bytes and isinstance(value, bytes | bytearray | memoryview):
            return bytes(value)
        if self.model is str and isinstance(value, str):
            return utf8(value)
        if self.model in (bytes, str):
            raise self._invalid("the new value", f"it is {type(value).__name__}")
        return utf8(dump(self.to_valid_json(value)))

    def decode(self, data: bytes, key: str) -> T:
        if self.model is bytes:
            return cast(T, data)
        if self.model is not str:
            return self.parse(data, key)
        try:
            return cast(T, data.decode())
        except UnicodeDecodeError as error:
            raise self._invalid(f"the value of {key!r}", error) from error

    def to_json(self, value: T) -> Any:
        """A copy of the value as plain JSON."""
        if self.model is None:
            return json.loads(dump(value))
        try:
            plain = to_plain(self.model, value)
            text = json.dumps(plain)
            if MASK in text:
                plain = reveal_secrets(value, plain, lambda secret: to_plain(Any, secret))
            if "null" in text:
                plain = without_absent(value, plain)
        except ValueError as error:
            raise self._invalid("the new value", error) from error
        return plain

    def to_valid_json(self, value: T) -> Any:
        """Like `to_json`, for a write that replaces the whole value."""
        plain = self.to_json(value)
        if self.model is not None:
            self.check_read(value, self.read_back(plain))
        return plain

    def read_back(self, plain: object) -> T:
        """What a read would return. Models do not validate assignments, and reads reject invalid values."""
        text = dump(plain)
        try:
            return cast(T, adapter(self.model).validate_json(text))
        except ValueError as error:
            raise self._invalid("the new value", error) from error

    def check_read(self, value: T, read: T) -> None:
        if (path := first_difference(value, read)) is not None:
            message = (
                f"nothing was written, because a read would return another value{f' at {path}' if path else ''};"
                " check the model for excluded fields, validators that change values, and types that are too general"
            )
            raise InvalidValue(message, "invalid-value")

    def parse(self, text: str | bytes, key: str) -> T:
        try:
            return cast(T, json.loads(text) if self.model is None else adapter(self.model).validate_json(text))
        except ValueError as error:
            raise self._invalid(f"the value of {key!r}", error) from error

    def _invalid(self, subject: str, cause: object) -> InvalidValue:
        name = getattr(self.model, "__name__", self.model)
        return InvalidValue(f"{subject} does not match the handle's type {name}: {cause}", "invalid-value")


def to_plain(model: Any, value: object) -> Any:
    return adapter(model).dump_python(value, mode="json", by_alias=True, round_trip=True, warnings="error")


@functools.lru_cache(maxsize=256)
def adapter(model: Any) -> Any:
    # Imported here, so that programs without models start faster.
    from pydantic import TypeAdapter

    return TypeAdapter(model)
