"""Runs the document scenarios that all clients share, and random ones whose oracle is what their programs meant."""

import contextlib
import copy
import json
import os
import pickle
import random
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

import pytest
from pydantic import BaseModel

import polyarch

SHARED = json.loads((Path(__file__).parents[2] / "document-scenarios.json").read_text())
KEYSPACE = "scenarios"


@dataclass
class Job:
    name: str = ""
    stage: str = "new"
    hours: int = 2


class Item(BaseModel):
    id: str
    qty: int


class Order(BaseModel):
    items: list[Item]


@dataclass
class Labelled:
    labels: dict


class Account(BaseModel):
    stock: Decimal | None = None


MODELS = {"job": Job, "order": Order, "labelled": Labelled}


@pytest.fixture(scope="module", autouse=True)
def keyspace(dev):
    dev.run("keyspace", "create", KEYSPACE, "--kind", "doc")
    for declaration in SHARED["declarations"]:
        dev.run("merge", "add", KEYSPACE, declaration)
    converge([dev.connect(url) for url in dev.urls])


@pytest.fixture
def sites(dev):
    return [dev.connect(url, timeout=60) for url in dev.urls]


def converge(sites):
    for site in sites:
        site.with_options(write_concern="all").counters("counter").add("scenarios")


def place(value, path):
    """The members of the object that contains a path, and the last name."""
    *outer, name = path.split("/")[1:]
    for step in outer:
        value = value[int(step)] if isinstance(value, list) else getattr(value, "__dict__", value)[step]
    return getattr(value, "__dict__", value), name


def change(value, step):
    for path, new in step.get("set", {}).items():
        members, name = place(value, path)
        members[name] = new
    for path, amount in step.get("add", {}).items():
        members, name = place(value, path)
        before = members.get(name) or 0
        if step.get("decimal"):
            members[name] = round(before + Decimal(str(amount)), 2)
        else:
            members[name] = (float(before) if isinstance(before, str) else before) + amount
    return value


def edit(db, handle, key, step):
    default = Account(**step["default"]) if step.get("decimal") and "default" in step else step.get("default")
    way = step.get("way", "edit")
    if way == "edit":
        with handle.edit(key, default=default) as value:
            change(value, step)
    elif way == "update":
        handle.update(key, lambda value: change(value, step), default=default)
    else:
        document = handle.get(key)
        change(document.value, step)
        with db.batch() as batch:
            batch.save(handle, document) if way == "batch" else handle.save(document)


def perform(db, key, step, forms):
    model = Account if step.get("decimal") else MODELS.get(step.get("model"))
    handle = db.documents(KEYSPACE, model) if model else db.documents(KEYSPACE)
    form = (key, step.get("form", 0))
    match step["do"]:
        case "edit":
            edit(db, handle, key, step)
        case "open":
            forms[form] = handle.get(key).to_json()
        case "submit":
            document = handle.restore(forms[form])
            change(document.value, step)
            handle.save(document)
        case "add" | "set" as name:
            getattr(handle, name)(key, *next(iter(step[name].items())))
        case "add_twice":
            with db.batch() as batch:
                for path, amount in 2 * list(step["add"].items()):
                    batch.add_to_field(handle, key, path, amount)
        case "patch":
            handle.patch(key, step["value"])
        case "resolve":
            handle.resolve(key, {step["path"]: lambda candidates: max(one.value for one in candidates)})
        case unknown:
            pytest.fail(f"unknown step {unknown}")


def run(dev, sites, scenarios):
    """Runs all scenarios together, and returns each with the read of each site."""
    sites[0].documents(KEYSPACE).put_many({one["name"]: one["stored"] for one in scenarios if one.get("stored")})
    converge(sites)
    forms = {}
    for number in range(max(len(one["rounds"]) for one in scenarios)):
        with dev.cut_off(1), dev.cut_off(2):
            for one in scenarios:
                for step in one["rounds"][number] if number < len(one["rounds"]) else []:
                    error = step.get("error")
                    with pytest.raises(polyarch.NoEffect, match=error) if error else contextlib.nullcontext():
                        perform(sites[step["site"] - 1], one["name"], step, forms)
        converge(sites)
    return [(one, site.documents(KEYSPACE).get(one["name"])) for one in scenarios for site in sites]


def random_account(rng, name):
    """Three sites change a balance in every way. `cents` is what they meant."""
    stored, cents = rng.choice(
        [({"stock": 100.1}, 10010), ({"stock": "7.50"}, 750), ({"stock": None}, 0), (None, 1000)]
    )
    rounds = [[], [], []]
    if not stored:
        rounds[0].append({"do": "edit", "site": 3, "default": {"stock": 10}})
    for form in range(12):
        number = form // 6
        amount = rng.randint(-5000, 5000) * rng.choice([1, 100])
        step = {"site": rng.randint(1, 3), "add": {"/stock": amount / 100}, "decimal": rng.random() < 0.3, "form": form}
        way = rng.choice(
            ["edit", "update", "add", "add_twice"] + (["save", "batch", "form"] if stored or number else [])
        )
        cents += 2 * amount if way == "add_twice" else amount
        if way == "form":
            rounds[number].insert(0, step | {"do": "open"})
            rounds[number] += 2 * [step | {"do": "submit"}]
            rounds[number + 1].append(step | {"do": "submit", "site": rng.randint(1, 3)})
        else:
            rounds[number].append(step | {"do": way if "add" in way else "edit", "way": way, "default": {"stock": 10}})
    return {"name": name, "stored": stored, "rounds": rounds, "cents": cents}


def test_each_shared_scenario_has_its_result(dev, sites):
    for scenario, read in run(dev, sites, SHARED["scenarios"]):
        conflicts = {path: [one.value for one in candidates] for path, candidates in read.conflicts.items()}
        assert (read.value, conflicts) == (scenario["result"], scenario.get("conflicts", {})), scenario["name"]


def test_each_balance_is_what_its_programs_meant(dev, sites):
    rng = random.Random(int(os.environ.get("POLYARCH_SEED", "1")))
    for account, read in run(dev, sites, [random_account(rng, f"account/{number}") for number in range(24)]):
        assert (round(100 * read.value["stock"]), read.conflicts) == (account["cents"], {}), account


def test_a_default_of_the_model_is_the_base_in_a_document_that_was_stored_without_it(dev, sites, key):
    jobs = [site.documents(KEYSPACE, Job) for site in sites]
    jobs[0].patch(key, {"name": "Roof"})
    converge(sites)
    with dev.cut_off(1):
        jobs[0].add(key, "hours", 1)
        assert jobs[0].get(key).value.hours == 3
        with jobs[1].edit(key) as job:
            job.hours += 1
    converge(sites)
    assert jobs[2].get(key).json == {"name": "Roof", "hours": 4}


def test_a_pickled_form_that_reaches_two_sites_counts_once(dev, sites, key):
    def submit(site):
        document = pickle.loads(form)
        document.value["stock"] = 9
        site.documents(KEYSPACE).save(document)

    sites[0].documents(KEYSPACE).put(key, {"stock": 10})
    converge(sites)
    form = pickle.dumps(sites[0].documents(KEYSPACE).get(key))
    with dev.cut_off(2):
        submit(sites[0])
        with pytest.raises((polyarch.Unavailable, polyarch.OutcomeUnknown), match="member 1"):
            submit(sites[1].with_options(timeout=1))
    converge(sites)
    submit(sites[1])
    assert sites[1].documents(KEYSPACE).get(key).value == {"stock": 9}


def test_the_document_of_a_view_serves_several_forms_and_outlasts_a_save_without_effect(sites, key):
    shop = sites[0].documents(KEYSPACE)
    shop.put(key, {"stock": 10, "tags": ["a"]})
    document = next(iter(shop.live(prefix=key)))[key]
    document.value["tags"].append("a")
    shop.save(document)
    for text in [document.to_json(), document.to_json()]:
        form = shop.restore(text)
        form.value["stock"] = 9
        shop.save(form)
    assert shop.get(key).value["stock"] == 8


def test_nested_defaults_are_bases_copies_count_separately_and_only_maps_are_completed(sites, key):
    class Shelf(BaseModel):
        shelf: dict[str, int] = {"stock": 10}

    class Assigned(BaseModel):
        job: Job

    shop = sites[0].documents(KEYSPACE, Shelf)
    shop.add(key, "/shelf/stock", -1)
    for document in map(copy.deepcopy, 2 * [shop.get(key)]):
        document.value.shelf["stock"] -= 1
        shop.save(document)
    assert shop.get(key).json == {"shelf": {"stock": 7}}
    with pytest.raises(polyarch.InvalidValue, match="/job"):
        sites[0].documents(KEYSPACE, Assigned).get(key)
