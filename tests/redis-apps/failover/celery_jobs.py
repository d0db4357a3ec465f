"""Celery with the settings of docs/redis/queues.md. run.py describes the arguments."""

import os
import sys
import time
import warnings
from pathlib import Path

from celery import Celery
from celery.exceptions import SecurityWarning
from celery.signals import task_received
from celery.worker.request import Request
from kombu.exceptions import OperationalError

role, queue, ports = sys.argv[1:]
app = Celery("jobs")
app.conf.broker_url = ";".join(f"sentinel://app:{os.environ['TOKEN']}@127.0.0.1:{port}/1" for port in ports.split(","))
app.conf.broker_transport_options = {
    "master_name": "polyarch-certified",
    "sentinel_kwargs": {
        "username": "app",
        "password": os.environ["TOKEN"],
        "socket_timeout": 2,
    },
    "socket_connect_timeout": 2,
    "socket_timeout": 15,
    "health_check_interval": 10,
    "unacked_restore_interval": 5,
    "unacked_restore_throttle": 1,
}
app.conf.task_acks_late = True


def report(event: str, job: str) -> None:
    os.write(1, f"{event} {job}\n".encode())


@task_received.connect
def report_received(request: Request, **_: object) -> None:
    report("received", request.args[0])


@app.task(name="note")
def note(job: str) -> None:
    report("started", job)
    while job.endswith("held") and not Path("released").exists():
        time.sleep(0.1)
    report("finished", job)


if role == "work":
    # CI runs as root.
    warnings.simplefilter("ignore", SecurityWarning)
    options = ["--concurrency=1", f"--queues={queue}"]
    name = f"--hostname={queue}@%h"
    app.worker_main(["--quiet", "worker", "--loglevel=warning", name, *options])
else:
    for line in sys.stdin:
        target, job = line.split()
        try:
            note.apply_async([job], queue=target)
        except OperationalError as error:
            print(error, file=sys.stderr)
            report("failed", job)
        else:
            report("added", job)
