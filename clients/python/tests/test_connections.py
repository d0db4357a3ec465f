"""The idle connections of the blocking form."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from cluster import DEADLINE_SECONDS, eventually

from polyarch._core.effects import NetworkError, Send
from polyarch._http import blocking, connections

BURST = 4


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        self.server.open.add(self.connection)
        super().handle()
        self.server.open.remove(self.connection)

    def do_PUT(self):
        self.server.requests += 1
        if self.path == "/drop":
            self.close_connection = True
            return
        if self.path == "/burst":
            self.server.burst.wait(DEADLINE_SECONDS)
        self.send_response_only(204)
        self.send_header("Long", "x" * 60_000)
        self.end_headers()


@pytest.fixture(autouse=True)
def contract():
    """The server of these tests is no node."""


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.open = set()
        server.requests = 0
        server.burst = threading.Barrier(BURST)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def put(server):
    """Sends a request through a pool that has several idle connections."""
    pool = blocking.Pool(None)

    def put(target, url=f"http://127.0.0.1:{server.server_port}"):
        return pool.send(Send("PUT", url, target, {}, None, DEADLINE_SECONDS, DEADLINE_SECONDS))[0]

    with ThreadPoolExecutor(BURST) as threads:
        list(threads.map(put, ["/burst"] * BURST))
    assert len(server.open) == BURST
    yield put
    pool.close()
    eventually(lambda: not server.open)


def test_an_idle_connection_is_used_again_and_takes_long_headers(server, put):
    assert len(put("/").headers["long"]) == 60_000
    assert len(server.open) == BURST


def test_a_request_closes_the_expired_connections_of_every_node(server, put, monkeypatch):
    monkeypatch.setattr(connections, "IDLE_SECONDS", 0)
    put("/", url=f"http://127.0.0.1:{server.server_port}/other")
    eventually(lambda: len(server.open) == 1)


def test_a_failed_request_is_not_repeated_and_closes_the_idle_connections(server, put):
    with pytest.raises(NetworkError) as raised:
        put("/drop")
    assert raised.value.is_sent
    assert server.requests == BURST + 1
    eventually(lambda: not server.open)


def test_a_connection_that_the_node_has_closed_is_not_used(server, put):
    for connection in list(server.open):
        connection.shutdown(socket.SHUT_RDWR)
    eventually(lambda: not server.open)
    assert put("/").status == 204
