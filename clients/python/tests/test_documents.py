import copy
import json
import random
from dataclasses import dataclass, field
from datetime import date

import pydantic
import pytest

import polyarch


def make_conflict(documents, key):
    with documents.edit(key) as late, documents.edit(key) as early:
        early.setdefault("job", {})["note"] = "early"
        late.setdefault("job", {})["note"] = "late"


def notes(documents, key):
    return sorted(one.value for one in documents.get(key).conflicts.get("/job/note", []))


def test_an_edit_writes_only_its_changes(db, key):
    documents = db.documents("doc")
    with documents.edit(key) as first, documents.edit(key) as second:
        first.update({"price": 20.0, "flag": 1, "big": 2**64 - 1})
        second.update({"a/~b": {"gone": 1}, "": None})
    with documents.edit(key) as document:
        documents.patch(key, {"price": 25, "a/~b": {"added": 2}})
        document["price"] = 20
        document["flag"] = True
        del document["a/~b"]["gone"]
    read = documents.get(key)
    assert read.value == {"price": 25, "flag": True, "big": 2**64 - 1, "a/~b": {"added": 2}, "": None}
    assert read.value["flag"] is True
    assert read.conflicts == {}


def test_any_document_can_be_saved_over_any_other(db, key):
    documents = db.documents("doc")
    generator = random.Random(1)

    def value(depth):
        if depth == 0 or generator.random() < 0.25:
            return copy.deepcopy(generator.choice([None, True, 1, 0, False, "x", [], [1], [True], {}]))
        return {name: value(depth - 1) for name in generator.sample(["a", "b", "~/", ""], generator.randrange(4))}

    documents.put(key, None)
    for _ in range(80):
        document = documents.get(key)
        document.value = value(3)
        documents.save(document)
        read = documents.get(key)
        assert json.dumps(read.value, sort_keys=True) == json.dumps(document.value, sort_keys=True)
        assert read.exists and not read.conflicts


def test_a_document_can_be_saved_again_after_a_batch_without_effect(db, key):
    documents = db.documents("doc")
    documents.put(key, {"done": False})
    read = documents.get(key)
    read.value["done"] = True
    with pytest.raises(polyarch.ConditionFailed), db.batch(local=True) as batch:
        batch.save(documents, read)
        batch.require_absent(documents, key)
    with pytest.raises(ZeroDivisionError), db.batch() as batch:
        batch.save(documents, read)
        raise ZeroDivisionError
    with db.batch() as batch:
        batch.save(documents, read)
    with pytest.raises(ValueError, match="already saved"):
        documents.save(read)
    assert [read.value for _, read in documents.scan(key, start=None, end=None)] == [{"done": True}]


def test_a_save_that_would_lose_a_change_is_rejected(db, key):
    documents = db.documents("doc")
    documents.put(key, {"done": False})
    read = documents.get(key)
    read.value["done"] = True
    documents.save(read)
    read.value["done"] = False
    with pytest.raises(ValueError, match="already saved"):
        documents.save(read)

    bank = db.documents("bank")
    with pytest.raises(ValueError, match="this keyspace"):
        bank.save(documents.get(key))
    bank.put(key, {"n": 1})
    old = bank.get(key)
    bank.put(key, {"n": 2})

    def save_old(tx):
        tx.get(bank, key)
        tx.save(bank, old)

    with pytest.raises(ValueError, match="not read in this transaction"):
        db.transaction(save_old)
    assert bank.get(key).value == {"n": 2}


def test_a_failed_or_empty_edit_writes_nothing(db, key):
    documents = db.documents("doc")
    with documents.edit(key):
        pass
    with pytest.raises(KeyError), documents.edit(key) as document:
        document["a"] = 1
        document["b"] += 1
    for change in (lambda document: document.update(a=1), lambda document: document.setdefault("a", 1)):
        with pytest.raises(polyarch.InvalidValue, match="must return the new document"):
            documents.update(key, change)
    assert not documents.get(key).exists


@pytest.mark.parametrize("rule", ["keep", "review"])
def test_a_conflict_ends_only_by_a_resolver(admin, key, rule):
    admin.create_keyspace(rule, "doc")
    admin.add_rule(rule, "/**", rule)
    documents = admin.documents(rule)
    make_conflict(documents, key)
    for change in (lambda _: {"job": {"note": "other"}}, lambda _: {"job": 1}, lambda _: {}):
        with pytest.raises(polyarch.OpenConflict, match="/job/note"):
            documents.update(key, change)
    documents.update(key, lambda document: document | {"jobs": 1})
    assert notes(documents, key) == ["early", "late"]

    join = {"/job/note": lambda candidates: "+".join(sorted(one.value for one in candidates))}
    with documents.edit(key, resolve=join) as document:
        document["job"]["note"] += "!"
    assert (documents.get(key).value["job"], notes(documents, key)) == ({"note": "early+late!"}, [])

    make_conflict(documents, key)
    documents.resolve(key, {"/job/note": lambda _: polyarch.REMOVE})
    assert documents.get(key).value == {"jobs": 1}


def test_a_decision_on_an_earlier_read_keeps_later_values(db, key):
    documents = db.documents("doc")
    unaware = documents.get(key)
    make_conflict(documents, key)
    shown = documents.get(key)
    unaware.value = {"job": {"note": "unseen"}}
    documents.save(unaware)
    documents.resolve(shown, {"/job/note": lambda _: "decided"})
    assert notes(documents, key) == ["decided", "unseen"]


@dataclass
class Address:
    city: str
    zip: str


@dataclass
class Customer:
    name: str
    since: date | None = None
    address: Address = field(default_factory=lambda: Address("", ""))


class CustomerModel(pydantic.BaseModel):
    name: str = pydantic.Field(min_length=1)
    first_day: date | None = pydantic.Field(None, alias="since")


def test_models_keep_unknown_fields_and_write_no_unchanged_defaults(db, key):
    plain = db.documents("doc")
    customers = db.documents("doc", Customer)
    models = db.documents("doc", CustomerModel)
    with pytest.raises(polyarch.Rejected, match="`default`"), customers.edit(key):
        pass
    plain.put(key, {"name": "Ada", "unknown": [1]})
    with customers.edit(key) as customer:
        customer.address.city = "Paris"
    assert plain.get(key).value == {"name": "Ada", "unknown": [1], "address": {"city": "Paris", "zip": ""}}
    with models.edit(key) as model:
        model.first_day = date(2020, 1, 2)
    assert customers.get(key).value == Customer("Ada", date(2020, 1, 2), Address("Paris", ""))

    for name in ("", 5):
        with pytest.raises(polyarch.InvalidValue, match="name"), models.edit(key) as model:
            model.name = name
    plain.patch(key, {"name": None})
    with pytest.raises(polyarch.InvalidValue, match=key):
        customers.get(key)

    default = Customer("Grace")
    with customers.edit(f"{key}/new", default=default) as customer:
        customer.name = "Edith"
    assert (default, customers.get(f"{key}/new").value) == (Customer("Grace"), Customer("Edith"))
