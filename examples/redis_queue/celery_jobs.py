"""The Celery side of run.sh: `celery_jobs.py produce|work|is-empty URL`."""

import os
import sys
from concurrent.futures import Future, ThreadPoolExecutor

from celery import Celery
from redis import Redis

role, url = sys.argv[1:]
app = Celery("jobs", broker=url)


# With `acks_late`, a job stays in the database until it has finished.
@app.task(name="note", acks_late=True)
def note(number: int) -> None:
    print_number(number)


def print_number(number: int) -> None:
    """Uses one system call, because processes and threads share the output."""
    os.write(1, b"%d\n" % number)


def add(number: int) -> None:
    note.delay(number)
    print_number(number)


def exit_on_error(added: Future[None]) -> None:
    if error := added.exception():
        print(f"cannot add a job: {error!r}", file=sys.stderr, flush=True)
        os._exit(1)


if role == "produce":
    with ThreadPoolExecutor(8) as pool:
        for line in sys.stdin:
            pool.submit(add, int(line)).add_done_callback(exit_on_error)
elif role == "work":
    name = f"--hostname={os.getpid()}@%h"
    app.worker_main(["--quiet", "worker", "--concurrency=2", "--loglevel=error", name])
else:
    # Celery keeps waiting jobs in the first key, and started ones in the second.
    sys.exit(Redis.from_url(url).exists("celery", "unacked"))
