"""Token functions, and the return to a node with few permissions."""

import asyncio

import pytest
from cluster import DEADLINE_SECONDS, eventually

import polyarch


def test_a_token_function_is_called_again_only_after_a_rejection(dev, key):
    tokens = [dev.admin_token, "expired"]
    counters = dev.connect(token=tokens.pop).counters("counter")
    counters.add(key)
    counters.add(key)
    assert (counters.get(key), tokens) == (2, [])

    wrong = ["wrong"] * 3
    with pytest.raises(polyarch.Rejected) as rejected:
        dev.connect(token=wrong.pop).counters("counter").get(key)
    assert (rejected.value.status, len(wrong)) == (401, 1)
    with pytest.raises(IndexError):
        dev.connect(token=[].pop).counters("counter").get(key)
    with pytest.raises(TypeError, match="`token`"):
        dev.connect(token=lambda: None).counters("counter").get(key)


def test_concurrent_calls_share_one_renewal(dev, key):
    tokens = [dev.admin_token, "expired"]

    async def token():
        await asyncio.sleep(0.01)
        return tokens.pop()

    async def main():
        async with polyarch.connect_async(dev.urls, token=token, timeout=DEADLINE_SECONDS) as db:
            await asyncio.gather(*(db.counters("counter").add(key) for _ in range(50)))
            return await db.counters("counter").get(key)

    assert asyncio.run(main()) == 50


def test_a_view_outlasts_its_token_and_a_failure_of_the_function(dev, db, key):
    everywhere = ("--write-concern", "all")
    tokens = [dev.admin_token, None, dev.token("viewer", "--read", "lww", placement=everywhere)]
    live = dev.connect(token=tokens.pop).values("lww").live(key)
    assert next(live) == {}
    dev.run("user", "remove", "viewer", *everywhere)
    db.values("lww").put(key, b"later")
    assert any(key in view for view in live)
    assert tokens == []


def test_a_user_with_few_permissions_returns_only_to_a_node_that_has_the_session(dev, proxy, key):
    token = dev.token("clerk", "--write", "counter", placement=("--write-concern", "all"))
    db = dev.connect([proxy.url, dev.urls[1]], token=token)
    counters = db.counters("counter")
    first = db._scope.nodes.all[0]
    proxy.is_down = True
    with dev.cut_off(1):
        counters.add(key)
        proxy.is_down = False
        eventually(lambda: counters.get(key) and proxy.response_bytes)
        assert not first.is_up
    eventually(lambda: counters.get(key) and first.is_up)


def test_a_late_response_does_not_undo_a_reset(dev, proxy, key):
    async def main():
        async with polyarch.connect_async(proxy.url, timeout=DEADLINE_SECONDS) as db:
            empty = db.session_token
            await db.counters("counter").add(key)
            read = asyncio.create_task(db.counters("counter").get(key))
            await asyncio.sleep(0)
            db.reset_session()
            assert (await read, db.session_token) == (1, empty)

    asyncio.run(main())
