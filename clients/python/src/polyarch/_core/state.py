"""The stream of live state, and its events."""

import base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Generic, Literal

from .._errors import Rejected
from .calls import Form, Scope
from .effects import Emit, R, Steps
from .fields import dump
from .streams import Follower
from .wire import Json, Key, key_bytes, key_of


@dataclass(frozen=True)
class Selection:
    """The keys of live state, and the form of their records."""

    keyspace: str
    prefix: Key
    form: Form
    conditions: Sequence[Json] = ()
    key: Key | None = None
    order: Json = field(default_factory=dict)
    """The parameters `sort`, `order`, `reverse` and `limit`."""
    defaults: Json = field(default_factory=dict)

    def to_stored(self) -> Json:
        """The members with which a stored copy names its selection."""
        members: Json = {"prefix_base64": base64.b64encode(key_bytes(self.prefix)).decode()}
        if self.conditions:
            members["where"] = dump(self.conditions)
        if self.key is not None:
            members["key_base64"] = base64.b64encode(key_bytes(self.key)).decode()
        if self.order:
            members["order"] = self.order
        if self.form is Form.WITHOUT_CONTEXT:
            members["context"] = False
        return members


@dataclass(frozen=True)
class LiveEvent(Generic[R]):
    """A step of a copy of live state. A `reset` empties the copy, `keys` changes it, and at `synced` it is current."""

    kind: Literal["reset", "keys", "synced"]
    cursor: str | None
    """Resumes after this event. None while the copy is incomplete, which is from `reset` or a part until `synced`."""
    items: dict[str, R] = field(default_factory=dict)
    """The keys to store."""
    gone: tuple[str, ...] = ()
    """The keys to remove, which the copy may not have."""
    order: tuple[str, ...] | None = None
    """With `limit`: all keys of the copy in their order, if that has changed."""
    position: str | None = None
    """With `parts`: resumes after keys that have no cursor."""


class StateFollower(Follower):
    """A follower of live state. It has a cursor only while its copy is complete."""

    def __init__(self, scope: Scope, selection: Selection, cursor: str | None = None) -> None:
        super().__init__(scope, selection.keyspace, selection.prefix, cursor)
        self.form = selection.form
        self.query["state"] = "true"
        if selection.conditions:
            self.query["where"] = dump(selection.conditions)
        if selection.key is not None:
            self.query["key"] = key_bytes(selection.key)
        for name, value in (selection.order | selection.defaults).items():
            self.query[name] = value if isinstance(value, str) else dump(value)

    def connect(self) -> Steps[None]:
        try:
            yield from self._connect()
        except Rejected as error:
            # A stored cursor can be damaged, or belong to another cluster.
            if error.status != 400 or not (self.cursor or self.position):
                raise
            self.reset()
            yield from self._connect()

    def reset(self) -> None:
        self.cursor = None
        self.position = None

    def advance(self, name: str, cursor: str) -> None:
        """Follows the position of an event. No id of a listing is a cursor."""
        if name == "reset":
            self.reset()
        elif name == "part":
            self.cursor = None
            self.position = cursor
        elif name == "synced" or self.cursor is not None:
            self.position = None
            self.cursor = cursor or self.cursor

    def _connect(self) -> Steps[None]:
        try:
            yield from super().connect()
        except Rejected as error:
            if error.status in (414, 431) and "where" in self.query:
                message = "the conditions of the view are too long for a URL; use fewer or shorter values"
                raise Rejected(message, "too-large", error.status) from error
            raise


class LiveEvents(StateFollower):
    """Emits a `LiveEvent` for each event, and keeps no copy."""

    def __init__(
        self,
        scope: Scope,
        selection: Selection,
        decode: Callable[[Json], object],
        cursor: str | None,
        is_in_parts: bool,
    ) -> None:
        super().__init__(scope, selection, cursor or None)
        self.is_in_parts = is_in_parts
        self._decode = decode

    def on_event(self, name: str, cursor: str, data: Json) -> Steps[None]:
        self.advance(name, cursor)
        if name == "reset":
            yield Emit(LiveEvent("reset", None))
        elif name == "synced":
            yield Emit(LiveEvent("synced", self.cursor))
        elif "items" in data:
            items = {key_of(item): self._decode(item) for item in data["items"]}
            order = tuple(map(key_of, data["order"])) if "order" in data else None
            yield Emit(LiveEvent("keys", self.cursor, items, tuple(map(key_of, data["gone"])), order, self.position))
