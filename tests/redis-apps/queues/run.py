"""Runs each selected scenario against new servers. `.ci/queues` installs the libraries and calls this."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import suppress
from pathlib import Path

from redis import RedisError
from servers import DATABASES, cluster, reference

HERE = Path(__file__).parent
SCENARIO_SECONDS_MAX = 3600

# Each program takes `SCENARIO URL COUNT`, and checks its own result.
LIBRARIES = {
    "bullmq": ("node", "bullmq_jobs.cjs", ["large", "due", "clean", "retention"]),
    "rq": (sys.executable, "rq_jobs.py", ["large", "due", "clean"]),
    "celery": (sys.executable, "celery_jobs.py", ["large", "due"]),
    "sidekiq": ("ruby", "sidekiq_jobs.rb", ["large", "due", "clean"]),
    "laravel": ("php", "laravel_jobs.php", ["large", "due"]),
    "redis-py": (sys.executable, "transactions.py", ["trim", "commands", "values"]),
}
COUNTS = {
    "large": 3,
    "due": 100_000,
    "clean": 100_000,
    "retention": 100_000,
    "trim": 1_000_000,
    "commands": 1_000_000,
    "values": 256,
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/queues", description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--library", nargs="+", choices=LIBRARIES, default=LIBRARIES)
    parser.add_argument("--scenario", nargs="+", choices=COUNTS, default=COUNTS)
    parser.add_argument("--kind", nargs="+", choices=DATABASES, default=DATABASES)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the counts; at least 0.01")
    parser.add_argument("--reference", action="store_true", help="the binary is redis-server")
    options = parser.parse_args()
    if options.scale < 0.01:
        parser.error("--scale must be at least 0.01")
    return options


def run_program(command: list[str]) -> None:
    """Also ends the workers that the program has started."""
    with subprocess.Popen(command, cwd=HERE, start_new_session=True) as program:
        try:
            status = program.wait(SCENARIO_SECONDS_MAX)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
    assert status == 0, f"{command[1]} ended with status {status}"


def passes(binary: str, library: str, scenario: str, kind: str, count: int) -> bool:
    interpreter, program, _ = LIBRARIES[library]
    with tempfile.TemporaryDirectory(prefix="polyarch-queues-") as name:
        directory = Path(name)
        if kind == "redis":
            servers = reference(binary, directory)
        else:
            servers = cluster(binary, directory, kind)
        try:
            with servers as url:
                run_program([interpreter, program, scenario, url, str(count)])
        except (AssertionError, OSError, RedisError, subprocess.SubprocessError):
            traceback.print_exc()
            for log in [*directory.glob("*.log"), *sorted(directory.glob("*/*.log"))]:
                lines = log.read_text().splitlines()[-20:]
                print(f"--- {log.name}", *lines, sep="\n", file=sys.stderr)
            return False
    return True


def cpu_seconds() -> float:
    """Of this process, and of the servers and programs that have ended."""
    return sum(os.times()[:4])


def main() -> None:
    options = parse_options()
    # An exception stops the servers, which the default action would leave running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    cases = [
        (library, scenario, kind)
        for library in options.library
        for scenario in LIBRARIES[library][2]
        if scenario in options.scenario
        for kind in (["redis"] if options.reference else options.kind)
    ]
    if not cases:
        sys.exit("error: no selected library has a selected scenario")
    failed = []
    for library, scenario, kind in cases:
        count = max(1, round(COUNTS[scenario] * options.scale))
        name = f"{library} {scenario} {kind} ({count})"
        started = time.monotonic()
        cpu_before = cpu_seconds()
        is_ok = passes(options.binary, library, scenario, kind, count)
        seconds = time.monotonic() - started
        cost = f"{seconds:.0f} s, {cpu_seconds() - cpu_before:.0f} s of CPU time"
        print(f"{name}: {'ok' if is_ok else 'FAILED'}, {cost}", flush=True)
        if not is_ok:
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
