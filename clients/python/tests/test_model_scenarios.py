"""The scenarios of clients/model-scenarios.json."""

import json
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Literal

import pytest
from pydantic import AfterValidator, AliasChoices, BaseModel, Field, SecretStr

from polyarch import InvalidValue
from polyarch.testing import TestCluster

SCENARIOS = json.loads((Path(__file__).parents[2] / "model-scenarios.json").read_text())["scenarios"]
LIST = {"x-merge": "list:id"}


class Card(BaseModel):
    kind: Literal["card"]
    last4: str


class Cash(BaseModel):
    kind: Literal["cash"]


class Line(BaseModel):
    id: int
    qty: int = 1


class Old(BaseModel):
    title: str
    paid: bool = False
    price: Decimal = Decimal(0)
    pay: Card | Cash | None = None
    lines: list[Line] = Field([], json_schema_extra=LIST)
    updated_at: datetime | None = None


class NewCard(Card):
    settled: bool = False


class NewLine(Line):
    gift: bool = False


class New(Old):
    pay: NewCard | Cash | None = None
    lines: list[NewLine] = Field([], json_schema_extra=LIST)
    stock: int = Field(10, json_schema_extra={"x-merge": "sum"})


def changed(order, step):
    plain = order.model_dump(mode="json", exclude_unset=True)
    for path, value in step.get("set", {}).items():
        *outer, name = path.split("/")[1:]
        parent = plain
        for part in outer:
            parent = parent[int(part) if part.isdigit() else part]
        parent[name] = value
    for path, amount in step.get("add", {}).items():
        plain[path[1:]] = getattr(order, path[1:]) + amount
    return type(order).model_validate(plain)


def perform(client, key, step):
    model = {"old": Old, "new": New}[step["model"]]
    orders = client.documents("orders", model)
    if step["do"] == "put":
        orders.put(key, model.model_validate(step["value"]))
    elif step["do"] == "delete":
        orders.delete(key)
    else:
        orders.update(key, lambda order: changed(order, step))


def test_two_versions_of_a_model_give_each_scenario_its_result():
    with TestCluster(2) as cluster, cluster.client(1) as paris, cluster.client(2) as rome:
        paris.ensure("orders", Old)
        paris.ensure("orders", New)
        paris.documents("orders").put_many({one["name"]: one["stored"] for one in SCENARIOS if "stored" in one})
        cluster.cut(2)
        for scenario in SCENARIOS:
            for step in scenario["steps"]:
                perform((paris, rome)[step["site"] - 1], scenario["name"], step)
        cluster.heal(2)
        for scenario in SCENARIOS:
            for client in (paris, rome):
                read = client.documents("orders", New).get(scenario["name"])
                outcome = (read.key, read.json, read.conflicts, [remnant.path for remnant in read.remnants])
                assert outcome == (scenario["name"], scenario["result"], {}, scenario.get("remnants", []))


class Wallet(BaseModel):
    currency: str = "USD"
    credit: int = Field(0, json_schema_extra={"x-merge": "sum"})


class Customer(BaseModel):
    name: str
    wallet: Wallet = Wallet(currency="EUR", credit=10)
    mobile: str = Field("", validation_alias=AliasChoices("mobile", "phone"))


def test_a_write_inside_an_absent_object_keeps_its_default():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        customers = client.ensure("customers", Customer)
        old = {"name": "A"}
        client.documents("customers").put_many({"add": old, "set": old, "own": old | {"wallet": {"currency": "GBP"}}})
        customers.add("add", "/wallet/credit", -1)
        customers.set("set", "/wallet/currency", "GBP")
        customers.add("own", "/wallet/credit", -1)
        wallets = [customers.get(key).value.wallet for key in ("add", "set", "own")]
        assert [(one.currency, one.credit) for one in wallets] == [("EUR", 9), ("GBP", 10), ("GBP", -1)]


def test_a_renamed_field_keeps_its_stored_name():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        customers = client.ensure("customers", Customer)
        client.documents("customers").put("a", {"name": "A", "phone": "1"})
        customers.update("a", lambda customer: customer.model_copy(update={"name": "B"}))
        assert customers.get("a").json == {"name": "B", "phone": "1"}
        customers.update("a", lambda customer: customer.model_copy(update={"mobile": "2"}))
        assert customers.get("a").json == {"name": "B", "phone": "2"}


class Stock(BaseModel):
    units: int = Field(0, validation_alias=AliasChoices("units", "qty"), json_schema_extra={"x-merge": "sum"})


class Shelf(BaseModel):
    stock: Stock
    above: "Shelf | None" = None
    name: str = ""
    label: str = Field("", validation_alias=AliasChoices("label", "name"))


def test_a_renamed_field_has_no_path_while_a_document_has_the_old_name():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        client.ensure("shelves", Shelf)
        client.documents("shelves").put("a", {"stock": {"qty": 10}})
        shelves = client.ensure("shelves", Shelf)
        for call in (
            lambda: shelves.add("a", "/stock/units", -1),
            lambda: shelves.set("a", "/stock/units", 1),
            lambda: shelves.count({"/stock/units": 0}),
            lambda: shelves.report(sum="/stock/units"),
        ):
            with pytest.raises(InvalidValue, match="--rename /stock/qty=/stock/units"):
                call()
        assert shelves.get("a").value.stock.units == 10
        client.documents("shelves").put("a", {"stock": {"units": 10}, "name": "top"})
        shelves = client.ensure("shelves", Shelf)
        shelves.set("a", "label", "Top")
        shelves.add("a", "/stock/units", -1)
        assert shelves.sum(None, "/stock/units") == 9


class Login(BaseModel):
    pin: SecretStr
    tries: int = 0


class Member(BaseModel):
    id: int
    wallet: Wallet = Wallet(currency="EUR", credit=10)


class Club(BaseModel):
    login: Login = Login(pin=SecretStr("1234"))
    members: list[Member] = Field([], json_schema_extra=LIST)
    rows: list[Line] = Field([], validation_alias=AliasChoices("rows", "lines"))
    mobile: str = Field("", validation_alias=AliasChoices("mobile", "phone"))
    fax: str = Field("", validation_alias=AliasChoices("fax", "phone"))


def test_a_default_replaces_no_stored_member_in_a_keyspace_without_declarations():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        client.create_keyspace("clubs", "doc")
        client.documents("clubs").put_many({"own": {"login": {"pin": "9"}}, "old": {"fax": "1"}})
        clubs = client.documents("clubs", Club)
        for key, pin in (("own", "9"), ("old", "1234")):
            clubs.set(key, "/login/tries", 1)
            assert clubs.get(key).json["login"] == {"pin": pin, "tries": 1}


def test_defaults_and_aliases_apply_to_elements():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        clubs = client.ensure("clubs", Club)
        client.documents("clubs").put("a", {"members": [{"id": 2}], "lines": [{"id": 1, "x": 9}], "phone": "1"})
        clubs.add("a", "/members/~[id]2/wallet/credit", 1)
        read = clubs.get("a")
        read.value.rows[0].qty = 5
        read.value.mobile = "2"
        clubs.save(read)
        read = clubs.get("a")
        assert read.json["members"] == [{"id": 2, "wallet": {"currency": "EUR", "credit": 11}}]
        assert (read.json["lines"], read.value.mobile, read.value.fax) == ([{"id": 1, "qty": 5, "x": 9}], "2", "1")


class Right(StrEnum):
    READ = "read"
    WRITE = "write"
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, value):
        return cls.UNKNOWN


class Tag(BaseModel, frozen=True):
    name: str
    colour: str = "grey"


class Credit(BaseModel):
    left: int = Field(10, json_schema_extra={"x-merge": "sum"})


class Room(BaseModel):
    rights: set[Right] = set()
    tags: set[Tag] = set()
    slots: set[datetime] = set()
    visits: Annotated[dict[datetime, int], AfterValidator(lambda all: dict(reversed(all.items())))] = {}
    credits: dict[str, Credit] = {}
    spare: Credit | None = None


def test_an_edit_keeps_the_stored_spelling_of_elements_and_keys():
    nine, ten = (f"2026-01-01T{hour}:00:00.000Z" for hour in ("09", "10"))
    stored = {
        "rights": ["audit", "export", "read"],
        "tags": [{"name": "a"}, {"name": "b"}],
        "slots": [nine, ten],
        "visits": {nine: 5, ten: 1},
    }
    with TestCluster(1) as cluster, cluster.client(1) as client:
        rooms = client.ensure("rooms", Room)
        client.documents("rooms").put("a", stored)
        with rooms.edit("a") as room:
            room.rights.add(Right.WRITE)
            room.tags ^= {Tag(name="a"), Tag(name="c")}
            room.slots.remove(datetime(2026, 1, 1, 10, tzinfo=UTC))
            room.visits[datetime(2026, 1, 1, 9, tzinfo=UTC)] += 1
            del room.visits[datetime(2026, 1, 1, 10, tzinfo=UTC)]
        assert {name: rooms.get("a").json[name] for name in stored} == {
            "rights": ["audit", "export", "read", "write"],
            "tags": [{"colour": "grey", "name": "c"}, {"name": "b"}],
            "slots": [nine],
            "visits": {nine: 6},
        }


def test_the_default_of_a_sum_in_a_new_object_counts_once():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        rooms = client.ensure("rooms", Room)
        rooms.put("new", Room())
        client.documents("rooms").put("old", {"rights": []})
        for key in ("new", "old"):
            with rooms.edit(key) as one, rooms.edit(key) as other:
                for room, amount in ((one, 1), (other, 2)):
                    room.credits["x"] = Credit(left=10 - amount)
                    room.spare = Credit(left=10 - amount)
            room = rooms.get(key).value
            assert (room.credits["x"].left, room.spare.left) == (7, 7)


class Ticket(BaseModel):
    quota: int = 50
    stage: str = Field(default_factory=lambda: "open")
    left: int = Field(default_factory=lambda data: data["quota"], json_schema_extra={"x-merge": "sum"})
    tags: list[Tag] = []


def test_a_factory_gives_a_query_its_default_and_a_guess_is_rejected():
    with TestCluster(1) as cluster, cluster.client(1) as client:
        tickets = client.ensure("tickets", Ticket)
        client.documents("tickets").put("a", {"tags": [{"name": "x", "note": note} for note in "AB"]})
        assert tickets.count({"stage": "open"}) == 1
        with pytest.raises(InvalidValue, match="depends on other fields"):
            tickets.add("a", "left", -1)
        with pytest.raises(InvalidValue, match="remove the element in place"):
            tickets.update("a", lambda ticket: ticket.model_copy(update={"tags": [Tag(name="x")]}))
