import asyncio
import contextlib
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import DEADLINE_SECONDS, eventually

import polyarch
from polyarch._core import calls


def finish(unknown):
    """Repeats a write in doubt until its outcome is known."""

    def is_known():
        with contextlib.suppress(polyarch.OutcomeUnknown):
            unknown.retry()
            return True

    eventually(is_known)


def exactly_once(write):
    def is_written():
        try:
            write()
        except polyarch.Unavailable:
            return False
        except polyarch.OutcomeUnknown as unknown:
            finish(unknown)
        return True

    eventually(is_written)


@pytest.mark.parametrize("fault", ["lose response", "lose request", "503 of a proxy", "problem of a proxy"])
@pytest.mark.parametrize("other_nodes", [0, 2])
def test_a_write_whose_message_is_lost_takes_effect_once(dev, proxy, key, fault, other_nodes):
    db = dev.connect([proxy.url, *dev.urls[1 : 1 + other_nodes]])
    counters = db.counters("counter")
    siblings = db.siblings("mv")
    documents = db.documents("doc")
    proxy.faults = [fault]
    with db.batch() as batch:
        batch.increment(counters, key, 5)
        batch.put(siblings, key, b"once")
        batch.patch(documents, key, {"a": 1})
    assert proxy.faults == []
    assert (counters.get(key), siblings.get(key), documents.get(key).value) == (5, [b"once"], {"a": 1})


def test_a_transaction_whose_response_is_lost_runs_once(dev, proxy, key):
    db = dev.connect(proxy.url)
    bank = db.documents("bank")
    bank.put(key, {"n": 0})
    proxy.faults = ["lose response", "lose response"]
    db.transaction(lambda tx: tx.put(bank, key, {"n": tx.get(bank, key).value["n"] + 1}))
    assert (proxy.faults, bank.get(key).value) == ([], {"n": 1})


def test_doubt_outlasts_the_rejections_of_other_nodes(dev, proxy, key, monkeypatch):
    db = dev.connect([proxy.url, *dev.urls[1:]])
    db.with_options(write_concern="all").counters("counter").add(key, 1)
    with dev.cut_off(1):
        proxy.faults = ["lose response and stay down"]
        with pytest.raises(polyarch.OutcomeUnknown) as raised:
            db.with_options(timeout=0.5).counters("counter").add(key, 10)
        with pytest.raises(polyarch.OutcomeUnknown):
            raised.value.retry()
    for _ in range(2):
        finish(raised.value)
    for url in dev.urls:
        assert dev.connect(url, session=db.session_token).counters("counter").get(key) == 11

    monkeypatch.setattr(calls, "IDEMPOTENCY_KEY_SECONDS", -1)
    with pytest.raises(polyarch.OutcomeUnknown, match="expired") as expired:
        raised.value.retry()
    assert not expired.value.can_retry


def test_a_write_without_an_idempotency_key_is_not_repeated(dev, proxy, key, monkeypatch):
    db = dev.connect(proxy.url)
    counters = db.counters("counter")
    # The node rejects a key that is a day ahead.
    uuid7 = calls.uuid7
    monkeypatch.setattr(calls, "uuid7", lambda seconds: uuid7(seconds + 86_400))
    counters.add(key, 1)
    proxy.faults = [None, "lose response"]
    with pytest.raises(polyarch.OutcomeUnknown) as raised:
        counters.add(key, 10)
    assert not raised.value.can_retry
    assert counters.get(key) == 11


@pytest.mark.parametrize("seconds", [-86_400, 86_400])
def test_a_client_with_a_wrong_clock_retries_safely(dev, proxy, key, monkeypatch, seconds):
    now = time.time
    monkeypatch.setattr(time, "time", lambda: now() + seconds)
    counters = dev.connect(proxy.url).counters("counter")
    proxy.faults = ["lose request", "lose response"]
    counters.add(key, 1)
    assert (proxy.faults, counters.get(key)) == ([], 1)


def test_an_edit_continues_after_the_response_to_its_resolution_is_lost(dev, proxy, key):
    documents = dev.connect(proxy.url).documents("doc")
    with documents.edit(key) as one, documents.edit(key) as other:
        one["n"] = 1
        other["n"] = 2
    proxy.faults = ["lose response"]
    with documents.edit(key, resolve={"/n": lambda candidates: sum(one.value for one in candidates)}) as document:
        document["n"] += 10
    assert (proxy.faults, documents.get(key).value) == ([], {"n": 13})


def test_both_sides_of_a_cut_write_and_a_session_does_not_cross_it(dev, key):
    near = dev.connect(dev.urls[0])
    far = dev.connect(dev.urls[2])
    views = far.documents("doc").live(key)
    assert next(views) == {}
    with dev.cut_off(3):
        for name, db in {"near": near, "far": far}.items():
            db.counters("counter").add(key, 1)
            db.documents("doc").update(key, lambda document, name=name: document | {name: True})
        moved = dev.connect(dev.urls[2], session=near.session_token, timeout=0.2)
        assert isinstance(rejection("behind", lambda: moved.counters("counter").get(key)), polyarch.SessionBehind)
        assert moved.new_session().with_options(timeout=DEADLINE_SECONDS).counters("counter").get(key) == 1
        assert rejection("no-quorum", lambda: far.with_options(timeout=0.2).documents("bank").get(key)).status == 503
        assert not far.with_options(stale=True).documents("bank").get(key).exists
        far.sets("set").add(key, "other kinds stay writable")
        with pytest.raises((polyarch.Unreplicated, polyarch.OutcomeUnknown)) as raised:
            far.with_options(write_concern="all", timeout=0.5).counters("counter").add(key, 1)
    if isinstance(raised.value, polyarch.OutcomeUnknown):
        with contextlib.suppress(polyarch.Unreplicated):
            finish(raised.value)
    view = next(view for view in views if view and len(view[key].value) == 2)
    assert view == dict(far.documents("doc").scan(key))
    assert far.new_session(near.session_token).counters("counter").get(key) == 3


def test_plain_calls_pass_those_that_wait_for_other_nodes(dev, key):
    async def main():
        async with polyarch.connect_async(dev.urls[2], timeout=DEADLINE_SECONDS) as db:
            bank = db.documents("bank")
            replicated = db.with_options(write_concern="all").counters("counter")
            waiting = [asyncio.create_task(bank.get(key)) for _ in range(150)]
            waiting += [asyncio.create_task(replicated.add(f"{key}/all")) for _ in range(150)]
            await asyncio.sleep(0)
            async with asyncio.timeout(DEADLINE_SECONDS / 4):
                await asyncio.gather(*(db.counters("counter").add(key) for _ in range(10)))
                assert await db.counters("counter").get(key) == 10
                assert not (await db.with_options(stale=True).documents("bank").get(key)).exists
            assert all(task.cancel() for task in waiting)
            await asyncio.wait(waiting)

    with dev.cut_off(3):
        rejection("no-quorum", lambda: dev.connect(dev.urls[2], timeout=0.2).documents("bank").get(key))
        asyncio.run(main())


def test_a_missing_quorum_fails_no_call_unsent_and_does_not_multiply_the_timeout(dev, key):
    async def main():
        async with polyarch.connect_async(dev.urls[2], timeout=1) as db, asyncio.timeout(DEADLINE_SECONDS / 4):
            bank = db.documents("bank")
            return await asyncio.gather(*(bank.update(key, dict) for _ in range(35)), return_exceptions=True)

    with dev.cut_off(3):
        rejection("no-quorum", lambda: dev.connect(dev.urls[2], timeout=0.2).documents("bank").get(key))
        errors = asyncio.run(main())
    assert {type(error) for error in errors} == {polyarch.Unavailable}
    assert not any(error.code == "no-quorum" and "was not sent" in str(error) for error in errors)


def test_only_calls_that_need_a_quorum_leave_a_node_without_one(dev, key):
    with dev.cut_off(3):
        rejection("no-quorum", lambda: dev.connect(dev.urls[2], timeout=0.2).documents("bank").get(key))
        dev.connect(dev.urls[0]).documents("bank").put(key, {})
        db = dev.connect([dev.urls[2], dev.urls[0]])
        assert db.new_session().with_options(timeout=6).documents("bank").get(key).exists
        db.counters("counter").add(key)
        assert dev.connect(dev.urls[2]).counters("counter").get(key) == 1


def rejection(code, read):
    """Waits for a node's error. On a slow machine, a short timeout can end before the response."""

    def attempt():
        with pytest.raises(polyarch.Unavailable) as raised:
            read()
        return raised.value if raised.value.code == code else None

    return eventually(attempt)


def test_streams_resume_on_another_node_without_a_gap(dev, db, proxy, key):
    values = db.values("lww", int)
    values.put(f"{key}/gone", 0)
    follower = dev.connect([proxy.url, dev.urls[1]], session=db.session_token).values("lww", int)
    events = follower.watch(key)
    views = follower.live(key)
    start = next(events)
    assert next(views) == {f"{key}/gone": 0}
    values.put(f"{key}/1", 1)
    assert next(events).changes[0].value == b"1"
    proxy.is_down = True
    proxy.disconnect()
    values.put(f"{key}/2", 2)
    values.delete(f"{key}/gone")
    values.put(f"{key}/3", 3)
    assert [next(events).changes[0].value for _ in range(3)] == [b"2", None, b"3"]
    assert next(view for view in views if f"{key}/3" in view) == dict(values.scan(key))

    resumed = values.watch(key, after=start.cursor)
    assert [next(resumed).kind, next(resumed).changes[0].value] == ["ready", b"1"]


def test_a_watch_reports_a_reset_only_if_no_node_has_its_changes(dev, proxy, key):
    values = dev.connect(dev.urls[0]).values("lww")
    cursor = next(values.watch(key)).cursor
    values.put(key, b"missed")

    proxy.faults = ["watch gap"]
    events = dev.connect([proxy.url, dev.urls[1]]).values("lww").watch(key, after=cursor)
    assert [next(events).kind, next(events).changes[0].value, proxy.faults] == ["ready", b"missed", []]

    proxy.faults = ["watch gap"]
    events = dev.connect(proxy.url).values("lww").watch(key, after=cursor)
    assert next(events).kind == "reset"
    values.put(key, b"later")
    assert next(events).changes[0].value == b"later"


def test_a_live_view_does_not_return_to_an_older_state(dev, proxy, key):
    with dev.cut_off(3):
        dev.connect(dev.urls[0]).values("lww").put(key, b"new")
        views = dev.connect([proxy.url, dev.urls[2]], timeout=0.2).values("lww").live(key)
        assert next(views) == {key: b"new"}
        proxy.is_down = True
        proxy.disconnect()
        with pytest.raises(polyarch.SessionBehind):
            next(views)


def test_a_live_view_starts_again_after_a_truncation(dev, admin):
    admin.create_keyspace("truncated", "lww")
    values = admin.values("truncated")
    values.put("old", b"")
    views = values.live()
    assert next(views) == {"old": b""}
    dev.run("keyspace", "truncate", "truncated", "--yes", "--write-concern", "all")
    values.put("new", b"")
    assert next(view for view in views if "new" in view) == {"new": b""}


def test_nothing_is_lost_or_repeated_when_a_node_is_killed(secure):
    setup = secure.connect()
    setup.create_keyspace("tally", "counter")
    setup.create_keyspace("sheet", "doc")
    setup.with_options(write_concern="all").counters("tally").add("other")
    created = setup.session_token
    db = secure.connect(timeout=1, session=created)
    tally = db.counters("tally")
    sheet = db.documents("sheet")
    views = setup.documents("sheet").live()
    assert next(views) == {}
    stop = threading.Event()
    rounds = [0, 0, 0]

    def work(worker):
        while not stop.is_set():
            exactly_once(lambda: tally.add("all"))
            exactly_once(lambda: sheet.update(str(worker), lambda row: row | {str(rounds[worker]): True}))
            rounds[worker] += 1

    def wait_for_progress():
        before = list(rounds)
        eventually(lambda: all(now > then + 2 for now, then in zip(rounds, before, strict=True)))

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, worker) for worker in range(3)]
        try:
            wait_for_progress()
            secure.kill(1)
            # A session whose writes have been replicated continues without the dead node.
            secure.connect(session=created).counters("tally").add("other")
            secure.start(1)
            wait_for_progress()
        finally:
            stop.set()
        for worker in workers:
            worker.result()

    final = setup.new_session(db.session_token)
    assert final.counters("tally").get("all") == sum(rounds)
    rows = dict(final.documents("sheet").scan())
    assert [set(row.value) for row in rows.values()] == [set(map(str, range(count))) for count in rounds]
    assert rows in views


def test_tls_tokens_and_placements(secure):
    root = secure.connect()
    root.create_keyspace("orders", "lww")
    with pytest.raises(polyarch.Unavailable) as untrusted:
        secure.connect(tls=None).values("orders").get("1")
    assert untrusted.value.code == "untrusted-certificate"
    for token in (None, "wrong"):
        with pytest.raises(polyarch.Rejected) as rejected:
            secure.connect(token=token).values("orders").put("1", b"")
        assert rejected.value.status == 401

    node = ["--node", f"127.0.0.1:{secure.base_port + 1}"]
    placement = ["--placement", "shop", *node]
    secure.run("placement", "create", "shop", *node)
    secure.run("keyspace", "create", "orders", "--kind", "lww", *placement)
    token = secure.token("till", "--write", "orders", placement=placement)
    # Node 1 is first in the list, and does not hold the placement.
    secure.connect(token=token + "\n", placement="shop").values("orders").put("1", b"shop")
    assert secure.connect(token=token).values("orders").get("1") == b"shop"
    assert root.values("orders").get("1") is None
    with pytest.raises(polyarch.Rejected) as misdirected:
        secure.connect(secure.urls[0], token=token, placement="shop").values("orders").get("1")
    assert misdirected.value.status == 421

    context = ssl.create_default_context(cafile=secure.directory / "ca.pem")
    context.load_cert_chain(secure.directory / "client-admin.pem", secure.directory / "client-admin.key")
    assert secure.connect(token=None, tls=context, placement="shop").values("orders").get("1") == b"shop"

    # A write concern counts only the holders of the placement. Node 3 may have joined it by now.
    shop = secure.connect(token=None, tls=context, placement="shop")
    with pytest.raises(polyarch.Rejected, match="the number of members is [12]"):
        shop.with_options(write_concern=3).create_keyspace("returns", "lww")
    shop.with_options(write_concern="all").create_keyspace("returns", "lww")


def test_the_asynchronous_form(dev, proxy, key):
    async def main():
        async with polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS) as db:
            documents = db.documents("doc")
            counters = db.counters("counter")
            bank = db.documents("bank")
            views = documents.live(key)
            assert await anext(views) == {}

            proxy.faults = ["lose response", "lose request"] * 2
            await asyncio.gather(*(counters.add(key) for _ in range(20)))
            proxy.disconnect()
            async with documents.edit(key) as document:
                document["a"] = 1
            async with db.batch() as batch:
                batch.increment(counters, key)
            assert await anext(views) == {name: document async for name, document in documents.scan(key)}
            await views.aclose()

            async def deposit(tx):
                account = await tx.get(bank, key)
                tx.put(bank, key, {"n": account.value["n"] + 1 if account.exists else 1})

            await asyncio.gather(*(db.transaction(deposit) for _ in range(4)))
            assert (await bank.get(key)).value == {"n": 4}

            proxy.faults = ["lose response and stay down"]
            with pytest.raises(polyarch.OutcomeUnknown) as raised:
                await db.with_options(timeout=0.1).counters("counter").add(key)
            with pytest.raises(TypeError, match="retry_async"):
                raised.value.retry()
            proxy.is_down = False
            while True:
                with contextlib.suppress(polyarch.OutcomeUnknown):
                    await raised.value.retry_async()
                    break
            assert await counters.get(key) == 22
            with pytest.raises(TypeError, match="async with"), db.batch():
                pass

    asyncio.run(main())
