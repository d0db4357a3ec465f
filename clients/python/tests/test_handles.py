import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from cluster import eventually

import polyarch
from polyarch._core import session, streams, wire
from polyarch._core.effects import Send


def test_any_key_and_value_survives_a_read_a_scan_and_a_watch(db, key):
    values = db.values("lww")
    data = bytes(range(256))
    for name in (".", "..", "a/../b", "%2F ?#+&", "é\u2028\n", b"\xff\x00"):
        values.put(name, data)
        assert values.get(name) == data

    prefix = key.encode() + b"+ \xff"
    events = values.watch(prefix)
    assert next(events).kind == "ready"
    values.put(prefix, data)
    [(name, value)] = values.scan(prefix)
    assert (name.encode(errors="surrogateescape"), value) == (prefix, data)
    assert next(events).changes == (polyarch.Change(name, "put", "", data),)
    values.delete(name)
    assert next(events).changes == (polyarch.Change(name, "delete", "", None),)
    assert values.get(prefix) is None

    db.values("lww", str).put(key, "a\u2028b\x85c")
    assert next(db.values("lww", str).live(key)) == {key: "a\u2028b\x85c"}
    db.counters("counter").add(key, -(2**62) - 1)
    assert db.counters("counter").get(key) == -(2**62) - 1


def test_deadlines_are_set_kept_by_edits_and_removed(db, key):
    documents = db.documents("doc")
    documents.put(key, {"a": 1}, ttl=3600)
    deadline = documents.expires_at(key)
    assert deadline > datetime.now(UTC)
    with documents.edit(key) as document:
        document["b"] = 2
    assert documents.expires_at(key) == deadline
    with documents.edit(key, ttl=7200) as document:
        document["b"] = 3
    assert documents.expires_at(key) > deadline
    documents.persist(key)
    assert documents.expires_at(key) is None
    documents.expire(key, 0.1)
    eventually(lambda: not documents.get(key).exists)


def test_an_update_of_siblings_keeps_the_value_that_it_did_not_see(db, key):
    carts = db.siblings("mv", set[str])

    def add_tea(siblings):
        carts.update(key, lambda _: {"milk"})
        return {"tea"}.union(*siblings)

    carts.update(key, add_tea)
    assert sorted(map(sorted, carts.get(key))) == [["milk"], ["tea"]]
    with pytest.raises(polyarch.OpenConflict):
        db.values("mv").get(key)
    carts.update(key, lambda siblings: set().union(*siblings))
    assert carts.get(key) == [{"milk", "tea"}]


def test_scans_page_and_join_the_parts_of_a_set(db, key, monkeypatch):
    monkeypatch.setattr(streams, "PAGE_KEYS", 3)
    sets = db.sets("set")
    expected = {f"{key}/{size}": set(map(str, range(size))) for size in range(1, 9)}
    with db.batch() as batch:
        for name, elements in expected.items():
            batch.add(sets, name, *elements)
    assert list(sets.scan(key)) == list(expected.items())
    assert [name for name, _ in sets.scan(start=f"{key}/3", end=f"{key}/6")] == list(expected)[2:5]


def test_a_set_that_is_too_large_for_one_response_is_read_in_pages(db, key, monkeypatch):
    def too_large(*_):
        raise polyarch.Rejected("the set is too large for one response", "document", 422)

    monkeypatch.setattr(wire, "read", too_large)
    monkeypatch.setattr(streams, "PAGE_KEYS", 3)
    sets = db.sets("set")
    sets.add(f"{key}/a", *"abcdefgh")
    sets.add(f"{key}/ab", "x")
    assert sets.get(f"{key}/a") == set("abcdefgh")
    assert sets.get(f"{key}/") == set()


def test_a_batch_is_atomic(db, key):
    values = db.values("lww", str)
    counters = db.counters("counter")
    with db.batch(local=True) as batch:
        batch.require_absent(values, key)
        batch.put(values, key, "first")
        batch.increment(counters, key, 2)
    with pytest.raises(RuntimeError, match="has ended"):
        batch.delete(values, key)
    with pytest.raises(polyarch.ConditionFailed), db.batch(local=True) as batch:
        batch.require_value(values, key, "other")
        batch.increment(counters, key)
    with pytest.raises(ZeroDivisionError), db.batch() as batch:
        batch.increment(counters, key)
        batch.increment(counters, "other", 1 // 0)
    assert (values.get(key), counters.get(key)) == ("first", 2)


def test_concurrent_transactions_and_updates_of_certified_keys_all_count(dev, db, key):
    bank = db.documents("bank")

    def transfer(tx, bank):
        tx.put(bank, f"{key}/a", {"n": (tx.get(bank, f"{key}/a").value or {"n": 0})["n"] - 1})
        other = tx.get(bank, f"{key}/b")
        other.value = {"n": (other.value or {"n": 0})["n"] + 1}
        tx.save(bank, other)
        assert tx.get(bank, f"{key}/b").value == other.value

    def work(client):
        bank = client.documents("bank")
        for _ in range(4):
            client.transaction(lambda tx: transfer(tx, bank))
            bank.update(f"{key}/c", lambda account: {"n": account.get("n", 0) + 1})

    with ThreadPoolExecutor() as pool:
        list(pool.map(work, [dev.connect(url) for url in dev.urls]))
    assert [document.value["n"] for _, document in bank.scan(key)] == [-12, 12, 12]

    with pytest.raises(polyarch.ConditionFailed), bank.edit(f"{key}/c") as account:
        bank.put(f"{key}/c", {"n": 0})
        account["n"] += 1


def test_a_transaction_runs_again_if_a_key_that_it_only_read_has_changed(db, key):
    bank = db.documents("bank")
    seen = []

    def read(tx):
        seen.append(tx.get(bank, key).exists)
        if len(seen) == 1:
            bank.put(key, {})
        assert tx.get(bank, key).exists == seen[-1]

    db.transaction(read)
    assert seen == [False, True]


def test_keyspaces_and_rules(db, admin):
    with pytest.raises(polyarch.Rejected) as denied:
        db.create_keyspace("invoices", "doc")
    assert (denied.value.code, denied.value.status) == ("forbidden", 403)
    admin.create_keyspace("invoices", "doc")
    admin.create_keyspace("invoices", "doc", exist_ok=True)
    with pytest.raises(polyarch.Rejected, match="exists"):
        admin.create_keyspace("invoices", "lww", exist_ok=True)

    source = "for _, one in ipairs(candidates) do if one.value == 'paid' then return one end end"
    admin.define_rule("paid", source, ["paid", "open"])
    admin.add_rule("invoices", "/state", "paid")
    orders = admin.documents("invoices")
    with orders.edit("1") as late, orders.edit("1") as early:
        early["state"] = "paid"
        late["state"] = "open"
    assert (orders.get("1").value, orders.get("1").conflicts) == ({"state": "paid"}, {})
    admin.remove_rule("invoices", "/state")
    assert list(orders.get("1").conflicts) == ["/state"]

    views = orders.live()
    next(views)
    admin.drop_keyspace("invoices")
    with pytest.raises(polyarch.Rejected):
        list(views)


def test_bad_input_is_rejected_with_its_cause(dev, db, key):
    for urls in ([], "localhost:7405", "http://user:secret@127.0.0.1", "http://127.0.0.1:port", "http://a b"):
        with pytest.raises(ValueError, match="URL"):
            polyarch.connect(urls)
    with pytest.raises(TypeError, match="tokn"):
        polyarch.connect(dev.urls, tokn="x")
    with pytest.raises(ValueError, match="session token"):
        db.new_session("AQE=")
    with pytest.raises(polyarch.InvalidValue, match="bytes"):
        db.values("lww").put(key, "text")
    with pytest.raises(polyarch.InvalidValue, match="not JSON"):
        db.documents("doc").put(key, {"a": float("nan")})
    with pytest.raises(polyarch.Rejected, match="limit"):
        db.values("lww").put(key, b"x" * (17 << 20))
    with pytest.raises(polyarch.Rejected, match="kind `doc`"):
        db.documents("lww").get(key)
    with pytest.raises(ValueError, match="another client"), db.batch() as batch:
        batch.delete(dev.connect().values("lww"), key)


def test_a_slow_response_does_not_replace_a_newer_session_token():
    start = session.encode({(1, 2**32 - 1): 5})
    seen = session.Session(start)
    seen.record(session.encode({(2, 7): 300}), start)
    seen.record(session.encode({(2, 7): 299, (3, 1): 1}), start)
    assert session.decode(seen.token) == {(2, 7): 300, (3, 1): 1}


def test_the_comparison_with_the_openapi_document_finds_unknown_names(contract):
    body = {"edits": [{"fields": [{"pointer": ""}]}]}
    contract.check_request(Send("POST", "", "/v1/batch?fast", {"Other": "1"}, json.dumps(body), 1, 1))
    contract.check_request(Send("GET", "", "/v1/batch", {}, None, 1, 1))
    assert len(contract.violations) == 4
    contract.violations.clear()


def test_a_lone_surrogate_is_an_invalid_value_wherever_it_is(db, key):
    text = "a\ud800"
    documents = db.documents("doc")
    calls = [
        lambda: documents.get(text),
        lambda: list(documents.scan(text)),
        lambda: documents.put(key, {"name": text}),
        lambda: documents.patch(key, {text: 1}),
        lambda: db.values("lww", str).put(key, text),
        lambda: db.sets("set").add(key, text),
    ]
    for call in calls:
        with pytest.raises(polyarch.InvalidValue, match="surrogate"):
            call()
