"""Fails the node of queue libraries that use Sentinel, and checks that every acknowledged job runs."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack, suppress
from itertools import product
from pathlib import Path

from nodes import Nodes
from servers import wait_for

HERE = Path(__file__).parent.resolve()
# Each program takes `work|produce QUEUE PORTS`, the token in `TOKEN`, and for TLS the path of a certificate in `CA`.
# A producer reads lines of `QUEUE JOB`, and prints `added JOB` or `failed JOB`. A worker prints `started JOB` and
# `finished JOB`. The job `held` waits for the file `released`.
LIBRARIES = {
    "celery": (sys.executable, "celery_jobs.py"),
    "bullmq": ("node", "bullmq_jobs.cjs"),
    "sidekiq": ("ruby", "sidekiq_jobs.rb"),
    "node-redis": ("node", "node_redis_jobs.cjs"),
}
# The libraries that run with each setup of the nodes. The certificate for TLS names no IP address.
SETUPS = {
    "data-port": tuple(LIBRARIES),
    "sentinel-port": ("bullmq", "node-redis"),
    "tls": ("bullmq", "node-redis"),
}
FAULTS = ("kill", "pause", "drain", "cut")
# The worker of the first waits for a job when its node fails. That of the second runs one, and has a backlog.
QUEUES = ("idle", "busy")
BATCH = 20
# The jobs that a busy worker takes in advance. It prints `received JOB` for them.
PREFETCHED = {"celery": 3}


class Application:
    """A producer and two workers of one library. None of them is ever restarted."""

    def __init__(self, library: str, nodes: Nodes, cleanup: ExitStack) -> None:
        self.library = library
        self.output = nodes.directory / f"{library}.out"
        self.submitted: dict[str, str] = {}
        self.repeated: set[str] = set()
        self.producer = self.start("produce", "none", nodes, cleanup)
        self.workers = [self.start("work", queue, nodes, cleanup) for queue in QUEUES]

    def start(self, role: str, queue: str, nodes: Nodes, cleanup: ExitStack) -> subprocess.Popen[bytes]:
        interpreter, program = LIBRARIES[self.library]
        ports = ",".join(map(str, nodes.sentinel_ports))
        log_path = nodes.directory / f"{self.library}-{role}-{queue}.log"
        with self.output.open("a") as output, log_path.open("w") as log:
            process = subprocess.Popen(
                [interpreter, str(HERE / program), role, queue, ports],
                bufsize=0,
                cwd=nodes.directory,
                env={**os.environ, "TOKEN": nodes.token, "CA": nodes.ca or ""},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=log,
                start_new_session=True,
            )
        cleanup.enter_context(process)
        cleanup.callback(kill_group, process.pid)
        return process

    def submit(self, queue: str, job: str) -> None:
        assert self.producer.stdin
        self.submitted[job] = queue
        self.producer.stdin.write(f"{queue} {job}\n".encode())

    def submit_batch(self, queue: str, phase: str) -> None:
        for number in range(BATCH):
            self.submit(queue, f"{queue}-{phase}-{number}")

    def jobs(self, event: str) -> set[str]:
        for process in (self.producer, *self.workers):
            assert process.poll() is None, f"{process.args!r} has ended"
        lines = [line.partition(" ") for line in self.output.read_text().splitlines()]
        return {job for word, _, job in lines if word == event}

    def await_added(self) -> None:
        """Replaces each job that was not acknowledged, as an application would."""

        def are_added() -> bool:
            failed = self.jobs("failed")
            for job in failed - self.repeated:
                self.repeated.add(job)
                self.submit(self.submitted[job], f"again-{job}")
            return self.submitted.keys() - failed <= self.jobs("added")

        wait_for(f"{self.library} to add its jobs", are_added)

    def await_held(self) -> None:
        wait_for(
            f"{self.library} to start the held job",
            lambda: any(job.endswith("held") for job in self.jobs("started")),
        )

    def await_prefetched(self) -> None:
        def is_full() -> bool:
            received = [job for job in self.jobs("received") if "backlog" in job]
            return len(received) >= PREFETCHED.get(self.library, 0)

        wait_for(f"{self.library} to prefetch", is_full)

    def await_finished(self) -> None:
        self.await_added()
        wait_for(
            f"{self.library} to run every acknowledged job",
            lambda: self.jobs("added") <= self.jobs("finished"),
        )


def kill_group(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


def run_batch(applications: list[Application], phase: str) -> None:
    for application in applications:
        for queue in QUEUES:
            application.submit_batch(queue, phase)
    for application in applications:
        application.await_finished()


def scenario(nodes: Nodes, applications: list[Application], fault: str) -> None:
    run_batch(applications, "before")
    for application in applications:
        application.submit("busy", "held")
        application.await_added()
        application.await_held()
        application.submit_batch("busy", "backlog")
        application.await_added()
        application.await_prefetched()
    nodes.fail(fault)
    (nodes.directory / "released").touch()
    run_batch(applications, "during")
    nodes.recover(fault)
    wait_for("the failed node to serve again", nodes.serves_again)
    run_batch(applications, "after")


def passes(binary: str, setup: str, libraries: list[str], fault: str) -> bool:
    with tempfile.TemporaryDirectory(prefix="polyarch-failover-") as name:
        directory = Path(name)
        try:
            with ExitStack() as cleanup:
                nodes = Nodes(binary, setup, directory, cleanup)
                applications = [Application(it, nodes, cleanup) for it in libraries]
                scenario(nodes, applications, fault)
        except (AssertionError, OSError, subprocess.SubprocessError):
            traceback.print_exc()
            for log in sorted(directory.glob("*.log")):
                lines = log.read_text().splitlines()[-20:]
                print(f"--- {log.name}", *lines, sep="\n", file=sys.stderr)
            return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/failover", description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--library", nargs="+", choices=LIBRARIES, default=LIBRARIES)
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--setup", nargs="+", choices=SETUPS, default=SETUPS)
    options = parser.parse_args()
    if not any(set(SETUPS[it]) & set(options.library) for it in options.setup):
        parser.error("none of these libraries runs with these setups")
    # An exception stops the processes, which the default action would leave running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = []
    for setup, fault in product(options.setup, options.fault):
        libraries = [it for it in SETUPS[setup] if it in options.library]
        if not libraries:
            continue
        name = f"{setup} {fault}"
        started = time.monotonic()
        is_ok = passes(options.binary, setup, libraries, fault)
        seconds = time.monotonic() - started
        print(f"{name}: {'ok' if is_ok else 'FAILED'}, {seconds:.0f} s", flush=True)
        if not is_ok:
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
