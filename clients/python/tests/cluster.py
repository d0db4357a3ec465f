"""Clusters of real nodes, and a proxy that loses messages."""

import contextlib
import json
import math
import os
import signal
import socket
import subprocess
import threading
import time
import urllib.request

import polyarch
from polyarch.testing import TestCluster

DEADLINE_SECONDS = 120
WATCH_GAP = (
    b"HTTP/1.1 410 Gone\r\nContent-Type: application/problem+json\r\nConnection: close\r\n\r\n"
    b'{"type": "urn:polyarch:problem:watch-gap", "code": "watch-gap", "status": 410, "detail": "changes are missing"}'
)
PROXY_ERRORS = {
    "503 of a proxy": b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    "problem of a proxy": (
        b"HTTP/1.1 503 Unavailable\r\nContent-Type: application/problem+json\r\nConnection: close\r\n\r\n"
        b'{"type": "about:blank", "code": "upstream", "status": 503, "detail": "the upstream has failed"}'
    ),
}


def eventually(check):
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (result := check()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.05)
    return result


def get_json(url, headers=None):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=DEADLINE_SECONDS) as response:
        return json.load(response)


def is_running(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


class Cluster:
    """Three nodes."""

    def __init__(self, directory):
        self.binary = os.environ["POLYARCH_BINARY"]
        self.directory = directory / "polyarch-dev"
        self.options = {"timeout": DEADLINE_SECONDS}
        self.processes = {}
        self.clients = []
        self.unconfirmed = {1, 2, 3}

    @contextlib.contextmanager
    def running(self):
        """Runs `polyarch dev`."""
        with TestCluster() as dev:
            self.directory.symlink_to(dev.directory)
            self.nodes = dev.nodes
            self.base_port = int(dev.nodes[0].address.split(":")[1])
            self.urls = dev.urls
            self.admin_token = dev.token
            try:
                yield self
            finally:
                self.stop()

    def separate(self):
        """Replaces `polyarch dev` with one process per node, which a test can kill."""
        for node in self.nodes:
            os.kill(node.pid, signal.SIGTERM)
        eventually(lambda: not any(is_running(node.pid) for node in self.nodes))
        for node in self.nodes:
            self.start(node.server_id)

    def run(self, *arguments, check=True):
        profile = ["--profile", self.directory / "client.toml", "--timeout", f"{DEADLINE_SECONDS}s"]
        result = subprocess.run([self.binary, *arguments, *profile], capture_output=True, text=True, check=False)
        assert result.returncode == 0 or not check, result.stderr
        return result

    def log(self, name):
        return self.directory.with_name(f"{name}.log")

    def launch(self, name, arguments):
        # `start` rejects a `POLYARCH_` variable that is no setting, such as those of these tests.
        env = {key: value for key, value in os.environ.items() if not key.startswith("POLYARCH_")}
        with self.log(name).open("w") as output:
            self.processes[name] = subprocess.Popen([self.binary, *arguments], stdout=output, stderr=output, env=env)

    def await_output(self, name, ready):
        log = self.log(name)
        eventually(lambda: ready in log.read_text() or self.processes[name].poll() is not None)
        assert ready in log.read_text(), log.read_text()

    def start(self, *nodes):
        """The nodes of a new cluster must start together."""
        for node in nodes:
            self.launch(node, ["start", "--config", self.directory / f"node-{node}.toml"])
        for node in nodes:
            self.await_output(node, "listening on")
        self.unconfirmed.update(nodes)

    def confirm(self):
        """Waits for the nodes that have started since the last call. Only a confirmed node decides a retry alone."""
        while self.unconfirmed:
            address = f"127.0.0.1:{self.base_port + self.unconfirmed.pop() - 1}"
            self.run("confirm", "--node", address)

    def kill(self, node):
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def stop(self):
        self.close_clients()
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(DEADLINE_SECONDS)
        self.processes.clear()

    def token(self, user, *permissions, placement=()):
        self.run("user", "add", user, *permissions, *placement)
        return self.run("user", "token", user, *placement).stdout.strip()

    def connect(self, urls=None, **options):
        self.clients.append(polyarch.connect(urls or self.urls, **self.options | options))
        return self.clients[-1]

    def close_clients(self):
        while self.clients:
            self.clients.pop().close()

    @contextlib.contextmanager
    def cut_off(self, node):
        self.confirm()
        admin = self.connect(self.urls[node - 1], token=self.admin_token)
        others = {1, 2, 3} - {node}
        for member in others:
            admin.cut_link(member)
        try:
            yield
        finally:
            for member in others:
                admin.heal_link(member)


class Proxy:
    """Forwards connections to a node. Each write takes the first of `faults`."""

    def __init__(self, url):
        self.faults = []
        # The beginnings of the next requests that the proxy responds to by itself, each with its response.
        self.responses = []
        self.is_down = False
        self.bytes_per_second = None
        self.delay_seconds = 0
        self.accepted = 0
        self.response_bytes = 0
        # A connection drops when it has delivered this much.
        self.drop_after_bytes = math.inf
        # The last bytes that were sent on each connection.
        self.tails = {}
        self._node = ("127.0.0.1", int(url.rpartition(":")[2]))
        self._connections = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect(self):
        while self._connections:
            end(self._connections.pop())

    def close(self):
        end(self._listener)
        self._listener.close()
        self.disconnect()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.accepted += 1
                self._connections.append(client)
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client, contextlib.suppress(OSError), socket.create_connection(self._node) as node:
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            pending = []
            threading.Thread(target=self._respond, args=(node, client, pending), daemon=True).start()
            while (data := client.recv(1 << 16)) and (pending or not self.is_down):
                if data.startswith(b"GET /v1/changes") and self.faults == ["watch gap"]:
                    self.faults.clear()
                    client.sendall(WATCH_GAP)
                    break
                if self.responses and not self.faults and data.startswith(self.responses[0][0]):
                    client.sendall(self.responses.pop(0)[1])
                    # Closing with an unread body would reset the connection.
                    while client.recv(1 << 16):
                        pass
                    break
                is_write = data.startswith((b"POST /v1/batch", b"POST /v1/conflicts", b"PUT "))
                if is_write and self.faults and (fault := self.faults.pop(0)):
                    pending.append(fault)
                    self.is_down = fault == "lose response and stay down"
                if pending == ["lose request"]:
                    break
                if self.bytes_per_second:
                    time.sleep(len(data) / self.bytes_per_second)
                node.sendall(data)
            end(node)

    def _respond(self, node, client, pending):
        left = self.drop_after_bytes
        with contextlib.suppress(OSError):
            while left and (data := node.recv(min(left, 1 << 16))):
                left -= len(data)
                if pending:
                    client.sendall(PROXY_ERRORS.get(pending[0], b""))
                    break
                time.sleep(self.delay_seconds)
                self.response_bytes += len(data)
                client.sendall(data)
                self.tails[client] = (self.tails.get(client, b"") + data)[-4096:]
        end(client)


def end(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
