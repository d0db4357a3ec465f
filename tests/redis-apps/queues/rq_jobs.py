"""The scenarios of RQ: `rq_jobs.py SCENARIO URL COUNT`."""

import os
import sys
import time
from datetime import UTC, datetime

from client import (
    LARGE_BYTES,
    RUN_COUNT,
    SMALL_BYTES,
    WAIT_SECONDS_MAX,
    batches,
    connect,
)
from rq import Queue, Retry, SimpleWorker, get_current_job
from rq.job import JobStatus
from rq.scheduler import RQScheduler


def echo_at_second_attempt(payload: bytes) -> bytes:
    if get_current_job().retries_left:
        raise RuntimeError("first attempt")
    return payload


def work(queue: Queue, jobs_max: int | None = None) -> None:
    """A worker only logs the error that ends it."""
    worker = SimpleWorker([queue], connection=queue.connection)
    worker.log.addFilter(lambda record: "first attempt" not in record.getMessage())
    worker.work(burst=True, max_jobs=jobs_max, logging_level="ERROR")


def enqueue_scheduled(queue: Queue) -> None:
    """Runs the scheduler's step until no job is scheduled. A worker would pause after each."""
    scheduler = RQScheduler([queue], queue.connection, logging_level="CRITICAL")
    scheduler.prepare_registries([queue.name])
    registry = queue.scheduled_job_registry
    while registry.get_job_count(cleanup=False):
        if not registry.get_jobs_to_schedule(chunk_size=1):
            time.sleep(0.1)
        scheduler.enqueue_scheduled_jobs()


def large(queue: Queue, count: int) -> None:
    # RQ compresses a job, so the payloads are random.
    payloads = [os.urandom(LARGE_BYTES) for _ in range(count)]
    task = "rq_jobs.echo_at_second_attempt"
    options = {"retry": Retry(max=1, interval=1), "result_ttl": -1}
    now = datetime.now(UTC)
    jobs = [queue.enqueue_at(now, task, payload, **options) for payload in payloads]
    for status in (JobStatus.SCHEDULED, JobStatus.FINISHED):
        enqueue_scheduled(queue)
        work(queue)
        assert {job.get_status() for job in jobs} == {status}
    assert [job.return_value() for job in jobs] == payloads


def due(queue: Queue, count: int) -> None:
    """The server copies one scheduled job, which is much cheaper than building each."""
    registry = queue.scheduled_job_registry
    payload = os.urandom(SMALL_BYTES)
    model = queue.enqueue_at(datetime.now(UTC), len, payload, result_ttl=-1)
    score = queue.connection.zscore(registry.key, model.id)
    for numbers in batches(count):
        pipeline = queue.connection.pipeline(transaction=False)
        for number in numbers:
            pipeline.copy(model.key, model.key_for(str(number)))
        pipeline.zadd(registry.key, {str(number): score for number in numbers})
        assert all(pipeline.execute())
    model.delete()

    enqueue_scheduled(queue)
    work(queue, RUN_COUNT)
    finished = queue.finished_job_registry.get_job_ids()
    assert [queue.fetch_job(id).return_value() for id in finished] == [SMALL_BYTES] * RUN_COUNT
    assert sorted(map(int, finished + queue.get_job_ids())) == list(range(count))


def clean(queue: Queue, count: int) -> None:
    """A finished job expires by itself, and the next worker removes it from the registry."""
    registry = queue.finished_job_registry
    expired = int(time.time()) - 60
    for numbers in batches(count):
        queue.connection.zadd(registry.key, {f"{n:036}": expired for n in numbers})
    assert registry.get_job_count(cleanup=False) == count

    job = queue.enqueue(len, "abc", result_ttl=-1)
    work(queue)
    assert job.return_value() == 3
    assert registry.get_job_ids(cleanup=False) == [job.id]


if __name__ == "__main__":
    scenario = {"large": large, "due": due, "clean": clean}[sys.argv[1]]
    connection = connect(sys.argv[2])
    scenario(Queue(connection=connection, default_timeout=WAIT_SECONDS_MAX), int(sys.argv[3]))
