"""Exposes the core's generators as blocking or asynchronous methods, so that each method is written once.

The type parameter `F` of a client or handle is its form, `Blocking` or `Async`, and selects the types of its methods.
"""

import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from ._core.calls import Scope
from ._core.effects import R, Steps
from ._core.queues import Turn
from ._drivers import Async, Blocking, Driver

F = TypeVar("F", bound=Driver)
P = ParamSpec("P")


class Bound(Generic[F]):
    """An object that belongs to a client."""

    def __init__(self, driver: F, scope: Scope) -> None:
        self._driver = driver
        self._scope = scope


class operation(Generic[P, R]):
    """Turns a generator method into a method that returns its result, or a coroutine."""

    def __init__(self, method: Callable[Concatenate[Any, P], Steps[R]]) -> None:
        self._method = method

    @overload
    def __get__(self, bound: Bound[Blocking], owner: object) -> Callable[P, R]: ...
    @overload
    def __get__(self, bound: Bound[Async], owner: object) -> Callable[P, Coroutine[Any, Any, R]]: ...
    def __get__(self, bound: Any, owner: object) -> Any:
        return bind(self._method, bound, lambda steps: bound._driver.run(steps))


class Items(Generic[R]):
    """Steps that emit items of type `R`."""

    def __init__(self, steps: Steps[None]) -> None:
        self.steps = steps


class iteration(Generic[P, R]):
    """Turns a method that returns `Items` into a method that returns a generator of the client's form."""

    def __init__(self, method: Callable[Concatenate[Any, P], Items[R]]) -> None:
        self._method = method

    @overload
    def __get__(self, bound: Bound[Blocking], owner: object) -> Callable[P, Generator[R, None, None]]: ...
    @overload
    def __get__(self, bound: Bound[Async], owner: object) -> Callable[P, AsyncGenerator[R, None]]: ...
    def __get__(self, bound: Any, owner: object) -> Any:
        return bind(self._method, bound, lambda items: bound._driver.iterate(items.steps))


def bind(method: Callable[..., Any], bound: object, perform: Callable[[Any], Any]) -> Callable[..., Any]:
    if bound is None:
        return method
    bound_method = method.__get__(bound)
    return functools.wraps(bound_method)(lambda *args, **options: perform(bound_method(*args, **options)))


@dataclass
class Opened(Generic[R]):
    """The value of a block, the steps that write at its end, and the keys that it holds until then."""

    value: R
    write: Callable[[], Steps[None]]
    turn: Turn | None = None
    discard: Callable[[], None] | None = None

    def end(self, is_failed: bool) -> Steps[None]:
        with self.turn or nullcontext():
            if self.turn:
                self.turn.leave_application()
            if not is_failed:
                yield from self.write()
            elif self.discard:
                self.discard()


class Block(Generic[F, R]):
    """A `with` or `async with` block that writes at its end, unless it raises an exception."""

    def __init__(self, driver: F, begin: Callable[[], Steps[Opened[R]]]) -> None:
        self._driver = driver
        self._begin = begin
        self._opened: list[Opened[R]] = []

    def __enter__(self: "Block[Blocking, R]") -> R:
        self._opened.append(self._driver.run_blocking(self._begin()))
        return self._opened[-1].value

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._opened:
            self._driver.run_blocking(self._opened.pop().end(kind is not None))

    async def __aenter__(self: "Block[Async, R]") -> R:
        self._opened.append(await self._driver.run_async(self._begin()))
        return self._opened[-1].value

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._opened:
            await self._driver.run_async(self._opened.pop().end(kind is not None))
