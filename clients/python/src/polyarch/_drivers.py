"""The two forms of I/O. Each performs the effects of the core's generators."""

import asyncio
import inspect
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Generator, Iterator
from contextlib import AsyncExitStack, ExitStack, aclosing
from typing import Any

import httpx
from httpx_sse import EventSource, ServerSentEvent

from ._core.effects import Effect, Emit, Invoke, R, Receive, Send, Sleep, Steps
from ._errors import OutcomeUnknown

# Each stream keeps a connection, so a limit could block all other requests.
LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=64)


class Driver(ABC):
    @abstractmethod
    def run(self, steps: Steps[Any]) -> Any:
        """The result of the steps, or a coroutine that returns it."""

    @abstractmethod
    def iterate(self, steps: Steps[Any]) -> Any:
        """A generator of the items that the steps emit."""

    @abstractmethod
    def close(self) -> Any:
        """Closes the connections, or returns a coroutine that does."""

    def run_blocking(self, steps: Steps[R]) -> R:
        raise TypeError("the client is asynchronous; use `async with` and `retry_async`")

    async def run_async(self, steps: Steps[R]) -> R:
        raise TypeError("the client is blocking; use `with` and `retry`, or `connect_async`")


class Progress:
    """Advances steps by the outcome of their last effect."""

    def __init__(self, driver: Driver, steps: Steps[Any]) -> None:
        self._driver = driver
        self._steps = steps
        self.value: Any = None
        self.error: Exception | None = None

    def __iter__(self) -> Iterator[Effect]:
        """Yields the effects. Afterwards, `value` is the result of the steps."""
        while True:
            try:
                effect = self._steps.send(self.value) if self.error is None else self._steps.throw(self.error)
            except StopIteration as end:
                self.value = end.value
                return
            except OutcomeUnknown as unknown:
                unknown._driver = unknown._driver or self._driver
                raise
            self.value = self.error = None
            yield effect


class Blocking(Driver):
    """The form of a client whose calls block."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._http = httpx.Client(verify=tls, limits=LIMITS, trust_env=False)

    def run_blocking(self, steps: Steps[R]) -> R:
        progress = Progress(self, steps)
        for _ in self._perform(progress):
            raise AssertionError("only streams emit items")
        result: R = progress.value
        return result

    def run(self, steps: Steps[Any]) -> Any:
        return self.run_blocking(steps)

    def iterate(self, steps: Steps[Any]) -> Generator[Any, None, None]:
        return self._perform(Progress(self, steps))

    def close(self) -> None:
        self._http.close()

    def _perform(self, progress: Progress) -> Generator[Any, None, None]:
        events: Iterator[ServerSentEvent]
        with ExitStack() as stream:
            for effect in progress:
                if isinstance(effect, Emit):
                    yield effect.item
                    continue
                try:
                    match effect:
                        case Send(request, is_stream):
                            stream.close()
                            progress.value = response = self._http.send(request, stream=is_stream)
                            stream.callback(response.close)
                            if is_stream and response.is_success:
                                events = EventSource(response).iter_sse()
                            else:
                                response.read()
                        case Receive():
                            progress.value = next(events, None)
                        case Sleep(seconds):
                            time.sleep(seconds)
                        case Invoke(function):
                            progress.value = function()
                            if inspect.iscoroutine(progress.value):
                                progress.value.close()
                                raise TypeError("the client is blocking, so the function must not be `async`")
                except Exception as error:  # noqa: BLE001 - the steps handle it or raise it again
                    progress.error = error


class Async(Driver):
    """The form of a client for asyncio."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._http = httpx.AsyncClient(verify=tls, limits=LIMITS, trust_env=False)

    async def run_async(self, steps: Steps[R]) -> R:
        progress = Progress(self, steps)
        async for _ in self._perform(progress):
            raise AssertionError("only streams emit items")
        result: R = progress.value
        return result

    def run(self, steps: Steps[Any]) -> Any:
        return self.run_async(steps)

    def iterate(self, steps: Steps[Any]) -> AsyncGenerator[Any, None]:
        return self._perform(Progress(self, steps))

    async def close(self) -> None:
        await self._http.aclose()

    async def _perform(self, progress: Progress) -> AsyncGenerator[Any, None]:
        events: AsyncGenerator[ServerSentEvent, None]
        async with AsyncExitStack() as stream:
            for effect in progress:
                if isinstance(effect, Emit):
                    yield effect.item
                    continue
                try:
                    match effect:
                        case Send(request, is_stream):
                            await stream.aclose()
                            progress.value = response = await self._http.send(request, stream=is_stream)
                            stream.push_async_callback(response.aclose)
                            if is_stream and response.is_success:
                                events = await stream.enter_async_context(aclosing(EventSource(response).aiter_sse()))
                            else:
                                await response.aread()
                        case Receive():
                            progress.value = await anext(events, None)
                        case Sleep(seconds):
                            await asyncio.sleep(seconds)
                        case Invoke(function):
                            result = function()
                            progress.value = await result if inspect.isawaitable(result) else result
                except Exception as error:  # noqa: BLE001 - the steps handle it or raise it again
                    progress.error = error
