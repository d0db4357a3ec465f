"""Exposes the core's generators as blocking or asynchronous methods, so that each method is written once.

The type parameter `F` of a client or handle is its form, `Blocking` or `Async`, and selects the types of its methods.
"""

import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from ._core.calls import Scope
from ._core.effects import R, Steps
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


class Block(Generic[F, R]):
    """A `with` or `async with` block that writes at its end, unless it raises an exception."""

    def __init__(self, driver: F, begin: Callable[[], Steps[tuple[R, Callable[[], Steps[None]]]]]) -> None:
        self._driver = driver
        self._begin = begin
        self._end: Callable[[], Steps[None]] | None = None

    def __enter__(self: "Block[Blocking, R]") -> R:
        value, self._end = self._driver.run_blocking(self._begin())
        return value

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None and self._end:
            self._driver.run_blocking(self._end())

    async def __aenter__(self: "Block[Async, R]") -> R:
        value, self._end = await self._driver.run_async(self._begin())
        return value

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None and self._end:
            await self._driver.run_async(self._end())
