"""Transfers that outlast a connection or the timeout."""

import asyncio
import random

import pytest
from cluster import DEADLINE_SECONDS

import polyarch

COUNT = 100
TEXT_BYTES = 10_000


def fill(dev, prefix, seed):
    generator = random.Random(seed)
    written = {f"{prefix}/{number}": {"text": generator.randbytes(TEXT_BYTES // 2).hex()} for number in range(COUNT)}
    documents = dev.connect(dev.urls[0]).documents("doc")
    for key, document in written.items():
        documents.put(key, document)
    return written


@pytest.mark.parametrize("connect", [polyarch.connect, polyarch.connect_async])
def test_a_listing_and_differences_are_compressed_and_resume(dev, proxy, key, connect):
    async def first_synced(stored):
        views = connect(proxy.url, timeout=DEADLINE_SECONDS).documents("doc").live(key, stored=stored)
        while True:
            view = next(views) if connect is polyarch.connect else await anext(views)
            if view.is_synced:
                return view

    proxy.drop_after_bytes = 200_000
    stored = None
    for seed in (1, 2):
        written = fill(dev, key, seed)
        proxy.response_bytes = 0
        view = asyncio.run(first_synced(stored))
        assert {name: document.value for name, document in view.items()} == written
        assert proxy.drop_after_bytes < proxy.response_bytes < COUNT * TEXT_BYTES
        stored = view.to_json()


def test_events_resume_from_a_stored_position(dev, key):
    written = fill(dev, key, 1)
    documents = dev.connect(dev.urls[0]).documents("doc")
    events = documents.live_events(key, parts=True)
    assert next(events).kind == "reset"
    event = next(events)
    keys = []
    while event.kind == "keys":
        assert event.cursor is None and len(event.items) < COUNT
        keys += event.items
        event = next(documents.live_events(key, parts=True, after=event.position))
    assert (event.kind, keys) == ("synced", sorted(written))


def test_an_asynchronous_upload_continues_beyond_the_timeout(dev, proxy, key):
    proxy.bytes_per_second = 50_000
    asyncio.run(polyarch.connect_async(proxy.url, timeout=3).values("lww", str).put(key, "x" * 400_000))
    assert len(dev.connect(dev.urls[0]).values("lww", str).get(key)) == 400_000


@pytest.mark.parametrize("connect", [polyarch.connect, polyarch.connect_async])
def test_an_upload_to_a_silent_node_ends(proxy, key, connect):
    async def main():
        values = connect(proxy.url, timeout=1).values("lww", str)

        async def put(value):
            if asyncio.iscoroutine(result := values.put(key, value)):
                await result

        await put("small")
        proxy.delay_seconds = 60
        with pytest.raises((polyarch.OutcomeUnknown, polyarch.Unavailable), match="timed out|TimeoutError"):
            await put("x" * 400_000)

    asyncio.run(main())
