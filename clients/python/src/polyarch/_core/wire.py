"""Keys, values and commits in the JSON of the HTTP API."""

import base64
import json
import math
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any, TypeAlias
from urllib.parse import quote

from .._errors import ConditionFailed, Unavailable
from .calls import Call, Form, Scope
from .effects import R, Steps, backoff
from .queues import Name, Turn
from .text import utf8

Key: TypeAlias = str | bytes
Json: TypeAlias = dict[str, Any]

# The members of edits whose order among themselves does not matter.
COMMUTING = ("increment", "add_base64")
STORED_VERSION = 1


def key_bytes(key: Key) -> bytes:
    if isinstance(key, str):
        return utf8(key, errors="surrogateescape")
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
    if "key" in item:
        return str(item["key"])
    return key_text(bytes_of(item, "key"))


def has_value(item: Json) -> bool:
    """Whether the key of a record exists."""
    return "document" in item or bool(item.get("siblings"))


def key_text(key: Key) -> str:
    return key_bytes(key).decode(errors="surrogateescape")


def place(keyspace: str, key: Key) -> Json:
    return {"keyspace": keyspace} | member("key", key_bytes(key))


def lifetime(ttl: float | None) -> Json:
    if ttl is None:
        return {}
    if not ttl > 0:
        raise ValueError("`ttl` must be a positive number of seconds")
    return {"ttl": math.ceil(ttl)}


def deadline_of(item: Json) -> datetime | None:
    deadline_ms = item.get("expires_ms")
    return None if deadline_ms is None else datetime.fromtimestamp(deadline_ms / 1000, UTC)


def segment(name: str) -> str:
    """A name as one segment of a path. A URL would resolve the names `.` and `..`."""
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return quote(name, safe="")


def to_stored(keyspace: str, members: Json) -> str:
    """The JSON in which an application keeps a view or a document."""
    return json.dumps({"version": STORED_VERSION, "keyspace": keyspace} | members, separators=(",", ":"))


def from_stored(keyspace: str, text: str | bytes) -> Json:
    stored = json.loads(text)
    if not isinstance(stored, dict) or stored.get("version") != STORED_VERSION:
        raise ValueError("the text is not a result of `to_json`, or is that of a newer release")
    if stored.get("keyspace") != keyspace:
        raise ValueError(f"the stored copy belongs to the keyspace {stored.get('keyspace')!r}, not to {keyspace!r}")
    return stored


def read(scope: Scope, keyspace: str, key: Key, form: Form, waited_seconds: float = 0) -> Steps[Json]:
    return (yield from read_all(scope, keyspace, [key], form, waited_seconds))[0]


def read_all(
    scope: Scope, keyspace: str, keys: Sequence[Key], form: Form, waited_seconds: float = 0
) -> Steps[list[Json]]:
    """Reads records with one request. Unlike the route of a key, this one accepts every key."""
    body = {"keys": [place(keyspace, key) for key in keys], "stale": scope.stale}
    call = Call(
        scope,
        "read",
        "POST",
        "/v1/read",
        body,
        keyspaces=[keyspace],
        is_divisible=len(keys) > 1,
        waited_seconds=waited_seconds,
        form=form,
    )
    items: list[Json] = (yield from call.json())["items"]
    if list(map(key_of, items)) != list(map(key_text, keys)):
        raise Unavailable("the response has other keys than the request; is a proxy caching it?", "wrong-response")
    return items


def whole_objects(scope: Scope, keyspace: str, key: Key) -> Steps[set[str]]:
    """The paths at which the node stores an object of a document as one value."""
    body = {"keys": [place(keyspace, key)], "explain": True, "stale": True}
    response = yield from Call(scope, "read", "POST", "/v1/read", body, keyspaces=[keyspace], form=Form.LEAN).json()
    paths = set()
    for field in response["items"][0]["fields"]:
        if any(one.get("value", "").startswith('{"') for one in field["siblings"]):
            paths.add(field["path"])
    return paths


def take_turn(scope: Scope, keyspace: str, keys: Sequence[Key]) -> Steps[Turn]:
    """Waits for the session's earlier writes of the keys. Later ones wait until the turn ends."""
    return scope.session.write_order.get().enter({(keyspace, key_bytes(key)): None for key in keys})


def commit(scope: Scope, edits: Sequence[Json], conditions: Sequence[Json] = (), local: bool = False) -> Steps[None]:
    """Writes after the session's earlier writes of the same keys."""
    operations: dict[Name, str | None] = {}
    for edit in (*edits, *conditions):
        name = (edit["keyspace"], bytes_of(edit, "key"))
        operation = commuting_operation(edit)
        operations[name] = operation if operations.get(name, operation) == operation else None
    with (yield from scope.session.write_order.get().enter(operations)) as turn:
        yield from commit_in_turn(scope, edits, conditions, local, turn.waited_seconds)


def commuting_operation(edit: Json) -> str | None:
    if "fields" in edit and all("add" in field for field in edit["fields"]):
        return "increment"
    return next((one for one in COMMUTING if one in edit), None)


def commit_in_turn(
    scope: Scope, edits: Sequence[Json], conditions: Sequence[Json] = (), local: bool = False, waited_seconds: float = 0
) -> Steps[None]:
    yield from commit_reporting(scope, edits, conditions, local, waited_seconds)


def commit_reporting(
    scope: Scope, edits: Sequence[Json], conditions: Sequence[Json] = (), local: bool = False, waited_seconds: float = 0
) -> Steps[bool]:
    """Like `commit_in_turn`, and returns whether anything has changed."""
    if not edits and not conditions:
        return False
    body = {"edits": edits, "conditions": conditions, "local": local}
    keyspaces = {edit["keyspace"] for edit in (*edits, *conditions)}
    call = Call(scope, "commit", "POST", "/v1/batch", body, keyspaces=keyspaces, waited_seconds=waited_seconds)
    response = yield from call.send()
    return b'"gtid":null' not in response.body


def commit_update(scope: Scope, edit: Json) -> Steps[None]:
    """Writes the merge of siblings, which a node rejects in a keyspace that hides them. The caller holds the key."""
    body = {"edits": [edit]}
    yield from Call(scope, "commit", "POST", "/v1/batch", body, keyspaces=[edit["keyspace"]], is_update=True).send()


def until_unchanged(scope: Scope, attempt: Callable[[], Steps[R]]) -> Steps[R]:
    """Repeats a read and its write while the node rejects the write because another one came first."""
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
