"""Conversion between the application's types and stored values."""

import functools
import json
from typing import Any, Generic, TypeVar, cast

from .._errors import InvalidValue
from .fields import dump

T = TypeVar("T")


class Codec(Generic[T]):
    """Stores `bytes` as they are, `str` as UTF-8, and other types as JSON. Without a model, values are plain JSON."""

    def __init__(self, model: type[T] | None) -> None:
        self.model: Any = model

    def encode(self, value: T) -> bytes:
        if self.model is bytes and isinstance(value, bytes | bytearray | memoryview):
            return bytes(value)
        if self.model is str and isinstance(value, str):
            return value.encode()
        if self.model in (bytes, str):
            raise self._invalid("the new value", f"it is {type(value).__name__}")
        return dump(self.to_valid_json(value)).encode()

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
            return adapter(self.model).dump_python(value, mode="json", by_alias=True, round_trip=True, warnings="error")
        except ValueError as error:
            raise self._invalid("the new value", error) from error

    def to_valid_json(self, value: T) -> Any:
        """Like `to_json`, for a write. Models do not validate assignments, and reads reject invalid values."""
        plain = self.to_json(value)
        if self.model is not None:
            try:
                adapter(self.model).validate_json(dump(plain))
            except ValueError as error:
                raise self._invalid("the new value", error) from error
        return plain

    def parse(self, text: str | bytes, key: str) -> T:
        try:
            return cast(T, json.loads(text) if self.model is None else adapter(self.model).validate_json(text))
        except ValueError as error:
            raise self._invalid(f"the value of {key!r}", error) from error

    def _invalid(self, subject: str, cause: object) -> InvalidValue:
        name = getattr(self.model, "__name__", self.model)
        return InvalidValue(f"{subject} does not match the handle's type {name}: {cause}", "invalid-value")


@functools.lru_cache(maxsize=256)
def adapter(model: Any) -> Any:
    # Imported here, so that programs without models start faster.
    from pydantic import TypeAdapter

    return TypeAdapter(model)
