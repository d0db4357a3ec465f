"""Scans and watches, and the stream that watches and live views follow."""

import dataclasses
import json
import logging
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from .._errors import Rejected, SessionBehind, Unavailable
from .calls import Call, Form, Scope, error_of, has_expired, is_final_at_node, probe_preferred_nodes
from .effects import Emit, NetworkError, Receive, Steps, backoff, sleep_at_least
from .wire import Json, Key, bytes_of, deadline_of, key_bytes, key_of, segment

PAGE_KEYS = 1000
# The delay before a stream resumes grows only while streams fail sooner than this.
STABLE_SECONDS = 10

log = logging.getLogger("polyarch")


@dataclass(frozen=True)
class Current:
    """The values and the deadline of a key when its change was delivered. An absent key has no values."""

    values: tuple[bytes, ...] | None
    """None if the node could not send them. Remove the key from a cache then."""
    expires_at: datetime | None
    deadlines: tuple[datetime | None, ...] = dataclasses.field(default=(), compare=False)
    """The deadline of each value. A sibling of an `mv` key can expire before the key."""


@dataclass(frozen=True)
class Change:
    """A part of a write. `field` is a JSON Pointer in a document.

    `op` is put, delete, expire, add, remove or count. A newer node can send other operations.
    """

    key: str
    op: str
    field: str
    value: bytes | None
    supersedes: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    """The GTIDs of the writes whose values the change replaces."""
    current: Current | None = dataclasses.field(default=None, compare=False)
    """What a cache must store, because `value` can have lost to a concurrent write.

    It is None for sets, and if a later change of the key has it.
    """


@dataclass(frozen=True)
class Event:
    """The start of a watch, one write, or a reset after missed writes. `cursor` resumes a watch after the event."""

    kind: Literal["ready", "write", "reset"]
    cursor: str
    gtid: str | None = None
    changes: tuple[Change, ...] = ()
    hlc: str | None = None
    """The timestamp of a write: Unix milliseconds, a period and a counter."""


class Listing:
    """The pages of a scan."""

    def __init__(
        self,
        scope: Scope,
        keyspace: str,
        prefix: Key,
        start: Key | None,
        end: Key | None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        has_values: bool = True,
        form: Form = Form.FULL,
    ) -> None:
        if limit is not None and (not isinstance(limit, int) or limit < 0):
            raise ValueError("`limit` must be a number of keys, or None")
        self.is_done = limit == 0
        self._remaining = limit
        self._scope = scope
        self._keyspace = keyspace
        self._form = form
        self._path = f"/v1/keyspaces/{segment(keyspace)}/keys"
        self._query: dict[str, str | bytes] = {
            "prefix": key_bytes(prefix),
            "start": key_bytes("" if start is None else start),
            "end": key_bytes("" if end is None else end),
            "limit": str(PAGE_KEYS if limit is None else min(limit + 1, PAGE_KEYS)),
            "values": json.dumps(has_values),
            "stale": json.dumps(scope.stale),
            "reverse": json.dumps(bool(reverse)),
        }
        self._held: list[Json] = []

    def next_page(self) -> Steps[list[Json]]:
        items = yield from self._next_records()
        if self._remaining is None:
            return items
        items = items[: self._remaining]
        self._remaining -= len(items)
        self.is_done |= self._remaining == 0
        return items

    def _next_records(self) -> Steps[list[Json]]:
        """Complete records. The last one of a page is held back, because a set can continue on the next page."""
        call = Call(
            self._scope, "read", "GET", self._path, query=self._query, keyspaces=[self._keyspace], form=self._form
        )
        page = yield from call.json()
        items: list[Json] = page["items"]
        if self._held and items and key_of(items[0]) == key_of(self._held[0]):
            self._held[0].setdefault("siblings", []).extend(items.pop(0).get("siblings", ()))
        items = self._held + items
        if page["next"] is None:
            self.is_done = True
            return items
        self._query |= {"after": page["next"], "limit": str(PAGE_KEYS)}
        self._held = items[-1:]
        return items[:-1]


class EventParser:
    """Splits a node's stream into server-sent events, each with a name, an id and data."""

    def __init__(self) -> None:
        self._partial = bytearray()

    def feed(self, chunk: bytes) -> list[tuple[str, str, Json]]:
        searched = max(len(self._partial) - 1, 0)
        self._partial += chunk
        end = self._partial.rfind(b"\n\n", searched)
        if end < 0:
            return []
        complete = self._partial[:end].decode()
        del self._partial[: end + 2]
        events = []
        for event in complete.split("\n\n"):
            fields = {name: value.strip() for name, _, value in (line.partition(":") for line in event.split("\n"))}
            events.append((fields.get("event", ""), fields.get("id", ""), json.loads(fields.get("data") or "{}")))
        return events


class Follower(ABC):
    """A stream of `/v1/changes` that resumes from `cursor` after a failure."""

    def __init__(self, scope: Scope, keyspace: str, prefix: Key, cursor: str | None = None) -> None:
        self.scope = scope
        self.query: dict[str, str | bytes] = {"keyspace": keyspace, "prefix": key_bytes(prefix)}
        self.cursor = cursor
        # After a part of live state, which has no cursor: where the stream resumes.
        self.position: str | None = None
        self.form = Form.FULL
        self.is_in_parts = False
        self._parser = EventParser()
        # The position in the list of the node that calls preferred when the stream began; None before the first.
        self._rank: int | None = None
        # Since when the nodes have rejected every token of the function.
        self._rejected_since: float | None = None

    def follow(self) -> Steps[None]:
        failures = 0
        while True:
            started = time.monotonic()
            try:
                if failures:
                    yield backoff(failures)
                yield from self._connect_within_share()
                while (yield from self.receive()) and not (yield from self._should_move()):
                    pass
            except SessionBehind:
                # Only the application can decide to continue from an older state.
                raise
            except Rejected as error:
                if not self._outlasts(error):
                    raise
                log.warning("the stream of %r will resume with another token: %s", self.query["keyspace"], error)
            except (Unavailable, NetworkError) as error:
                self._rejected_since = None
                if self._rank is None and not self.can_start_later(error):
                    raise
                log.warning("the stream of %r will resume after an error: %s", self.query["keyspace"], error)
                if isinstance(error, Unavailable):
                    yield from self.on_outage()
            failures = 1 if time.monotonic() - started > STABLE_SECONDS else failures + 1

    def connect(self) -> Steps[None]:
        query = self.query | {"after": self.position or self.cursor or ""}
        yield from Call(
            self.scope, "stream", "GET", "/v1/changes", query=query, form=self.form, is_in_parts=self.is_in_parts
        ).send()
        self._parser = EventParser()
        self._rank = self._preferred_rank()
        self._rejected_since = None

    def receive(self) -> Steps[bool]:
        """Waits for events and handles them. Returns whether the node continues the stream."""
        return (yield from self.handle((yield Receive())))

    def handle(self, chunk: bytes) -> Steps[bool]:
        for name, cursor, data in self._parser.feed(chunk):
            if name == "problem":
                error = error_of(data)
                if is_final_at_node(error):
                    return False
                raise error
            if "token" in data:
                self.scope.session.record(data["token"])
            yield from self.on_event(name, cursor, data)
        return bool(chunk)

    def can_start_later(self, error: Exception) -> bool:
        """Whether to keep trying after the first request has failed."""
        return getattr(error, "code", "") != "untrusted-certificate"

    def on_outage(self) -> Steps[None]:
        """Runs when no node continues the stream."""
        yield from ()

    @abstractmethod
    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        """Handles an event. An idle stream sends events that have only a cursor."""

    def _connect_within_share(self) -> Steps[None]:
        """Connects, and obeys each 429 until then."""
        deadline = time.monotonic() + self.scope.timeout
        while True:
            try:
                return (yield from self.connect())
            except Rejected as error:
                seconds = error._retry_after_seconds
                is_persistent = self._rank is not None or self.can_start_later(error)
                if seconds is None or (not is_persistent and time.monotonic() + seconds > deadline):
                    raise
                log.warning("the stream of %r will resume after a wait: %s", self.query["keyspace"], error)
            yield from self.on_outage()
            yield sleep_at_least(seconds)

    def _outlasts(self, rejection: Rejected) -> bool:
        """Whether to try again after the nodes have rejected a new token.

        A cache in the function can keep a token that has just expired by a node's clock, so a running stream keeps
        trying for one timeout.
        """
        is_running = self._rank is not None
        if not (is_running and has_expired(rejection) and self.scope.nodes.credentials.is_renewable):
            return False
        now = time.monotonic()
        if self._rejected_since is None:
            self._rejected_since = now
        return now - self._rejected_since < self.scope.timeout

    def _should_move(self) -> Steps[bool]:
        """A stream that stayed at another site would add that site's newest writes to the session."""
        if not self._rank or self.cursor is None:
            return False
        yield from probe_preferred_nodes(self.scope)
        return self._preferred_rank() < self._rank

    def _preferred_rank(self) -> int:
        nodes = self.scope.nodes
        return nodes.all.index(nodes.in_order()[0])


class Watch(Follower):
    """Emits an `Event` for each write."""

    _announcement: Literal["ready", "reset"] | None = "ready"

    def can_start_later(self, error: Exception) -> bool:
        """Without a cursor, a later start would silently miss the writes until then."""
        return self.cursor is not None and super().can_start_later(error)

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
            changes = tuple(map(change_of, data["changes"]))
            yield Emit(Event("write", cursor, data["gtid"], changes, data["hlc"]))


def change_of(change: Json) -> Change:
    has_value = "value" in change or "value_base64" in change
    value = bytes_of(change, "value") if has_value else None
    supersedes = tuple(change["supersedes"])
    current = current_of(change.get("current"))
    return Change(key_of(change), change["op"], change.get("field", ""), value, supersedes, current)


def current_of(current: Json | None) -> Current | None:
    if current is None:
        return None
    if current.get("omitted"):
        return Current(None, None)
    values = tuple(bytes_of(sibling, "value") for sibling in current["siblings"])
    expires_at = deadline_of(current)
    return Current(values, expires_at, tuple(deadline_of(sibling) or expires_at for sibling in current["siblings"]))
