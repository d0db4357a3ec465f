"""Scans, watches and live views."""

import json
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

import httpx

from .._errors import Rejected, SessionBehind, Unavailable
from .calls import Call, Scope, backoff, describe, error_of, is_final_at_node
from .effects import Emit, Receive, Steps
from .wire import Json, Key, bytes_of, key_bytes, key_of, segment

PAGE_KEYS = 1000
# The delay before a stream resumes grows only while streams fail sooner than this.
STABLE_SECONDS = 10

log = logging.getLogger("polyarch")


@dataclass(frozen=True)
class Change:
    """A part of a write. `op` is put, delete, add, remove or count; `field` is a JSON Pointer in a document."""

    key: str
    op: str
    field: str
    value: bytes | None


@dataclass(frozen=True)
class Event:
    """The start of a watch, one write, or a reset after missed writes. `cursor` resumes a watch after the event."""

    kind: Literal["ready", "write", "reset"]
    cursor: str
    gtid: str | None = None
    changes: tuple[Change, ...] = ()


class Listing:
    """The pages of a scan."""

    def __init__(self, scope: Scope, keyspace: str, prefix: Key, start: Key, end: Key) -> None:
        self.is_done = False
        self._scope = scope
        self._path = f"/v1/keyspaces/{segment(keyspace)}/keys"
        self._query: dict[str, str | bytes] = {
            "prefix": key_bytes(prefix),
            "start": key_bytes(start),
            "end": key_bytes(end),
            "limit": str(PAGE_KEYS),
            "values": "true",
            "stale": json.dumps(scope.stale),
        }
        self._held: list[Json] = []

    def next_page(self) -> Steps[list[Json]]:
        """Complete records. The last one of a page is held back, because a set can continue on the next page."""
        page = yield from Call(self._scope, "read", "GET", self._path, query=self._query).json()
        items: list[Json] = page["items"]
        if self._held and items and key_of(items[0]) == key_of(self._held[0]):
            self._held[0]["siblings"] += items.pop(0)["siblings"]
        items = self._held + items
        if page["next"] is None:
            self.is_done = True
            return items
        self._query["after"] = page["next"]
        self._held = items[-1:]
        return items[:-1]


class Follower(ABC):
    """A stream of `/v1/changes` that resumes from `cursor` after a failure."""

    def __init__(self, scope: Scope, keyspace: str, prefix: Key, cursor: str | None = None) -> None:
        self.scope = scope
        self.query: dict[str, str | bytes] = {"keyspace": keyspace, "prefix": key_bytes(prefix)}
        self.cursor = cursor

    def follow(self) -> Steps[None]:
        yield from self.connect()
        failures = 0
        while True:
            started = time.monotonic()
            try:
                if failures:
                    yield backoff(failures)
                    yield from self.connect()
                yield from self._receive()
            except SessionBehind:
                # Only the application can decide to continue from an older state.
                raise
            except (Unavailable, httpx.RequestError) as error:
                log.warning("the stream of %r will resume after an error: %s", self.query["keyspace"], describe(error))
            failures = 1 if time.monotonic() - started > STABLE_SECONDS else failures + 1

    def _receive(self) -> Steps[None]:
        """Returns when the node cannot continue the stream."""
        while event := (yield Receive()):
            data = json.loads(event.data) if event.data else {}
            if event.event == "problem":
                error = error_of(data)
                if is_final_at_node(error):
                    return
                raise error
            if "token" in data:
                self.scope.session.record(data["token"])
            yield from self.on_event(event.event, event.id, data)

    def connect(self) -> Steps[None]:
        query = self.query | {"after": self.cursor or ""}
        yield from Call(self.scope, "stream", "GET", "/v1/changes", query=query).send()

    @abstractmethod
    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        """Handles an event. An idle stream sends events that have only a cursor."""


class Watch(Follower):
    """Emits an `Event` for each write."""

    _announcement: Literal["ready", "reset"] | None = "ready"

    def connect(self) -> Steps[None]:
        try:
            yield from super().connect()
        except Rejected as error:
            if error.code != "watch-gap":
                raise
            self.cursor = None
            self._announcement = "reset"
            yield from super().connect()

    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        self.cursor = cursor or self.cursor
        if name == "ready" and self._announcement:
            yield Emit(Event(self._announcement, cursor))
            self._announcement = None
        elif "changes" in data:
            yield Emit(Event("write", cursor, data["gtid"], tuple(map(change_of, data["changes"]))))


class LiveView(Follower):
    """Emits a copy of the keys whenever it is complete and has changed."""

    def __init__(self, scope: Scope, keyspace: str, prefix: Key, decode: Callable[[Json], object]) -> None:
        super().__init__(scope, keyspace, prefix)
        self.query["state"] = "true"
        self._decode = decode
        self._copy: dict[str, object] = {}
        self._is_listing = True
        self._is_synced = False

    def connect(self) -> Steps[None]:
        self._is_synced = False
        yield from super().connect()

    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        if name == "reset":
            self._copy = {}
            self.cursor = None
            self._is_listing = True
            self._is_synced = False
        elif name == "synced":
            self._is_listing = False
            self._is_synced = True
        for item in data.get("items", ()):
            self._copy[key_of(item)] = self._decode(item)
        for item in data.get("gone", ()):
            self._copy.pop(key_of(item), None)
        if not self._is_listing:
            self.cursor = cursor or self.cursor
        if self._is_synced and data:
            yield Emit({key: self._copy[key] for key in sorted(self._copy, key=key_bytes)})


def change_of(change: Json) -> Change:
    has_value = "value" in change or "value_base64" in change
    value = bytes_of(change, "value") if has_value else None
    return Change(key_of(change), change["op"], change.get("field", ""), value)
