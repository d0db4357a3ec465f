"""The queries and live views of a list screen."""

import contextlib
import uuid

import pytest
from pydantic import BaseModel, Field

import polyarch
from polyarch import absent, any_of, at_least, at_most, contains, element, none_of


class Part(BaseModel):
    sku: str
    qty: int = 1


class Task(BaseModel):
    title: str
    done: bool = False
    points: int = 3
    parts: list[Part] = []
    id: uuid.UUID = Field(default_factory=uuid.uuid4)


@pytest.fixture
def tasks(admin):
    name = f"tasks-{uuid.uuid4().hex}"
    admin.create_keyspace(name, "doc")
    admin.set_type(name, "title", "text")
    handle = admin.documents(name)
    handle.put("a", {"title": "Café", "done": True, "points": 1, "parts": [{"sku": "x"}, {"sku": "y", "qty": 2}]})
    handle.put("ab", {"title": "Tea", "done": False, "points": 5, "parts": [{"sku": "x", "qty": 2}]})
    handle.put("c", {"title": "Tea"})
    return handle


def keys(results):
    return " ".join(key for key, _ in results)


def test_groups_elements_orders_and_pages(tasks):
    assert keys(tasks.find({"title": "tea"} & any_of({"points": 1}, {"done": absent()}))) == "c"
    assert keys(tasks.find(any_of())) == ""
    assert keys(tasks.find({"title": contains("AFE")})) == "a"
    assert keys(tasks.find({"points": none_of(1, 2)})) == "ab c"
    assert keys(tasks.find({"parts": element({"sku": "x", "qty": at_least(2)})})) == "ab"
    page = tasks.find_page(sort=["-title", "points"], skip=1, limit=1)
    assert (keys(page.items), keys(tasks.find(sort=["-title", "points"], skip=1, after=page.next))) == ("ab", "a")
    with pytest.raises(polyarch.Rejected) as raised:
        tasks.find_page(skip=10**12)
    assert raised.value.reason == "query-limit"


def test_selected_fields_need_no_model_and_cannot_be_saved(admin, tasks):
    typed = admin.documents(tasks.keyspace, Task)
    ((_, task),) = typed.find({"done": True}, fields=["/parts/*/sku"])
    assert task.value == {"parts": [{"sku": "x"}, {"sku": "y"}]}
    with pytest.raises(ValueError, match="cannot be written back"):
        typed.save(task)


def test_conditions_and_totals_see_the_defaults_of_a_model(admin, tasks):
    typed = admin.documents(tasks.keyspace, Task)
    for where, expected in [
        ({"done": False}, "ab c"),
        ({"done": none_of(False)}, "a"),
        ({"done": absent()}, "c"),
        ({"points": at_least(2) & at_most(3)}, "c"),
        ({"parts": element({"sku": "x", "qty": 1})}, "a"),
        ({"/parts/*/qty": 1}, "a"),
    ]:
        assert keys(typed.find(where)) == expected, where
        with contextlib.closing(typed.live(where=where)) as views:
            assert " ".join(next(views)) == expected, where
    assert [(one.group, one.sum) for one in typed.totals(by="done", sum="points")] == [(False, 8), (True, 1)]
    with pytest.warns(polyarch.QueryWarning, match="no examined document"):
        assert not typed.totals(by="id")[0].has_group


def test_a_limited_view_keeps_its_order_and_refills_also_from_a_stored_copy(tasks):
    with contextlib.closing(tasks.live(sort="-points", limit=2)) as views:
        first = next(views)
        tasks.delete("ab")
        assert [list(first), list(next(views))] == [["ab", "a"], ["a", "c"]]
    with contextlib.closing(tasks.live(sort="-points", limit=2, stored=first.to_json())) as views:
        assert [list(next(views)), list(next(views))] == [["ab", "a"], ["a", "c"]]


def test_a_view_of_one_key(tasks):
    with contextlib.closing(tasks.live(key="a")) as views:
        assert list(next(views)) == ["a"]
        tasks.delete("a")
        assert next(views) == {}
