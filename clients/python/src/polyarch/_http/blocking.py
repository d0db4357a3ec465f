"""Connections of `http.client`, which needs half the CPU time of the libraries that are built on it."""

import functools
import gzip
import queue
import select
import socket
import ssl
import threading
import time
import weakref
import zlib
from collections import defaultdict, deque
from contextlib import nullcontext, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import TypeAlias
from urllib.parse import urlsplit

from .._core import process
from .._core.effects import NetworkError, Response, Send
from . import IDLE_SECONDS, STREAM_SILENCE_SECONDS, headers_of
from .uploads import watched_by_thread

CHUNK_BYTES = 64 << 10
CHUNKS_MAX = 256
GZIP_WBITS = 16 + zlib.MAX_WBITS

Idle: TypeAlias = defaultdict[str, deque[tuple[HTTPConnection, float]]]


class Stream:
    """A body that a thread reads ahead, because `http.client` cannot continue a read after a timeout."""

    def __init__(self, connection: HTTPConnection, sock: socket.socket, response: HTTPResponse) -> None:
        self._socket = sock
        self._process = process.current()
        self._chunks: queue.Queue[bytes | NetworkError] = queue.Queue(CHUNKS_MAX)
        self._is_closed = False
        sock.settimeout(STREAM_SILENCE_SECONDS)
        threading.Thread(target=self._read, args=(connection, response), name="polyarch stream", daemon=True).start()

    def receive(self, seconds: float | None) -> bytes | None:
        # A forked process continues on a connection of its own.
        if self._is_closed or self._process != process.current():
            return b""
        try:
            chunk = self._chunks.get(timeout=seconds)
        except queue.Empty:
            return None
        if isinstance(chunk, NetworkError):
            raise chunk
        return chunk

    def close(self) -> None:
        self._is_closed = True
        if self._process == process.current():
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def _read(self, connection: HTTPConnection, response: HTTPResponse) -> None:
        is_compressed = response.headers.get("content-encoding", "").lower() == "gzip"
        decoder = zlib.decompressobj(GZIP_WBITS)
        try:
            while not self._is_closed and (chunk := response.read1(CHUNK_BYTES)):
                text = decoder.decompress(chunk) if is_compressed else chunk
                for start in range(0, len(text), CHUNK_BYTES):
                    self._put(text[start : start + CHUNK_BYTES])
            self._put(b"")
        except (OSError, HTTPException, ValueError, zlib.error) as error:
            self._put(NetworkError(error))
        finally:
            response.close()
            connection.close()

    def _put(self, chunk: bytes | NetworkError) -> None:
        while True:
            with suppress(queue.Full):
                return self._chunks.put(chunk, timeout=1)
            if self._is_closed:
                return


class Pool:
    """The connections of one process."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._idle: Idle = defaultdict(deque)
        self._streams: weakref.WeakSet[Stream] = weakref.WeakSet()
        self._is_closed = False
        weakref.finalize(self, close_idle, self._idle)

    def send(self, request: Send) -> tuple[Response, Stream | None]:
        connection = self._take_idle(request.url) or self._connect(request)
        sock = connection.sock
        try:
            if sock.gettimeout() != request.silence_seconds:
                sock.settimeout(request.silence_seconds)
            with watched_by_thread(request, request.probe, sock, self.send) if request.probe else nullcontext():
                # A node that rejects a request can respond and close before the upload ends.
                with suppress(BrokenPipeError, ConnectionResetError):
                    connection.request(
                        request.method, path_of(request.url) + request.target, request.body, headers_of(request)
                    )
                received = connection.getresponse()
            response = Response(
                received.status, {name.lower(): text for name, text in received.headers.raw_items()}, b""
            )
            if request.is_stream and response.is_success:
                return response, self._track(Stream(connection, sock, received))
            response.body = received.read()
            if response.headers.get("content-encoding", "").lower() == "gzip":
                response.body = gzip.decompress(response.body)
        except BaseException as error:
            # After an interruption, the next request on this connection would receive this response.
            connection.close()
            if isinstance(error, OSError | HTTPException | EOFError | zlib.error):
                raise NetworkError(error) from error
            raise
        if connection.sock:
            self._idle[request.url].append((connection, time.monotonic()))
        if self._is_closed:
            close_idle(self._idle)
        return response, None

    def close(self) -> None:
        with process.LOCK.get():
            self._is_closed = True
            for stream in list(self._streams):
                stream.close()
        close_idle(self._idle)

    def _track(self, stream: Stream) -> Stream:
        with process.LOCK.get():
            if self._is_closed:
                stream.close()
            self._streams.add(stream)
        return stream

    def _take_idle(self, url: str) -> HTTPConnection | None:
        while True:
            try:
                connection, since = self._idle[url].pop()
            except IndexError:
                return None
            # An idle connection is readable only if the node has closed it.
            if time.monotonic() - since < IDLE_SECONDS and not is_readable(connection.sock):
                return connection
            connection.close()

    def _connect(self, request: Send) -> HTTPConnection:
        url = urlsplit(request.url)
        if url.scheme == "https":
            connection: HTTPConnection = HTTPSConnection(url.netloc, timeout=request.connect_seconds, context=self._tls)
        else:
            connection = HTTPConnection(url.netloc, timeout=request.connect_seconds)
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            raise NetworkError(error, is_sent=False) from error
        return connection


def close_idle(idle: Idle) -> None:
    for connections in list(idle.values()):
        with suppress(IndexError):
            while True:
                connections.pop()[0].close()


@functools.lru_cache(maxsize=256)
def path_of(url: str) -> str:
    return urlsplit(url).path


def is_readable(sock: socket.socket) -> bool:
    if not hasattr(select, "poll"):
        return bool(select.select([sock], [], [], 0)[0])
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))
