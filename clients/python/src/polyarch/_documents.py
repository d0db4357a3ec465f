"""The handle of a keyspace of JSON documents."""

import base64
import contextlib
import copy
import json
import secrets
import shlex
from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict, dataclass, field
from decimal import Decimal
from typing import Any, Final, Generic, NoReturn, Self, TypeAlias, cast

from ._core import wire
from ._core.amounts import Number, json_number
from ._core.calls import Call
from ._core.codec import T
from ._core.concern import await_concern, with_concern
from ._core.defaults import (
    check_has_own_default,
    digits_of,
    object_defaults,
    own_default,
    with_defaults,
    with_emptied,
    with_new_objects,
)
from ._core.effects import Steps
from ._core.elements import differs_at, is_in_array, with_wildcards
from ._core.fields import ABSENT, difference, dump, enters_array, field_edit, is_within, overlaps
from ._core.missing import missing_members
from ._core.models import first_difference
from ._core.numbers import Types, with_numeric_strings
from ._core.queues import Turn
from ._core.rebase import Element, Rebase, elements_of
from ._core.wire import Json, Key
from ._errors import ConditionFailed, InvalidValue, NoEffect, OpenConflict, OutcomeUnknown, Rejected, Unreplicated
from ._forms import Block, F, Opened, operation
from ._queries import Queries

REMOVE: Final = ABSENT
"""The result of a resolver that removes its field."""

RESOLUTIONS_MAX = 3
ALREADY_SAVED = "this read of the document was already saved; read it again, or use `edit`"
NO_CONTEXT = "a document read with `context=False` or `fields` cannot be written back; read it again, or use `edit`"


@dataclass(frozen=True)
class Candidate:
    """One of the concurrent values of a field, as plain JSON, and the write that stored it."""

    value: Any
    server_id: int
    gtid: str
    hlc: str


@dataclass(frozen=True)
class Remnant:
    """An object or array that reads omit because it lacks a required field, as after a delete and an edit."""

    path: str
    """Its JSON Pointer, which is empty for the whole document."""
    missing: str
    """The JSON Pointer of the first missing field."""
    value: Any
    """The remaining values, as plain JSON."""
    fields: dict[str, list[Candidate]]
    """The same values and their writes, by JSON Pointer."""


Resolvers: TypeAlias = Mapping[str, Callable[[list[Candidate]], object]]
"""Functions by the path of a field, in which `*` can stand for every element of a list.

Each function returns one of the candidates, a new JSON value, or `REMOVE`. A function for `/items/*/note` applies to
every element.
"""


@dataclass
class Document(Generic[T]):
    """A read of a document. `value` is None if the key is absent; `conflicts` has the open ones by JSON Pointer."""

    key: str
    value: T | None
    exists: bool
    conflicts: dict[str, list[Candidate]]
    _keyspace: str = field(compare=False, repr=False)
    _context: str | None = field(compare=False, repr=False)
    # The stored JSON, and the same as the model returned it.
    _stored: Any = field(compare=False, repr=False)
    _before: Any = field(compare=False, repr=False)
    _is_saved: bool = field(default=False, compare=False, repr=False)
    _elements: tuple[Element, ...] = field(default=(), compare=False, repr=False)
    # The JSON of the default from which an absent key has started.
    _default: Any = field(default=ABSENT, compare=False, repr=False)
    # The member that served the read, and the identity that the read gets when it is stored.
    _server_id: int = field(default=0, compare=False, repr=False)
    _read_id: str | None = field(default=None, compare=False, repr=False)
    _is_of_view: bool = field(default=False, compare=False, repr=False)
    # Whether an edit has resolved conflicts before this read, and still has to wait for their write concern.
    _follows_resolution: bool = field(default=False, compare=False, repr=False)
    _types: Types = field(default=(), compare=False, repr=False)
    remnants: tuple[Remnant, ...] = field(default=(), kw_only=True)
    """The incomplete parts that `value` omits. An absent key can have one.

    Only `get` returns remnants. They are not in `conflicts`, and block no edit.
    """

    @property
    def json(self) -> Any:
        """A copy of the stored document as plain JSON, with all members. None if the key is absent."""
        return None if self._stored is ABSENT else json.loads(dump(self._stored))

    def to_json(self) -> str:
        """This read as text, without later changes of `value`. `Documents.restore` returns a `Document` for it.

        The text has the whole document. To keep the changes of `value` too, pickle the `Document` instead.
        """
        if self._is_saved:
            raise ValueError(ALREADY_SAVED)
        if self._context is None:
            raise ValueError(NO_CONTEXT)
        conflicts = {path: list(map(asdict, candidates)) for path, candidates in self.conflicts.items()}
        item = wire.member("key", wire.key_bytes(self.key)) | {"context": self._context, "conflicts": conflicts}
        if self._stored is not ABSENT:
            item["document"] = self._stored
        if self._types:
            item["types"] = self._types
        if self.remnants:
            item["remnants"] = list(map(asdict, self.remnants))
        return wire.to_stored(self._keyspace, {"item": item, "read_id": self._identity()})

    def __getstate__(self) -> dict[str, Any]:
        """A pickle can be loaded twice, like the text of `to_json`."""
        return vars(self) | {"_read_id": self._identity(), "_is_of_view": False}

    def __copy__(self) -> Self:
        """Unlike a pickle, a copy in memory creates no identity."""
        copied = object.__new__(type(self))
        vars(copied).update(vars(self))
        return copied

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        copied = object.__new__(type(self))
        vars(copied).update(copy.deepcopy(vars(self), memo))
        return copied

    def _identity(self) -> str:
        identity = self._read_id or f"{self._server_id}:{secrets.token_hex(16)}"
        # A view gives one object to all its readers, so each copy is a read of its own.
        if not self._is_of_view:
            self._read_id = identity
        return identity


class UnreadableDocument(Document[T]):
    """A document that does not match the model. Reading `value` raises the error, until a new value is assigned."""

    _error: Exception

    def __getattr__(self, name: str) -> NoReturn:
        if name == "value":
            raise self._error.with_traceback(None)
        raise AttributeError(name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, UnreadableDocument) and (self.key, self._stored) == (other.key, other._stored)

    def __repr__(self) -> str:
        return f"UnreadableDocument(key={self.key!r})"


class Documents(Queries[F, T, Document[T]]):
    """A `doc` keyspace, in which concurrent changes of different fields are merged.

    A sum, or a field of the type `number` or `integer`, can be stored as a string, such as "19.90". Without a model,
    and in candidates and remnants, that value is read as a subclass of `str`. It raises `TypeError` for `*`, and for
    `+` with another such number, so compute with `Decimal(value)`. Comparisons, and `+` with a plain string, treat the
    value as text. If a library needs exactly `str`, use `str(value)` or `Document.json`.
    """

    def edit(
        self, key: Key, *, default: T | None = None, resolve: Resolvers | None = None, ttl: float | None = None
    ) -> Block[F, T]:
        """Reads a document for a `with` block, and writes the fields that the block changes.

        An absent key starts as a copy of `default`, or as an empty document. `resolve` is applied before the block.
        Without `ttl`, the key keeps its deadline. Raises `OpenConflict` if a changed field has an open conflict,
        and `ConditionFailed` if the document, or an object in which the block writes, was removed during the block.

        If the block raises an exception, its changes are not written. The resolvers have then already run, as a
        separate write. A conflict inside an element of a list blocks only edits that change its field or remove the
        element.

        An empty dictionary is written only if the block changes it, whereas an edit with a model always creates the
        key. None is stored as `null`; only in `patch` does it remove a field.
        """

        def begin() -> Steps[Opened[T]]:
            turn = yield from wire.take_turn(self._scope, self.keyspace, [key])
            try:
                document = yield from self._open(key, default, resolve or {}, turn)
                value = cast(T, document.value)
            except BaseException:
                turn.end()
                raise
            turn.enter_application()
            return Opened(value, lambda: self._save(document, ttl, turn), turn)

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
        """Like `edit`, with a function that returns the new document.

        If another write comes first, as by deleting the document, the function can run again on a new read.
        """

        def attempt() -> Steps[T]:
            document = yield from self._open(key, default, resolve or {}, turn)
            with turn.application():
                value = change(cast(T, document.value))
            if value is None or (isinstance(document.value, dict) and not isinstance(value, dict)):
                message = f"the function must return the new document, not {type(value).__name__}; nothing was written"
                raise InvalidValue(message, "invalid-value")
            document.value = value
            edits = self._edits(document, ttl)
            yield from saving([document], wire.commit_in_turn(self._scope, edits))
            if document._follows_resolution and not edits:
                yield from await_concern(self._scope)
            return value

        with (yield from wire.take_turn(self._scope, self.keyspace, [key])) as turn:
            return (yield from wire.until_unchanged(self._scope, attempt))

    @operation
    def save(self, document: Document[T], *, ttl: float | None = None) -> Steps[None]:
        """Writes the changes of `document.value` since its read. Each read can be saved once.

        Raises `ConditionFailed` if the document, or an object in which it writes, was removed since the read.

        A changed field that another writer has also changed since the read becomes a conflict.
        """
        return self._save(document, ttl)

    def restore(self, text: str | bytes) -> Document[T]:
        """The read that `Document.to_json` has stored, which can be changed and saved. This sends no request.

        If one text is saved twice, equal changes count once, and others raise `Rejected` with the code `already-saved`.

        The same applies to a pickled `Document`. A web form can keep the text in its session, for any process:

            kept = jobs.get("job/2").to_json()

            form = jobs.restore(kept)
            form.value["price"] = 20
            jobs.save(form)
        """
        stored = wire.from_stored(self.keyspace, text)
        try:
            if not isinstance(stored["item"]["context"], str):
                raise TypeError("the context is not a string")
            document = self._decode_listed(stored["item"])
            document._read_id = stored.get("read_id")
            return document
        except (AttributeError, KeyError, TypeError, Rejected) as error:
            raise ValueError(f"the stored document is damaged: {error!r}") from error

    @operation
    def patch(self, key: Key, patch: Mapping[str, object], *, ttl: float | None = None) -> Steps[None]:
        """Applies a JSON merge patch to the values that the node has. None removes a field."""
        return self._write(key, self._patch(patch) | wire.lifetime(ttl))

    @operation
    def add(self, key: Key, path: str, amount: Number = 1) -> Steps[None]:
        """Adds an amount, which can be negative, to a number that is declared as `@sum`.

        The amount counts once, as an exact decimal. An absent number is the default of the model, or 0.
        `path` is a name or a JSON Pointer, or begins with an `element_path`.
        """
        return self._write(key, self._addition(path, amount))

    @operation
    def set(self, key: Key, path: str, value: object) -> Steps[None]:
        """Overwrites a field with JSON or a `Decimal`. For a sum, changes that the node has not received add to it."""
        return self._write(key, self._assignment(path, value))

    @operation
    def resolve(self, target: Key | Document[T], resolvers: Resolvers) -> Steps[None]:
        """Resolves the open conflicts of the named fields, as they are now or in a `Document` that was read earlier.

        If a person decides, pass the `Document` that the person saw, so that values written since then are kept.
        """

        def resolve(document: Document[T], turn: Turn) -> Steps[None]:
            if fields := self._resolutions(document, resolvers, turn):
                yield from with_concern(self._scope, self._decide(document, {"fields": fields}))

        try:
            yield from self._review(target, resolve)
        except Rejected as error:
            if isinstance(target, Document) or error.code != "no-conflict":
                raise

    @operation
    def discard_remnants(self, target: Key | Document[T]) -> Steps[None]:
        """Removes a key's remnants, as they are now or in an earlier read. The conflict ledger keeps their values.

        Raises `ConditionFailed` if the key has changed since an earlier read.
        """

        def discard(document: Document[T], _: Turn) -> Steps[None]:
            if document.remnants:
                yield from with_concern(self._scope, self._decide(document, {"discard": True}))

        if isinstance(target, Document):
            yield from self._review(target, discard)
            return
        try:
            yield from wire.until_unchanged(self._scope, lambda: self._review(target, discard))
        except Rejected as error:
            if error.code != "no-conflict":
                raise

    @operation
    def complete_remnants(self, target: Key | Document[T], members: Mapping[str, object]) -> Steps[None]:
        """Sets fields inside remnants by JSON Pointer, and keeps their other values, so that reads return them again.

        Raises `Rejected` if a field is in no remnant, or if a required field is still missing.

        One call must therefore set all missing fields of a remnant. To complete an array, set the whole array.
        """
        fields = [field_edit(path, value) for path, value in members.items()]

        def complete(document: Document[T], _: Turn) -> Steps[None]:
            for path in members:
                check_completes(document, path)
            if fields:
                yield from with_concern(self._scope, self._decide(document, {"fields": fields}))

        return self._review(target, complete)

    def _review(self, target: Key | Document[T], decide: Callable[[Document[T], Turn], Steps[None]]) -> Steps[None]:
        """Decides on an earlier read, or on a new read of a key."""
        key = target.key if isinstance(target, Document) else target
        with (yield from wire.take_turn(self._scope, self.keyspace, [key])) as turn:
            if not isinstance(target, Document):
                item = yield from wire.read(self._scope, self.keyspace, key, self._form, turn.waited_seconds)
                target = self._decode_listed(item)
            self._check_own(target)
            yield from decide(target, turn)

    def _resolutions(self, document: Document[T], resolvers: Resolvers, turn: Turn) -> list[Json]:
        fields = []
        for path, candidates in document.conflicts.items():
            if resolver := resolver_of(path, resolvers):
                with turn.application():
                    decision = resolver(candidates)
                fields.append(field_edit(path, decision.value if isinstance(decision, Candidate) else decision))
        return fields

    def _decide(self, document: Document[T], decision: Json) -> Steps[None]:
        name = base64.urlsafe_b64encode(f"{self.keyspace}/".encode() + wire.key_bytes(document.key))
        path = f"/v1/conflicts/{name.decode().rstrip('=')}/resolve"
        body = {"context": document._context} | decision
        yield from Call(self._scope, "write", "POST", path, body, keyspaces=[self.keyspace]).send()

    def _open(self, key: Key, default: T | None, resolvers: Resolvers, turn: Turn) -> Steps[Document[T]]:
        document = yield from self._read_resolved(key, resolvers, turn)
        if document.exists:
            return document
        if default is not None:
            document._default = self._codec.to_valid_json(default)
            document.value = self._codec.parse(dump(document._default), document.key)
            return document
        try:
            document.value = self._codec.parse("{}", document.key)
        except InvalidValue as error:
            raise Rejected(f"{document.key!r} does not exist; pass `default` to create it", "not-found") from error
        document._before = document._default = self._codec.to_json(document.value)
        return document

    def _read_resolved(self, key: Key, resolvers: Resolvers, turn: Turn) -> Steps[Document[T]]:
        """Does not wait for the write concern, because `Unreplicated` would claim that the edit stands."""
        for resolutions in range(RESOLUTIONS_MAX):
            item = yield from wire.read(self._scope, self.keyspace, key, self._form, turn.waited_seconds)
            document = self._decode_listed(item)
            if not any(resolver_of(path, resolvers) for path in document.conflicts):
                document._follows_resolution = resolutions > 0
                return document
            # The next read shows whether the conflicts are resolved, by this write or by another.
            try:
                yield from self._decide(document, {"fields": self._resolutions(document, resolvers, turn)})
            except (OutcomeUnknown, Rejected) as error:
                if error.code not in ("outcome-unknown", "no-conflict"):
                    raise
        raise OpenConflict(f"{key!r} keeps having conflicts, so the edit was not written; try again", "open-conflict")

    def _save(self, document: Document[T], ttl: float | None, turn: Turn | None = None) -> Steps[None]:
        """Writes an edit that cannot run again. `turn` is that of a caller who already holds the key."""
        self._check_unsaved(document)
        edited = self._edited(document)
        edits = self._edits_to(document, edited, ttl)

        def commit() -> Steps[None]:
            if turn:
                yield from self._commit(document, edited, edits[0], 0)
                return
            with (yield from wire.take_turn(self._scope, self.keyspace, [document.key])) as own:
                yield from self._commit(document, edited, edits[0], own.waited_seconds)

        if edits:
            yield from saving([document], commit())
        elif document._follows_resolution:
            yield from await_concern(self._scope)

    def _commit(self, document: Document[T], edited: Any, edit: Json, waited_seconds: float) -> Steps[None]:
        """A node rejects single members of a whole object that was replaced since the read.

        The edit is then sent with the complete object, which becomes a conflict, as any other field would.
        """
        try:
            if not (yield from wire.commit_reporting(self._scope, [edit], waited_seconds=waited_seconds)):
                # No new version replaces the document in a view.
                document._is_saved = False
        except ConditionFailed as error:
            try:
                whole = yield from wire.whole_objects(self._scope, self.keyspace, document.key)
            except NoEffect:
                whole = set()
            fields = self._fields(document, edited, whole)
            if fields == edit.get("fields", []):
                message = f"the edit of {document.key!r} was not written: {error}"
                raise ConditionFailed(message, error.code, error.status) from None
            yield from wire.commit_in_turn(self._scope, [edit | {"fields": fields}])

    def _check_own(self, document: Document[T]) -> None:
        """Every write that is based on an earlier read passes here."""
        if document._keyspace != self.keyspace:
            raise ValueError("the document was not read from this keyspace")
        # A write without a context would replace values that the program has not seen.
        if document._context is None:
            raise ValueError(NO_CONTEXT)

    def _check_unsaved(self, document: Document[T]) -> None:
        self._check_own(document)
        # A second difference from the same read would add to a sum again, and omit a field that was changed back.
        if document._is_saved:
            raise ValueError(ALREADY_SAVED)

    def _edited(self, document: Document[T]) -> Any:
        """The stored JSON with the changes of `document.value`."""
        if document.value is None and not document.exists:
            return ABSENT
        value = cast(T, document.value)
        after = self._codec.to_json(value)
        # An empty model may have been assigned its defaults, so only an empty dictionary is certainly unchanged.
        if document._stored is ABSENT and document._before == after == {}:
            return ABSENT
        return after if self._codec.model is None else self._rebased(document, value, after)

    def _rebased(self, document: Document[T], value: T, after: Any) -> Any:
        """The JSON to store, from which a read returns `value`."""
        stored = document._stored
        if stored is not ABSENT and document._before is not ABSENT:
            edited = Rebase(document._elements).apply(stored, document._before, after, value)
        elif isinstance(stored, dict) and isinstance(after, dict):
            edited = stored | after
        else:
            edited = after
        read = self._codec.read_back(edited)
        if first_difference(value, read) is not None:
            # A default can depend on other fields, or on the time.
            before = self._codec.to_json(read)
            edited = Rebase().apply(edited, before, after, value)
            self._codec.check_read(value, self._codec.read_back(edited))
        return edited

    def _edits(self, document: Document[T], ttl: float | None) -> list[Json]:
        self._check_unsaved(document)
        return self._edits_to(document, self._edited(document), ttl)

    def _edits_to(self, document: Document[T], edited: Any, ttl: float | None) -> list[Json]:
        fields = self._fields(document, edited)
        touched = [path for path in document.conflicts if any(overlaps(path, one["path"]) for one in fields)]
        # An array is sent as one field, of which the node writes only the changed parts.
        blocked = [path for path in touched if not is_in_array(path) or differs_at(document._stored, edited, path)]
        if blocked:
            message = f"the edit of {document.key!r} was not written: resolve the open conflicts of {blocked} first"
            raise OpenConflict(message, "open-conflict")
        change = wire.lifetime(ttl)
        if fields:
            change |= {"fields": fields, "context": document._context}
            document._is_saved = True
        # A save without changes can follow one with changes, which only a node knows.
        if document._read_id:
            change |= {"fields": fields, "read_id": document._read_id}
        return [wire.place(self.keyspace, document.key) | change] if change else []

    def _fields(self, document: Document[T], edited: Any, whole: Collection[str] = ()) -> list[Json]:
        assumed = document._before if document.exists else document._default
        if self._codec.model is not None:
            assumed = with_new_objects(self._codec.model, assumed, edited)
        return with_defaults(list(difference(document._stored, edited, whole=whole)), document._stored, assumed)

    def _put(self, value: T) -> Json:
        return {"value": dump(self._codec.to_valid_json(value))}

    def _patch(self, patch: Mapping[str, object]) -> Json:
        return {"patch": json.loads(dump(dict(patch)))}

    def _addition(self, path: str, amount: Number) -> Json:
        addition: Json = {"path": self._pointer(path), "add": json_number(amount)}
        check_has_own_default(self._codec.model, addition["path"])
        if default := digits_of(own_default(self._codec.model, addition["path"])):
            addition["default"] = dump(default)
        return {"fields": [addition | object_defaults(self._codec.model, addition["path"])]}

    def _assignment(self, path: str, value: object) -> Json:
        plain = json_number(value) if isinstance(value, Decimal) else value
        edit = field_edit(self._pointer(path), plain)
        return {"fields": [edit | object_defaults(self._codec.model, edit["path"])]}

    def _pointer(self, path: str) -> str:
        """The empty path is the whole document. The node rejects a name with a dot, which may mean a nested field."""
        return path if path == "" or "." in path else self._path(path)

    def _decode(self, item: Json) -> Document[T]:
        document = self._undecoded(item, Document)
        if not document.exists:
            return document
        document.value = self._parse_stored(document)
        if self._codec.model is None:
            document.value = with_numeric_strings(document.value, document._types)
        elif document._context is not None:
            document._before = self._codec.to_json(document.value)
            if document._stored != document._before:
                document._elements = tuple(elements_of(document._stored, document._before, document.value))
        return document

    def _parse_stored(self, document: Document[T]) -> T:
        try:
            return self._codec.parse(dump(document._stored), document.key)
        except InvalidValue as error:
            missing = missing_members(self._codec.model, document._stored, error.__cause__)
            if not missing:
                raise
            completed = with_emptied(self._codec.model, document._stored)
            with contextlib.suppress(InvalidValue):
                value = self._codec.parse(dump(completed), document.key)
                document._stored = completed
                return value
            command = shlex.join(["polyarch", "keyspace", "require", self.keyspace, *missing])
            remedy = f"A delete and a concurrent edit can leave such a document. To let the delete win, run `{command}`"
            raise InvalidValue(f"{error}\n{remedy}", error.code) from error.__cause__

    def _decode_listed(self, item: Json) -> Document[T]:
        try:
            return self._decode(item)
        except Exception as error:  # noqa: BLE001 - Pydantic passes on what validators raise, such as a KeyError
            document = cast(UnreadableDocument[T], self._undecoded(item, UnreadableDocument))
            document._error = error
            del document.value
            return document

    def _decode_partial(self, item: Json) -> Document[T]:
        document = self._undecoded(item, Document)
        document.value = with_numeric_strings(copy.deepcopy(document._stored), document._types)
        return document

    def _undecoded(self, item: Json, kind: type[Document[T]]) -> Document[T]:
        if "siblings" in item and "conflicts" not in item:
            raise Rejected(f"{self.keyspace!r} is not a keyspace of kind `doc`", "wrong-kind")
        types = item.get("types", ())
        conflicts = candidates_of(item.get("conflicts", {}), types)
        remnants = tuple(remnant_of(one, types) for one in item.get("remnants", ()))
        stored = item.get("document", ABSENT)
        exists = stored is not ABSENT
        key = wire.key_of(item)
        context = item.get("context")
        document = kind(key, None, exists, conflicts, self.keyspace, context, stored, ABSENT, remnants=remnants)
        document._types = types
        document._server_id = self._scope.nodes.last_server_id
        return document

    def _decode_viewed(self, item: Json) -> Document[T]:
        document = self._decode_listed(item)
        document._is_of_view = True
        return document


def check_completes(document: Document[Any], path: str) -> None:
    around = [remnant for remnant in document.remnants if is_within(path, remnant.path)]
    if not around:
        raise Rejected(f"{document.key!r} has no remnant that contains {path!r}, so nothing was written", "no-conflict")
    if any(enters_array(remnant.value, path.removeprefix(remnant.path)) for remnant in around):
        raise ValueError(f"{path!r} is inside an array, so nothing was written; set the complete array")


def resolver_of(path: str, resolvers: Resolvers) -> Callable[[list[Candidate]], object] | None:
    return resolvers.get(path) or resolvers.get(with_wildcards(path))


def remnant_of(remnant: Json, types: Types) -> Remnant:
    value = with_numeric_strings(remnant["value"], types, remnant["path"])
    return Remnant(remnant["path"], remnant["missing"], value, candidates_of(remnant["fields"], types))


def candidates_of(fields: Json, types: Types) -> dict[str, list[Candidate]]:
    return {
        path: [
            Candidate(with_numeric_strings(one["value"], types, path), one["server_id"], one["gtid"], one["hlc"])
            for one in candidates
        ]
        for path, candidates in fields.items()
    }


def saving(documents: list[Document[Any]], commit: Steps[None]) -> Steps[None]:
    """Runs the commit that saves these documents. If it has no effect, they can be saved again."""
    try:
        yield from commit
    except (OutcomeUnknown, Unreplicated):
        raise
    # Besides `NoEffect`, this is any exception of a token function.
    except Exception:
        mark_unsaved(documents)
        raise


def mark_unsaved(documents: list[Document[Any]]) -> None:
    for document in documents:
        document._is_saved = False
