"""Types of paths, with SQLite as the oracle of imported files."""

import contextlib
import copy
import json
import os
import pickle
import random
import sqlite3
import uuid
import warnings
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest

import polyarch
from polyarch import at_least, less_than, one_of

MARCH = datetime(2026, 3, 1, tzinfo=UTC)
ROWS = int(os.environ.get("POLYARCH_TEST_ROWS", "300"))


@pytest.fixture
def name(admin):
    name = f"typed-{uuid.uuid4().hex}"
    admin.create_keyspace(name, "doc")
    return name


def payments():
    rng = random.Random(1)
    for number in range(ROWS):
        zone = timezone(timedelta(hours=rng.randint(-8, 8)))
        paid = MARCH + timedelta(milliseconds=250 * rng.randint(-800_000, 800_000))
        yield f"p{number:06}", Decimal(rng.randint(-500, 120_000)).scaleb(-2), paid.astimezone(zone)


def line_of(layout, key, amount, paid):
    if layout in ",;":
        return layout.join([key, "01067", str(amount).replace(".", "," if layout == ";" else "."), paid.isoformat()])
    date = {"$numberLong": str(int(1000 * paid.timestamp()))} if layout == "canonical" else paid.isoformat()
    return json.dumps({"id": key, "zip": "01067", "amount": {"$numberDecimal": str(amount)}, "paid": {"$date": date}})


@pytest.mark.filterwarnings("error::polyarch.QueryWarning")
@pytest.mark.parametrize(
    "case", [", before", ", after", "; before", "; infer", "canonical before", "relaxed before", "canonical infer"]
)
def test_the_answers_for_an_imported_file_equal_those_of_sqlite(dev, admin, name, tmp_path, case):
    layout, typed = case.split()
    header = [layout.join(["id", "zip", "amount", "paid"])] if layout in ",;" else []
    (tmp_path / "file").write_text("\n".join(header + [line_of(layout, *row) for row in payments()]))
    if typed == "before":
        dev.run("keyspace", "type", name, "/amount=number", "/paid=time")
    options = ["--infer-types"] if typed == "infer" else []
    notes = dev.run("import", name, tmp_path / "file", "--key-field", "id", *options).stderr
    assert ("stored as strings" in notes) == (typed == "after")
    if typed == "after":
        assert admin.set_type(name, "amount", "number").count == 0
    admin.set_type(name, "paid", "time")

    with contextlib.closing(sqlite3.connect(":memory:")) as sql:
        sql.execute("create table p (id, cents, paid)")
        rows = [(key, int(100 * amount), paid.isoformat()) for key, amount, paid in payments()]
        sql.executemany("insert into p values (?, ?, julianday(?))", rows)
        ((cents,),) = sql.execute("select sum(cents) from p where cents >= 1000")
        top = [key for (key,) in sql.execute("select id from p order by cents desc, id desc limit 10")]
        first = "paid >= julianday('2026-03-01') and paid < julianday('2026-03-02')"
        day = [key for (key,) in sql.execute(f"select id from p where {first} order by paid, id")]
    handle = admin.documents(name)
    for indexes in [[], ["/amount", "/paid"]]:
        for path in indexes:
            dev.run("index", "add", name, path)
        assert 100 * handle.sum({"amount": at_least(10), "zip": "01067"}, "amount") == cents
        assert [key for key, _ in handle.find(sort="amount", reverse=True, limit=10)] == top
        for paid in [at_least(MARCH) & less_than("2026-03-02[UTC]"), "2026-03-01[UTC]"]:
            assert [key for key, _ in handle.find({"paid": paid}, sort="paid")] == day


@pytest.mark.parametrize("indexes", [[], ["/price", "/tags", "/meta.device", "/stage"]])
def test_each_mismatch_without_a_type_has_one_warning(dev, admin, name, indexes):
    @dataclass
    class Product:
        price: Decimal

    handle = admin.documents(name)
    document = {"price": "12.50", "tags": ["sale"], "meta": {"device": "phone"}, "stage": "a", "lasts": "PT10S"}
    handle.put("k", document | {"at": "2026-03-01T00:30:00+01:00"})
    for path in indexes:
        dev.run("index", "add", name, path)
    for where, sort, remedy in [
        ({"price": at_least(9)}, None, f"keyspace type {name} /price=number"),
        ({"tags": "sale"}, None, r"/tags/\*"),
        ({"meta.device": "phone"}, None, "/meta/device"),
        ({"stage": one_of(["a", "b"])}, None, "one by one"),
        ({}, "/-stage", "descending"),
        ({}, "at", "/at=time"),
        ({}, "lasts", "store seconds"),
    ]:
        with pytest.warns(polyarch.QueryWarning, match=remedy):
            list(handle.find(where, sort=sort))
    with warnings.catch_warnings(action="error", category=polyarch.QueryWarning):
        products = admin.documents(name, Product)
        assert products.count({"stage": "a", "note": polyarch.absent()}) == 1
    for price in [Decimal("12.50"), Decimal(1) / 3]:
        handle.put("k", {"price": str(price)})
        assert products.count({"price": products.get("k").value.price}) == 1


def test_random_edits_at_three_sites_leave_no_wrong_type_and_a_late_declaration_loses_no_write(dev, admin, name):
    def converge():
        for site in sites:
            site.with_options(write_concern="all").counters("counter").add("types")

    sites = [dev.connect(url, timeout=60) for url in dev.urls]
    for path, form in [("/n", "@sum"), ("/l", "@list:id"), ("/w", "@whole"), ("/s", "@set"), ("/t", name)]:
        admin.define_rule(name, "return 7")
        admin.add_rule(name, path, form)
    converge()
    types = {"/n": "integer", "/t": "text", "/l/*/n": "integer", "/a/*/n": "integer", "/w/n": "integer", "/s/*": "text"}
    with dev.cut_off(3):
        for path, declared in types.items():
            admin.set_type(name, path, declared)
        sites[2].documents(name).put("late", {"n": "many"})
    converge()
    with sites[0].documents(name).edit("late") as late:
        late["t"] = "kept"
    assert (admin.types(name), admin.set_type(name, "n", "integer").keys) == (types, ("late",))

    rng = random.Random(int(os.environ.get("POLYARCH_SEED", "1")))
    rejected = 0
    with dev.cut_off(1), dev.cut_off(2):
        for _ in range(240):
            value = rng.choice([1, 2, -3, 1.5, "x", "y", None, [1], {"n": 1}, True])
            items = [{"id": rng.randint(1, 2), "n": value}]
            change = rng.choice(
                [{"n": value}, {"t": value}, {"l": items}, {"a": items}, {"w": items[0]}, {"s": [value]}]
            )
            handle = rng.choice(sites).documents(name)
            key = f"k{rng.randint(1, 3)}"
            try:
                match rng.choice(["patch", "edit", "edit", "add"]):
                    case "patch":
                        handle.patch(key, change)
                    case "add":
                        handle.add(key, "n", rng.choice([1, 0.5]))
                    case _:
                        with handle.edit(key) as document:
                            document |= change
            except polyarch.Rejected as error:
                rejected += "has the type" in str(error)
    converge()
    assert 60 < rejected < 180
    for _, read in sites[1].documents(name).scan("k"):
        objects = [read.value, read.value.get("w", {}), *read.value.get("l", []), *read.value.get("a", [])]
        assert {type(one.get("n")) for one in objects} <= {int, type(None)}, read
        assert {type(one) for one in [read.value.get("t"), *read.value.get("s", [])]} <= {str, type(None)}, read


@pytest.fixture
def prices(admin, name):
    for path in ("/p", "/rows/*/p"):
        admin.set_type(name, path, "number")
    prices = admin.documents(name)
    prices.put("a", {"p": "100", "rows": [{"p": "1.50"}], "zip": "01"})
    return prices


@pytest.mark.parametrize("compute", [lambda d: d["p"] * 2, lambda d: 2 * d["p"], lambda d: d["p"] + d["rows"][0]["p"]])
def test_operators_do_not_repeat_or_join_a_number_in_a_string(prices, compute):
    with pytest.raises(TypeError, match="Decimal"), prices.edit("a") as draft:
        draft["p"] = compute(draft)
    read = prices.get("a")
    [(_, partial)] = prices.find({}, fields=["p", "rows"])
    for one in (partial, copy.deepcopy(read), pickle.loads(pickle.dumps(read)), prices.restore(read.to_json())):
        assert one.value["p"] == "100"
        with pytest.raises(TypeError, match="Decimal"):
            compute(one.value)


def test_a_number_in_a_string_remains_a_string(prices):
    with prices.edit("a") as draft:
        assert ("$" + draft["p"], draft["p"] + " EUR", json.dumps(draft["p"])) == ("$100", "100 EUR", '"100"')
        assert str(draft["p"]) * 2 == "100100"
        draft["p"] = str(Decimal(draft["p"]) * 2)
        draft["zip"] *= 2
    assert prices.get("a").json == {"p": "200", "rows": [{"p": "1.50"}], "zip": "0101"}


def test_a_resolver_does_not_join_numbers_in_strings(prices):
    for read, price in [(prices.get("a"), "1"), (prices.get("a"), "2")]:
        read.value["p"] = price
        prices.save(read)
    with pytest.raises(TypeError, match="Decimal"):
        prices.resolve("a", {"/p": lambda both: both[0].value + both[1].value})


def test_a_transaction_does_not_repeat_a_number_in_a_string(admin):
    name = f"typed-{uuid.uuid4().hex}"
    admin.create_keyspace(name, "doc", certified=True)
    admin.set_type(name, "p", "number")
    bank = admin.documents(name)
    admin.transaction(lambda tx: tx.put(bank, "a", tx.get(bank, "a").value or {"p": "100"}))
    with pytest.raises(TypeError, match="Decimal"):
        admin.transaction(lambda tx: tx.put(bank, "a", {"p": tx.get(bank, "a").value["p"] * 2}))
    admin.transaction(lambda tx: tx.put(bank, "a", {"p": int(tx.get(bank, "a").value["p"]) * 2}))
    assert bank.get("a").value == {"p": 200}
