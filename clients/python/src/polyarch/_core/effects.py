"""What the core can ask of a driver. The driver sends the result into the generator, or throws the exception."""

import math
import random
import ssl
from collections.abc import Callable, Generator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, TypeAlias, TypeVar

R = TypeVar("R")


@dataclass(slots=True)
class Send:
    """Returns a `Response`, or raises `NetworkError`. The body of a successful stream is left to `Receive`."""

    method: str
    url: str
    """The node's URL."""
    target: str
    """The encoded path and query."""
    headers: dict[str, str]
    body: bytes | None
    connect_seconds: float
    silence_seconds: float
    is_stream: bool = False
    probe: "Send | None" = None
    """For a large body: a request whose responses show that the node is not silent."""


@dataclass(slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    """Looked up by names in lower case."""
    body: bytes

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300


class NetworkError(Exception):
    """A failure of a connection. `is_sent` is false if no byte of the request has left."""

    def __init__(self, cause: BaseException | str, is_sent: bool = True) -> None:
        super().__init__(str(cause) or type(cause).__name__)
        self.is_sent = is_sent
        self.is_untrusted = isinstance(cause, ssl.SSLCertVerificationError)


@dataclass(slots=True)
class Receive:
    """Returns the next bytes of the last stream, which are empty at its end, or None after `seconds`."""

    seconds: float | None = None


@dataclass(slots=True)
class Sleep:
    seconds: float


@dataclass(slots=True)
class Wait:
    """Returns when the future is done, or after `seconds`."""

    future: Future[None]
    seconds: float | None = None


@dataclass(slots=True)
class Spawn:
    """Runs steps in the background."""

    steps: "Steps[None]"
    needs_this_thread: bool = False
    """For the application's code, which can use objects of its thread. A blocking driver then waits for the steps."""


@dataclass(slots=True)
class Invoke:
    """Returns the result of the application's function, which is awaited in the asynchronous form."""

    function: Callable[[], Any]


@dataclass(slots=True)
class Emit:
    """Passes an item to the application's loop."""

    item: Any


Effect: TypeAlias = Send | Receive | Sleep | Wait | Spawn | Invoke | Emit
Steps: TypeAlias = Generator[Effect, Any, R]


def sleep_at_least(seconds: float, seconds_max: float = math.inf) -> Sleep:
    """Adds jitter, so that rejected calls do not return together."""
    return Sleep(min(random.uniform(1, 1.5) * seconds, seconds_max))


def backoff(failures: int) -> Sleep:
    return Sleep(random.uniform(0.5, 1) * min(0.01 * 2 ** min(failures, 10), 1))
