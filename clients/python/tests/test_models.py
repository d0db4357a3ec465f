"""After an accepted write, a read equals the program's value, and unknown members are kept."""

import copy
import dataclasses
import itertools
import os
import pickle
import uuid
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, Generic, TypeVar
from zoneinfo import ZoneInfo

import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, Field, SecretBytes, SecretStr

import polyarch

EXAMPLES = int(os.environ.get("POLYARCH_EXAMPLES", "30"))
TEXT = st.text(max_size=3)
FLOATS = st.floats(allow_nan=False, allow_infinity=False)
INTEGERS = st.integers(-(2**63), 2**64 - 1)
# A type, and values of it that JSON can hold.
TYPES = [
    (int, INTEGERS),
    (float, FLOATS),
    (str, TEXT),
    (bool | None, st.none() | st.booleans()),
    (SecretStr, TEXT.map(SecretStr)),
    (list[SecretBytes], st.lists(TEXT.map(lambda text: SecretBytes(text.encode())), max_size=2)),
    (Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
    (datetime, st.datetimes()),
    (set[int], st.sets(INTEGERS, max_size=3)),
    (tuple[int, str], st.tuples(INTEGERS, TEXT)),
    (dict[int, SecretStr], st.dictionaries(INTEGERS, TEXT.map(SecretStr), max_size=2)),
]
# These have values that a read cannot return.
LOSSY_TYPES = [
    (Any, st.dates() | TEXT | st.sets(INTEGERS, max_size=1)),
    (float | None, st.sampled_from([1.0, float("inf"), None])),
    (Annotated[str, pydantic.AfterValidator(str.upper)], st.sampled_from(["A", "a"])),
    (str | date, TEXT | st.dates()),
]
EDITS = ["assign", "assign in part", "append", "insert", "remove", "reverse", "swap", "move", "archive", "nothing"]


def make_model(kind, fields):
    """`fields` has the type and the default factory of each name."""
    if kind == "dataclass":
        return dataclasses.make_dataclass(
            "Model",
            [(name, annotation, field(default_factory=factory)) for name, (annotation, factory) in fields.items()],
        )
    config = {"alias_generator": str.upper, "populate_by_name": True} if kind == "aliases" else {}
    definitions = {name: (annotation, Field(default_factory=factory)) for name, (annotation, factory) in fields.items()}
    return pydantic.create_model("Model", __config__=config, **definitions)


@settings(
    max_examples=EXAMPLES, deadline=None, database=None, derandomize=True, suppress_health_check=list(HealthCheck)
)
@given(st.data(), st.sampled_from(["dataclass", "pydantic", "aliases"]), st.sampled_from(TYPES * 2 + LOSSY_TYPES))
def test_a_read_equals_the_value_of_the_program_and_unknown_members_are_kept(db, key, data, kind, choice):
    annotation, values = choice
    name = str.upper if kind == "aliases" else str
    default = data.draw(values)
    common = {"id": (uuid.UUID, uuid.uuid4), "x": (annotation, lambda: copy.deepcopy(default))}
    part = make_model(kind, common)
    arrays = {"parts": (list[part], list), "archive": (list[part], list)}
    model = make_model(kind, common | arrays | {"left": (part, part), "right": (part, part)})
    typed = db.documents("doc", model)

    # Another program has written parts without an id and a value, and with a member that this model does not have.
    count = data.draw(st.integers(0, 3))
    stored = {name("parts"): [{"tag": tag} for tag in range(count)], name("left"): {"tag": "l"}, "tag": "root"}
    db.documents("doc").put(key, stored | {name("right"): {"tag": "r"}})
    document = typed.get(key)
    value = document.value
    originals = [*value.parts, value.left, value.right]
    tags = dict(zip(map(id, originals), [*range(count), "l", "r"], strict=True))
    edits = data.draw(st.lists(st.sampled_from(EDITS), max_size=3))
    for edit in edits:
        if edit == "assign":
            value.x = data.draw(values)
        elif edit == "assign in part":
            data.draw(st.sampled_from([value.left, *value.parts])).x = data.draw(values)
        elif edit in ("append", "insert"):
            value.parts.insert(len(value.parts) if edit == "append" else 0, part())
        elif edit == "remove":
            del value.parts[:1]
        elif edit == "reverse":
            value.parts = value.parts[::-1]
        elif edit == "swap":
            value.left, value.right = value.right, value.left
        elif edit == "move":
            value.parts.append(value.left)
        elif edit == "archive" and value.parts:
            value.archive.append(value.parts.pop())

    try:
        typed.save(document)
    except polyarch.InvalidValue:
        assert choice in LOSSY_TYPES or ("remove" in edits and {"append", "insert"} & set(edits))
        assert typed.get(key).json == document.json
        return
    read = typed.get(key)
    assert (read.value, read.conflicts, read.json["tag"]) == (value, {}, "root")
    sides = [name("left"), name("right")]
    written = [*read.json[name("parts")], *read.json.get(name("archive"), []), *map(read.json.get, sides)]
    ours = [*value.parts, *value.archive, value.left, value.right]
    assert [one.get("tag") for one in written] == [tags.get(id(one)) for one in ours]


class Login(BaseModel):
    user: str
    password: SecretStr


class Account(BaseModel):
    logins: list[Login] = []
    stage: str = "new"


def test_secrets_are_stored_by_every_kind_of_write(db, key):
    login = Login(user="**********", password="secret")
    account = Account(logins=[login, login])
    accounts = db.documents("doc", Account)
    with accounts.edit(key, default=account):
        pass
    with accounts.edit(key) as edited:
        edited.logins[0].user = "ada"
    assert [one.password.get_secret_value() for one in accounts.get(key).value.logins] == ["secret"] * 2
    db.values("lww", Account).put(key, account)
    assert db.values("lww", Account).get(key) == account
    db.sets("set", SecretStr).add(key, login.password)
    assert db.sets("set", SecretStr).get(key) == {login.password}


@dataclass
class Job:
    stage: str = "new"
    parts: list[str] = field(default_factory=list)


@pytest.mark.parametrize(
    ("model", "stored"), [(Job, {"stage": "new", "parts": []}), (Account, {"stage": "new", "logins": []})]
)
def test_assigning_a_default_creates_an_absent_key(db, key, model, stored):
    documents = db.documents("doc", model)
    with documents.edit(key) as value:
        value.stage = "new"
    assert (documents.get(key).value, documents.get(key).json) == (model(), stored)


def test_two_first_writers_do_not_conflict_over_defaults(db, key):
    jobs = db.documents("doc", Job)
    with jobs.edit(key), jobs.edit(key) as one, jobs.edit(key) as other:
        one.stage = "paid"
        other.parts.append("tyre")
    assert (jobs.get(key).value, jobs.get(key).conflicts) == (Job("paid", ["tyre"]), {})


def test_a_default_that_changes_slowly_is_stored(db, key):
    today = [date(2030, 1, 1)]

    @dataclass
    class Order:
        count: int = 0
        created: date = field(default_factory=lambda: today[0])

    orders = db.documents("doc", Order)
    with orders.edit(key) as order:
        order.count = 1
    today[0] = date(2030, 1, 2)
    assert orders.get(key).value == order


@dataclass
class Cat:
    name: str


@dataclass
class Dog:
    name: str


class Hidden(BaseModel):
    cost: int = Field(0, exclude=True)


class Renamed(BaseModel):
    cost: int = Field(0, serialization_alias="price")


class Admin(Login):
    level: int


@pytest.mark.parametrize(
    ("model", "value"),
    [
        (Hidden, Hidden(cost=1)),
        (Renamed, Renamed(cost=1)),
        (Login, Admin(user="ada", password="", level=1)),
        (list[Cat | Dog], [Dog("Rex")]),
        (dict[str, Any], {"day": date(2030, 1, 1)}),
    ],
)
def test_a_value_that_a_read_would_not_return_is_rejected(db, key, model, value):
    for handle in (db.documents("doc", model), db.values("lww", model)):
        with pytest.raises(polyarch.InvalidValue, match="another value"):
            handle.put(key, value)
        assert list(handle.keys(key)) == []


@dataclass(eq=False)
class Plain:
    at: datetime


class Cached(BaseModel):
    sizes: dict[str, Any]
    _cache: int = pydantic.PrivateAttr(default_factory=itertools.count().__next__)


T = TypeVar("T")


class Box(BaseModel, Generic[T]):
    content: T


def test_values_that_only_compare_as_different_are_accepted(db, key):
    ambiguous = datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    db.documents("doc", Plain).put(key, Plain(ambiguous))
    assert db.documents("doc", Plain).get(key).value.at.timestamp() == ambiguous.timestamp()
    db.documents("doc", Cached).put(key, Cached(sizes={"box": (1, 2)}))
    assert db.documents("doc", Cached).get(key).value.sizes == {"box": [1, 2]}
    db.documents("doc", Box[int]).put(key, Box(content=1))
    assert db.documents("doc", Box[int]).get(key).value == Box(content=1)


@dataclass
class Shelter:
    cats: list[Cat]


def test_copied_elements_keep_unknown_members_or_are_rejected(db, key):
    cats = [{"name": "a", "chip": 1}, {"name": "b", "chip": 2}]
    db.documents("doc").put(key, {"cats": cats})
    shelters = db.documents("doc", Shelter)
    shelters.update(key, lambda shelter: Shelter([Cat("c"), *copy.deepcopy(shelter.cats)]))
    with pytest.raises(polyarch.InvalidValue, match="/chip"):
        shelters.update(key, lambda shelter: Shelter([Cat(cat.name.upper()) for cat in shelter.cats]))
    assert shelters.get(key).json == {"cats": [{"name": "c"}, *cats]}


@dataclass
class Home:
    inside: Cat
    outside: Cat
    cats: list[Cat]
    shelter: Shelter | None = None


def test_unknown_members_follow_their_object_to_any_place(db, key):
    a, b, c, d = {"name": "a"}, {"name": "b", "chip": 2}, {"name": "c", "chip": 3}, {"name": "d"}
    db.documents("doc").put(key, {"inside": a, "outside": b, "cats": [c]})
    homes = db.documents("doc", Home)
    with homes.edit(key) as home:
        home.inside, home.outside = home.outside, home.inside
    assert homes.get(key).json == {"inside": b, "outside": a, "cats": [c]}
    with homes.edit(key) as home:
        home.shelter = Shelter([home.cats.pop()])
        home.cats.append(Cat("d"))
    assert homes.get(key).json == {"inside": b, "outside": a, "cats": [d], "shelter": {"cats": [c]}}


@pytest.mark.parametrize("form", ["json", "pickle"])
def test_a_document_can_be_kept_and_saved_later_by_another_client(dev, db, key, form):
    db.documents("doc").put(key, {"cats": [{"name": "a", "chip": 1}]})
    read = db.documents("doc", Shelter).get(key)
    shelters = dev.connect(session=db.session_token).documents("doc", Shelter)
    kept = shelters.restore(read.to_json()) if form == "json" else pickle.loads(pickle.dumps(read))
    shelters.patch(key, {"city": "Oslo"})
    kept.value.cats[0].name = "b"
    shelters.save(kept)
    assert shelters.get(key).json == {"cats": [{"name": "b", "chip": 1}], "city": "Oslo"}
    with pytest.raises(ValueError, match="already saved"):
        kept.to_json()
    for text in ("{}", '{"version": 1, "keyspace": "doc", "item": {}}', read.to_json().replace('"doc"', '"bank"')):
        with pytest.raises(ValueError):
            shelters.restore(text)
