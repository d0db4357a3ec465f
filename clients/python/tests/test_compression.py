"""Responses that a proxy has compressed."""

import asyncio
import gzip
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from cluster import DEADLINE_SECONDS

import polyarch

BODY = gzip.compress('{"members": ["/é"]}'.encode())


class Handler(BaseHTTPRequestHandler):
    """Damages its first response."""

    def do_GET(self):
        body = BODY if self.server.accepted else BODY[:10] + b"\xff" * 20
        self.server.accepted.append(self.headers["Accept-Encoding"])
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Encoding", "gzip")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.accepted = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("connect", [polyarch.connect, polyarch.connect_async])
def test_a_read_accepts_gzip_and_is_repeated_after_a_damaged_body(server, connect):
    members = connect(f"http://127.0.0.1:{server.server_port}", timeout=DEADLINE_SECONDS).required_members("doc")
    assert (asyncio.run(members) if asyncio.iscoroutine(members) else members) == ["/é"]
    assert set(server.accepted) == {"gzip"}
