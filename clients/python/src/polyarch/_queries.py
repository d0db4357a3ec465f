"""The methods that select documents by their content."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from types import MappingProxyType
from typing import Generic, TypeAlias, cast

from ._core import reports, search, wire
from ._core.calls import Form
from ._core.codec import T
from ._core.conditions import Where, compared_paths, conditions_of
from ._core.defaults import query_defaults
from ._core.effects import Emit, Steps
from ._core.paths import path_of
from ._core.renames import check_is_stored
from ._core.reports import Fields, ReportRow
from ._core.search import Search, Total
from ._core.state import LiveEvent, LiveEvents, Selection
from ._core.streams import Listing
from ._core.views import LiveView, View
from ._core.wire import Json, Key
from ._forms import F, Items, iteration, operation
from ._handles import Register, V

Sort: TypeAlias = str | Sequence[str] | None
"""One field or several. A `-` before one makes its order descending."""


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
    _unfinished_renames: Mapping[str, str] = MappingProxyType({})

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
        `context=False` is faster, but its documents cannot be saved, resolved or stored.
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
        sort: Sort = None,
        reverse: bool = False,
        skip: int = 0,
        limit: int | None = None,
        after: str | None = None,
        fields: Sequence[str] | None = None,
        context: bool = True,
    ) -> Items[tuple[str, V]]:
        """Yields the matching keys and their documents, ordered by the field `sort` and then by key.

            for key, order in orders.find({"customer": "ada", "/items/*/price": at_least(100)}, sort="created"):

        A field is a JSON Pointer, or a top-level name without a leading `/`. With a model, such a name can also be an
        attribute that has an alias. Pointers and indexes always have the stored names.

        A plain value means equality, also if it is a `dict` or a `list`. A date, a `UUID` or an enum is compared as a
        model stores it, so give times and decimals a type. `&` combines operators, and `any_of` has alternatives:

            {"total": at_least(100) & less_than(200)} & any_of({"customer": contains("ad")}, {"shop": "paris"})

        `sort` can be a list, such as `["stage", "-created"]`. `skip` leaves out the first results.
        With `fields`, each value is a `dict` with only those, even with a model, and cannot be saved.
        `after` is as for `find_page`, and the other options are as for `scan`.
        """
        query = (
            self._filter(where, prefix, start, end) | self._order(sort, reverse, skip) | self._content(fields, context)
        )
        return Items(self._find(Search(self._scope, self.keyspace, query, limit, after), fields))

    @operation
    def find_page(
        self,
        where: Where | None = None,
        *,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
        sort: Sort = None,
        reverse: bool = False,
        skip: int = 0,
        limit: int = 100,
        after: str | None = None,
        fields: Sequence[str] | None = None,
        context: bool = True,
    ) -> Steps[Page[V]]:
        """The next `limit` results of `find`. `after` is the `next` of a page of the same query, from any client.

        That cursor can be too long for a URL.
        """
        if not isinstance(limit, int) or limit < 1:
            raise ValueError("`limit` must be a positive number of documents")
        query = (
            self._filter(where, prefix, start, end) | self._order(sort, reverse, skip) | self._content(fields, context)
        )
        results = Search(self._scope, self.keyspace, query, limit, after)
        items: list[Json] = []
        while not results.is_done:
            items += yield from results.next_items()
        return Page([(wire.key_of(item), self._decode_found(item, fields)) for item in items], results.cursor)

    @operation
    def explain(
        self,
        where: Where | None = None,
        *,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
        sort: Sort = None,
        reverse: bool = False,
        skip: int = 0,
        limit: int | None = None,
    ) -> Steps[Plan]:
        """Runs a `find`, and returns its cost instead of its documents.

        Without an index, a query reads every document.
        """
        query = self._filter(where, prefix, start, end) | self._order(sort, reverse, skip) | {"context": False}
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
        query = self._filter(where, prefix, start, end, sum=field)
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
        query = self._filter(where, prefix, start, end, by=by, **({} if sum is None else {"sum": sum}))
        return search.totals(self._scope, self.keyspace, query)

    @operation
    def report(
        self,
        where: Where | None = None,
        *,
        by: Fields = None,
        zone: str | None = None,
        sum: Fields = None,
        avg: Fields = None,
        min: Fields = None,
        max: Fields = None,
        top: int | None = None,
        prefix: Key = "",
        start: Key | None = "",
        end: Key | None = "",
    ) -> Steps[list[ReportRow]]:
        """Sums, averages, least and greatest values for each group of the matching documents.

            for row in orders.report(by=["paid:day", "shop"], zone="Europe/Paris", sum="total"):

        A field of `by` can end with `:hour`, `:day`, `:week`, `:month` or `:year`. Periods are in `zone`, or in UTC.
        `top` keeps the largest groups, by the first of `sum`, `avg`, `min`, `max` and the count.
        Under a `*`, only the elements that meet the conditions are grouped and measured.
        """
        names = reports.listed(by)
        groups = [(self._path(field), suffix) for field, suffix in map(reports.split_period, names)]
        given = {"sum": sum, "avg": avg, "min": min, "max": max}
        measures = {name: reports.listed(fields) for name, fields in given.items()}
        paths = {name: [self._path(field) for field in fields] for name, fields in measures.items()}
        read = [path for path, _ in groups] + [path for own in paths.values() for path in own]
        query = self._filter(where, prefix, start, end, *read) | paths
        query |= {"by": [path + suffix for path, suffix in groups], "zone": zone and str(zone), "top": top}
        return reports.rows(self._scope, self.keyspace, query, names, measures)

    @iteration
    def live(
        self,
        prefix: Key = "",
        *,
        where: Where | None = None,
        key: Key | None = None,
        sort: Sort = None,
        reverse: bool = False,
        limit: int | None = None,
        stored: str | bytes | None = None,
        in_place: bool = False,
        context: bool = True,
    ) -> Items[View[V]]:
        """Yields all documents with this prefix that match `where`, and again after changes.

        With `limit`, a view has the first results of `find`, in their order. With `key`, it has only that document.
        With the result of `View.to_json` as `stored`, it yields that view first, and then receives only the changes.
        `in_place` saves a copy for each view, which is then read-only, and valid only until the next iteration.
        Successive views share unchanged documents. `context` is as for `scan`.
        """
        selection = self._selection(prefix, key, where, self._order(sort, reverse), limit, context)
        return Items(LiveView(self._scope, selection, self._decode_viewed, stored, in_place).follow())

    @iteration
    def live_events(
        self,
        prefix: Key = "",
        *,
        where: Where | None = None,
        key: Key | None = None,
        sort: Sort = None,
        reverse: bool = False,
        limit: int | None = None,
        after: str | None = None,
        context: bool = True,
        parts: bool = False,
    ) -> Items[LiveEvent[V]]:
        """Yields the events behind `live`, for a copy in another store. `after` is the cursor of that copy.

        With `parts`, a listing and large differences arrive in events whose `position` is also valid as `after`.
        """
        selection = self._selection(prefix, key, where, self._order(sort, reverse), limit, context)
        return Items(LiveEvents(self._scope, selection, self._decode_viewed, after, parts).follow())

    def _find(self, results: Search, fields: Sequence[str] | None) -> Steps[None]:
        while not results.is_done:
            for item in (yield from results.next_items()):
                yield Emit((wire.key_of(item), self._decode_found(item, fields)))

    def _decode_found(self, item: Json, fields: Sequence[str] | None) -> V:
        return self._decode_listed(item) if fields is None else self._decode_partial(item)

    @abstractmethod
    def _decode_partial(self, item: Json) -> V:
        """Decodes selected fields, which no model describes."""

    def _filter(
        self, where: Where | None, prefix: Key, start: Key | None, end: Key | None, *read: str, **totals: str
    ) -> Json:
        conditions = conditions_of(where, self._path)
        paths: Json = {name: self._path(field) for name, field in totals.items()}
        defaults = query_defaults(self._codec.model, [*compared_paths(conditions), *read, *paths.values()])
        return {"where": conditions} | search.key_range(prefix, start, end) | paths | defaults

    def _order(self, sort: Sort, reverse: bool, skip: int = 0) -> Json:
        """Only what differs from the default."""
        if not isinstance(skip, int) or skip < 0:
            raise ValueError("`skip` must be a number of documents")
        order: Json = {"reverse": bool(reverse), "skip": skip}
        if isinstance(sort, list | tuple):
            order["order"] = [self._sort_path(field) for field in sort]
        elif sort is not None:
            order["sort"] = self._sort_path(cast(str, sort))
        return {name: value for name, value in order.items() if value}

    def _sort_path(self, field: str) -> str:
        is_descending = isinstance(field, str) and field.startswith("-")
        return "-" + self._path(field[1:]) if is_descending else self._path(field)

    def _content(self, fields: Sequence[str] | None, context: bool) -> Json:
        if fields is None:
            return {"context": bool(context)}
        if isinstance(fields, str) or not fields:
            raise TypeError("`fields` must be a list of at least one field")
        return {"fields": [self._path(field) for field in fields]}

    def _selection(
        self, prefix: Key, key: Key | None, where: Where | None, order: Json, limit: int | None, context: bool
    ) -> Selection:
        conditions = conditions_of(where, self._path)
        defaults = query_defaults(self._codec.model, compared_paths(conditions))
        if limit is not None:
            order["limit"] = limit
        return Selection(self.keyspace, prefix, form_of(context), conditions, key, order, defaults)

    def _path(self, field: str) -> str:
        path = path_of(self._codec.model, field)
        check_is_stored(self.keyspace, self._unfinished_renames, path)
        return path


def form_of(context: bool) -> Form:
    return Form.LEAN if context else Form.WITHOUT_CONTEXT
