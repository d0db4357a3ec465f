"""The pool of urllib3 for one node, and what the client must know about its connections."""

import queue
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from typing import Any
from urllib.parse import urlsplit

from urllib3 import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError

from .._core.effects import NetworkError
from . import IDLE_SECONDS

FAILURES = (HTTPError, OSError)

# Receives the socket of a request before its first byte, and returns the timeout for sending. urllib3 shows a socket
# only with the response, and would send with the timeout for connecting.
BEFORE_SENDING: ContextVar[Callable[[socket.socket], float]] = ContextVar("BEFORE_SENDING")


class Connection(HTTPConnection):
    def connect(self) -> None:
        """The errors of urllib3 do not distinguish a failed handshake from a failure after the request was sent."""
        try:
            super().connect()
        except FAILURES as error:
            raise NetworkError(cause_of(error), is_sent=False) from error

    def request(self, *arguments: Any, **options: Any) -> None:
        if self.is_closed:
            self.connect()
        self.timeout = BEFORE_SENDING.get()(self.sock)
        super().request(*arguments, **options)


class TlsConnection(Connection, HTTPSConnection):
    pass


class IdleConnections(queue.LifoQueue[Any]):
    """The default queue keeps a connection for ever, and has a lock on which a signal handler or a fork can hang."""

    def __init__(self, maxsize: int) -> None:
        super().__init__(maxsize)
        self._entries: deque[tuple[Connection, float]] = deque()

    def put(self, item: Connection | None, block: bool = True, timeout: float | None = None) -> None:
        if item:
            self._entries.append((item, time.monotonic()))

    def get(self, block: bool = True, timeout: float | None = None) -> Connection:
        try:
            return self._entries.pop()[0]
        except IndexError:
            raise queue.Empty from None

    def close_older(self, seconds: float) -> None:
        until = time.monotonic() - seconds
        with suppress(IndexError):
            while self._entries[0][1] <= until:
                self._entries.popleft()[0].close()


class NodePool(HTTPConnectionPool):
    ConnectionCls: Any = Connection
    QueueCls: Any = IdleConnections

    def close_idle(self, seconds: float = 0) -> None:
        """Closes the connections that have been idle for that long."""
        if isinstance(idle := self.pool, IdleConnections):
            idle.close_older(seconds)

    def close_expired(self) -> None:
        self.close_idle(IDLE_SECONDS)


class TlsNodePool(NodePool, HTTPSConnectionPool):
    ConnectionCls = TlsConnection


def new_pool(url: str, tls: ssl.SSLContext) -> NodePool:
    parts = urlsplit(url)
    host = parts.hostname or ""
    # Without a port, `http.client` would take the end of an IPv6 address for one.
    if parts.scheme != "https":
        return NodePool(host, parts.port or Connection.default_port, retries=False)
    # urllib3 would check the name itself if the application's context does not.
    assert_hostname: Any = None if tls.check_hostname else False
    port = parts.port or HTTPSConnection.default_port
    return TlsNodePool(host, port, retries=False, ssl_context=tls, assert_hostname=assert_hostname)


def cause_of(error: Exception) -> BaseException:
    """The error that urllib3 has wrapped. Its own messages name its objects."""
    if not isinstance(error, HTTPError):
        return error
    return error.__cause__ or next((part for part in error.args if isinstance(part, Exception)), error)
