"""The order of one client's writes of a key."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import DEADLINE_SECONDS

import polyarch
from polyarch._core import queues


@pytest.fixture(autouse=True)
def patient_writes(monkeypatch):
    """A write that waits wrongly lets its test hang, instead of passing a little later."""
    monkeypatch.setattr(queues, "APPLICATION_SECONDS_MAX", 10 * DEADLINE_SECONDS)


def run(url, main):
    async def connected():
        async with polyarch.connect_async(url, timeout=DEADLINE_SECONDS) as db, asyncio.timeout(DEADLINE_SECONDS):
            await main(db)

    asyncio.run(connected())


def test_a_title_that_is_saved_at_each_keystroke_ends_as_typed(proxy, key):
    proxy.delay_seconds = 0.02

    async def main(db):
        notes = db.documents("doc")

        async def save(title):
            async with notes.edit(key) as note:
                note["title"] = title

        async with asyncio.TaskGroup() as tasks:
            for length in range(1, 10):
                tasks.create_task(save("new tyres"[:length]))
                await asyncio.sleep(0.01)
        note = await notes.get(key)
        assert (note.value, note.conflicts) == ({"title": "new tyres"}, {})

    run(proxy.url, main)


def test_all_kinds_of_writes_run_in_the_order_of_their_calls(dev, key):
    async def main(db):
        documents = db.documents("doc")
        counters = db.counters("counter")
        siblings = db.siblings("mv", int)

        async def batch():
            async with db.batch() as changes:
                changes.patch(documents, key, {"b": 1})
                changes.increment(counters, key, 10)

        await asyncio.gather(
            documents.put_many({key: {"n": 0}}),
            *(documents.update(key, lambda one: one | {"n": one["n"] + 1}) for _ in range(10)),
            *(counters.add(key) for _ in range(10)),
            counters.delete(key),
            batch(),
            counters.add(key),
            db.with_options(stale=True).documents("doc").update(key, lambda one: one | {"b": one["b"] + 1}),
            *(siblings.update(key, lambda values: sum(values) + 1) for _ in range(10)),
        )
        assert (await documents.get(key)).value == {"n": 10, "b": 2}
        assert (await counters.get(key), await siblings.get(key)) == (11, [10])

    run(dev.urls, main)


def test_increments_of_a_key_do_not_wait_for_each_other(proxy, key):
    async def main(db):
        await asyncio.gather(*(db.counters("counter").add(key) for _ in range(8)))

    run(proxy.url, main)
    assert proxy.accepted == 8


def test_threads_edit_a_key_one_after_another(db, key):
    documents = db.documents("doc")

    def count(_):
        with documents.edit(key) as document:
            document["n"] = document.get("n", 0) + 1

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(count, range(40)))
    assert documents.get(key).value == {"n": 40}
    assert db._scope.session.write_order.get()._queues == {}


def test_the_code_of_an_edit_can_write_the_same_key_in_another_task(dev, key):
    async def main(db):
        documents = db.documents("doc")
        async with documents.edit(key) as document:
            await asyncio.create_task(documents.patch(key, {"inner": 1}))
            document["outer"] = 1
        assert (await documents.get(key)).value == {"inner": 1, "outer": 1}

    run(dev.urls, main)


def test_edits_that_wait_for_each_other_do_not_deadlock(db, key, monkeypatch):
    monkeypatch.setattr(queues, "APPLICATION_SECONDS_MAX", 0.2)
    documents = db.documents("doc")
    both = threading.Barrier(2)

    def edit(own, other):
        with documents.edit(f"{key}/{own}") as document:
            both.wait(DEADLINE_SECONDS)
            documents.patch(f"{key}/{other}", {own: 1})
            document[own] = 1

    with ThreadPoolExecutor() as pool:
        list(pool.map(edit, "ab", "ba"))
    assert [document.value for _, document in documents.scan(key)] == [{"a": 1, "b": 1}] * 2
