"""Prints the CPU time that the client needs for a read, and for a change in a large view.

Usage: python costs.py URL, with the URL of a node of `polyarch dev`. Each figure is the median of its rounds.
"""

import asyncio
import json
import statistics
import sys
import time
import uuid
from collections.abc import Awaitable, Callable

import aiohttp
import urllib3

import polyarch

ROUNDS = 9
READS = 640
TASKS = 32
VIEW_KEYS = 20_000
PREFIX = f"costs/{uuid.uuid4()}/"
KEY = PREFIX + "order"
ORDER = {f"field {number}": "x" * 12 for number in range(20)}
BODY = json.dumps({"keys": [{"keyspace": "doc", "key": KEY}]}).encode()
HEADERS = {"Content-Type": "application/json", "Accept": "application/json; form=lean"}


def cpu_microseconds(function: Callable[[], object]) -> float:
    started = time.process_time()
    function()
    return (time.process_time() - started) * 1e6


def compare(name: str, ours: Callable[[], object], plain: Callable[[], object]) -> None:
    rounds = [(cpu_microseconds(ours), cpu_microseconds(plain)) for _ in range(ROUNDS)]
    client, library = (statistics.median(times) / READS for times in zip(*rounds, strict=True))
    print(f"{name}: {client:.0f} µs, plain request {library:.0f} µs, ratio {client / library:.2f}")


def blocking_reads(url: str) -> None:
    documents = polyarch.connect(url).documents("doc")
    documents.put(KEY, ORDER)
    pool = urllib3.connection_from_url(url)

    def plain() -> None:
        for _ in range(READS):
            json.loads(pool.urlopen("POST", "/v1/read", BODY, HEADERS).data)

    def ours() -> None:
        for _ in range(READS):
            documents.get(KEY)

    compare("blocking get", ours, plain)


def asynchronous_reads(url: str) -> None:
    documents = polyarch.connect_async(url).documents("doc")

    async def new_session() -> aiohttp.ClientSession:
        return aiohttp.ClientSession()

    async def plain() -> None:
        async with session.post(f"{url}/v1/read", data=BODY, headers=HEADERS) as response:
            json.loads(await response.read())

    async def in_tasks(read: Callable[[], Awaitable[object]]) -> None:
        async def task() -> None:
            for _ in range(READS // TASKS):
                await read()

        await asyncio.gather(*(task() for _ in range(TASKS)))

    with asyncio.Runner() as runner:
        session = runner.run(new_session())
        compare(
            "asyncio get", lambda: runner.run(in_tasks(lambda: documents.get(KEY))), lambda: runner.run(in_tasks(plain))
        )
        runner.run(session.close())


def view_changes(url: str) -> None:
    values = polyarch.connect(url).values("lww", str)
    keys = [f"{PREFIX}{number:05}" for number in range(VIEW_KEYS)]
    values.put_many({key: "old" for key in keys})
    copies = values.live(PREFIX)
    in_place = values.live(PREFIX, in_place=True)
    assert next(copies) == next(in_place)
    changes: dict[str, Callable[[str], None]] = {
        "changed key": lambda key: values.put(key, "new"),
        "new last key": lambda key: values.put(keys[-1] + key, "new"),
        "new key at any position": lambda key: values.put(key + "+", "new"),
        "deleted key": values.delete,
    }
    for name, change in changes.items():
        times = []
        for key in keys[::400]:
            change(key)
            times.append((cpu_microseconds(copies.__next__), cpu_microseconds(in_place.__next__)))
        copied, updated = map(statistics.median, zip(*times, strict=True))
        print(f"view, {name}: {copied:.0f} µs, in place {updated:.0f} µs")


if __name__ == "__main__":
    for measure in (blocking_reads, asynchronous_reads, view_changes):
        measure(sys.argv[1])
