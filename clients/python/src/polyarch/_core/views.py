"""Live views."""

import base64
import bisect
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NoReturn

from .._errors import InvalidValue, OpenConflict, Rejected
from .calls import Scope
from .effects import Emit, R, Receive, Steps
from .streams import Follower, log
from .wire import Json, Key, from_stored, key_bytes, key_of, to_stored

# After a slow iteration, the buffers of the connection can be full, so that the node still has events to send.
QUIET_SECONDS_MAX = 0.1
# Events that never pause must not keep the application from receiving views.
CATCH_UP_SECONDS = 0.25
RECENT_MAX = 500
INSERTIONS_MAX = 100


@dataclass(frozen=True)
class Records:
    """The records of a view as the node sent them. Successive views share `older`; None is a key that is gone."""

    older: Mapping[str, Json] = field(default_factory=dict)
    recent: Mapping[str, Json | None] = field(default_factory=dict)

    def updated(self, changes: Mapping[str, Json | None]) -> "Records":
        records = Records(self.older, {**self.recent, **changes})
        return Records(records.all()) if len(records.recent) > RECENT_MAX else records

    def all(self) -> dict[str, Json]:
        return {key: item for key, item in {**self.older, **self.recent}.items() if item is not None}


class View(dict[str, R]):
    """The keys of a live view at one moment, in byte order."""

    cursor: str
    """The position of this view in the stream."""
    is_synced: bool
    """False for a stored copy, and for the last changes before an outage."""
    errors: dict[str, Exception]
    """The keys that are left out, because their values do not match the handle's type."""
    _keyspace: str
    _prefix: str
    _records: Records

    def to_json(self) -> str:
        """The records as they were received, and the cursor. `live(stored=...)` continues from them."""
        members = {"prefix_base64": self._prefix, "cursor": self.cursor, "items": list(self._records.all().values())}
        return to_stored(self._keyspace, members)

    def __missing__(self, key: str) -> NoReturn:
        raise self.errors.get(key) or KeyError(key)


class SortedCopy:
    """Values in the byte order of their keys. A dictionary cannot insert in the middle, so lists keep the order."""

    def __init__(self) -> None:
        self.values: View[object] = View()
        self._keys: list[str] = []
        self._in_order: list[object] = []
        self._has_gaps = False

    def update(self, changed: dict[str, object], gone: list[str]) -> None:
        if len(changed) + len(gone) > INSERTIONS_MAX:
            values = self.values | changed
            for key in gone:
                values.pop(key, None)
            self._keys = sorted(values, key=key_bytes)
            self._in_order = [values[key] for key in self._keys]
            self.values = View(zip(self._keys, self._in_order, strict=True))
            return
        for key in gone:
            if key in self.values:
                index = self._index(key)
                del self.values[key], self._keys[index], self._in_order[index]
                self._has_gaps = True
        first_inserted = len(self._keys)
        for key, value in changed.items():
            index = self._index(key)
            if key in self.values:
                self.values[key] = value
                self._in_order[index] = value
            else:
                self._keys.insert(index, key)
                self._in_order.insert(index, value)
                first_inserted = min(first_inserted, index)
        self._reorder(first_inserted)

    def snapshot(self) -> View[object]:
        # A dictionary with the gaps of deleted keys takes several times as long to copy.
        if self._has_gaps:
            self.values = View(self.values)
            self._has_gaps = False
        return View(self.values)

    def _reorder(self, start: int) -> None:
        if start < len(self._keys) / 2:
            self.values = View(zip(self._keys, self._in_order, strict=True))
            return
        while len(self.values) > start:
            self.values.popitem()
        self.values.update(zip(self._keys[start:], self._in_order[start:], strict=True))

    def _index(self, key: str) -> int:
        return bisect.bisect_left(self._keys, key_bytes(key), key=key_bytes)


class LiveView(Follower):
    """Applies all events that have arrived, and then emits one `View` if the copy is complete and has changed."""

    def __init__(
        self,
        scope: Scope,
        keyspace: str,
        prefix: Key,
        decode: Callable[[Json], object],
        stored: str | bytes | None,
        in_place: bool,
    ) -> None:
        super().__init__(scope, keyspace, prefix)
        self.query["state"] = "true"
        self._keyspace = keyspace
        self._prefix = base64.b64encode(key_bytes(prefix)).decode()
        self._decode = decode
        self._is_in_place = in_place
        self._iteration_seconds = 0.0
        self._reset()
        if stored is not None:
            self._restore(from_stored(keyspace, stored))

    def follow(self) -> Steps[None]:
        yield from self._emit()
        yield from super().follow()

    def connect(self) -> Steps[None]:
        self._is_synced = False
        try:
            yield from super().connect()
        except Rejected as error:
            # A stored cursor can be damaged, or belong to another cluster.
            if error.status != 400 or self.cursor is None:
                raise
            self._reset()
            yield from super().connect()

    def receive(self) -> Steps[bool]:
        chunk = yield Receive()
        quiet_seconds = min(self._iteration_seconds / 4, QUIET_SECONDS_MAX)
        until = time.monotonic() + min(self._iteration_seconds, 1) + CATCH_UP_SECONDS
        while chunk is not None:
            if not (yield from self.handle(chunk)):
                return False
            chunk = (yield Receive(quiet_seconds)) if time.monotonic() < until else None
        if self._is_synced:
            yield from self._emit()
        return True

    def on_outage(self) -> Steps[None]:
        self._is_synced = False
        return self._emit()

    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        yield from ()
        if name == "reset":
            self._reset()
            return
        if name == "synced":
            self._is_synced = True
        for item in data.get("items", ()):
            self._pending[key_of(item)] = item
        for item in data.get("gone", ()):
            self._pending[key_of(item)] = None
        # No id of a listing is a cursor.
        if self._is_synced or self.cursor is not None:
            self.cursor = cursor or self.cursor
        self._is_changed |= bool(data)

    def _reset(self) -> None:
        self.cursor = None
        self._copy = SortedCopy()
        self._records = Records()
        self._errors: dict[str, Exception] = {}
        self._pending: dict[str, Json | None] = {}
        self._is_synced = False
        self._is_changed = False

    def _restore(self, stored: Json) -> None:
        if stored.get("prefix_base64") != self._prefix:
            raise ValueError("the stored copy belongs to a view with another prefix")
        try:
            self._pending = {key_of(item): item for item in stored["items"]}
            self._apply_pending()
            self.cursor = stored["cursor"]
            if not isinstance(self.cursor, str) or not self.cursor:
                raise TypeError("the cursor is not a string")
        except (AttributeError, KeyError, TypeError, Rejected) as error:
            raise ValueError(f"the stored copy is damaged: {error!r}") from error
        self._is_changed = True

    def _apply_pending(self) -> None:
        changed = {}
        for key, item in self._pending.items():
            self._errors.pop(key, None)
            try:
                if item is not None:
                    changed[key] = self._decode(item)
            except (InvalidValue, OpenConflict) as error:
                log.warning("the view of %r leaves out a key: %s", self._keyspace, error)
                self._errors[key] = error
        self._copy.update(changed, [key for key in self._pending if key not in changed])
        self._records = self._records.updated(self._pending)
        self._pending = {}

    def _emit(self) -> Steps[None]:
        if not self._is_changed or self.cursor is None:
            return
        self._is_changed = False
        self._apply_pending()
        view = self._copy.values if self._is_in_place else self._copy.snapshot()
        view.cursor = self.cursor
        view.is_synced = self._is_synced
        view.errors = dict(self._errors)
        view._keyspace = self._keyspace
        view._prefix = self._prefix
        view._records = self._records
        started = time.monotonic()
        yield Emit(view)
        self._iteration_seconds = time.monotonic() - started
