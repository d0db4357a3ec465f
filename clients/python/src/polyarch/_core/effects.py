"""What the core can ask of a driver. The driver sends the result into the generator, or throws the exception."""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any, TypeAlias, TypeVar

import httpx

R = TypeVar("R")


@dataclass
class Send:
    """Returns the response. With `is_stream`, the body of a successful response is left to `Receive`."""

    request: httpx.Request
    is_stream: bool = False


class Receive:
    """Returns the next server-sent event of the last stream, or None at its end."""


@dataclass
class Sleep:
    seconds: float


@dataclass
class Invoke:
    """Returns the result of the application's function, which is awaited in the asynchronous form."""

    function: Callable[[], Any]


@dataclass
class Emit:
    """Passes an item to the application's loop."""

    item: Any


Effect: TypeAlias = Send | Receive | Sleep | Invoke | Emit
Steps: TypeAlias = Generator[Effect, Any, R]
