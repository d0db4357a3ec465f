import asyncio
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from cluster import DEADLINE_SECONDS, Proxy, eventually

import polyarch
from polyarch._core import streams, views, wire


@dataclass
class Job:
    price: int


@pytest.mark.usefixtures("uncompressed")
def test_a_slow_reader_is_current_within_one_iteration(dev, proxy, key):
    values = dev.connect(dev.urls[0]).values("lww", str)
    blocking = dev.connect(proxy.url).values("lww", str).live(key)
    db = polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS)

    def be_slow():
        """This also blocks the event loop, which then needs several reads for the events."""
        for version in range(20):
            values.put(key, f"{version:15000}")
        eventually(lambda: sum(b' 19"' in tail for tail in list(proxy.tails.values())) == 2)
        time.sleep(0.5)

    async def main():
        asynchronous = db.values("lww", str).live(key)
        assert next(blocking) == await anext(asynchronous) == {}
        be_slow()
        assert int(next(blocking)[key]) == int((await anext(asynchronous))[key]) == 19

    asyncio.run(main())


def test_a_view_that_starts_while_its_node_is_down_goes_live(dev, proxy, key, caplog):
    proxy.is_down = True
    values = dev.connect(proxy.url, timeout=0.1).values("lww")
    with pytest.raises(polyarch.Unavailable):
        next(values.watch(key))
    with ThreadPoolExecutor() as pool:
        first = pool.submit(next, values.live(key))
        eventually(lambda: caplog.text.count("will resume") >= 2 or first.done())
        proxy.is_down = False
        assert first.result() == {}


def test_a_view_continues_from_a_stored_copy_with_only_the_differences(dev, proxy, key):
    jobs = dev.connect(dev.urls[0]).documents("doc", Job)
    jobs.put_many({f"{key}/{number:03}": Job(number) for number in range(600)})
    live = jobs.live(key)
    old = next(live)
    jobs.put(f"{key}/000", Job(-1))
    assert next(live)[f"{key}/000"].value == Job(-1)
    jobs.delete(f"{key}/001")
    stored = old.to_json()

    proxy.is_down = True
    resumed = dev.connect(proxy.url).documents("doc", Job).live(key, stored=stored)
    first = next(resumed)
    assert (first, first.cursor, first.is_synced) == (old, old.cursor, False)
    proxy.is_down = False
    current = next(resumed)
    assert (current, current.is_synced) == (dict(jobs.scan(key)), True)
    assert proxy.response_bytes < len(stored) / 20
    assert next(jobs.live(key, stored=current.to_json())) == current

    foreign = jobs.live(key, stored=json.dumps(json.loads(stored) | {"cursor": "AAAA"}))
    assert [next(foreign), next(foreign)] == [old, current]


def test_a_stored_copy_of_something_else_is_rejected(db, key):
    documents = db.documents("doc")
    stored = json.loads(next(documents.live(key)).to_json())
    changes = [{"version": 2}, {"keyspace": "bank"}, {"prefix_base64": ""}, {"cursor": None}, {"items": None}]
    changes += [{"items": [1]}, {"items": [{"key": "a"}]}]
    for text in ["", "[]", "{", *(json.dumps(stored | change) for change in changes)]:
        with pytest.raises(ValueError):
            documents.live(key, stored=text)


def test_a_document_that_the_model_cannot_read_hides_no_key_and_can_be_repaired(db, key):
    db.documents("doc").put_many({f"{key}/a": {"price": "?", "note": "kept"}, f"{key}/b": {"price": 2}})
    jobs = db.documents("doc", Job)
    live = jobs.live(key)
    for found in (dict(jobs.scan(key)), next(live), jobs.get_many([f"{key}/a", f"{key}/b"])):
        broken, intact = found.values()
        assert (broken.exists, broken.json["price"], intact.value) == (True, "?", Job(2))
        assert f"{key}/a" in repr(broken)
        with pytest.raises(polyarch.InvalidValue, match="price"):
            _ = broken.value
    with pytest.raises(polyarch.InvalidValue), jobs.edit(f"{key}/a"):
        pass
    broken.value = Job(1)
    jobs.save(broken)
    assert next(live)[f"{key}/a"].json == {"price": 1, "note": "kept"}


def test_a_value_that_cannot_be_read_hides_no_key(db, key):
    db.values("lww").put_many({f"{key}/a": b"?", f"{key}/b": b"2"})
    numbers = db.values("lww", int)
    scan = numbers.scan(key)
    assert next(scan) == (f"{key}/b", 2)
    with pytest.raises(polyarch.InvalidValue, match=f"{key}/a"):
        next(scan)
    live = numbers.live(key)
    view = next(live)
    assert (view, list(view.errors)) == ({f"{key}/b": 2}, [f"{key}/a"])
    with pytest.raises(polyarch.InvalidValue):
        view[f"{key}/a"]
    numbers.put(f"{key}/a", 1)
    view = next(live)
    assert (list(view.values()), view.errors) == ([1, 2], {})


def test_a_view_returns_to_the_first_node(dev, proxy, key):
    second = Proxy(dev.urls[1])
    values = dev.connect().values("lww", int)
    proxy.is_down = True
    live = dev.connect([proxy.url, second.url]).values("lww", int).live(key)
    assert next(live) == {}
    proxy.is_down = False

    def is_served_by_the_first_node():
        before = second.response_bytes
        number = random.getrandbits(60)
        values.put(key, number)
        assert any(view.get(key) == number for view in live)
        return second.response_bytes == before

    eventually(is_served_by_the_first_node)
    second.close()


def test_only_a_view_in_place_changes_an_earlier_one(db, key):
    values = db.values("lww", int)
    values.put(key, 1)
    copies, in_place = values.live(key), values.live(key, in_place=True)
    earlier = [next(copies), next(in_place)]
    values.put(key, 2)
    assert [next(copies), next(in_place)] == [{key: 2}, {key: 2}]
    assert earlier == [{key: 1}, {key: 2}]


def test_the_copy_of_a_view_stays_in_byte_order():
    generator = random.Random(1)
    keys = [wire.key_text(generator.randbytes(2)) for _ in range(400)]
    copy = views.SortedCopy()
    expected = {}
    for version in range(300):
        touched = list(dict.fromkeys(generator.sample(keys, generator.choice([1, 3, 20, 150]))))
        gone = [key for key in touched if generator.random() < 0.4]
        changed = {key: version for key in touched if key not in gone}
        copy.update(changed, gone)
        expected = {key: value for key, value in (expected | changed).items() if key not in gone}
        assert list(copy.values.items()) == sorted(expected.items(), key=lambda item: wire.key_bytes(item[0]))


def test_events_are_found_wherever_the_stream_is_split():
    text = 'event: reset\ndata: {}\n\n:\n\nid: a\ndata: {"key":"é\u2028:"}\n\nid: b\n\n'.encode()
    for split in range(len(text)):
        parser = streams.EventParser()
        events = parser.feed(text[:split]) + parser.feed(text[split:])
        assert events == [("reset", "", {}), ("", "", {}), ("", "a", {"key": "é\u2028:"}), ("", "b", {})]


def test_a_view_shows_the_conflict_after_a_cut_until_it_is_resolved(dev, key):
    workshop, desk = (dev.connect(dev.urls[node]).documents("doc") for node in (0, 2))
    dev.connect(write_concern="all").documents("doc").put(key, {"stage": "new"})
    with dev.cut_off(3):
        workshop.patch(key, {"stage": "repaired", "price": 40})
        desk.patch(key, {"stage": "diagnosed"})
    jobs = (view[key] for view in desk.live(key))
    merged = next(job for job in jobs if job.conflicts)
    desk.resolve(merged, {"/stage": lambda candidates: min(candidates, key=lambda one: one.server_id)})
    assert next(job for job in jobs if not job.conflicts).value == {"stage": "repaired", "price": 40}
