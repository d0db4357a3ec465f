"""The servers of one scenario, and the checks that a scenario must not disturb them."""

import json
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

from client import WAIT_SECONDS_MAX, connect

# As `polyarch dev` sets them up.
DATABASES = {"active-active": 0, "certified": 15}


@contextmanager
def reference(binary: str, directory: Path) -> Iterator[str]:
    """Yields the URL of a Redis server."""
    # Redis cannot pick its own port.
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    url = f"redis://127.0.0.1:{port}/0"
    command = [binary, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with serving(command, directory / "redis.log", "Ready to"), bystanders([url]):
        yield url


@contextmanager
def cluster(binary: str, directory: Path, kind: str) -> Iterator[str]:
    """Yields the URL of a database in a cluster of three voters with default settings."""
    command = [binary, "dev", "--dir", "cluster", "--base-port=0", "--json"]

    def ask_all(*words: str) -> list[dict[str, Any]]:
        profile = directory / "cluster" / "client.toml"
        options = ["--json", "--profile", profile, "--timeout", f"{WAIT_SECONDS_MAX}s"]
        commands = [[binary, *words, *options, "--node", it["address"]] for it in nodes]
        return [json.loads(subprocess.check_output(each)) for each in commands]

    def leaders() -> set[tuple[int | None, int]]:
        return {(it["leader"], it["term"]) for it in ask_all("certify", "status")}

    def lost_links() -> int:
        logs = (directory / "cluster").glob("*.log")
        return sum(log.read_text().count("is down") for log in logs)

    def are_equal() -> bool:
        return len({(*it["applied"], it["digest"]) for it in ask_all("status")}) == 1

    with serving(command, directory / "dev.log", "}\n") as line:
        nodes = json.loads(line)["nodes"]
        gateways = [node["redis_url"] for node in nodes]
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
def serving(command: list[str], log: Path, ready: str) -> Iterator[str]:
    """Yields the line of the server's output that contains `ready`."""
    with log.open("w") as output:
        server = subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output)

    def is_ready() -> bool:
        assert server.poll() is None, "the server has ended"
        return ready in log.read_text()

    try:
        wait_for("the server", is_ready)
        yield next(it for it in log.read_text().splitlines(True) if ready in it)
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
