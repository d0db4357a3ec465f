"""The requests of queries. A node works for about a second on each, so any response can be short or empty."""

import json
import warnings
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from .._errors import QueryWarning
from .calls import Call, Scope
from .effects import Steps
from .wire import Json, Key, key_bytes, member, segment

PAGE_DOCUMENTS = 1000
# Paths can come from the input of a program, so the number of warnings needs a limit.
WARNED_MAX = 1000
warned: set[tuple[str, str, str]] = set()


@dataclass(frozen=True)
class Total:
    """The documents that have the same value in the field `by` of `Documents.totals`."""

    group: Any
    """That value, as plain JSON."""
    count: int
    sum: Decimal | None
    """None unless a field to add up was given."""
    has_group: bool = True
    """False for the documents without the field, whose `group` is None."""


@dataclass(frozen=True)
class Misfits:
    """The stored documents with a value that does not fit its type. The condition `mistyped()` finds them."""

    count: int
    keys: tuple[str, ...]
    """Those of the first few."""
    complete: bool
    """False if the node stopped counting after about a second."""


class Search:
    """The responses of one `find`, until it has `limit` documents or there are no more."""

    def __init__(self, scope: Scope, keyspace: str, query: Json, limit: int | None, after: str | None = None) -> None:
        if limit is not None and (not isinstance(limit, int) or limit < 0):
            raise ValueError("`limit` must be a number of documents, or None")
        if after is not None and not isinstance(after, str):
            raise TypeError(f"`after` must be the `next` of a page, not {type(after).__name__}")
        self.is_done = limit == 0
        self.cursor = after or None
        self.index: tuple[str, ...] | None = None
        self.examined = 0
        self._scope = scope
        self._keyspace = keyspace
        self._query = query
        self._remaining = limit

    def next_items(self) -> Steps[list[Json]]:
        limit = PAGE_DOCUMENTS if self._remaining is None else min(self._remaining, PAGE_DOCUMENTS)
        query = self._query | {"limit": limit}
        page = json.loads((yield from send(self._scope, self._keyspace, "find", query, self.cursor)))
        warn_once(self._keyspace, page)
        items: list[Json] = page["items"]
        if self._remaining is not None:
            self._remaining -= len(items)
        self.cursor = page["next"]
        self.is_done = self.cursor is None or self._remaining == 0
        self.index = None if page["index"] is None else tuple(page["index"])
        self.examined += page["examined"]
        return items


def last_page(scope: Scope, keyspace: str, route: str, query: Json) -> Steps[tuple[Json, Json]]:
    """The page with the result of totals or a report: as plain JSON, and with decimals."""
    cursor = None
    while True:
        body = yield from send(scope, keyspace, route, query, cursor)
        page = json.loads(body)
        warn_once(keyspace, page)
        cursor = page["next"]
        if cursor is None:
            break
    # A sum can have more digits than a float, whereas a group must equal the value in a document.
    return page, json.loads(body, parse_float=Decimal, parse_int=Decimal)


def totals(scope: Scope, keyspace: str, query: Json) -> Steps[list[Total]]:
    page, exact = yield from last_page(scope, keyspace, "totals", query)
    return [
        Total(total.get("group"), total["count"], decimals.get("sum"), "group" in total)
        for total, decimals in zip(page["totals"], exact["totals"], strict=True)
    ]


def warn_once(keyspace: str, page: Json) -> None:
    for warning in page.get("warnings", ()):
        cause = (keyspace, warning["path"], warning["code"])
        if cause not in warned and len(warned) < WARNED_MAX:
            # A program that turns the warning into an error gets it each time.
            warnings.warn(warning["message"], QueryWarning, stacklevel=1)
            warned.add(cause)


def key_range(prefix: Key, start: Key | None, end: Key | None) -> Json:
    members: Json = {}
    for name, key in {"prefix": prefix, "start": start, "end": end}.items():
        if key is not None and (data := key_bytes(key)):
            members |= member(name, data)
    return members


def send(scope: Scope, keyspace: str, route: str, query: Json, cursor: str | None) -> Steps[bytes]:
    body = query | {"stale": scope.stale}
    if cursor is not None:
        body["after"] = cursor
    call = Call(scope, "read", "POST", f"/v1/keyspaces/{segment(keyspace)}/{route}", body, keyspaces=[keyspace])
    return (yield from call.send()).body
