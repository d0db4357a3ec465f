"""Connections of aiohttp."""

import asyncio
import io
import ssl
import weakref
from collections.abc import AsyncGenerator
from contextlib import nullcontext

import aiohttp
from yarl import URL

from .._core import process
from .._core.effects import NetworkError, Response, Send
from . import IDLE_SECONDS, STREAM_SILENCE_SECONDS, headers_of
from .uploads import watched_by_task

HEADER_BYTES_MAX = 64 << 10
# aiohttp warns about larger bodies unless they are files.
PLAIN_BODY_BYTES_MAX = 1 << 20
FAILURES = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError)
NOT_SENT = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError)


class Stream:
    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._response = response
        self._process = process.current()
        self._loop = asyncio.get_running_loop()

    async def receive(self, seconds: float | None) -> bytes | None:
        if self._process != process.current() or self._loop is not asyncio.get_running_loop():
            return b""
        content = self._response.content
        try:
            try:
                async with asyncio.timeout(STREAM_SILENCE_SECONDS if seconds is None else seconds):
                    return await content.readany()
            except TimeoutError:
                # If the application blocked the loop, data can have arrived together with the timeout.
                chunk = content.read_nowait()
                if not chunk and seconds is None:
                    raise
                return chunk or None
        except FAILURES as error:
            raise NetworkError(error) from error

    def close(self) -> None:
        if self._process == process.current():
            self._response.close()


class Connector(aiohttp.TCPConnector):
    def __del__(self, _warnings: object = None) -> None:
        """A client need not be closed, so aiohttp must not log an error."""


class Pool:
    """The connections of one event loop. They are closed when the loop shuts down or the pool is collected."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        connector = Connector(ssl=tls, limit=0, keepalive_timeout=IDLE_SECONDS, use_dns_cache=False)
        self._session = aiohttp.ClientSession(
            connector=connector,
            cookie_jar=aiohttp.DummyCookieJar(),
            max_field_size=HEADER_BYTES_MAX,
        )
        self._streams: weakref.WeakSet[Stream] = weakref.WeakSet()
        self._lifetime = lifetime(connector)
        weakref.finalize(self, self._session.detach)

    @property
    def is_closed(self) -> bool:
        return self._session.closed

    async def open(self) -> None:
        await anext(self._lifetime)

    async def close(self) -> None:
        for stream in list(self._streams):
            stream.close()
        await self._lifetime.aclose()

    async def send(self, request: Send) -> tuple[Response, Stream | None]:
        is_large = request.body is not None and len(request.body) > PLAIN_BODY_BYTES_MAX
        try:
            # The timeouts of aiohttp do not cover an upload that stalls.
            async with asyncio.timeout(request.silence_seconds) as timeout:
                with watched_by_task(request, request.probe, timeout, self.send) if request.probe else nullcontext():
                    received = await self._session.request(
                        request.method,
                        URL(request.url + request.target, encoded=True),
                        headers=headers_of(request),
                        data=io.BytesIO(request.body or b"") if is_large else request.body,
                        allow_redirects=False,
                        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
                        timeout=aiohttp.ClientTimeout(connect=request.connect_seconds),
                        middlewares=(send_once,) if request.method in ("PUT", "DELETE") else (),
                    )
            response = Response(received.status, received.headers, b"")
            if request.is_stream and response.is_success:
                stream = Stream(received)
                self._streams.add(stream)
                return response, stream
            response.body = await read(received, request.silence_seconds)
        except FAILURES as error:
            raise NetworkError(error, is_sent=not isinstance(error, NOT_SENT)) from error
        return response, None


async def read(response: aiohttp.ClientResponse, silence_seconds: float) -> bytes:
    try:
        chunks = [response.content.read_nowait()]
        while not response.content.at_eof():
            async with asyncio.timeout(silence_seconds):
                chunks.append(await response.content.readany())
    except BaseException:
        response.close()
        raise
    response.release()
    return b"".join(chunks)


async def send_once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """aiohttp repeats a PUT or DELETE after a disconnect, which would report the error of the second attempt."""
    try:
        return await send(request)
    except FAILURES as error:
        raise NetworkError(error, is_sent=not isinstance(error, NOT_SENT)) from error


async def lifetime(connector: Connector) -> AsyncGenerator[None, None]:
    """asyncio has no hook for the end of a loop, but it closes the generators that have started."""
    try:
        yield
    finally:
        await connector.close()
