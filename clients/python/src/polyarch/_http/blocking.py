"""Connections of urllib3."""

import functools
import queue
import socket
import ssl
import threading
import weakref
from contextlib import ExitStack, closing, suppress
from urllib.parse import urlsplit

from urllib3 import BaseHTTPResponse, Timeout

from .._core import process
from .._core.effects import NetworkError, Response, Send
from . import STREAM_SILENCE_SECONDS, headers_of
from .connections import BEFORE_SENDING, FAILURES, NodePool, cause_of, new_pool
from .uploads import seconds_max, watched_by_thread

CHUNK_BYTES = 64 << 10
CHUNKS_MAX = 256


class Stream:
    """A body that a thread reads ahead, because urllib3 cannot continue a read after a timeout."""

    def __init__(self, sock: socket.socket, response: BaseHTTPResponse) -> None:
        self._socket = sock
        self._process = process.current()
        self._chunks: queue.Queue[bytes | NetworkError] = queue.Queue(CHUNKS_MAX)
        self._is_closed = False
        sock.settimeout(STREAM_SILENCE_SECONDS)
        threading.Thread(target=self._read, args=(response,), name="polyarch stream", daemon=True).start()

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

    def _read(self, response: BaseHTTPResponse) -> None:
        try:
            while not self._is_closed and (chunk := response.read1(CHUNK_BYTES)):
                self._put(chunk)
            self._put(b"")
        except (*FAILURES, ValueError) as error:
            self._put(NetworkError(cause_of(error)))
        finally:
            response.close()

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
        self._nodes: dict[str, NodePool] = {}
        self._streams: weakref.WeakSet[Stream] = weakref.WeakSet()
        self._is_closed = False

    def send(self, request: Send) -> tuple[Response, Stream | None]:
        for node in list(self._nodes.values()):
            node.close_expired()
        node = self._nodes.get(request.url) or self._nodes.setdefault(request.url, new_pool(request.url, self._tls))
        try:
            if not request.is_stream:
                return self._exchange(node, request)
            # Closing a stream shuts down its socket, so no other request may ever receive that connection.
            with closing(new_pool(request.url, self._tls)) as single_use:
                return self._exchange(single_use, request)
        except FAILURES as error:
            # If a NAT has forgotten this connection, it has forgotten the idle ones too.
            node.close_idle()
            raise NetworkError(cause_of(error)) from error
        finally:
            if self._is_closed:
                node.close_idle()

    def close(self) -> None:
        with process.LOCK.get():
            self._is_closed = True
            for stream in list(self._streams):
                stream.close()
        for node in list(self._nodes.values()):
            node.close_idle()

    def _exchange(self, node: NodePool, request: Send) -> tuple[Response, Stream | None]:
        received, sock = self._begin(node, request)
        response = Response(received.status, received.headers, b"")
        if request.is_stream and response.is_success:
            return response, self._track(Stream(sock, received))
        with closing(received):
            response.body = received.read()
        return response, None

    def _begin(self, node: NodePool, request: Send) -> tuple[BaseHTTPResponse, socket.socket]:
        """Sends the request, and waits for the headers of the response."""
        seconds = seconds_max(request) if request.probe else request.silence_seconds
        sockets = []

        def before_sending(sock: socket.socket) -> float:
            sockets.append(sock)
            if request.probe:
                stack.enter_context(watched_by_thread(request, request.probe, sock, self.send))
            return seconds

        with ExitStack() as stack:
            stack.callback(BEFORE_SENDING.reset, BEFORE_SENDING.set(before_sending))
            received = node.urlopen(
                request.method,
                path_of(request.url) + request.target,
                request.body,
                headers_of(request),
                redirect=False,
                timeout=Timeout(connect=request.connect_seconds, read=seconds),
                preload_content=False,
            )
        return received, sockets[0]

    def _track(self, stream: Stream) -> Stream:
        with process.LOCK.get():
            if self._is_closed:
                stream.close()
            self._streams.add(stream)
        return stream


@functools.lru_cache(maxsize=256)
def path_of(url: str) -> str:
    return urlsplit(url).path
