"""Atomic batches and certified transactions."""

import json
from collections.abc import Coroutine, Mapping
from typing import Any, Generic, overload

from ._core import wire
from ._core.amounts import Number
from ._core.calls import Scope
from ._core.codec import T
from ._core.effects import Steps
from ._core.fields import ABSENT, dump
from ._core.wire import Json, Key
from ._documents import Document, Documents, mark_unsaved, saving
from ._drivers import Async, Blocking
from ._forms import F
from ._handles import Counters, Handle, Register, Sets, V


class Changes(Generic[F]):
    """Changes that one client commits together."""

    def __init__(self, driver: F, scope: Scope) -> None:
        self._driver = driver
        self._scope = scope
        self._is_ended = False

    def _place(self, handle: Handle[F, Any, Any], key: Key) -> Json:
        if self._is_ended:
            raise RuntimeError("the batch or transaction has ended, so this change would not be written")
        # The handle of another `connect` can belong to another cluster or placement.
        if handle._driver is not self._driver:
            raise ValueError("the handle belongs to another client")
        return wire.place(handle.keyspace, key)


class Batch(Changes[F]):
    """Changes of different keys, which take effect together or not at all. The methods are those of the handles.

    If the batch has a condition on a key, its `put` or `delete` of that key replaces all siblings.
    """

    def __init__(self, driver: F, scope: Scope) -> None:
        super().__init__(driver, scope)
        self._edits: list[Json] = []
        self._conditions: list[Json] = []
        self._saved: list[Document[Any]] = []

    def put(
        self,
        handle: Register[F, T, Any],
        key: Key,
        value: T,
        *,
        ttl: float | None = None,
        context: str | None = None,
        replace: bool = False,
    ) -> None:
        """The options are those of the handle's `put`."""
        edit = self._place(handle, key) | handle._put(value) | wire.lifetime(ttl)
        self._edits.append(edit | handle._superseding(context, replace))

    def patch(
        self, handle: Documents[F, Any], key: Key, patch: Mapping[str, object], *, ttl: float | None = None
    ) -> None:
        self._edits.append(self._place(handle, key) | handle._patch(patch) | wire.lifetime(ttl))

    def save(self, handle: Documents[F, T], document: Document[T], *, ttl: float | None = None) -> None:
        place = self._place(handle, document.key)
        self._edits += [place | edit for edit in handle._edits(document, ttl)]
        if document._is_saved:
            self._saved.append(document)

    def add_to_field(self, handle: Documents[F, Any], key: Key, path: str, amount: Number = 1) -> None:
        """As `Documents.add`."""
        self._edits.append(self._place(handle, key) | handle._addition(path, amount))

    def set_field(self, handle: Documents[F, Any], key: Key, path: str, value: object) -> None:
        """As `Documents.set`."""
        self._edits.append(self._place(handle, key) | handle._assignment(path, value))

    def delete(
        self, handle: Handle[F, Any, Any], key: Key, *, context: str | None = None, replace: bool = False
    ) -> None:
        """The options are those of the handle's `delete`."""
        self._edits.append(self._place(handle, key) | {"delete": True} | handle._superseding(context, replace))

    def increment(self, handle: Counters[F], key: Key, amount: int = 1) -> None:
        self._edits.append(self._place(handle, key) | {"increment": amount})

    def add(self, handle: Sets[F, T], key: Key, *elements: T) -> None:
        self._edits.append(self._place(handle, key) | {"add_base64": handle._elements(elements)})

    def remove(self, handle: Sets[F, T], key: Key, *elements: T) -> None:
        self._edits.append(self._place(handle, key) | {"remove_base64": handle._elements(elements)})

    def require_absent(self, handle: Handle[F, Any, Any], key: Key) -> None:
        """Lets the batch fail with `ConditionFailed` if the key exists."""
        self._conditions.append(self._place(handle, key) | {"absent": True})

    def require_value(self, handle: Register[F, T, Any], key: Key, value: T) -> None:
        """Lets the batch fail with `ConditionFailed` unless the key has this value."""
        self._conditions.append(self._place(handle, key) | handle._put(value))

    def _commit(self, local: bool) -> Steps[None]:
        self._is_ended = True
        return saving(self._saved, wire.commit(self._scope, self._edits, self._conditions, local))

    def _discard(self) -> None:
        self._is_ended = True
        mark_unsaved(self._saved)


class Transaction(Changes[F]):
    """One attempt of `Client.transaction`. Its reads are repeatable, and include its own writes."""

    def __init__(self, driver: F, scope: Scope) -> None:
        super().__init__(driver, scope)
        self._reads: dict[tuple[str, bytes], Json] = {}
        self._edits: dict[tuple[str, bytes], Json] = {}

    @overload
    def get(self: "Transaction[Blocking]", handle: Register[Blocking, Any, V], key: Key) -> V: ...
    @overload
    def get(self: "Transaction[Async]", handle: Register[Async, Any, V], key: Key) -> Coroutine[Any, Any, V]: ...
    def get(self, handle: Register[Any, Any, Any], key: Key) -> Any:
        """Reads a key. The transaction commits only if the key is then unchanged."""
        return self._driver.run(self._get(handle, key))

    def put(self, handle: Register[F, T, Any], key: Key, value: T) -> None:
        """Replaces the whole value."""
        self._change(handle, key, handle._put(value))

    def save(self, handle: Documents[F, T], document: Document[T]) -> None:
        """Writes a document from `get`, and keeps the stored fields that its model does not have."""
        handle._check_own(document)
        read = self._reads.get((handle.keyspace, wire.key_bytes(document.key)))
        # The commit checks the transaction's read, so an older one would overwrite the changes between them.
        if read is None or read["context"] != document._context:
            raise ValueError("the document was not read in this transaction")
        edited = handle._edited(document)
        if edited is not ABSENT:
            self._change(handle, document.key, {"value": dump(edited)})

    def delete(self, handle: Register[F, Any, Any], key: Key) -> None:
        """Removes the key."""
        self._change(handle, key, {"delete": True})

    def _change(self, handle: Handle[F, Any, Any], key: Key, change: Json) -> None:
        self._edits[handle.keyspace, wire.key_bytes(key)] = self._place(handle, key) | change

    def _get(self, handle: Register[F, Any, V], key: Key) -> Steps[V]:
        self._place(handle, key)
        name = (handle.keyspace, wire.key_bytes(key))
        if name not in self._reads:
            read = yield from wire.read(self._scope, handle.keyspace, key, handle._form)
            # Only a lean read has types. Handles of other kinds share it, and need the full form.
            if "siblings" not in read:
                read["siblings"] = [{"value": dump(read["document"])}] if "document" in read else []
                read.setdefault("conflicts", {})
            # Of concurrent reads of one key, all must return the version that the commit checks.
            self._reads.setdefault(name, read)
        item = dict(self._reads[name])
        if edit := self._edits.get(name):
            item.pop("document", None)
            item["siblings"] = [] if "delete" in edit else [edit]
            if item["siblings"] and "conflicts" in item:
                item["document"] = json.loads(edit["value"])
        return handle._decode(item)

    def _commit(self) -> Steps[None]:
        self._is_ended = True
        conditions = []
        for name, item in self._reads.items():
            check = {"context": item["context"]} if item["siblings"] else {"absent": True}
            conditions.append(wire.place(*name) | check)
        return wire.commit(self._scope, list(self._edits.values()), conditions)
