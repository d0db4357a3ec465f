"""The scenarios of Celery: `celery_jobs.py SCENARIO URL COUNT`."""

import json
import secrets
import subprocess
import sys
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from celery import Celery, Task
from celery.exceptions import SecurityWarning
from client import (
    LARGE_BYTES,
    RUN_COUNT,
    SMALL_BYTES,
    WAIT_SECONDS_MAX,
    batches,
    connect,
)

QUEUE = "celery"

role, url, count = sys.argv[1:]
client = connect(url)
app = Celery("jobs", broker=url, backend=url)
app.conf.broker_connection_timeout = WAIT_SECONDS_MAX
app.conf.redis_socket_timeout = WAIT_SECONDS_MAX
app.conf.broker_transport_options = {"socket_timeout": WAIT_SECONDS_MAX}


@app.task(name="echo", bind=True, acks_late=True)
def echo_at_second_attempt(task: Task, payload: str) -> tuple[int, str]:
    if task.request.retries == 0:
        raise task.retry(countdown=1)
    return task.request.retries, payload


@app.task(name="note", bind=True, acks_late=True, ignore_result=True)
def note(task: Task, payload: str) -> None:
    print(task.request.id, len(payload), file=sys.__stdout__, flush=True)
    # With a job in hand, the worker takes no other, so the queue stays as it is.
    if int(task.request.id) == RUN_COUNT:
        time.sleep(WAIT_SECONDS_MAX)


@contextmanager
def worker() -> Iterator[IO[str]]:
    """Yields the output of a worker that takes one job at a time."""
    command = [sys.executable, __file__, "work", url, count]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout
        finally:
            process.kill()


def large(count: int) -> None:
    payloads = [secrets.token_hex(LARGE_BYTES // 2) for _ in range(count)]
    results = [echo_at_second_attempt.apply_async([it], countdown=1) for it in payloads]
    with worker():
        for result, payload in zip(results, payloads, strict=True):
            assert result.get(timeout=WAIT_SECONDS_MAX) == [1, payload]


def due(count: int) -> None:
    """Celery moves no due jobs: all wait in the queue. These are copies of one message."""
    note.delay("x" * SMALL_BYTES)
    message = json.loads(client.rpop(QUEUE))

    def copy(number: int) -> str:
        message["headers"]["id"] = message["properties"]["delivery_tag"] = str(number)
        return json.dumps(message)

    for numbers in batches(count):
        client.lpush(QUEUE, *map(copy, numbers))

    with worker() as output:
        for number in range(RUN_COUNT + 1):
            assert output.readline() == f"{number} {SMALL_BYTES}\n"
    assert client.hkeys("unacked") == [b"%d" % RUN_COUNT]
    waiting = []
    for numbers in batches(count):
        messages = client.lrange(QUEUE, numbers[0], numbers[-1])
        waiting += [int(json.loads(message)["headers"]["id"]) for message in messages]
    assert waiting == list(range(count - 1, RUN_COUNT, -1))

    assert app.control.purge() == len(waiting)
    assert client.exists(QUEUE) == 0


if role == "work":
    # CI runs as root.
    warnings.simplefilter("ignore", SecurityWarning)
    options = ["--pool=solo", "--concurrency=1", "--prefetch-multiplier=1"]
    app.worker_main(["--quiet", "worker", "--loglevel=error", *options])
else:
    {"large": large, "due": due}[role](int(count))
