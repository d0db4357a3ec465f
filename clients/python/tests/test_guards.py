"""Writes that a guard forbids."""

import pickle

import pytest

import polyarch

SCHEMA = """
[keyspaces.guarded]
kind = "doc"
history = { into = "guarded-history" }
guards.paid-is-final = { when = ["/stage=paid"], protect = ["/total"], except = ["managers"] }
guards.archive = { when = ["/stage=archived"] }
"""


@pytest.fixture(scope="module")
def tokens(dev):
    path = dev.directory / "guarded.toml"
    path.write_text(SCHEMA)
    dev.run("schema", "apply", path, "--write-concern", "all")
    return {name: dev.token(name, "--write=guarded", f"--group={name}s") for name in ("cashier", "manager")}


def details(error):
    return error.code, error.guard, error.keyspace, error.key, error.path


def test_the_error_of_a_batch_names_the_guard_and_the_change(dev, admin, tokens, key):
    db = dev.connect(token=tokens["cashier"])
    orders = db.documents("guarded")
    orders.put(key, {"stage": "paid", "total": 90})
    with pytest.raises(polyarch.Rejected) as raised, db.batch() as batch:
        batch.put(orders, f"{key}/refund", {"total": 81})
        batch.put(orders, key, {"stage": "paid", "total": 9})
    assert details(raised.value) == ("forbidden", "paid-is-final", "guarded", key, "/total")
    assert details(pickle.loads(pickle.dumps(raised.value))) == details(raised.value)

    dev.connect(token=tokens["manager"]).documents("guarded").set(key, "/total", 80)
    entries = admin.documents("guarded-history").scan(prefix=key)
    assert [entry.value["by"] for _, entry in entries] == ["cashier", "manager"]


def test_the_path_of_the_whole_document_is_empty(dev, tokens, key):
    orders = dev.connect(token=tokens["manager"]).documents("guarded")
    orders.put(key, {"stage": "archived"})
    with pytest.raises(polyarch.Rejected) as raised:
        orders.delete(key)
    assert details(raised.value) == ("forbidden", "archive", "guarded", key, "")


def test_a_missing_grant_names_no_guard(dev, tokens, key):
    with pytest.raises(polyarch.Rejected) as raised:
        dev.connect(token=tokens["cashier"]).documents("doc").put(key, {"total": 9})
    assert details(raised.value) == ("forbidden", None, None, None, None)
