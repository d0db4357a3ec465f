"""Sums, sets and lists in documents."""

import asyncio
import random
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from decimal import Decimal

import pydantic
import pytest
from cluster import DEADLINE_SECONDS, Cluster, Proxy, eventually

import polyarch
from polyarch import element_path

FORMS = {"/stock": "@sum", "/tags": "@set", "/items": "@list:id", "/items/*/qty": "@sum"}
NODES = (1, 2, 3)


@dataclass
class Item:
    id: str
    qty: int = 0
    note: str = ""


class Product(pydantic.BaseModel):
    stock: polyarch.Amount = Decimal(0)
    tags: set[str] = set()
    items: list[Item] = []


@dataclass
class Till:
    stock: polyarch.Amount
    items: list[Item] = field(default_factory=list)


def create_shop(admin):
    """A keyspace with `FORMS`, which all nodes know."""
    keyspace = f"shop-{uuid.uuid4().hex[:8]}"
    admin.create_keyspace(keyspace, "doc")
    for fields, form in FORMS.items():
        admin.add_rule(keyspace, fields, form)
    admin.with_options(write_concern="all").documents(keyspace).put("ready", {})
    return keyspace


@pytest.fixture
def shop(admin):
    return admin.documents(create_shop(admin))


def concurrently(documents, key, *changes):
    """Saves changes of the same version of a document."""
    reads = [documents.get(key) for _ in changes]
    for read, change in zip(reads, changes, strict=True):
        change(read.value)
        documents.save(read)


def item(id_, member=""):
    return element_path("/items", "id", id_) + member


def test_additions_are_exact_and_a_stocktake_keeps_those_that_its_node_has_not_received(dev, admin, shop):
    for amount in (0.1, 0.2, Decimal("19.99"), -20):
        shop.add("tea", "/stock", amount)
    admin.with_options(write_concern="all").counters("counter").add("heals")
    assert shop.get("tea").value == {"stock": 0.29}
    sites = [dev.connect(url).documents(shop.keyspace) for url in dev.urls[:2]]
    with dev.cut_off(1):
        sites[0].set("tea", "/stock", Decimal("50.10"))
        sites[1].add("tea", "/stock", -0.2)
    eventually(lambda: [site.get("tea").value for site in sites] == [{"stock": 49.9}] * 2)


def test_an_amount_that_would_be_rounded_or_is_no_number_writes_nothing(shop):
    for amount in (Decimal("0.12345678901234567891"), Decimal("NaN"), Decimal("1e999"), float("inf"), 2**64 + 1):
        with pytest.raises(polyarch.InvalidValue, match="exactly"):
            shop.add("tea", "/stock", amount)
    for amount in ("1", True, None):
        with pytest.raises(TypeError):
            shop.add("tea", "/stock", amount)
    with pytest.raises(polyarch.Rejected, match="/price"):
        shop.add("tea", "/price", 1)
    assert not shop.get("tea").exists
    shop.add("tea", "/stock", 2**63 + 1)
    assert shop.get("tea").value == {"stock": 2**63 + 1}


def test_a_field_can_be_named_as_in_a_query(shop):
    shop.set("tea", "stock", 10)
    shop.add("tea", "stock", -1)
    shop.set("tea", "a/b", 1)
    with pytest.raises(polyarch.Rejected, match="JSON Pointer"):
        shop.set("tea", "a.b", 1)
    assert shop.get("tea").value == {"stock": 9, "a/b": 1}


def test_a_batch_adds_and_sets_atomically(admin, shop):
    odd = 'a/~]"\n\u00e9'
    shop.put("order", {"items": [{"id": odd, "qty": 1}, {"id": 7, "qty": 1}]})
    with admin.batch() as batch:
        batch.add_to_field(shop, "tea", "/stock", -2)
        batch.add_to_field(shop, "order", item(odd, "/qty"), 2)
        batch.set_field(shop, "order", item(7, "/qty"), 5)
    with pytest.raises(polyarch.Rejected), admin.batch() as batch:
        batch.add_to_field(shop, "tea", "/stock", -2)
        batch.add_to_field(shop, "order", item("absent", "/qty"), 2)
    assert shop.get("tea").value == {"stock": -2}
    assert shop.get("order").value == {"items": [{"id": odd, "qty": 3}, {"id": 7, "qty": 5}]}


def test_first_changes_add_up_and_a_read_adds_once(dev, shop, proxy):
    with shop.edit("tea") as first, shop.edit("tea") as second:
        first |= {"stock": 1, "tags": ["a"]}
        second |= {"stock": 1, "tags": ["b"]}
    assert shop.get("tea").value == {"stock": 2, "tags": ["a", "b"]}

    lossy = dev.connect(proxy.url).documents(shop.keyspace)
    read = lossy.get("tea")
    read.value["stock"] += 1
    proxy.faults = ["lose response"]
    lossy.save(read)
    with pytest.raises(ValueError, match="already saved"):
        lossy.save(read)
    proxy.faults += ["lose response"]
    lossy.add("tea", "/stock")
    assert (lossy.get("tea").value["stock"], proxy.faults) == (4, [])


def test_a_failed_batch_does_not_release_a_read_that_was_saved_without_it(admin, shop):
    shop.put("tea", {"stock": 10})
    read = shop.get("tea")
    with pytest.raises(KeyError), admin.batch() as batch:
        batch.save(shop, read)
        read.value["stock"] -= 1
        shop.save(read)
        raise KeyError
    with pytest.raises(ValueError, match="already saved"):
        shop.save(read)


def test_models_merge_amounts_tags_and_items(admin, shop):
    products = admin.documents(shop.keyspace, Product)
    shop.put("tea", {"stock": 0.1, "tags": ["a", "b"], "items": [{"id": "a", "unknown": 1}, {"id": "b", "qty": 1}]})

    def in_paris(product):
        product.stock += Decimal("0.2")
        product.tags.remove("a")
        product.items.reverse()
        product.items[0].qty += 1

    def in_rome(product):
        product.stock += Decimal("19.99")
        product.tags.add("c")
        product.items[0].note = "gift"
        product.items[1].qty += 1

    concurrently(products, "tea", in_paris, in_rome)
    read = products.get("tea")
    items = [{"id": "b", "qty": 3}, {"id": "a", "note": "gift", "unknown": 1}]
    assert (read.json, read.conflicts) == ({"stock": 20.29, "tags": ["b", "c"], "items": items}, {})
    assert read.value.stock == Decimal("20.29")
    admin.documents(shop.keyspace, Till).put("till", Till(Decimal("1.50")))
    assert shop.get("till").value == {"stock": 1.5, "items": []}


def test_a_conflict_inside_an_element_blocks_only_the_edits_that_would_discard_it(shop):
    odd = "a/~]"
    shop.put("order", {"items": [{"id": odd, "note": "", "qty": 1}, {"id": 2, "note": ""}]})

    def note(text):
        return lambda order: [one.update(note=text) for one in order["items"]]

    concurrently(shop, "order", note("x"), note("y"))
    with shop.edit("order") as order:
        order["items"][0]["qty"] += 1
        order["items"].insert(0, {"id": "new"})
        order["items"].reverse()
    assert shop.get("order").conflicts.keys() == {item(odd, "/note"), item(2, "/note")}
    for change in (note("z"), lambda order: order["items"].pop(0), lambda order: order.update(items={"a": 1})):
        with pytest.raises(polyarch.OpenConflict), shop.edit("order") as order:
            change(order)

    resolvers = {"/items/*/note": lambda all_: min(all_, key=lambda one: one.value), item(2, "/note"): lambda _: "two"}
    with shop.edit("order", resolve=resolvers) as order:
        assert order["items"] == [{"id": 2, "note": "two"}, {"id": odd, "note": "x", "qty": 2}, {"id": "new"}]
    assert shop.get("order").conflicts == {}


def test_an_element_that_was_removed_during_an_edit_is_a_remnant(dev, admin, shop):
    admin.set_required_members(shop.keyspace, ["/items/*/id"])
    everywhere = admin.with_options(write_concern="all").documents(shop.keyspace)
    everywhere.put("order", {"items": [{"id": "a", "qty": 1}, {"id": "b", "qty": 1}]})
    sites = [dev.connect(url).documents(shop.keyspace) for url in dev.urls[:2]]
    with dev.cut_off(1):
        sites[0].update("order", lambda order: {"items": order["items"][1:]})
        sites[1].add("order", item("a", "/qty"), 2)
    eventually(lambda: shop.get("order").remnants)
    with shop.edit("order") as order:
        order["items"][0]["qty"] += 1
    (remnant,) = shop.get("order").remnants
    assert (remnant.path, remnant.missing) == (item("a"), item("a", "/id"))
    shop.complete_remnants("order", {remnant.missing: "a"})
    assert sorted(shop.get("order").value["items"], key=str) == [{"id": "a", "qty": 2}, {"id": "b", "qty": 2}]


def test_a_change_of_one_item_among_500_replicates_only_that_item(dev, admin, shop):
    items = [{"id": str(uuid.uuid4()), "qty": 1, "sku": "tea", "price": 2.5, "note": ""} for _ in range(500)]
    admin.with_options(write_concern="all").documents(shop.keyspace).update("order", lambda _: {"items": items})
    events = dev.connect(dev.urls[2], session=admin.session_token).documents(shop.keyspace).watch()
    assert next(events).kind == "ready"

    async def edit():
        async with polyarch.connect_async(dev.urls[0], timeout=DEADLINE_SECONDS) as db:
            orders = db.documents(shop.keyspace)
            async with orders.edit("order") as order:
                order["items"][8]["qty"] += 1
            await orders.add("order", item(items[9]["id"], "/qty"), 2)

    with shop.edit("order") as order:
        order["items"][7]["note"] = "gift"
    asyncio.run(edit())
    for op, index, member in [("put", 7, "/note"), ("count", 8, "/qty"), ("count", 9, "/qty")]:
        assert [(one.op, one.field) for one in next(events).changes] == [(op, item(items[index]["id"], member))]
    events.close()
    items[7]["note"] = "gift"
    items[8]["qty"] = 2
    items[9]["qty"] = 3
    assert shop.get("order").value == {"items": items}


@pytest.fixture(scope="module")
def killable(tmp_path_factory):
    """A cluster with a process for each node."""
    with Cluster(tmp_path_factory.mktemp("sums")).running() as cluster:
        cluster.separate()
        yield cluster


class Site:
    """A shop that uses only its own node, and records what the node has acknowledged."""

    KEYS = ("tea", "jam")

    def __init__(self, cluster, node, keyspace, seed):
        self.node = node
        self.random = random.Random(f"{seed} {node}")
        self.proxy = Proxy(cluster.urls[node - 1])
        self.products = cluster.connect(self.proxy.url).documents(keyspace, Product)
        self.stocks = Counter()
        self.added = set()
        self.removed = set()

    def work(self, steps):
        for _ in range(steps):
            self.proxy.faults = self.random.choice([[], [], ["lose response"], ["lose request"], ["503 of a proxy"]])
            action = self.random.choice([self.sell, self.restock, self.extend, self.extend, self.reorder, self.remove])
            action(self.random.choice(self.KEYS))

    def sell(self, key):
        amount = Decimal(self.random.randrange(1, 1000)) / 100
        with self.products.edit(key) as product:
            product.stock -= amount
        self.stocks[key] -= amount

    def restock(self, key):
        cents = self.random.randrange(1, 1000)
        self.products.add(key, "/stock", cents / 100)
        self.stocks[key] += Decimal(cents) / 100

    def extend(self, key):
        name = f"{self.node}-{len(self.added)}"
        with self.products.edit(key) as product:
            product.tags.add(name)
            product.items.insert(self.random.randint(0, len(product.items)), Item(name, 1))
        self.added.add((key, name))

    def reorder(self, key):
        with self.products.edit(key) as product:
            self.random.shuffle(product.items)

    def remove(self, key):
        with self.products.edit(key) as product:
            names = self.random.sample(sorted(product.tags), min(1, len(product.tags)))
            product.tags.difference_update(names)
            product.items = [one for one in product.items if one.id not in names]
        self.removed.update((key, name) for name in names)


@pytest.mark.parametrize("seed", [1, 2])
def test_three_sites_keep_every_cent_through_cuts_kills_and_lost_responses(killable, seed):
    admin = killable.connect(token=killable.admin_token)
    keyspace = create_shop(admin)
    admin.set_required_members(keyspace, ["/items/*/id"])
    sites = [Site(killable, node, keyspace, seed) for node in NODES]
    faults = random.Random(seed)

    def converge():
        for site in sites:
            site.proxy.faults = []
            killable.connect(site.proxy.url, write_concern="all").counters("counter").add("heals")

    with ThreadPoolExecutor() as pool:
        for round_ in range(4):
            with killable.cut_off(faults.choice(NODES)):
                list(pool.map(lambda site: site.work(8), sites))
            running = [pool.submit(site.work, 8) for site in sites]
            victim = faults.choice(sites)
            eventually(lambda victim=victim, running=running: victim.proxy.faults or running[victim.node - 1].done())
            killable.kill(victim.node)
            killable.start(victim.node)
            for work in running:
                work.result()
            if round_ == 1:
                converge()
                delete_during_a_cut(killable, sites, "jam")
    converge()

    present = set().union(*(site.added for site in sites)) - set().union(*(site.removed for site in sites))
    for key in Site.KEYS:
        reads = [site.products.get(key) for site in sites]
        assert [(read.json, read.conflicts) for read in reads] == [(reads[0].json, {})] * 3
        product = reads[0].value
        assert product.stock == sum(site.stocks[key] for site in sites)
        names = sorted(name for owner, name in present if owner == key)
        assert sorted(product.tags) == sorted(one.id for one in product.items) == names
        assert all(one.qty == 1 for one in product.items)
    for site in sites:
        site.proxy.close()


def delete_during_a_cut(cluster, sites, key):
    """The delete removes what all sites have written before the cut, and nothing that they write during it."""
    with cluster.cut_off(1):
        sites[0].products.delete(key)
        for site in sites:
            site.stocks[key] = 0
            site.removed.update(one for one in site.added if one[0] == key)
            site.restock(key)
            site.sell(key)
            site.extend(key)
