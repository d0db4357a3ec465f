"""Requests whose body can take longer than the timeout.

The system's buffers and proxies hide the progress of an upload. The node ends one that stalls, so an upload counts as
progressing while its node responds on another connection, and the slowest line could still be sending it.
"""

import asyncio
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from .._core.effects import NetworkError, Response, Send
from .connections import FAILURES

# A node rejects an upload that is slower.
BYTES_PER_SECOND_MIN = 1000
PROBES_PER_SILENCE = 4
# A proxy responds with 5xx for a node that is down.
DOWN_STATUS_MIN = 500


def seconds_max(request: Send) -> float:
    return len(request.body or b"") / BYTES_PER_SECOND_MIN + request.silence_seconds


@contextmanager
def watched_by_thread(
    request: Send, probe: Send, sock: socket.socket, send: Callable[[Send], tuple[Response, object]]
) -> Iterator[None]:
    """Shuts down the socket of an upload if the node is silent."""
    ended = threading.Event()
    expired = threading.Event()
    lock = threading.Lock()
    interval = request.silence_seconds / PROBES_PER_SILENCE

    def watch() -> None:
        deadline = time.monotonic() + request.silence_seconds
        while not ended.wait(min(interval, deadline - time.monotonic())) and (left := deadline - time.monotonic()) > 0:
            with suppress(NetworkError):
                response, _ = send(replace(probe, connect_seconds=left, silence_seconds=left))
                if response.status < DOWN_STATUS_MIN:
                    deadline = time.monotonic() + request.silence_seconds
        with lock, suppress(OSError):
            if not ended.is_set():
                expired.set()
                # The method of a TLS socket would first turn off the encryption, while the upload still writes.
                socket.socket.shutdown(sock, socket.SHUT_RDWR)

    threading.Thread(target=watch, name="polyarch upload", daemon=True).start()
    try:
        yield
    except FAILURES as error:
        if expired.is_set():
            raise TimeoutError("timed out") from error
        raise
    finally:
        with lock:
            ended.set()
        # A response can have closed the socket.
        with suppress(OSError):
            sock.settimeout(request.silence_seconds)


@contextmanager
def watched_by_task(
    request: Send, probe: Send, timeout: asyncio.Timeout, send: Callable[[Send], Awaitable[tuple[Response, object]]]
) -> Iterator[None]:
    """Postpones the timeout of an upload while the node responds."""
    loop = asyncio.get_running_loop()
    until = loop.time() + seconds_max(request)

    async def watch() -> None:
        while True:
            await asyncio.sleep(request.silence_seconds / PROBES_PER_SILENCE)
            with suppress(NetworkError):
                response, _ = await send(probe)
                if response.status < DOWN_STATUS_MIN and not timeout.expired():
                    timeout.reschedule(min(loop.time() + request.silence_seconds, until))

    task = loop.create_task(watch())
    try:
        yield
    finally:
        task.cancel()
