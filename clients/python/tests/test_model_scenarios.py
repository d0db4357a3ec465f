"""The scenarios of clients/model-scenarios.json."""

import json
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Literal

from pydantic import AliasChoices, BaseModel, Field, SecretStr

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
