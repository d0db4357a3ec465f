"""A temporary cluster for an application's tests."""

import importlib
import json
import os
import secrets
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Self, Unpack

from ._client import Client, Options, connect
from ._drivers import Blocking

__all__ = ["ClusterNode", "TestCluster"]

_TIMEOUT_SECONDS = 120
# Cleans up after a line of input, or at the end of the input. The input also ends when the test process is killed.
_SUPERVISOR = """
directory=$1; shift
"$@" --dir "$directory" 2>&1 &
trap '' HUP INT TERM
exec > /dev/null 2>&1
read -r line; kill $!; wait; command -p rm -rf "$directory"
"""


@dataclass(frozen=True, kw_only=True)
class ClusterNode:
    """A node as `polyarch dev --json` reports it. `address` is for `--node`; `log` and `config` are paths."""

    server_id: int
    address: str
    pid: int
    log: str
    config: str
    redis_url: str
    http_url: str


class TestCluster:
    """Starts nodes with the server ids 1, 2 and so on, in a temporary directory and on free ports.

    `schema` is the path of a schema file. Raises `FileNotFoundError` if the server is not installed, and
    `RuntimeError` with its output if it does not start, as with an invalid schema.

    The cluster is a new `polyarch dev`, with its keyspaces and its anonymous access on loopback. The server is the
    binary that `POLYARCH_BINARY` names, or else that of the package `polyarch-server`, or else `polyarch` on `PATH`.
    A virtual environment does not need to be activated.

    The methods block. For asyncio, use `polyarch.connect_async(cluster.urls[0], token=cluster.token)`.

        with TestCluster(2) as cluster:
            cluster.cut(2)
            cluster.client(2).counters("counter").add("visits", 1)
            cluster.heal(2)
            assert cluster.client(1).counters("counter").get("visits") == 1
    """

    __test__ = False  # Otherwise pytest collects the class.

    urls: list[str]
    """The HTTP addresses, in the order of the server ids."""
    token: str
    """The token of an administrator."""
    directory: Path
    """The directory with the nodes' files and the profile `client.toml`."""
    nodes: list[ClusterNode]
    """The nodes, in the order of the server ids."""

    def __init__(self, nodes: int = 3, *, schema: str | os.PathLike[str] | None = None) -> None:
        self._binary = _find_server()
        self._directory = Path(tempfile.gettempdir(), f"polyarch-{secrets.token_hex(8)}")
        # Subclasses can have their own `directory` and `nodes`, so the methods use private attributes.
        self.directory = self._directory
        self._connected = set(range(1, nodes + 1))
        self._clients: list[Client[Blocking]] = []
        self._supervisor: subprocess.Popen[str] | None = None
        try:
            self._start([f"--nodes={nodes}", *([] if schema is None else [f"--schema={os.fspath(schema)}"])])
            self._addresses = [node.address for node in self.nodes]
            self.urls = [node.http_url for node in self.nodes]
            self.run(1, "user", "add", "test-cluster", "--role=admin")
            self.token = self.run(1, "user", "token", "test-cluster").strip()
            self.sync()
        except BaseException:
            self.stop()
            raise

    def client(self, server_id: int, **options: Unpack[Options]) -> Client[Blocking]:
        """A new client of only this node, by default as an administrator. `stop` closes it."""
        self._check(server_id)
        options.setdefault("token", self.token)
        client = connect(self.urls[server_id - 1], **options)
        self._clients.append(client)
        return client

    def cut(self, server_id: int) -> None:
        """Waits for a `sync`, and then cuts a node off from all others. It still serves its clients."""
        self.sync()
        self._set_links(server_id, "cut")
        self._connected.discard(server_id)

    def heal(self, server_id: int) -> None:
        """Connects a node to all that are not cut off, and waits for a `sync`."""
        self._set_links(server_id, "heal")
        self._connected.add(server_id)
        self.sync()

    def sync(self) -> None:
        """Waits until the nodes that are not cut off have their links, and each other's earlier writes.

        Raises `TimeoutError` after two minutes.
        """
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        statuses = {node: self._status(node) for node in self._connected}
        wanted = [dot for status in statuses.values() for dot in _applied(status).items()]
        for node, status in statuses.items():
            while not self._has_caught_up(status, wanted):
                if time.monotonic() > deadline:
                    raise TimeoutError(f"node {node} has not caught up; check its links:\n{self.run(node, 'status')}")
                time.sleep(0.02)
                status = self._status(node)

    def run(self, server_id: int, *arguments: str) -> str:
        """Runs a `polyarch` command at a node, and returns its output. Raises `RuntimeError` if it fails.

        For example, `run(1, "keyspace", "list")` lists the keyspaces at node 1.
        """
        self._check(server_id)
        address = self._addresses[server_id - 1]
        command = [self._binary, f"--profile={self._directory}/client.toml", f"--node={address}", *arguments]
        result = subprocess.run(command, input="", capture_output=True, encoding="utf-8", check=False)
        if result.returncode != 0:
            raise RuntimeError(f"`polyarch {' '.join(arguments)}` failed at node {server_id}:\n{result.stderr}")
        return result.stdout

    def stop(self) -> None:
        """Stops the nodes, and removes their files.

        If the test process ends without `stop`, even by SIGKILL, a supervising shell does both. Files remain only if
        that shell is killed too. If you have restarted a node with `polyarch start`, stop that process yourself.
        """
        while self._clients:
            self._clients.pop().close()
        if self._supervisor:
            # Closing the input is not enough, because a forked process can keep it open.
            self._supervisor.communicate("\n")
            self._supervisor = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _start(self, options: list[str]) -> None:
        command = [self._binary, "dev", "--json", "--base-port=0", *options]
        self._supervisor = subprocess.Popen(
            ["/bin/sh", "-c", _SUPERVISOR, "sh", self._directory, *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            start_new_session=True,
        )
        assert self._supervisor.stdout
        output = ""
        for line in self._supervisor.stdout:
            if line.startswith('{"'):
                # A newer server can report more.
                names = [field.name for field in fields(ClusterNode)]
                self.nodes = [ClusterNode(**{name: node[name] for name in names}) for node in json.loads(line)["nodes"]]
                return
            output += line
        raise RuntimeError(f"the test cluster did not start; {self._binary} printed:\n{output}")

    def _check(self, server_id: int) -> None:
        if not self._supervisor:
            raise RuntimeError("the test cluster has stopped; start a new one")
        if server_id not in range(1, len(self.urls) + 1):
            raise ValueError(f"the cluster has the server ids 1 to {len(self.urls)}, and not {server_id!r}")

    def _set_links(self, server_id: int, action: str) -> None:
        self._check(server_id)
        for other in self._connected - {server_id}:
            for node, peer in ((server_id, other), (other, server_id)):
                with connect(self.urls[node - 1], token=self.token) as client:
                    change = client.cut_link if action == "cut" else client.heal_link
                    change(peer)

    def _status(self, server_id: int) -> Any:
        return json.loads(self.run(server_id, "status", "--json"))

    def _has_caught_up(self, status: Any, wanted: list[tuple[str, int]]) -> bool:
        applied = _applied(status)
        peers = [peer for peer in status["peers"] if peer["server_id"] in self._connected]
        has_links = all(peer["reachable"] and (peer["linked"] or not peer["planned"]) for peer in peers)
        return has_links and all(applied.get(origin, 0) >= sequence for origin, sequence in wanted)


def _applied(status: Any) -> dict[str, int]:
    dots = (gtid.split(":") for gtid in status["applied"])
    return {origin: int(sequence) for origin, sequence in dots}


def _find_server() -> str:
    name = os.environ.get("POLYARCH_BINARY")
    if not name:
        try:
            name = str(importlib.import_module("polyarch_server").binary_path())
        except ModuleNotFoundError:
            name = "polyarch"
    if path := shutil.which(name):
        return os.path.abspath(path)
    raise FileNotFoundError(
        f"the server `{name}` is missing or not executable; "
        "install the wheel of polyarch-server, or set POLYARCH_BINARY to the path of a binary"
    )
