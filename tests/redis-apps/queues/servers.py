"""The servers of one scenario, and the checks that a scenario must not disturb them."""

import json
import random
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event
from typing import Any

from client import WAIT_SECONDS_MAX, connect

# As `polyarch dev` sets them up.
DATABASES = {"active-active": 0, "certified": 15}
# `polyarch dev` uses this many consecutive ports.
PORTS = 7


@contextmanager
def reference(binary: str, directory: Path) -> Iterator[str]:
    """Yields the URL of a Redis server."""
    port = free_ports()
    log = directory / "redis.log"
    command = [binary, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with serving(command, log, "Ready to accept"), bystanders([f"{url_of(port)}/0"]):
        yield f"{url_of(port)}/0"


@contextmanager
def cluster(binary: str, directory: Path, kind: str) -> Iterator[str]:
    """Yields the URL of a database in a cluster of three voters with default settings."""
    port = free_ports()
    log = directory / "dev.log"
    command = [binary, "dev", "--dir", "cluster", "--base-port", str(port)]

    def ask_all(*words: str) -> list[dict[str, Any]]:
        profile = directory / "cluster" / "client.toml"
        options = ["--json", "--profile", profile, "--timeout", f"{WAIT_SECONDS_MAX}s"]
        nodes = [f"127.0.0.1:{port + index}" for index in range(3)]
        commands = [[binary, *words, *options, "--node", node] for node in nodes]
        return [json.loads(subprocess.check_output(each)) for each in commands]

    def leaders() -> set[tuple[int | None, int]]:
        return {(it["leader"], it["term"]) for it in ask_all("certify", "status")}

    def lost_links() -> int:
        logs = (directory / "cluster").glob("*.log")
        return sum(log.read_text().count("is down") for log in logs)

    def are_equal() -> bool:
        return len({(*it["applied"], it["digest"]) for it in ask_all("status")}) == 1

    with serving(command, log, "The cluster is ready"):
        # A node whose port another program has taken runs without its gateway.
        gateways = re.findall(r"^  redis +(.*)", log.read_text(), re.MULTILINE)[
            0
        ].split()
        assert len(gateways) == 3, f"the gateways are {gateways}"
        wait_for("a common leader", lambda: len(leaders()) == 1)
        [(leader, term)] = leaders()
        # The leader runs the commands in both cases. Certified ones are forwarded to it.
        node = leader % 3 + 1 if kind == "certified" else leader
        urls = [f"{url}/{number}" for url in gateways for number in DATABASES.values()]
        lost_before = lost_links()
        with bystanders(urls):
            yield f"{gateways[node - 1]}/{DATABASES[kind]}"
        wait_for("equal digests", are_equal)
        after = leaders()
        assert after == {(leader, term)}, f"leader and term {leader, term}, now {after}"
        assert lost_links() == lost_before, "a link was lost"


@contextmanager
def serving(command: list[str], log: Path, ready: str) -> Iterator[None]:
    with log.open("w") as output:
        server = subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output)

    def is_ready() -> bool:
        assert server.poll() is None, "the server has ended"
        return ready in log.read_text()

    try:
        wait_for("the server", is_ready)
        yield
    finally:
        server.terminate()
        server.wait()


@contextmanager
def bystanders(urls: list[str]) -> Iterator[None]:
    """Keeps a client at each URL counting. Fails if any gets an error, a wrong reply or none."""
    stop = Event()

    def count(index: int, url: str) -> None:
        with connect(url) as client:
            expected = 1
            while True:
                is_last = stop.is_set()
                reply = client.incr(f"bystander:{index}")
                assert reply == expected, f"{url} counted {reply}, not {expected}"
                if is_last:
                    return
                expected += 1
                stop.wait(0.5)

    with ThreadPoolExecutor(len(urls)) as pool:
        counters = [pool.submit(count, *each) for each in enumerate(urls)]
        try:
            yield
        finally:
            stop.set()
        for counter in counters:
            counter.result()


def wait_for(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.3)


def url_of(port: int) -> str:
    return f"redis://127.0.0.1:{port}"


def free_ports() -> int:
    """The first of some consecutive free ports, below those that Linux assigns."""
    for first in random.sample(range(10_000, 20_000, PORTS), 100):
        with ExitStack() as probes:
            try:
                for port in range(first, first + PORTS):
                    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                        probe = probes.enter_context(socket.socket(type=kind))
                        probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return first
    raise OSError("no free ports")
