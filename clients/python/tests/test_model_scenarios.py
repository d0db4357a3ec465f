"""The scenarios of clients/model-scenarios.json."""

import json
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Literal

from pydantic import BaseModel, Field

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
