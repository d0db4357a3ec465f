"""Keys, values and commits in the JSON of the HTTP API."""

import base64
import math
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias
from urllib.parse import quote

from .._errors import ConditionFailed
from .calls import Call, Scope, backoff
from .effects import R, Steps

Key: TypeAlias = str | bytes
Json: TypeAlias = dict[str, Any]


def key_bytes(key: Key) -> bytes:
    if isinstance(key, str):
        return key.encode(errors="surrogateescape")
    if isinstance(key, bytes):
        return key
    raise TypeError(f"a key must be str or bytes, not {type(key).__name__}")


def member(name: str, data: bytes) -> Json:
    """The member `name`, or `name_base64` for bytes that are not UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def bytes_of(item: Json, name: str) -> bytes:
    """The inverse of `member`."""
    if name in item:
        return str(item[name]).encode()
    return base64.b64decode(item[f"{name}_base64"])


def key_of(item: Json) -> str:
    return bytes_of(item, "key").decode(errors="surrogateescape")


def place(keyspace: str, key: Key) -> Json:
    return {"keyspace": keyspace} | member("key", key_bytes(key))


def lifetime(ttl: float | None) -> Json:
    if ttl is None:
        return {}
    if not ttl > 0:
        raise ValueError("`ttl` must be a positive number of seconds")
    return {"ttl": math.ceil(ttl)}


def segment(name: str) -> str:
    """A name as one segment of a path. A URL would resolve the names `.` and `..`."""
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return quote(name, safe="")


def read(scope: Scope, keyspace: str, key: Key) -> Steps[Json]:
    """Reads one record. Unlike the route of a key, this one accepts every key."""
    body = {"keys": [place(keyspace, key)], "stale": scope.stale}
    item: Json = (yield from Call(scope, "read", "POST", "/v1/read", body).json())["items"][0]
    return item


def commit(scope: Scope, edits: Sequence[Json], conditions: Sequence[Json] = (), local: bool = False) -> Steps[None]:
    if edits or conditions:
        body = {"edits": edits, "conditions": conditions, "local": local}
        yield from Call(scope, "commit", "POST", "/v1/batch", body).send()


def until_unchanged(scope: Scope, attempt: Callable[[], Steps[R]]) -> Steps[R]:
    """Repeats a read and its write while other writers of a certified key come first."""
    deadline = time.monotonic() + scope.timeout
    failures = 0
    while True:
        try:
            return (yield from attempt())
        except ConditionFailed:
            if time.monotonic() >= deadline:
                raise
        yield backoff(failures)
        failures += 1
