"""Queries, totals, indexes and live views with conditions."""

import asyncio
import enum
import json
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated

import pydantic
import pytest
from cluster import DEADLINE_SECONDS, eventually
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

import polyarch
from polyarch import (
    Total,
    absent,
    at_least,
    at_most,
    exists,
    greater_than,
    less_than,
    not_equal,
    one_of,
    starts_with,
)
from polyarch._core import search
from polyarch._core.calls import Form
from polyarch._core.effects import Emit, Response
from polyarch._core.paths import path_of
from polyarch._core.state import Selection
from polyarch._core.views import LiveView
from polyarch._http import blocking

ORDERS = {
    "a": {"customer": "ada", "total": 30, "tags": ["sale", "new"], "note": None},
    "b": {"customer": "bob", "total": 10.5, "address": {"city": "Rome"}},
    "c": {"customer": "ada", "total": 20, "tags": ["sale"], "a/b": True},
    "d": {"customer": "adam", "total": "20"},
    "e": {"customer": {"op": "ne", "value": "ada"}},
}


@pytest.fixture
def shop(admin):
    keyspace = f"shop-{uuid.uuid4().hex[:8]}"
    admin.create_keyspace(keyspace, "doc")
    return admin.documents(keyspace)


@pytest.fixture
def orders(shop):
    shop.put_many(ORDERS)
    return shop


def keys(results):
    return "".join(key for key, _ in results)


def test_a_report_is_exact_and_uses_the_names_and_defaults_of_a_model(admin, shop):
    class Sale(pydantic.BaseModel, alias_generator=to_camel):
        paid_at: datetime
        net_total: float = 0.1

    late = "2026-03-29T22:30:00Z"
    shop.put_many({"a": {"paidAt": late}, "b": {"paidAt": late, "netTotal": 2**60}, "c": {"netTotal": 1}})
    sales = admin.documents(shop.keyspace, Sale)
    rows = sales.report(by="paid_at:day", zone="Europe/Paris", sum=["net_total"], max="paid_at", top=1)
    total = {"net_total": 2**60 + Decimal("0.1")}
    assert rows == [polyarch.ReportRow({"paid_at:day": "2026-03-30"}, 2, total, {}, {}, {"paid_at": late})]
    assert sales.report(prefix="z", avg="net_total")[0].avg == {"net_total": None}
    with pytest.raises(polyarch.Rejected, match="not a time zone"):
        sales.report(zone="Paris")


def test_each_operator_selects_its_documents(orders):
    for where, expected in [
        (None, "abcde"),
        ({"customer": "ada"}, "ac"),
        ({"customer": "ada", "total": 20.0}, "c"),
        ({"total": Decimal("10.50")}, "b"),
        ({"total": not_equal(20)}, "abd"),
        ({"total": less_than(20)}, "b"),
        ({"total": at_most(20)}, "bc"),
        ({"total": greater_than(20)}, "a"),
        ({"total": at_least(20)}, "ac"),
        ({"total": at_least(11) & less_than(30)}, "c"),
        ({"total": one_of("20", 30)}, "ad"),
        ({"total": one_of()}, ""),
        ({"customer": starts_with("ada")}, "acd"),
        ({"note": None}, "a"),
        ({"note": exists()}, "a"),
        ({"note": absent()}, "bcde"),
        ({"/tags/*": "sale"}, "ac"),
        ({"/address/city": "Rome"}, "b"),
        ({"address/city": "Rome"}, ""),
        ({"a/b": True}, "c"),
    ]:
        assert (keys(orders.find(where)), orders.count(where)) == (expected, len(expected)), where


def test_json_from_a_web_request_is_always_data(orders):
    for text, expected in [
        ('{"op": "ne", "value": "ada"}', "e"),
        ('{"op": "exists"}', ""),
        ('{"$ne": null}', ""),
        ('{"_comparisons": [{"op": "exists"}]}', ""),
        ('["ada", "bob"]', ""),
        ('"ada&where=[]"', ""),
        ("null", ""),
    ]:
        where = {"customer": json.loads(text)}
        assert keys(orders.find(where)) == "".join(next(orders.live(where=where))) == expected, text


def test_a_mistake_in_a_query_names_its_cause(db, orders):
    for value, cause in [
        (float("nan"), "not JSON"),
        ("\udc80", "not JSON"),
        ({"a"}, "type set"),
        (Decimal("NaN"), "not JSON"),
        ({"city": exists()}, "JSON Pointer"),
    ]:
        with pytest.raises(polyarch.InvalidValue, match=cause):
            orders.find({"customer": value})
    for kind, cause, mistake in [
        (TypeError, "mapping", lambda: orders.find("order/")),
        (TypeError, "name or a JSON Pointer", lambda: orders.find(sort=[("customer", -1)])),
        (TypeError, "not one field", lambda: db.add_index(orders.keyspace, "customer")),
        (TypeError, "with `&`", lambda: at_least(1) and at_most(2)),
        (TypeError, "unpack", lambda: polyarch.none_of(["new"])),
        (TypeError, "must be str", lambda: starts_with(1)),
        (TypeError, "`after`", lambda: orders.find_page(after=1)),
        (ValueError, "any member", lambda: orders.find({"*": "ada"})),
        (ValueError, "`limit`", lambda: orders.find(limit=-1)),
        (ValueError, "`limit`", lambda: orders.find_page(limit=0)),
        (polyarch.Rejected, "cursor|after", lambda: orders.find_page(after="damaged")),
        (polyarch.Rejected, r"\*", lambda: list(orders.find(sort="/tags/*"))),
        (polyarch.Rejected, "too long", lambda: next(orders.live(where={"note": "x" * 70_000}))),
        (polyarch.Rejected, "kind `lww`", lambda: db.documents("lww").count()),
    ]:
        with pytest.raises(kind, match=cause):
            mistake()


def test_results_have_an_order_a_limit_and_a_key_range_across_requests(orders, monkeypatch):
    monkeypatch.setattr(search, "PAGE_DOCUMENTS", 2)
    for options, order in [({}, "abcde"), ({"sort": "total"}, "ebcad")]:
        for limit in (None, 0, 1, 3, 100):
            assert keys(orders.find(limit=limit, **options)) == order[:limit]
            assert keys(orders.find(limit=limit, reverse=True, **options)) == order[::-1][:limit]
    assert keys(orders.find(start="b", end="d", sort="total", reverse=True)) == "cb"
    orders.put(b"\xff1", {})
    assert keys(orders.find(prefix=b"\xff")) == "\udcff1"
    assert (orders.count(prefix="a"), orders.sum({}, "total", start="b", end=None)) == (1, Decimal("30.5"))


def test_each_page_can_come_from_another_client_and_node(dev, admin, orders):
    where = {"customer": one_of("ada", "adam", "bob"), "total": exists()}
    first = orders.find_page(where, sort="total", limit=3, after="")
    reordered = {"total": exists(), "customer": one_of("bob", "adam", "ada")}
    elsewhere = dev.connect(dev.urls[2], session=admin.session_token).documents(orders.keyspace)
    second = elsewhere.find_page(reordered, sort="total", limit=3, after=first.next)
    assert (keys(first.items), keys(second.items), second.next) == ("bca", "d", None)
    assert keys(elsewhere.find(where, sort="total", after=first.next)) == "d"


def test_short_and_empty_responses_do_not_end_a_query(orders, monkeypatch):
    """A node that runs out of time returns only a cursor."""
    send = blocking.Pool.send

    def send_slowly(pool, request):
        body = json.loads(request.body)
        if not body.get("after", "").startswith("paused "):
            page = {"items": [], "totals": None, "index": None, "examined": 0}
            page["next"] = "paused " + body.get("after", "")
            return Response(200, {"content-type": "application/json"}, json.dumps(page).encode()), None
        body["after"] = body["after"].removeprefix("paused ")
        if not body["after"]:
            del body["after"]
        if "limit" in body:
            body["limit"] = 1
        request.body = json.dumps(body).encode()
        return send(pool, request)

    monkeypatch.setattr(blocking.Pool, "send", send_slowly)
    assert (keys(orders.find()), keys(orders.find_page(limit=3).items), orders.count()) == ("abcde", "abc", 5)


def test_sums_are_exact_and_groups_keep_their_values(shop):
    rows = [({}, 2**63), ({}, 0.01), ({"shop": None}, "7"), ({"shop": 0.1}, 0.1), ({"shop": 0.1}, 0.2)]
    shop.put_many({str(number): row | {"total": total} for number, (row, total) in enumerate(rows)})
    assert shop.sum({}, "total") == Decimal("9223372036854775808.31")
    nothing = shop.sum({"shop": "none"}, "total")
    assert (nothing, type(nothing), shop.totals({"shop": "none"}, by="shop")) == (0, Decimal, [])
    assert shop.totals(by="shop", sum="total") == [
        Total(None, 2, Decimal("9223372036854775808.01"), has_group=False),
        Total(None, 1, Decimal(0)),
        Total(0.1, 2, Decimal("0.3")),
    ]
    assert shop.totals({"shop": 0.1}, by="shop") == [Total(0.1, 2, None)]


def test_an_index_changes_the_plan_and_not_the_result(db, admin, orders):
    query = {"where": {"customer": "ada"}, "sort": "total"}
    keyspace = orders.keyspace
    assert (admin.indexes(keyspace), orders.explain(query["where"])) == ([], polyarch.Plan(None, 5, 2))
    with pytest.raises(polyarch.Rejected) as denied:
        db.new_session(admin.session_token).add_index(keyspace, ["customer"])
    assert denied.value.status in (401, 403)
    for _ in range(2):
        admin.add_index(keyspace, ["customer", "/total"])
    eventually(lambda: [index.state for index in admin.indexes(keyspace)] == ["ready"])
    (index,) = admin.indexes(keyspace)
    assert (index.paths, index.entries, index.bytes > 0) == (("/customer", "/total"), 5, True)
    assert (orders.explain(**query), keys(orders.find(**query))) == (polyarch.Plan(index.paths, 2, 2), "ca")
    admin.remove_index(keyspace, index.paths)
    assert (admin.indexes(keyspace), orders.explain(**query).index) == ([], None)
    with pytest.raises(polyarch.Rejected, match="index"):
        admin.remove_index(keyspace, index.paths)


def test_a_session_finds_its_own_write_at_any_node(dev, admin, shop):
    admin.add_index(shop.keyspace, ["n"])
    admin.with_options(write_concern="all").documents(shop.keyspace).put("a", {})
    for number, url in enumerate(dev.urls * 3):
        shop.put("a", {"n": number})
        reader = dev.connect(url, session=admin.session_token).documents(shop.keyspace)
        assert (keys(reader.find({"n": number})), reader.count({"n": less_than(number)})) == ("a", 0)
    with dev.cut_off(3):
        shop.put("a", {"n": "behind the cut"})
        reader = dev.connect(dev.urls[2], session=admin.session_token)
        with pytest.raises(polyarch.Unavailable):
            reader.with_options(timeout=0.2).documents(shop.keyspace).count()
    assert reader.documents(shop.keyspace).count({"n": "behind the cut"}) == 1


class Stage(enum.Enum):
    NEW = "new"
    PAID = "paid"


class Order(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=to_camel, populate_by_name=True)

    customer_id: uuid.UUID
    created_at: datetime
    stage: Stage = Stage.NEW
    net_total: polyarch.Amount = Decimal("0.1")
    parts: list["Order"] = []


def test_a_typed_result_is_found_by_its_own_values_and_can_be_saved(admin, shop):
    orders = admin.documents(shop.keyspace, Order)
    ada = uuid.uuid4()
    days = [datetime(2030, 1, day, tzinfo=UTC) for day in (3, 1, 2)]
    orders.put_many({key: Order(customer_id=ada, created_at=day) for key, day in zip("abc", days, strict=True)})
    where = {"customer_id": ada, "createdAt": at_least(days[2]), "stage": one_of(Stage.NEW)}
    found = list(orders.find(where, sort="created_at"))
    assert (keys(found), orders.sum({}, "net_total")) == ("ca", Decimal("0.3"))

    shop.patch("a", {"note": "kept"})
    for _, order in found:
        order.value.stage = Stage.PAID
        orders.save(order)
    assert keys(shop.find({"stage": "paid", "note": "kept"})) == "a"
    shop.put("broken", {"stage": "paid"})
    paid = dict(orders.find({"stage": Stage.PAID}))
    assert (list(paid), paid["c"].value.stage) == (["a", "broken", "c"], Stage.PAID)
    with pytest.raises(polyarch.InvalidValue, match="broken"):
        _ = paid["broken"].value


def test_a_name_is_the_stored_name_of_an_attribute_unless_it_is_a_stored_name():
    @dataclass
    class Plain:
        first: Annotated[int, pydantic.Field(alias="a/b")]

    class Entries(TypedDict):
        first: Annotated[int, pydantic.Field(alias="a/b")]

    class Swapped(pydantic.BaseModel):
        first: int = pydantic.Field(alias="second")
        other: int = pydantic.Field(alias="first")

    assert [path_of(model, "first") for model in (Plain, Entries, Plain | None)] == ["/a~1b"] * 3
    assert [path_of(model, "first") for model in (Swapped, dict[str, int], None)] == ["/first"] * 3
    assert path_of(Plain, "/first") == "/first"


def test_a_view_has_the_documents_that_match_now(orders):
    where = {"customer": "ada"}
    live = orders.live(where=where)
    first = next(live)
    assert first == dict(orders.find(where))
    orders.patch("d", {"total": 1})
    orders.patch("b", where)
    assert list(next(live)) == ["a", "b", "c"]
    orders.patch("a", {"customer": "eve"})
    assert list(next(live)) == ["b", "c"]

    resumed = orders.live(where=where, stored=first.to_json())
    assert next(resumed) == first
    assert next(resumed) == dict(orders.find(where))
    orders.delete("d")
    orders.delete("c")
    assert list(next(resumed)) == ["b"]
    for other in (None, {"customer": "bob"}):
        with pytest.raises(ValueError, match="another `where`"):
            orders.live(where=other, stored=first.to_json())


def test_a_gone_key_that_a_view_never_had_is_no_change(db):
    def event(cursor, gone):
        return f"id: {cursor}\ndata: {json.dumps({'items': [], 'gone': [{'key': gone}]})}\n\n".encode()

    selection = Selection("doc", "", Form.LEAN, [{"path": "/n", "op": "exists"}])
    view = LiveView(db._scope, selection, dict, None, in_place=False)

    def views_after(chunk):
        steps = view.receive()
        next(steps)
        steps.send(chunk)
        return [(effect.item.cursor, list(effect.item)) for effect in steps if isinstance(effect, Emit)]

    listing = b'data: {"items": [{"key": "a", "document": 1}]}\n\nevent: synced\nid: 1\n\n'
    assert views_after(listing) == [("1", ["a"])]
    assert views_after(event(2, "b")) == []
    assert views_after(event(3, "a")) == [("3", [])]
    assert views_after(event(4, "a")) == []


def test_events_have_a_cursor_only_for_a_complete_copy_of_the_same_selection(orders):
    events = orders.live_events(where={"customer": "ada"})
    reset, listing, synced = (next(events) for _ in range(3))
    assert [(one.kind, one.cursor) for one in (reset, listing)] == [("reset", None), ("keys", None)]
    assert (listing.items, synced.kind) == (orders.get_many(["a", "c"]), "synced")
    orders.patch("a", {"customer": "eve"})
    for stream in (events, orders.live_events(where={"customer": "ada"}, after=synced.cursor)):
        change = next(stream)
        assert (change.kind, change.items, change.gone, bool(change.cursor)) == ("keys", {}, ("a",), True)
    assert next(orders.live_events(where={"customer": "bob"}, after=synced.cursor)) == reset
    assert next(orders.live_events(after="damaged")) == reset


def test_the_asynchronous_form_has_the_same_queries(dev, admin, orders):
    async def main():
        options = {"token": dev.admin_token, "session": admin.session_token, "timeout": DEADLINE_SECONDS}
        async with polyarch.connect_async(dev.urls[1], **options) as db:
            documents = db.documents(orders.keyspace)
            where = {"customer": "ada"}
            await db.add_index(orders.keyspace, ["customer"])
            found = [result async for result in documents.find(where, sort="total")]
            assert (keys(found), (await documents.find_page(where, sort="total")).items) == ("ca", found)
            found[0][1].value["total"] += 0.5
            await documents.save(found[0][1])
            assert await documents.totals(where, by="customer", sum="total") == [Total("ada", 2, Decimal("50.5"))]
            assert (await documents.count(where), await documents.sum(where, "total")) == (2, Decimal("50.5"))
            assert (await documents.explain(where)).returned == 2
            assert list(await anext(documents.live(where=where))) == ["a", "c"]
            await db.remove_index(orders.keyspace, ["customer"])
            assert await db.indexes(orders.keyspace) == []

    asyncio.run(main())
