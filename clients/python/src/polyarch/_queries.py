"""The methods that select documents by their content."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Generic, cast

from ._core import search, wire
from ._core.calls import Form
from ._core.codec import T
from ._core.conditions import Where, conditions_of
from ._core.effects import Emit, Steps
from ._core.paths import path_of
from ._core.search import Search, Total
from ._core.state import LiveEvent, LiveEvents, Selection
from ._core.streams import Listing
from ._core.views import LiveView, View
from ._core.wire import Json, Key
from ._forms import F, Items, iteration, operation
from ._handles import Register, V


@dataclass(frozen=True)
class Page(Generic[V]):
    """A part of the results of a query."""

    items: list[tuple[str, V]]
    next: str | None
    """The `after` of the next page, which can be empty. None after the last page."""


@dataclass(frozen=True)
class Plan:
    """The cost of a query."""

    index: tuple[str, ...] | None
    """The paths of the index that the node used, or None for a scan."""
    examined: int
    """The number of documents that the node read."""
    returned: int


class Queries(Register[F, T, V]):
    """The listings and queries of a `doc` keyspace."""

    _form = Form.LEAN

    @iteration
    def scan(
        self,
        prefix: Key = "",
        *,
        start: Key | None = "",
        end: Key | None = "",
        limit: int | None = None,
        reverse: bool = False,
        context: bool = True,
    ) -> Items[tuple[str, V]]:
        """Yields the keys with this prefix, from `start` and before `end`, in byte order and with their documents.

        `reverse` yields the same keys in descending order, and `limit` only the first ones of that order.
        `context=False` is faster, but its documents cannot be saved.
        """
        form = form_of(context)
        listing = Listing(self._scope, self.keyspace, prefix, start, end, limit=limit, reverse=reverse, form=form)
        return Items(self._scan(listing))

    @iteration
    def find(
        self,
        where: Where | None = None,
        *,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
        sort: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        after: str | None = None,
        context: bool = True,
    ) -> Items[tuple[str, V]]:
        """Yields the matching keys and their documents, ordered by the field `sort` and then by key.

            for key, order in orders.find({"customer": "ada", "/items/*/price": at_least(100)}, sort="created"):

        A field is a top-level member or a JSON Pointer, and a plain value means equality.
        `after` is as for `find_page`, and the other options are as for `scan`.
        """
        query = self._filter(where, prefix, start, end) | self._order(sort, reverse) | {"context": bool(context)}
        return Items(self._find(Search(self._scope, self.keyspace, query, limit, after)))

    @operation
    def find_page(
        self,
        where: Where | None = None,
        *,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
        sort: str | None = None,
        reverse: bool = False,
        limit: int = 100,
        after: str | None = None,
        context: bool = True,
    ) -> Steps[Page[V]]:
        """The next `limit` results of `find`. `after` is the `next` of a page of the same query, from any client."""
        if not isinstance(limit, int) or limit < 1:
            raise ValueError("`limit` must be a positive number of documents")
        query = self._filter(where, prefix, start, end) | self._order(sort, reverse) | {"context": bool(context)}
        results = Search(self._scope, self.keyspace, query, limit, after)
        items: list[Json] = []
        while not results.is_done:
            items += yield from results.next_items()
        return Page([(wire.key_of(item), self._decode_listed(item)) for item in items], results.cursor)

    @operation
    def explain(
        self,
        where: Where | None = None,
        *,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
        sort: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Steps[Plan]:
        """Runs a `find`, and returns its cost instead of its documents."""
        query = self._filter(where, prefix, start, end) | self._order(sort, reverse) | {"context": False}
        results = Search(self._scope, self.keyspace, query, limit)
        returned = 0
        while not results.is_done:
            returned += len((yield from results.next_items()))
        return Plan(results.index, results.examined, returned)

    @operation
    def count(
        self, where: Where | None = None, *, prefix: Key = "", start: Key | None = "", end: Key | None = ""
    ) -> Steps[int]:
        """The number of matching documents."""
        (total,) = yield from search.totals(self._scope, self.keyspace, self._filter(where, prefix, start, end))
        return total.count

    @operation
    def sum(
        self, where: Where | None, field: str, *, prefix: Key = "", start: Key | None = "", end: Key | None = ""
    ) -> Steps[Decimal]:
        """The exact sum of a field in the matching documents. Other values than numbers cause a `QueryWarning`."""
        query = self._filter(where, prefix, start, end) | {"sum": self._path(field)}
        (total,) = yield from search.totals(self._scope, self.keyspace, query)
        return cast(Decimal, total.sum)

    @operation
    def totals(
        self,
        where: Where | None = None,
        *,
        by: str,
        sum: str | None = None,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
    ) -> Steps[list[Total]]:
        """For each value of the field `by`, in order: the number of matching documents, and their field `sum`."""
        query = self._filter(where, prefix, start, end) | {"by": self._path(by)}
        if sum is not None:
            query["sum"] = self._path(sum)
        return search.totals(self._scope, self.keyspace, query)

    @iteration
    def live(
        self,
        prefix: Key = "",
        *,
        where: Where | None = None,
        stored: str | bytes | None = None,
        in_place: bool = False,
        context: bool = True,
    ) -> Items[View[V]]:
        """Yields all documents with this prefix that match `where`, and again after changes.

        With the result of `View.to_json` as `stored`, it yields that view first, and then receives only the changes.
        `in_place` saves a copy for each view, which is then read-only, and valid only until the next iteration.
        Successive views share unchanged documents. `context` is as for `scan`.
        """
        selection = self._selection(prefix, where, context)
        return Items(LiveView(self._scope, selection, self._decode_viewed, stored, in_place).follow())

    @iteration
    def live_events(
        self, prefix: Key = "", *, where: Where | None = None, after: str | None = None, context: bool = True
    ) -> Items[LiveEvent[V]]:
        """Yields the events behind `live`, for a copy in another store. `after` is the cursor of that copy."""
        selection = self._selection(prefix, where, context)
        return Items(LiveEvents(self._scope, selection, self._decode_viewed, after).follow())

    def _find(self, results: Search) -> Steps[None]:
        while not results.is_done:
            for item in (yield from results.next_items()):
                yield Emit((wire.key_of(item), self._decode_listed(item)))

    def _filter(self, where: Where | None, prefix: Key, start: Key | None, end: Key | None) -> Json:
        return {"where": conditions_of(where, self._path)} | search.key_range(prefix, start, end)

    def _order(self, sort: str | None, reverse: bool) -> Json:
        order: Json = {"reverse": bool(reverse)}
        if sort is not None:
            order["sort"] = self._path(sort)
        return order

    def _selection(self, prefix: Key, where: Where | None, context: bool) -> Selection:
        return Selection(self.keyspace, prefix, form_of(context), conditions_of(where, self._path))

    def _path(self, field: str) -> str:
        return path_of(self._codec.model, field)


def form_of(context: bool) -> Form:
    return Form.LEAN if context else Form.WITHOUT_CONTEXT
