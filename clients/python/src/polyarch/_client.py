"""The client and its creation."""

import json
import os
import re
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias, TypedDict, Unpack, overload
from urllib.parse import quote, urlsplit

from typing_extensions import TypeVar

from ._batch import Batch, Transaction
from ._core import wire
from ._core.calls import Call, Scope
from ._core.concern import with_concern
from ._core.credentials import TokenFunction
from ._core.effects import Invoke, R, Steps
from ._core.fields import dump
from ._core.nodes import Nodes
from ._core.paths import path_of
from ._core.renames import unfinished_renames
from ._core.schema import Ensured, ensure, json_schema
from ._core.search import Misfits
from ._core.session import Session
from ._documents import Documents
from ._drivers import Async, Blocking
from ._errors import Rejected
from ._forms import Block, Bound, F, Opened, operation
from ._handles import Counters, Sets, Siblings, Values

DocumentType = TypeVar("DocumentType", default=dict[str, Any])
ValueType = TypeVar("ValueType", default=bytes)
ElementType = TypeVar("ElementType", default=str)
Kind: TypeAlias = Literal["lww", "mv", "doc", "set", "counter"]


class CallOptions(TypedDict, total=False):
    timeout: float
    """Seconds for which a request is retried. Default: 15."""
    write_concern: int | Literal["majority", "all"] | None
    """The members that must have a write before it is acknowledged. Default: one.

    It also applies to schema changes and conflict resolutions.
    """
    stale: bool
    """Whether certified keyspaces are read without a quorum. Default: false."""


class Options(CallOptions, total=False):
    token: str | TokenFunction | None
    """A user's token or a JWT, or a function that returns one. It is called again after a node rejects its token.

    For `connect_async`, the function can be `async`.
    """
    tls: str | os.PathLike[str] | ssl.SSLContext | None
    """The certificate file of a private CA, or complete settings. Default: the system's CAs.

    For a client certificate, pass an `ssl.SSLContext` that has it.
    """
    placement: str | None
    """Default: the placement of the token, or else the root."""
    session: str | None
    """The `session_token` of another client."""


@dataclass(frozen=True)
class Conversion:
    """The numbers of documents that `Client.convert` has rewritten, and left alone for an open conflict or a claim."""

    converted: int
    skipped: int


@dataclass(frozen=True)
class Index:
    """An index at the node that responded. The sizes are None unless the user may read all keys."""

    paths: tuple[str, ...]
    state: Literal["building", "ready", "dropped"]
    entries: int | None
    bytes: int | None


class Client(Bound[F]):
    """A session with a cluster. Threads can share a blocking client, and tasks an asynchronous one.

    After a fork, as with `multiprocessing`, Celery or Gunicorn, each child has new connections and a copy of the
    session. To read a child's writes on any node, pass the child's `session_token` to `new_session`.

    Documents, views and exceptions can be pickled. Clients and handles cannot.
    """

    @property
    def session_token(self) -> str:
        """Continues this session in another client or process."""
        return self._scope.session.token

    def new_session(self, token: str | None = None) -> "Client[F]":
        """A client with the same connections and its own session, which is empty or continues from `token`."""
        return Client(self._driver, replace(self._scope, session=Session(token)))

    def reset_session(self) -> None:
        """Empties the session, so that the handles continue at a node that is missing its writes."""
        self._scope.session.reset()

    def with_options(self, **options: Unpack[CallOptions]) -> "Client[F]":
        """A client with the same connections and session."""
        return Client(self._driver, replace(self._scope, **options))

    def documents(self, keyspace: str, model: type[DocumentType] | None = None) -> Documents[F, DocumentType]:
        """A `doc` keyspace. `model` can be a dataclass or a Pydantic model; by default, documents are plain JSON.

        After a write with a model, a read returns the value that the program had. If a read would return another value,
        the write raises `InvalidValue`, and sends nothing. Typical causes are a field with `exclude=True`, a validator
        that changes the new value, and a date in a field of type `Any`. Private attributes are not part of the value.

        A new document is stored with all its defaults, which yield to the values of a concurrent writer. In an existing
        document, an edit stores a default in two cases: the default comes from a `default_factory` and is not empty,
        such as an id, or the program has assigned it to a Pydantic model.

        Stored fields that the model does not have are kept. They stay with an object that you change or move, also in
        an array, and with a copy that you have not changed. A new object that you assign to a field gets those of the
        old object. If one edit removes an element with such fields from an array and adds another object, the client
        cannot know whether that object is a changed copy, and raises `InvalidValue`. Change the element in place, or
        use two edits.

        If a stored document does not match the model, `get` and `edit` raise `InvalidValue`. To repair the document,
        read it with `scan` or `get_many`, and assign a value:

            for key, job in jobs.scan():
                try:
                    print(job.value)
                except polyarch.InvalidValue:
                    job.value = Job(item=job.json["name"])
                    jobs.save(job)
        """
        return Documents(self._driver, self._scope, keyspace, model)

    def values(self, keyspace: str, model: type[ValueType] | None = None) -> Values[F, ValueType]:
        """An `lww` keyspace. Values are `bytes` by default."""
        return Values[F, Any](self._driver, self._scope, keyspace, model or bytes)

    def siblings(self, keyspace: str, model: type[ValueType] | None = None) -> Siblings[F, ValueType]:
        """An `mv` keyspace. Values are `bytes` by default."""
        return Siblings[F, Any](self._driver, self._scope, keyspace, model or bytes)

    def sets(self, keyspace: str, model: type[ElementType] | None = None) -> Sets[F, ElementType]:
        """A `set` keyspace. Elements are `str` by default."""
        return Sets[F, Any](self._driver, self._scope, keyspace, model or str)

    def counters(self, keyspace: str) -> Counters[F]:
        """A `counter` keyspace."""
        return Counters(self._driver, self._scope, keyspace, int)

    def batch(self, *, local: bool = False) -> Block[F, Batch[F]]:
        """A `with` block whose changes are atomic. Its handles must come from the same `connect` as this client.

        A condition on a key that is neither certified nor owned holds only on one node, and needs `local`.
        """

        def begin() -> Steps[Opened[Batch[F]]]:
            yield from ()
            batch = Batch(self._driver, self._scope)
            return Opened(batch, lambda: batch._commit(local), discard=batch._discard)

        return Block(self._driver, begin)

    @overload
    def transaction(self: "Client[Blocking]", function: Callable[[Transaction[Blocking]], R]) -> R: ...
    @overload
    def transaction(
        self: "Client[Async]", function: Callable[[Transaction[Async]], Awaitable[R]]
    ) -> Coroutine[Any, Any, R]: ...
    def transaction(self, function: Callable[[Any], Any]) -> Any:
        """Runs `function` until the certified keys that it read are unchanged at its commit, and returns its result.

        Raises `ConditionFailed` if other transactions come first until the timeout.

        The handles must come from the same `connect` as this client.
        """

        def attempt() -> Steps[Any]:
            transaction = Transaction(self._driver, replace(self._scope, stale=False))
            result = yield Invoke(lambda: function(transaction))
            yield from transaction._commit()
            return result

        return self._driver.run(wire.until_unchanged(self._scope, attempt))

    @overload
    def ensure(self: "Client[Blocking]", keyspace: str, model: type[R]) -> Documents[Blocking, R]: ...

    @overload
    def ensure(self: "Client[Async]", keyspace: str, model: type[R]) -> Coroutine[Any, Any, Documents[Async, R]]: ...

    def ensure(self, keyspace: str, model: type[Any]) -> Any:
        """Creates a `doc` keyspace or completes its declarations, as a model needs them, and returns its handle."""

        def steps() -> Steps[Documents[F, Any]]:
            yield from ensure(self._scope, {"keyspace": keyspace, "model": json_schema(model)})
            handle = self.documents(keyspace, model)
            handle._unfinished_renames = yield from unfinished_renames(self._scope, keyspace, model)
            return handle

        return self._driver.run(steps())

    @operation
    def ensure_schema(self, text: str) -> Steps[Ensured]:
        """Adds what is missing of the text of a schema file. A stored setting that contradicts it is `Rejected`."""
        return ensure(self._scope, {"file": text})

    @operation
    def create_keyspace(
        self,
        name: str,
        kind: Kind,
        *,
        certified: bool = False,
        strict: bool = False,
        required: Iterable[str] = (),
        exist_ok: bool = False,
    ) -> Steps[None]:
        """Creates a keyspace. `required` has the required fields of its documents, as for `set_required_members`.

        In a `strict` keyspace of the kind `mv`, a write replaces siblings only with a context or `replace`.
        `exist_ok` accepts an existing one that has the same kind and certification, requires these members, and is
        strict if `strict` is set.
        """
        path = f"/v1/keyspaces/{wire.segment(name)}"
        members = patterns_of(required)
        body: wire.Json = {"kind": kind, "certified": certified, "required": members, "strict": strict}
        try:
            yield from self._administer("PUT", path, body)
        except Rejected as error:
            if not exist_ok or error.code != "keyspace-exists":
                raise
            existing = yield from Call(self._scope, "read", "GET", path).json()
            if existing["kind"] != kind or existing["certified"] != certified:
                raise
            if strict and not existing.get("strict"):
                raise Rejected(f"{name!r} exists, but is not strict", error.code, error.status) from error
            if members and not set(members).issubset((yield from self._required_members(name))):
                message = f"{name!r} exists, but does not require all of {members}; use `set_required_members`"
                raise Rejected(message, error.code, error.status) from error

    @operation
    def required_members(self, keyspace: str) -> Steps[list[str]]:
        """The members without which reads omit an object of a `doc` keyspace, such as `/name` and `/items/*/id`."""
        return self._required_members(keyspace)

    @operation
    def set_required_members(self, keyspace: str, members: Iterable[str], *, force: bool = False) -> Steps[None]:
        """Replaces the list of required fields.

        If stored documents would lose parts, it needs `force`, or raises `Rejected` with the code `documents-affected`.
        """
        body = {"members": patterns_of(members), "force": force}
        return self._administer("PUT", f"/v1/keyspaces/{wire.segment(keyspace)}/required", body)

    @operation
    def types(self, keyspace: str) -> Steps[dict[str, str]]:
        """The declared type of each path of a `doc` keyspace."""
        path = f"/v1/keyspaces/{wire.segment(keyspace)}/types"
        return dict((yield from Call(self._scope, "read", "GET", path).json())["types"])

    @operation
    def set_type(
        self, keyspace: str, field: str, name: Literal["number", "integer", "time", "text", "string", "boolean"] | None
    ) -> Steps[Misfits]:
        """Declares the type of a field, or removes it. Queries compare by it, and other values cannot be written."""
        path = f"/v1/keyspaces/{wire.segment(keyspace)}/types"
        call = Call(self._scope, "write", "POST", path, {"path": path_of(None, field), "type": name})
        found = yield from with_concern(self._scope, call.json())
        return Misfits(found["count"], tuple(found["keys"]), found["complete"])

    @operation
    def drop_keyspace(self, name: str) -> Steps[None]:
        """Deletes a keyspace and its data."""
        return self._administer("DELETE", f"/v1/keyspaces/{wire.segment(name)}")

    @operation
    def define_rule(self, name: str, source: str, samples: Iterable[object] = ()) -> Steps[None]:
        """Stores a merge rule in Lua. `samples` are values that it merges, for `polyarch merge check`."""
        body = {"source": source, "samples": json.loads(dump(list(samples)))}
        return self._administer("PUT", f"/v1/merge-rules/{wire.segment(name)}", body)

    @operation
    def add_rule(self, keyspace: str, fields: str, rule: str) -> Steps[None]:
        """Assigns a merge rule to the fields that match a JSON Pointer, and keeps the other assignments.

        The rules `@whole`, `@sum`, `@set` and `@list:ID` declare how the fields are stored.
        """
        body = {"fields": fields, "rule": rule}
        return self._administer("POST", f"/v1/keyspaces/{wire.segment(keyspace)}/rules", body)

    @operation
    def remove_rule(self, keyspace: str, fields: str) -> Steps[None]:
        """Removes the merge rule of a pattern. If it has none, removes its declaration, such as `@whole`."""
        path = f"/v1/keyspaces/{wire.segment(keyspace)}/rules"
        call = Call(self._scope, "write", "DELETE", path, query={"fields": fields})
        yield from with_concern(self._scope, call.send())

    @operation
    def convert(self, keyspace: str) -> Steps[Conversion]:
        """Rewrites the stored documents in their declared form. Run it once, while the keyspace is idle."""
        return with_concern(self._scope, self._convert(keyspace))

    def _convert(self, keyspace: str) -> Steps[Conversion]:
        path = f"/v1/keyspaces/{wire.segment(keyspace)}/convert"
        converted = 0
        skipped = 0
        after = None
        while True:
            page = yield from Call(self._scope, "write", "POST", path, {"after": after}).json()
            converted += page["converted"]
            skipped += page["skipped"]
            after = page["next"]
            if after is None:
                return Conversion(converted, skipped)

    @operation
    def add_index(self, keyspace: str, fields: Iterable[str]) -> Steps[None]:
        """Adds an index of one to four fields, unless it exists. Each node builds it in the background.

        A field is a JSON Pointer, or the stored name of a top-level member.
        """
        return self._change_indexes(keyspace, "indexes", fields)

    @operation
    def remove_index(self, keyspace: str, fields: Iterable[str]) -> Steps[None]:
        """Removes the index of these fields. Raises `Rejected` if there is none."""
        return self._change_indexes(keyspace, "indexes/remove", fields)

    @operation
    def indexes(self, keyspace: str) -> Steps[list[Index]]:
        """The indexes of a keyspace, with their state at the node that responds."""
        call = Call(self._scope, "read", "GET", f"/v1/keyspaces/{wire.segment(keyspace)}/indexes")
        items = (yield from call.json())["items"]
        return [Index(tuple(one["paths"]), one["state"], one["entries"], one["bytes"]) for one in items]

    @operation
    def cut_link(self, server_id: int) -> Steps[None]:
        """Cuts the link between a member and the node that responds. Use a client of only that node."""
        yield from Call(self._scope, "write", "POST", f"/v1/links/{server_id:d}/cut").send()

    @operation
    def heal_link(self, server_id: int) -> Steps[None]:
        """Reverses `cut_link`."""
        yield from Call(self._scope, "write", "POST", f"/v1/links/{server_id:d}/heal").send()

    def _required_members(self, keyspace: str) -> Steps[list[str]]:
        path = f"/v1/keyspaces/{wire.segment(keyspace)}/required"
        return list((yield from Call(self._scope, "read", "GET", path).json())["members"])

    def _change_indexes(self, keyspace: str, route: str, fields: Iterable[str]) -> Steps[None]:
        if isinstance(fields, str):
            raise TypeError("the fields of an index must be a list, not one field")
        body = {"paths": [path_of(None, field) for field in fields]}
        yield from self._administer("POST", f"/v1/keyspaces/{wire.segment(keyspace)}/{route}", body)

    def _administer(self, method: str, path: str, body: object = None) -> Steps[None]:
        yield from with_concern(self._scope, Call(self._scope, "write", method, path, body).send())

    @overload
    def close(self: "Client[Blocking]") -> None: ...
    @overload
    def close(self: "Client[Async]") -> Coroutine[Any, Any, None]: ...
    def close(self) -> Any:
        """Closes the connections, which the clients of `new_session` and `with_options` share.

        The end of a `with` block does the same. Waiting views and later calls then raise `ClientClosed`.
        """
        return self._driver.close()

    def __enter__(self: "Client[Blocking]") -> "Client[Blocking]":
        if not isinstance(self._driver, Blocking):
            raise TypeError("the client is asynchronous; use `async with`")
        return self

    def __exit__(self: "Client[Blocking]", *_: object) -> None:
        self.close()

    async def __aenter__(self: "Client[Async]") -> "Client[Async]":
        if not isinstance(self._driver, Async):
            raise TypeError("the client is blocking; use `with`, or `connect_async`")
        return self

    async def __aexit__(self: "Client[Async]", *_: object) -> None:
        await self.close()


def connect(urls: str | Iterable[str], **options: Unpack[Options]) -> Client[Blocking]:
    """Creates a blocking client of the nodes with these HTTP addresses. It connects at its first call.

    The client ignores proxy settings in the environment.
    """
    scope = scope_of(urls, options)
    return Client(Blocking(tls_of(options)), scope)


def connect_async(urls: str | Iterable[str], **options: Unpack[Options]) -> Client[Async]:
    """Like `connect`, for asyncio.

    The function of a transaction is `async`. Resolvers and the functions of `update` are not.

    If the task of a write is cancelled after the write has left its queue, the outcome of the write is unknown.

    The client has connections for each event loop, which close with their loop. It therefore works across calls of
    `asyncio.run`, and in several threads.
    """
    scope = scope_of(urls, options)
    return Client(Async(tls_of(options)), scope)


def patterns_of(members: Iterable[str]) -> list[str]:
    if isinstance(members, str):
        raise TypeError("the required fields must be a collection of patterns, not one pattern")
    return list(members)


def scope_of(urls: str | Iterable[str], options: Options) -> Scope:
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
    checked = [url_of(url) for url in ([urls] if isinstance(urls, str) else urls)]
    if not checked:
        raise ValueError("give the URL of at least one node")
    return Scope(
        Nodes(checked, options.get("token"), options.get("placement")),
        Session(options.get("session")),
        timeout=options.get("timeout", 15),
        write_concern=options.get("write_concern"),
        stale=options.get("stale", False),
    )


def url_of(text: str) -> str:
    """A node's URL in ASCII, without a slash at its end."""
    message = "a node's URL must be like http://HOST:PORT or https://HOST:PORT, without credentials"
    try:
        url = urlsplit(text)
        host = (url.hostname or "").encode("idna").decode()
        port = "" if url.port is None else f":{url.port}"
    except ValueError as error:
        raise ValueError(message) from error
    if url.scheme not in ("http", "https") or not re.fullmatch("[!-~]+", host):
        raise ValueError(message)
    if url.username or url.password or url.query or url.fragment:
        raise ValueError(message)
    if ":" in host:
        host = f"[{host}]"
    path = quote(url.path.rstrip("/"), safe="/%:@!$&'()*+,;=")
    return f"{url.scheme}://{host}{port}{path}"


def tls_of(options: Options) -> ssl.SSLContext:
    tls = options.get("tls")
    return tls if isinstance(tls, ssl.SSLContext) else ssl.create_default_context(cafile=tls)
