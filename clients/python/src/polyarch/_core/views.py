"""Live views."""

import bisect
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NoReturn

from .._errors import InvalidValue, OpenConflict, Rejected
from .calls import Scope
from .effects import Emit, R, Receive, Steps
from .state import Selection, StateFollower
from .streams import log
from .wire import Json, from_stored, has_value, key_bytes, key_of, to_stored

# After a slow iteration, the buffers of the connection can be full, so that the node still has events to send.
QUIET_SECONDS_MAX = 0.1
# Events that never pause must not keep the application from receiving views.
CATCH_UP_SECONDS = 0.25
RECENT_MAX = 500
INSERTIONS_MAX = 100
STORED_OPTIONS = {
    "prefix_base64": "prefix",
    "key_base64": "key",
    "where": "`where`",
    "context": "`context`",
    "order": "order or limit",
}


@dataclass(frozen=True)
class Records:
    """The records of a view as the node sent them. Successive views share `older`; None is a key that is gone."""

    older: Mapping[str, Json] = field(default_factory=dict)
    recent: Mapping[str, Json | None] = field(default_factory=dict)

    def updated(self, changes: Mapping[str, Json | None]) -> "Records":
        records = Records(self.older, {**self.recent, **changes})
        return Records(records.all()) if len(records.recent) > RECENT_MAX else records

    def __contains__(self, key: str) -> bool:
        return self.recent.get(key, self.older.get(key)) is not None

    def all(self) -> dict[str, Json]:
        return {key: item for key, item in {**self.older, **self.recent}.items() if item is not None}


class View(dict[str, R]):
    """The keys of a live view at one moment, in byte order or that of its `sort`."""

    cursor: str
    """The position of this view in the stream."""
    is_synced: bool
    """False for a stored copy, and for the last changes before an outage."""
    errors: dict[str, Exception]
    """The keys that are left out, because their values do not match the handle's type."""
    _selection: Selection
    _records: Records

    def to_json(self) -> str:
        """The records as they were received, and the cursor. `live(stored=...)` continues from them."""
        members = {"cursor": self.cursor, "items": list(self._records.all().values())}
        return to_stored(self._selection.keyspace, self._selection.to_stored() | members)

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


class LiveView(StateFollower):
    """Applies all events that have arrived, and then emits one `View` if the copy is complete and has changed."""

    def __init__(
        self,
        scope: Scope,
        selection: Selection,
        decode: Callable[[Json], object],
        stored: str | bytes | None,
        in_place: bool,
    ) -> None:
        super().__init__(scope, selection)
        self.is_in_parts = True
        self._selection = selection
        self._decode = decode
        self._is_in_place = in_place
        self._iteration_seconds = 0.0
        self.reset()
        if stored is not None:
            self._restore(from_stored(selection.keyspace, stored))

    def follow(self) -> Steps[None]:
        yield from self._emit()
        yield from super().follow()

    def connect(self) -> Steps[None]:
        self._is_synced = False
        return super().connect()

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
        self.advance(name, cursor)
        if name == "synced":
            self._is_synced = True
            self._is_changed = True
        if "order" in data:
            self._order = list(map(key_of, data["order"]))
        for item in data.get("items", ()):
            self._pending[key_of(item)] = item
            self._is_changed = True
        for key in map(key_of, data.get("gone", ())):
            # After a resumption, the node does not know which documents had matched.
            if not self._selection.conditions or key in self._pending or key in self._records:
                self._pending[key] = None
                self._is_changed = True

    def reset(self) -> None:
        super().reset()
        self._copy = SortedCopy()
        self._records = Records()
        self._order = []
        self._errors: dict[str, Exception] = {}
        self._pending: dict[str, Json | None] = {}
        self._is_synced = False
        self._is_changed = False

    def _restore(self, stored: Json) -> None:
        selection = self._selection.to_stored()
        for name, option in STORED_OPTIONS.items():
            if stored.get(name) != selection.get(name):
                raise ValueError(f"the stored copy belongs to a view with another {option}")
        try:
            self._pending = {key_of(item): item for item in stored["items"]}
            if not all(map(has_value, stored["items"])):
                raise TypeError("a key has no value")
            self._order = list(self._pending) if self._selection.order else []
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
                log.warning("the view of %r leaves out a key: %s", self._selection.keyspace, error)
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
        if self._order:
            records = self._records.all()
            self._records = Records({key: records[key] for key in self._order})
            view = View((key, view[key]) for key in self._order if key in view)
        view.cursor = self.cursor
        view.is_synced = self._is_synced
        view.errors = dict(self._errors)
        view._selection = self._selection
        view._records = self._records
        started = time.monotonic()
        yield Emit(view)
        self._iteration_seconds = time.monotonic() - started
