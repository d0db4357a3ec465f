"""Removed objects, required fields, remnants and whole objects."""

import asyncio
import json
import pickle
import random
import threading
import uuid
from dataclasses import dataclass, field

import pydantic
import pytest
from cluster import DEADLINE_SECONDS, eventually

import polyarch

PARIS = {"street": "1 Rue Amelot", "city": "Paris"}


@dataclass
class Line:
    sku: str
    qty: int


@dataclass
class Product:
    name: str
    price: int
    lines: dict[str, Line] = field(default_factory=dict)
    note: str = ""


@pytest.fixture
def keyspace():
    return f"shop-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def diverge(dev, admin):
    """Stores a document, patches or deletes it at node 1, and concurrently patches it at node 2."""

    def diverge(keyspace, key, value, first, second):
        admin.with_options(write_concern="all").documents(keyspace).put(key, value)
        sites = [dev.connect(url) for url in dev.urls[:2]]
        with dev.cut_off(1):
            documents = sites[0].documents(keyspace)
            documents.patch(key, first) if first else documents.delete(key)
            sites[1].documents(keyspace).patch(key, second)
        for site in sites:
            admin.new_session(site.session_token).documents(keyspace).get(key)

    return diverge


def test_a_block_cannot_write_into_a_removed_object(db, key):
    documents = db.documents("doc")
    documents.put(key, {"name": "lamp", "size": {"width": 1, "height": 2}})
    with pytest.raises(polyarch.ConditionFailed, match=f"{key}.* was not written"), documents.edit(key) as document:
        documents.patch(key, {"size": None})
        document["size"]["width"] = 3
    assert documents.get(key).value == {"name": "lamp"}

    read = next(documents.live(key))[key]
    documents.delete(key)
    read.value["sale"] = True
    with pytest.raises(polyarch.ConditionFailed):
        documents.save(read)
    with pytest.raises(polyarch.ConditionFailed), db.batch() as batch:
        batch.save(documents, read)
    assert not documents.get(key).exists


def test_an_update_runs_again_on_the_deleted_document(admin, keyspace, key):
    admin.create_keyspace(keyspace, "doc", required=["/name"])
    documents = admin.documents(keyspace)
    received = []

    def tag(document):
        received.append(dict(document))
        documents.delete(key)
        return document | {"sale": True}

    documents.put(key, {"name": "lamp"})
    with pytest.raises(polyarch.Rejected, match="/name") as rejection:
        documents.update(key, tag)
    assert (received, rejection.value.code) == ([{"name": "lamp"}, {}], "document")
    assert not documents.get(key).exists

    documents.put(key, {"name": "lamp"})
    documents.update(key, tag, default={"name": "new"})
    assert documents.get(key).value == {"name": "new", "sale": True}


def test_an_absent_document_has_its_remnant_until_it_is_completed(admin, diverge, keyspace, key):
    admin.create_keyspace(keyspace, "doc", required=["/name", "/price"])
    products = admin.documents(keyspace, Product)
    diverge(keyspace, key, {"name": "lamp", "price": 1}, None, {"note": "sale"})
    read = products.get(key)
    assert (read.exists, read.value, read.conflicts) == (False, None, {})
    [remnant] = read.remnants
    assert (remnant.path, remnant.missing, remnant.value) == ("", "/name", {"note": "sale"})
    assert [(one.value, one.server_id) for one in remnant.fields["/note"]] == [("sale", 2)]
    assert products.restore(read.to_json()) == pickle.loads(pickle.dumps(read)) == read
    assert (list(products.scan()), products.get_many([key])) == ([], {})

    with pytest.raises(polyarch.Rejected, match="/price"):
        products.complete_remnants(read, {"/name": "lamp"})
    products.complete_remnants(read, {"/name": "lamp", "/price": 2})
    assert (products.get(key).value, products.get(key).remnants) == (Product("lamp", 2, note="sale"), ())
    with pytest.raises(polyarch.Rejected, match="no remnant"):
        products.complete_remnants(key, {"/name": "vase"})


def test_a_remnant_survives_edits_and_resolvers_until_it_is_discarded(dev, admin, diverge, keyspace, key):
    admin.create_keyspace(keyspace, "doc", required=["/lines/*/sku"])
    documents = admin.documents(keyspace)
    value = {"note": "", "lines": {"a": {"sku": "a", "qty": 1}, "b": {"sku": "b"}}}
    diverge(keyspace, key, value, {"note": "x", "lines": {"a": None}}, {"note": "y", "lines": {"a": {"qty": 3}}})
    with documents.edit(key, resolve={"/note": lambda _: "z"}) as document:
        document["lines"]["b"]["qty"] = 2
    outdated = documents.get(key)
    assert [(one.path, one.value) for one in outdated.remnants] == [("/lines/a", {"qty": 3})]
    documents.patch(key, {"note": "z"})
    with pytest.raises(polyarch.ConditionFailed):
        documents.discard_remnants(outdated)

    async def discard_twice():
        async with polyarch.connect_async(dev.urls, session=admin.session_token, **dev.options) as db:
            for _ in range(2):
                await db.documents(keyspace).discard_remnants(key)
            return await db.documents(keyspace).get(key)

    read = asyncio.run(discard_twice())
    assert (read.value, read.remnants) == ({"note": "z", "lines": {"b": {"sku": "b", "qty": 2}}}, ())


def test_required_members_hide_stored_documents_only_by_force(admin, keyspace, key):
    admin.create_keyspace(keyspace, "doc", required=["/name"])
    admin.create_keyspace(keyspace, "doc", required=["/name"], exist_ok=True)
    with pytest.raises(polyarch.Rejected, match="set_required_members"):
        admin.create_keyspace(keyspace, "doc", required=["/id"], exist_ok=True)
    with pytest.raises(TypeError):
        admin.set_required_members(keyspace, "/id")
    documents = admin.documents(keyspace)
    documents.put(key, {"name": "lamp", "items": [{"qty": 1}]})
    with pytest.raises(polyarch.Rejected) as rejection:
        admin.set_required_members(keyspace, ["/items/*/id"])
    assert (rejection.value.code, admin.required_members(keyspace)) == ("documents-affected", ["/name"])
    admin.set_required_members(keyspace, ["/items/*/id"], force=True)
    assert (documents.get(key).value, admin.required_members(keyspace)) == ({"name": "lamp"}, ["/items/*/id"])
    with pytest.raises(ValueError, match="complete array"):
        documents.complete_remnants(key, {"/items/0/id": 1})
    documents.complete_remnants(key, {"/items": [{"id": 1, "qty": 1}]})
    assert documents.get(key).value == {"name": "lamp", "items": [{"id": 1, "qty": 1}]}


class Order(pydantic.BaseModel):
    first_name: str = pydantic.Field(alias="first name")
    items: list[Line] = []
    by_sku: dict[str, Line] = pydantic.Field({}, alias="a/b")
    gift: Line | int = 0
    size: tuple[int, int] = (0, 0)


@pytest.mark.parametrize(
    ("stored", "members"),
    [
        ({}, "'/first name'"),
        ({"first name": "", "items": [{"qty": 1}, {"qty": 2}]}, "'/items/*/sku'"),
        ({"first name": "", "a/b": {"x": {"sku": "x"}}, "gift": {"qty": 1}}, "'/a~1b/*/qty' /gift/sku"),
        ({"first name": 5, "size": [1]}, None),
    ],
)
def test_the_error_of_a_missing_member_names_the_remedy(db, key, stored, members):
    db.documents("doc").put(key, stored)
    orders = db.documents("doc", Order)
    for read in (lambda: orders.get(key), lambda: next(orders.live(key))[key].value):
        with pytest.raises(polyarch.InvalidValue) as error:
            read()
        assert str(error.value).partition("run `")[2] == (
            f"polyarch keyspace require doc {members}`" if members else ""
        )


def test_an_edit_of_a_replaced_whole_object_becomes_a_conflict(admin, keyspace, key):
    admin.create_keyspace(keyspace, "doc")
    admin.add_rule(keyspace, "/address", "@whole")
    documents = admin.documents(keyspace)
    documents.put(key, {"address": PARIS}, ttl=3600)
    deadline = documents.expires_at(key)
    with documents.edit(key) as document:
        documents.patch(key, {"address": {"street": "5 Via Appia", "city": "Rome"}, "name": "Ada"})
        document["address"]["street"] = "9 Rue Cler"
        document["phone"] = 1
    read = documents.get(key)
    addresses = sorted((one.value["city"], one.value["street"]) for one in read.conflicts["/address"])
    assert addresses == [("Paris", "9 Rue Cler"), ("Rome", "5 Via Appia")]
    assert (read.value["name"], read.value["phone"], documents.expires_at(key)) == ("Ada", 1, deadline)

    with pytest.raises(polyarch.OpenConflict, match="/address"), documents.edit(key) as document:
        document["address"]["floor"] = 2
    rome = {"/address": lambda candidates: next(one for one in candidates if one.value["city"] == "Rome")}
    with documents.edit(key, resolve=rome) as document:
        document["address"]["floor"] = 2
        del document["address"]["street"]
    read = documents.get(key)
    assert (read.value["address"], read.conflicts) == ({"city": "Rome", "floor": 2}, {})


def test_an_update_of_a_replaced_whole_object_runs_again(admin, keyspace, key):
    admin.create_keyspace(keyspace, "doc")
    documents = admin.documents(keyspace)
    documents.put_many({f"{key}/{number}": {"address": PARIS} for number in range(1200)} | {key: {"address": PARIS}})
    admin.add_rule(keyspace, "/address", "@whole")
    assert admin.convert(keyspace) == polyarch.Conversion(converted=1201, skipped=0)
    cities = []

    def add_floor(document):
        cities.append(document["address"]["city"])
        if len(cities) == 1:
            documents.put(key, {"address": {"city": "Rome"}})
        return {"address": document["address"] | {"floor": 2}}

    documents.update(key, add_floor)
    read = documents.get(key)
    assert (cities, read.value, read.conflicts) == (["Paris", "Rome"], {"address": {"city": "Rome", "floor": 2}}, {})


def change_randomly(products, key, generator):
    """Deletes a product or one of its lines, or edits them. An absent product is created."""
    if generator.random() < 0.25:
        products.delete(key)
        return
    name = generator.choice("ab")
    default = Product("lamp", 1, {one: Line(one, 1) for one in "ab"})
    try:
        with products.edit(key, default=default) as product:
            choice = generator.randrange(4)
            if choice == 0:
                product.price = generator.randrange(1000)
            elif choice == 1:
                product.note = str(generator.randrange(1000))
            elif choice == 2:
                product.lines.pop(name, None)
            else:
                product.lines.setdefault(name, Line(name, 0)).qty = generator.randrange(1000)
    # Another site's write has arrived during the block, or has left a conflict in the field.
    except (polyarch.ConditionFailed, polyarch.OpenConflict):
        pass


class Viewer(threading.Thread):
    """Reads each document of each view at one site, until the key `end` appears."""

    def __init__(self, products):
        super().__init__(daemon=True)
        self.products = products
        self.errors = []
        self.documents_read = 0
        self.latest = None

    def run(self):
        for view in self.products.live():
            values = {}
            for key, document in view.items():
                self.documents_read += 1
                try:
                    values[key] = document.value
                except polyarch.InvalidValue as error:
                    self.errors.append(f"{json.dumps(document.json)}: {error}")
            self.errors += view.errors.values()
            self.latest = values
            if "end" in view:
                return


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_typed_view_never_meets_an_invalid_document(dev, admin, keyspace, seed):
    generator = random.Random(seed)
    everywhere = admin.with_options(write_concern="all")
    everywhere.create_keyspace(keyspace, "doc", required=["/name", "/price", "/lines/*/sku", "/lines/*/qty"])
    keys = [f"product/{number}" for number in range(6)]
    first = Product("lamp", 1, {one: Line(one, 1) for one in "ab"})
    everywhere.documents(keyspace, Product).put_many(dict.fromkeys(keys, first))
    sites = [dev.connect(url).documents(keyspace, Product) for url in dev.urls]
    viewers = [Viewer(products) for products in sites]
    for viewer in viewers:
        viewer.start()

    def write(count):
        for _ in range(count):
            change_randomly(generator.choice(sites), generator.choice(keys), generator)

    remnants = 0
    for _ in range(6):
        with dev.cut_off(generator.randint(1, 3)):
            write(20)
        write(5)
        # A write that all members have shows that the links are up again.
        for url in dev.urls:
            dev.connect(url, write_concern="all").counters("counter").add(keyspace)
        remnants += sum(len(sites[0].get(key).remnants) for key in keys)

    expected = {key: document.value for key, document in sites[0].scan() if type(document) is polyarch.Document}
    eventually(lambda: all(viewer.latest == expected for viewer in viewers))
    everywhere.documents(keyspace, Product).put("end", first)
    for viewer in viewers:
        viewer.join(DEADLINE_SECONDS)
    assert [viewer.errors for viewer in viewers] == [[], [], []]
    assert remnants > 0, "no delete was concurrent with an edit"
    assert all(viewer.documents_read > 50 and not viewer.is_alive() for viewer in viewers)
