"""Handles of keyspaces. `Documents` has its own module."""

import base64
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, TypeVar

from ._core import bulk, wire
from ._core.calls import Form, Scope
from ._core.codec import Codec, T
from ._core.effects import Emit, Steps
from ._core.state import Selection
from ._core.streams import Event, Listing, Watch
from ._core.views import LiveView, View
from ._core.wire import Json, Key
from ._errors import InvalidValue, OpenConflict, Rejected
from ._forms import Bound, F, Items, iteration, operation

V = TypeVar("V")


class Handle(Bound[F], ABC, Generic[F, T, V]):
    """A keyspace that stores values of type `T`, and returns `V` for each key.

    Keys are returned as `str`, with `surrogateescape` for bytes that are not UTF-8.
    """

    # These handles can also read a `doc` keyspace, for which they need its `siblings`.
    _form = Form.FULL

    def __init__(self, driver: F, scope: Scope, keyspace: str, model: type[T] | None) -> None:
        super().__init__(driver, scope)
        self.keyspace = keyspace
        self._codec = Codec(model)

    @operation
    def get(self, key: Key) -> Steps[V]:
        """Reads a key, which may be absent."""
        return self._decode((yield from self._read(key)))

    @operation
    def get_many(self, keys: Iterable[Key]) -> Steps[dict[str, V]]:
        """Reads any number of keys, and returns those that exist, in the given order. It is not a snapshot."""
        if isinstance(keys, str | bytes):
            raise TypeError("`keys` must be a collection of keys, not one key")
        distinct = list(dict.fromkeys(map(wire.key_text, keys)))
        items = yield from bulk.read_many(self._scope, self.keyspace, distinct, self._form, self._read)
        return {wire.key_of(item): self._decode_listed(item) for item in items if wire.has_value(item)}

    @operation
    def delete(self, key: Key) -> Steps[None]:
        """Removes the values that the node has. Concurrent writes at other nodes are kept."""
        return self._write(key, {"delete": True})

    @iteration
    def scan(
        self,
        prefix: Key = "",
        *,
        start: Key | None = "",
        end: Key | None = "",
        limit: int | None = None,
        reverse: bool = False,
    ) -> Items[tuple[str, V]]:
        """Yields the keys with this prefix, from `start` and before `end`, in byte order and with their values.

        `reverse` yields the same keys in descending order, and `limit` only the first ones of that order.
        """
        return Items(self._scan(Listing(self._scope, self.keyspace, prefix, start, end, limit=limit, reverse=reverse)))

    @iteration
    def keys(
        self,
        prefix: Key = "",
        *,
        start: Key | None = "",
        end: Key | None = "",
        limit: int | None = None,
        reverse: bool = False,
    ) -> Items[str]:
        """Like `scan`, without the values."""
        listing = Listing(
            self._scope, self.keyspace, prefix, start, end, limit=limit, reverse=reverse, has_values=False
        )
        return Items(self._keys(listing))

    @iteration
    def live(
        self, prefix: Key = "", *, key: Key | None = None, stored: str | bytes | None = None, in_place: bool = False
    ) -> Items[View[V]]:
        """Yields all keys with this prefix, or only `key`, and again after changes. Views share unchanged values.

        With the result of `View.to_json` as `stored`, it yields that view first, and then receives only the changes.
        `in_place` saves a copy for each view, which is then read-only, and valid only until the next iteration.
        """
        selection = Selection(self.keyspace, prefix, self._form, key=key)
        return Items(LiveView(self._scope, selection, self._decode_viewed, stored, in_place).follow())

    @iteration
    def watch(self, prefix: Key = "", *, after: str | None = None) -> Items[Event]:
        """Yields a `ready` event, and then each write after the cursor `after`, by default from now on.

        To resume a watch in another process, pass the `cursor` of an event as `after`.
        """
        return Items(Watch(self._scope, self.keyspace, prefix, after).follow())

    @abstractmethod
    def _decode(self, item: Json) -> V: ...

    def _decode_listed(self, item: Json) -> V:
        """Decodes one of several records."""
        return self._decode(item)

    def _decode_viewed(self, item: Json) -> V:
        """Like `_decode_listed`, for a live view."""
        return self._decode_listed(item)

    def _values(self, item: Json) -> list[T]:
        distinct = dict.fromkeys(wire.bytes_of(sibling, "value") for sibling in item["siblings"])
        return [self._codec.decode(data, wire.key_of(item)) for data in distinct]

    def _superseding(self, context: str | None, replace: bool) -> Json:
        """The member of an edit that selects the siblings that it replaces."""
        if context is not None or replace:
            raise TypeError("sets and counters accept neither `context` nor `replace`")
        return {}

    def _read(self, key: Key) -> Steps[Json]:
        return wire.read(self._scope, self.keyspace, key, self._form)

    def _write(self, key: Key, change: Json) -> Steps[None]:
        return wire.commit(self._scope, [wire.place(self.keyspace, key) | change])

    def _scan(self, listing: Listing) -> Steps[None]:
        """A key that cannot be read must not hide the later ones, so its error is raised at the end."""
        first_error = None
        while not listing.is_done:
            for item in (yield from listing.next_page()):
                try:
                    value = self._decode_listed(item)
                except (InvalidValue, OpenConflict) as error:
                    first_error = first_error or error
                else:
                    yield Emit((wire.key_of(item), value))
        if first_error:
            raise first_error

    def _keys(self, listing: Listing) -> Steps[None]:
        while not listing.is_done:
            for item in (yield from listing.next_page()):
                yield Emit(wire.key_of(item))


class Register(Handle[F, T, V]):
    """A keyspace whose values are put, and can expire."""

    @operation
    def put(self, key: Key, value: T, *, ttl: float | None = None, replace: bool = False) -> Steps[None]:
        """Writes a value. The key expires after `ttl` seconds, rounded up, or else never.

        If a document would overwrite the changes of a sum, or a value of an open conflict, it raises `Rejected` with
        the code `context`. Use `edit`, `patch` or `set` then. `replace` overwrites all values that the node has.
        """
        return self._write(key, self._put(value) | wire.lifetime(ttl) | self._superseding(None, replace))

    @operation
    def delete(self, key: Key, *, replace: bool = False) -> Steps[None]:
        """Removes the values that the node has. `replace` is needed only for other writers' values in `mv`.

        In `lww`, a delete also wins over an earlier put that the node has not received.
        """
        return self._write(key, {"delete": True} | self._superseding(None, replace))

    @operation
    def put_many(
        self,
        items: Mapping[str, T] | Mapping[bytes, T] | Iterable[tuple[Key, T]],
        *,
        ttl: float | None = None,
        replace: bool = False,
    ) -> Steps[None]:
        """Puts any number of keys in order, in batches. This is not atomic: `PartialWrite` lists the written keys.

        All values are checked before the first write, and a batch that is too large is halved. Of repeated keys, the
        last value is written. `ttl` and `replace` are as for `put`.
        """
        pairs = items.items() if isinstance(items, Mapping) else items
        options = wire.lifetime(ttl) | self._superseding(None, replace)
        edits = {
            wire.key_text(key): wire.place(self.keyspace, key) | self._put(value) | options for key, value in pairs
        }
        return bulk.write_many(self._scope, self.keyspace, list(edits.values()))

    @operation
    def expire(self, key: Key, ttl: float) -> Steps[None]:
        """Lets the key expire after `ttl` seconds, if it exists."""
        return self._write(key, wire.lifetime(ttl))

    @operation
    def persist(self, key: Key) -> Steps[None]:
        """Removes the key's deadline."""
        return self._write(key, {"persist": True})

    @operation
    def expires_at(self, key: Key) -> Steps[datetime | None]:
        """The key's deadline, or None if it has none or is absent."""
        return wire.deadline_of((yield from self._read(key)))

    def _superseding(self, context: str | None, replace: bool) -> Json:
        if context is not None:
            raise TypeError("`context` needs a handle of `Client.siblings`")
        return {"context": "*"} if replace else {}

    def _put(self, value: T) -> Json:
        return wire.member("value", self._codec.encode(value))


class Values(Register[F, T, T | None]):
    """An `lww` keyspace, in which the last writer wins."""

    def _decode(self, item: Json) -> T | None:
        values = self._values(item)
        if len(values) > 1:
            message = f"{wire.key_of(item)!r} has {len(values)} values; read it with `siblings` or `sets`"
            raise OpenConflict(message, "multiple-values")
        return values[0] if values else None


@dataclass(frozen=True)
class ConcurrentDelete:
    """A delete that had not seen all values of its key."""

    server_id: int
    gtid: str
    hlc: str


@dataclass(frozen=True)
class SiblingsRead(Generic[T]):
    """The siblings of a key. A write with `context` replaces these `values`, and keeps those written since."""

    key: str
    values: list[T]
    context: str
    deletes: tuple[ConcurrentDelete, ...] = ()
    """The deletes that are concurrent with the values, such as a checkout while another site edited the cart."""


class Siblings(Register[F, T, list[T]]):
    """An `mv` keyspace, which keeps concurrent values.

    read = carts.siblings("ada")
    carts.resolve(read, {"tea"}.union(*read.values))
    """

    @operation
    def siblings(self, key: Key) -> Steps[SiblingsRead[T]]:
        """Like `get`, with the context of the read. Equal siblings are returned once.

        A context belongs to one key. An absent key has no values, but it has a context, which replaces nothing.
        """
        item = yield from self._read(key)
        deletes = tuple(ConcurrentDelete(one["server_id"], one["gtid"], one["hlc"]) for one in item.get("deletes", ()))
        return SiblingsRead(wire.key_of(item), self._decode(item), item["context"], deletes)

    @operation
    def resolve(self, read: SiblingsRead[T], value: T, *, ttl: float | None = None) -> Steps[None]:
        """Replaces the siblings and deletes of a read, and keeps those that were written since.

        Without `ttl`, the key keeps its deadline, and `ConditionFailed` is raised if the key was deleted or has expired
        since the read.
        """
        return self._write(read.key, self._merged(value, read.context, ttl))

    @operation
    def put(
        self, key: Key, value: T, *, ttl: float | None = None, context: str | None = None, replace: bool = False
    ) -> Steps[None]:
        """Replaces the siblings of the read that returned `context`, or with `replace` all that the node has.

        Without either, it replaces only the plain puts of the same writer, and in a strict keyspace nothing. A writer
        is a login together with the first node that its client reached.

        The value expires after `ttl` seconds, rounded up, or else never.
        """
        return self._write(key, self._put(value) | wire.lifetime(ttl) | self._superseding(context, replace))

    @operation
    def delete(self, key: Key, *, context: str | None = None, replace: bool = False) -> Steps[None]:
        """Removes the siblings of the read that returned `context`, or with `replace` all that the node has.

        Without either, it removes the values that a plain `put` would replace. If the key has any others, it removes
        nothing, and raises `Rejected` with the code `context`.
        """
        return self._write(key, {"delete": True} | self._superseding(context, replace))

    @operation
    def update(self, key: Key, merge: Callable[[list[T]], T], *, ttl: float | None = None) -> Steps[T]:
        """Replaces the key's siblings with the result of `merge`. An absent key has none.

        Without `ttl`, the key keeps its deadline. If the siblings are replaced, deleted or expire before the write,
        `merge` runs again on a new read, until the timeout.

        Raises `Rejected` in an `lww` keyspace that is not certified, because `merge` would not receive all values.
        """

        def attempt() -> Steps[T]:
            item = yield from wire.read(self._scope, self.keyspace, key, self._form, turn.waited_seconds)
            with turn.application():
                value = merge(self._decode(item))
            change = self._merged(value, item["context"], ttl)
            yield from wire.commit_update(self._scope, wire.place(self.keyspace, key) | change)
            return value

        with (yield from wire.take_turn(self._scope, self.keyspace, [key])) as turn:
            return (yield from wire.until_unchanged(self._scope, attempt))

    def _merged(self, value: T, context: str, ttl: float | None) -> Json:
        """The members of an edit that replaces the siblings of a read."""
        lifetime = {"keep_ttl": True} if ttl is None else wire.lifetime(ttl)
        return self._put(value) | lifetime | {"context": context}

    def _superseding(self, context: str | None, replace: bool) -> Json:
        if context is None:
            return super()._superseding(None, replace)
        if replace:
            raise TypeError("give either `context` or `replace`")
        return {"context": context}

    def _decode(self, item: Json) -> list[T]:
        return self._values(item)


class Sets(Handle[F, T, set[T]]):
    """A `set` keyspace, in which an addition wins over a concurrent removal.

    `get` reads a set that is too large for one response in pages, which are not a snapshot.
    """

    @operation
    def add(self, key: Key, *elements: T) -> Steps[None]:
        """Adds the elements atomically."""
        return self._write(key, {"add_base64": self._elements(elements)})

    @operation
    def remove(self, key: Key, *elements: T) -> Steps[None]:
        """Removes the elements atomically."""
        return self._write(key, {"remove_base64": self._elements(elements)})

    def _read(self, key: Key) -> Steps[Json]:
        """One read is atomic, so only a set that is too large for it is read in pages."""
        try:
            return (yield from super()._read(key))
        except Rejected as error:
            if error.code != "document":
                raise
        listing = Listing(self._scope, self.keyspace, key, "", wire.key_bytes(key) + b"\0")
        items: list[Json] = []
        while not listing.is_done:
            items += yield from listing.next_page()
        return items[0] if items else {"siblings": []}

    def _elements(self, elements: Iterable[T]) -> list[str]:
        return [base64.b64encode(self._codec.encode(element)).decode() for element in elements]

    def _decode(self, item: Json) -> set[T]:
        return set(self._values(item))


class Counters(Handle[F, int, int]):
    """A `counter` keyspace, in which concurrent increments add up."""

    @operation
    def add(self, key: Key, amount: int = 1) -> Steps[None]:
        """Adds an amount, which can be negative."""
        return self._write(key, {"increment": amount})

    def _decode(self, item: Json) -> int:
        return sum(self._values(item))
