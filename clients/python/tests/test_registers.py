"""Plain writes, deadlines and watches of keys that several writers change."""

import asyncio
import time
import uuid

import pytest
from cluster import DEADLINE_SECONDS

import polyarch
from polyarch._core import streams

UNAVAILABLE = (
    b"HTTP/1.1 503 Unavailable\r\nContent-Type: application/problem+json\r\nConnection: close\r\n\r\n"
    b'{"type": "urn:polyarch:problem:busy", "code": "busy", "status": 503, "detail": "the node is busy"}'
)
# Longer than the resolution of timestamps.
TICK_SECONDS = 0.01


@pytest.fixture
def near(dev):
    return dev.connect(dev.urls[0])


@pytest.fixture
def far(dev):
    return dev.connect(dev.urls[2])


def after(client, other):
    """A client of the same node that reads the writes of `other`."""
    return client.new_session(other.session_token)


def test_a_plain_write_keeps_the_value_of_another_site(near, far, key):
    far.siblings("mv", str).put(key, "jam")
    carts = after(near, far).siblings("mv", str)
    carts.put(key, "milk")
    carts.put(key, "tea")
    with pytest.raises(polyarch.Rejected, match="another writer") as raised:
        carts.delete(key)
    assert raised.value.code == "context"
    assert sorted(carts.get(key)) == ["jam", "tea"]
    carts.put_many({key: "rye"}, replace=True)
    assert carts.get(key) == ["rye"]


def test_a_plain_write_keeps_the_value_of_another_login(dev, near, key):
    dev.connect(dev.urls[0], token=dev.admin_token).siblings("mv", str).put(key, "jam")
    near.siblings("mv", str).put(key, "tea")
    assert sorted(near.siblings("mv", str).get(key)) == ["jam", "tea"]
    near.values("mv").delete(key, replace=True)
    assert near.siblings("mv", str).get(key) == []


def test_overwrites_through_a_failover_leave_one_value(dev, proxy, key):
    numbers = dev.connect([proxy.url, dev.urls[1]]).siblings("mv", int)
    for number in range(200):
        if number == 100:
            proxy.is_down = True
            proxy.disconnect()
        numbers.put(key, number)
    assert numbers.get(key) == [199]


def test_a_first_write_that_another_node_accepts_belongs_to_the_first_node(dev, near, proxy, key):
    async def put_first():
        async with polyarch.connect_async([proxy.url, dev.urls[1]], timeout=DEADLINE_SECONDS) as db:
            await db.siblings("mv", str).put(key, "first")
            return db.session_token

    proxy.responses = [(b"POST /v1/batch", UNAVAILABLE)]
    carts = near.new_session(asyncio.run(put_first())).siblings("mv", str)
    assert proxy.responses == []
    carts.put(key, "second")
    assert carts.get(key) == ["second"]


def test_a_read_shows_a_checkout_that_is_concurrent_with_an_edit(dev, near, far, key):
    near.with_options(write_concern="all").siblings("mv", str).put(key, "tea")
    with dev.cut_off(3):
        near.siblings("mv", str).delete(key)
        far.siblings("mv", str).update(key, lambda values: ",".join([*values, "jam"]))
    carts = after(near, far).siblings("mv", str)
    read = carts.siblings(key)
    assert (read.values, [delete.server_id for delete in read.deletes]) == (["tea,jam"], [1])
    carts.resolve(read, "jam")
    assert carts.siblings(key).deletes == ()


def test_a_logout_wins_over_an_earlier_put_of_a_site_that_was_cut_off(dev, near, far, key):
    with dev.cut_off(3):
        far.values("lww", str).put(key, "session")
        time.sleep(TICK_SECONDS)
        near.values("lww", str).delete(key)
    assert after(near, far).values("lww", str).get(key) is None


def test_an_update_and_a_resolution_keep_the_deadline_unless_they_get_one(db, key):
    carts = db.siblings("mv", str)
    carts.put(key, "tea", ttl=600)
    deadline = carts.expires_at(key)
    carts.update(key, lambda _: "milk")
    carts.resolve(carts.siblings(key), "jam")
    assert (carts.get(key), carts.expires_at(key)) == (["jam"], deadline)
    carts.update(key, lambda _: "rye", ttl=3600)
    assert carts.expires_at(key) > deadline


def test_an_update_reads_again_after_a_delete_and_a_resolution_fails(db, key):
    carts = db.siblings("mv", str)
    carts.put(key, "tea", ttl=600)
    received = []

    def add_jam(values):
        received.append(values)
        carts.delete(key, replace=True)
        return ",".join([*values, "jam"])

    carts.update(key, add_jam)
    assert (received, carts.get(key), carts.expires_at(key)) == ([["tea"], []], ["jam"], None)

    read = carts.siblings(key)
    carts.delete(key, context=read.context)
    with pytest.raises(polyarch.ConditionFailed):
        carts.resolve(read, "milk")
    assert carts.get(key) == []


def test_an_update_of_an_lww_keyspace_needs_certification(admin, key):
    with pytest.raises(polyarch.Rejected, match="of kind `lww`"):
        admin.siblings("lww", int).update(key, lambda values: sum(values) + 1)
    assert admin.values("lww").get(key) is None

    name = f"certified-{uuid.uuid4().hex}"
    admin.create_keyspace(name, "lww", certified=True)
    for expected in (1, 2):
        assert admin.siblings(name, int).update(key, lambda values: sum(values) + 1) == expected


def test_a_delete_with_an_old_context_keeps_the_unread_value_of_an_lww_key(db, key):
    values = db.siblings("lww", str)
    values.put(key, "read")
    read = values.siblings(key)
    values.put(key, "unread")
    values.delete(key, context=read.context)
    assert values.get(key) == ["unread"]


def test_a_plain_put_of_a_document_does_not_undo_a_sale(admin):
    name = f"products-{uuid.uuid4().hex}"
    admin.create_keyspace(name, "doc")
    admin.add_rule(name, "/stock", "@sum")
    products = admin.documents(name)
    products.put("tea", {"stock": 10})
    products.add("tea", "/stock", -3)
    with pytest.raises(polyarch.Rejected, match="the sum `/stock`") as raised:
        products.put("tea", {"stock": 10, "price": 4})
    assert (raised.value.code, products.get("tea").value) == ("context", {"stock": 7})
    products.put("tea", {"stock": 10, "price": 4}, replace=True)
    assert products.get("tea").value == {"stock": 10, "price": 4}


def test_a_watch_that_receives_a_loser_has_the_winner(dev, near, far, key):
    values = near.values("lww", str)
    events = values.watch(key)
    assert next(events).kind == "ready"
    with dev.cut_off(3):
        far.values("lww", str).put(key, "earlier")
        time.sleep(TICK_SECONDS)
        values.put(key, "later")
        winner = next(events)
    (loser,) = next(events).changes
    assert (loser.value, loser.current) == (b"earlier", polyarch.Current((b"later",), None))
    assert winner.hlc

    values.expire(key, 600)
    (renewal,) = next(events).changes
    assert (renewal.op, renewal.current.expires_at) == ("expire", values.expires_at(key))
    values.delete(key)
    (delete,) = next(events).changes
    assert delete.current.values == ()
    assert winner.gtid in delete.supersedes


def test_a_watch_has_the_deadline_of_each_sibling(near, far, key):
    codes = near.siblings("mv", str)
    codes.put(key, "brief", ttl=600)
    deadline = codes.expires_at(key)
    events = codes.watch(key)
    assert next(events).kind == "ready"
    far.siblings("mv", str).put(key, "permanent")
    (change,) = next(events).changes
    deadlines = dict(zip(change.current.values, change.current.deadlines, strict=True))
    assert (deadlines, change.current.expires_at) == ({b"brief": deadline, b"permanent": None}, None)


def test_omitted_values_do_not_look_like_an_absent_key():
    assert streams.current_of({"siblings": [], "omitted": True}).values is None


def test_a_change_keeps_an_unknown_operation():
    change = streams.change_of({"key": "k", "op": "future", "supersedes": []})
    assert (change.op, change.value, change.current) == ("future", None, None)
