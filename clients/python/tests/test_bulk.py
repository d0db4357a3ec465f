"""Many keys: `get_many`, `put_many`, and the options of scans."""

import pickle

import pytest

import polyarch
from polyarch._core import bulk, streams, wire


def test_many_keys_are_split_at_the_limits_of_the_node(db, key):
    documents = db.documents("doc")
    orders = {f"{key}/{number}": {f"field {field}": number for field in range(20)} for number in range(300)}
    documents.put_many(orders)
    wanted = [*(f"{key}/absent/{number}" for number in range(900)), *reversed(orders), f"{key}/0".encode()]
    found = documents.get_many(iter(wanted))
    assert [(name, document.value) for name, document in found.items()] == list(reversed(orders.items()))

    values = db.values("lww")
    files = {f"{key}/{number}": b"x" * 900_000 for number in range(6)}
    values.put_many([(f"{key}/0", b"replaced"), *files.items()], ttl=3600)
    assert values.get_many(files) == files
    assert values.expires_at(f"{key}/5")

    values.put_many({})
    db.counters("counter").add(key)
    db.counters("counter").delete(key)
    assert values.get_many([]) == db.counters("counter").get_many([key, f"{key}/0"]) == {}
    with pytest.raises(TypeError, match="not one key"):
        values.get_many(key)


@pytest.mark.parametrize("error", [polyarch.Rejected("", "too-large", 413), polyarch.Unavailable("", "busy", 503)])
def test_a_read_that_is_too_much_for_the_node_is_halved(db, key, monkeypatch, error):
    read_all = wire.read_all

    def limited(scope, keyspace, keys, *others):
        if len(keys) > 2:
            raise error
        return read_all(scope, keyspace, keys, *others)

    monkeypatch.setattr(wire, "read_all", limited)
    numbers = {f"{key}/{number}": number for number in range(9)}
    db.values("lww", int).put_many(numbers)
    assert db.values("lww", int).get_many(numbers) == numbers


def test_the_error_of_put_many_names_the_written_keys(dev, db, proxy, key, monkeypatch):
    values = db.values("lww")
    a, b, c = (f"{key}/{name}" for name in "abc")
    too_large = b"x" * (2 << 20)
    with pytest.raises(polyarch.InvalidValue):
        values.put_many({a: b"", b: "text"})
    with pytest.raises(polyarch.Rejected):
        values.put_many({a: too_large, b: b""})
    assert list(values.keys(key)) == []

    with pytest.raises(polyarch.PartialWrite) as raised:
        values.put_many({a: b"x" * bulk.BATCH_BYTES, b: too_large, c: b""})
    assert (raised.value.written, raised.value.uncertain, raised.value.__cause__.code) == ([a], [], "value-too-long")
    assert list(values.keys(key)) == pickle.loads(pickle.dumps(raised.value)).written

    monkeypatch.setattr(bulk, "KEYS_MAX", 1)
    proxy.faults = [None, "lose response and stay down"]
    with pytest.raises(polyarch.PartialWrite) as raised:
        dev.connect(proxy.url, timeout=1).values("lww").put_many({a: b"1", b: b"2", c: b"3"})
    assert (raised.value.written, raised.value.uncertain) == ([a], [b])
    proxy.is_down = False
    raised.value.__cause__.retry()


@pytest.mark.parametrize("reverse", [False, True])
def test_scans_have_a_limit_a_direction_and_a_form_without_values(db, key, monkeypatch, reverse):
    monkeypatch.setattr(streams, "PAGE_KEYS", 3)
    sets = db.sets("set")
    values = db.values("lww", int)
    names = [f"{key}/{size}" for size in range(1, 9)]
    with db.batch() as batch:
        for size, name in enumerate(names, 1):
            batch.add(sets, name, *map(str, range(size)))
            batch.put(values, name, size)
    step = -1 if reverse else 1
    for handle in (sets, values):
        items = list(handle.get_many(names).items())
        for limit in (None, 0, 1, 3, 4, 100):
            assert list(handle.scan(key, limit=limit, reverse=reverse)) == items[::step][:limit]
            assert list(handle.keys(key, limit=limit, reverse=reverse)) == names[::step][:limit]
        assert list(handle.keys(start=names[2], end=names[6], reverse=reverse)) == names[2:6][::step]
    with pytest.raises(ValueError, match="limit"):
        values.scan(limit=-1)
