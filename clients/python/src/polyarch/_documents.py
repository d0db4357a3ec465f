"""The handle of a keyspace of JSON documents."""

import base64
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Generic, TypeAlias, cast

from ._core import wire
from ._core.calls import Call
from ._core.codec import T
from ._core.effects import Steps
from ._core.fields import ABSENT, difference, dump, field_edit, overlaps, rebased
from ._core.wire import Json, Key
from ._errors import InvalidValue, NoEffect, OpenConflict, OutcomeUnknown, Rejected
from ._forms import Block, F, operation
from ._handles import Register

REMOVE: Final = ABSENT
"""The result of a resolver that removes its field."""

RESOLUTIONS_MAX = 3


@dataclass(frozen=True)
class Candidate:
    """One of the concurrent values of a field, as plain JSON, and the write that stored it."""

    value: Any
    server_id: int
    gtid: str
    hlc: str


Resolvers: TypeAlias = Mapping[str, Callable[[list[Candidate]], object]]


@dataclass
class Document(Generic[T]):
    """A read of a document. `value` is None if the key is absent; `conflicts` has the open ones by JSON Pointer."""

    key: str
    value: T | None
    exists: bool
    conflicts: dict[str, list[Candidate]]
    _keyspace: str = field(compare=False, repr=False)
    _context: str = field(compare=False, repr=False)
    # The stored JSON, and the same as the model returned it.
    _stored: Any = field(compare=False, repr=False)
    _before: Any = field(compare=False, repr=False)
    _is_saved: bool = field(default=False, compare=False, repr=False)


class Documents(Register[F, T, Document[T]]):
    """A `doc` keyspace, in which concurrent changes of different fields are merged."""

    def edit(
        self, key: Key, *, default: T | None = None, resolve: Resolvers | None = None, ttl: float | None = None
    ) -> Block[F, T]:
        """Reads a document for a `with` block, and writes the fields that the block changes.

        An absent key starts as a copy of `default`, or as an empty document. `resolve` is applied before the block.
        Without `ttl`, the key keeps its deadline. Raises `OpenConflict` if a changed field has an open conflict.
        """

        def begin() -> Steps[tuple[T, Callable[[], Steps[None]]]]:
            document = yield from self._open(key, default, resolve or {})
            return cast(T, document.value), lambda: self._save(document, ttl)

        return Block(self._driver, begin)

    @operation
    def update(
        self,
        key: Key,
        change: Callable[[T], T],
        *,
        default: T | None = None,
        resolve: Resolvers | None = None,
        ttl: float | None = None,
    ) -> Steps[T]:
        """Like `edit`, with a function that returns the new document. In a certified keyspace, it can run again."""

        def attempt() -> Steps[T]:
            document = yield from self._open(key, default, resolve or {})
            value = change(cast(T, document.value))
            if value is None or (isinstance(document.value, dict) and not isinstance(value, dict)):
                message = f"the function must return the new document, not {type(value).__name__}; nothing was written"
                raise InvalidValue(message, "invalid-value")
            document.value = value
            yield from self._save(document, ttl)
            return value

        return wire.until_unchanged(self._scope, attempt)

    @operation
    def save(self, document: Document[T], *, ttl: float | None = None) -> Steps[None]:
        """Writes the changes of `document.value` since its read. Each read can be saved once."""
        return self._save(document, ttl)

    @operation
    def patch(self, key: Key, patch: Mapping[str, object], *, ttl: float | None = None) -> Steps[None]:
        """Applies a JSON merge patch to the values that the node has. None removes a field."""
        return self._write(key, self._patch(patch) | wire.lifetime(ttl))

    @operation
    def resolve(self, target: Key | Document[T], resolvers: Resolvers) -> Steps[None]:
        """Resolves the open conflicts of the named fields, as they are now or in a `Document` that was read earlier."""
        if isinstance(target, Document):
            yield from self._resolve(target, resolvers)
            return
        try:
            yield from self._resolve(self._decode((yield from self._read(target))), resolvers)
        except Rejected as error:
            if error.code != "no-conflict":
                raise

    def _resolve(self, document: Document[T], resolvers: Resolvers) -> Steps[None]:
        self._check_own(document)
        fields = []
        for path, candidates in document.conflicts.items():
            if path in resolvers:
                decision = resolvers[path](candidates)
                fields.append(field_edit(path, decision.value if isinstance(decision, Candidate) else decision))
        if fields:
            name = base64.urlsafe_b64encode(f"{self.keyspace}/".encode() + wire.key_bytes(document.key))
            path = f"/v1/conflicts/{name.decode().rstrip('=')}/resolve"
            yield from Call(self._scope, "write", "POST", path, {"context": document._context, "fields": fields}).send()

    def _open(self, key: Key, default: T | None, resolvers: Resolvers) -> Steps[Document[T]]:
        document = yield from self._read_resolved(key, resolvers)
        if document.exists:
            return document
        if default is not None:
            document.value = self._codec.parse(dump(self._codec.to_json(default)), document.key)
            return document
        try:
            document.value = self._codec.parse("{}", document.key)
        except InvalidValue as error:
            raise Rejected(f"{document.key!r} does not exist; pass `default` to create it", "not-found") from error
        document._before = self._codec.to_json(document.value)
        return document

    def _read_resolved(self, key: Key, resolvers: Resolvers) -> Steps[Document[T]]:
        for _ in range(RESOLUTIONS_MAX):
            document = self._decode((yield from self._read(key)))
            if document.conflicts.keys().isdisjoint(resolvers):
                return document
            # The next read shows whether the conflicts are resolved, by this write or by another.
            try:
                yield from self._resolve(document, resolvers)
            except (OutcomeUnknown, Rejected) as error:
                if error.code not in ("outcome-unknown", "no-conflict"):
                    raise
        raise OpenConflict(f"{key!r} keeps having conflicts, so the edit was not written; try again", "open-conflict")

    def _save(self, document: Document[T], ttl: float | None) -> Steps[None]:
        edits = self._edits(document, ttl)
        try:
            yield from wire.commit(self._scope, edits)
        except NoEffect:
            document._is_saved = False
            raise

    def _check_own(self, document: Document[T]) -> None:
        if document._keyspace != self.keyspace:
            raise ValueError("the document was not read from this keyspace")

    def _edited(self, document: Document[T]) -> Any:
        """The stored JSON with the changes of `document.value`."""
        if document.value is None and not document.exists:
            return ABSENT
        after = self._codec.to_valid_json(cast(T, document.value))
        if document.exists:
            return rebased(document._stored, document._before, after)
        if document._before is ABSENT:
            return after
        # Defaults are not written, so that they do not conflict with the values of another first writer.
        return rebased({}, document._before, after) or ABSENT

    def _edits(self, document: Document[T], ttl: float | None) -> list[Json]:
        self._check_own(document)
        # A second difference from the same read would omit a field that was changed back.
        if document._is_saved:
            raise ValueError("this read of the document was already saved; read it again, or use `edit`")
        fields = list(difference(document._stored, self._edited(document)))
        blocked = [path for path in document.conflicts if any(overlaps(path, one["path"]) for one in fields)]
        if blocked:
            message = f"the edit of {document.key!r} was not written: resolve the open conflicts of {blocked} first"
            raise OpenConflict(message, "open-conflict")
        change = wire.lifetime(ttl)
        if fields:
            change |= {"fields": fields, "context": document._context}
            document._is_saved = True
        return [wire.place(self.keyspace, document.key) | change] if change else []

    def _put(self, value: T) -> Json:
        return {"value": dump(self._codec.to_valid_json(value))}

    def _patch(self, patch: Mapping[str, object]) -> Json:
        return {"patch": json.loads(dump(dict(patch)))}

    def _decode(self, item: Json) -> Document[T]:
        if "conflicts" not in item:
            raise Rejected(f"{self.keyspace!r} is not a keyspace of kind `doc`", "wrong-kind")
        key = wire.key_of(item)
        conflicts = {
            path: [Candidate(one["value"], one["server_id"], one["gtid"], one["hlc"]) for one in candidates]
            for path, candidates in item["conflicts"].items()
        }
        if "document" not in item:
            return Document(key, None, False, conflicts, self.keyspace, item["context"], ABSENT, ABSENT)
        stored = item["document"]
        value = self._codec.parse(dump(stored), key)
        before = stored if self._codec.model is None else self._codec.to_json(value)
        return Document(key, value, True, conflicts, self.keyspace, item["context"], stored, before)
