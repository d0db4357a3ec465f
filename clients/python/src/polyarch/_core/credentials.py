"""The token of a client, and its renewal."""

import re
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import TypeAlias

from .._errors import Unavailable
from . import process
from .effects import Invoke, Sleep, Spawn, Steps, Wait, backoff

# The code of an `Unavailable` whose cause is the token function, and no node.
TOKEN_FUNCTION = "token-function"
# A call with a shorter timeout still waits this long for the function.
RENEWAL_SECONDS_MIN = 2.0

TokenFunction: TypeAlias = Callable[[], str | Awaitable[str]]


@dataclass(eq=False)
class Bearer:
    """One result of the function."""

    authorization: str = field(repr=False)
    was_accepted: bool = False
    is_rejected: bool = False


@dataclass(eq=False)
class Renewal:
    """One call of the function, which all requests of its process wait for."""

    process_id: tuple[int, int] = field(default_factory=process.current)
    ended: Future[None] = field(default_factory=Future)
    error: Exception | None = None


class Credentials:
    """Reads no expiry from a token, because this machine's clock can be wrong. Only nodes decide."""

    def __init__(self, token: str | TokenFunction | None) -> None:
        self._function = token if callable(token) else None
        self.is_renewable = self._function is not None
        self.current = None if token is None or callable(token) else bearer_of(token)
        self._renewal: Renewal | None = None
        # The calls of the function since a node last accepted one of its tokens.
        self._failures = 0
        self._paused_until = 0.0

    @property
    def needs_renewal(self) -> bool:
        return self.is_renewable and (self.current is None or self.current.is_rejected)

    def renew(self, timeout: float) -> Steps[None]:
        """Waits for a token. Raises the exception of the function, or `Unavailable` if the function hangs."""
        if (pause := self._paused_until - time.monotonic()) > 0:
            yield Sleep(pause)
        with process.LOCK.get():
            if not self.needs_renewal:
                return
            running = self._renewal
            renewal = running if running and running.process_id == process.current() else Renewal()
            self._renewal = renewal
        if renewal is not running:
            # In a task of its own, the function is not cancelled with this call while other calls wait for it.
            yield Spawn(self._invoke(renewal), needs_this_thread=True)
        seconds = max(timeout, RENEWAL_SECONDS_MIN)
        yield Wait(renewal.ended, seconds)
        self._fail(renewal, Unavailable(f"the token function did not return within {seconds:g} s", TOKEN_FUNCTION))
        if renewal.error and self.needs_renewal:
            raise renewal.error

    def accept(self, bearer: Bearer | None) -> None:
        if bearer and not bearer.was_accepted:
            bearer.was_accepted = True
            self._failures = 0

    def discard(self, rejected: Bearer | None) -> None:
        """Lets the next request call the function, unless the rejected token was already replaced."""
        with process.LOCK.get():
            if rejected and not rejected.is_rejected:
                rejected.is_rejected = True
                if not rejected.was_accepted:
                    self._pause()

    def _invoke(self, renewal: Renewal) -> Steps[None]:
        assert self._function
        try:
            self._succeed(bearer_of((yield Invoke(self._function))))
        except Exception as error:  # noqa: BLE001 - the waiting calls raise it
            self._fail(renewal, error)
        finally:
            self._fail(renewal, Unavailable("the token function was cancelled", TOKEN_FUNCTION))

    def _succeed(self, bearer: Bearer) -> None:
        with process.LOCK.get():
            # The token of a call that took too long is still used, unless a later call was faster.
            if self.needs_renewal:
                self.current = bearer
            renewal = self._renewal
            self._renewal = None
            if renewal:
                renewal.ended.set_result(None)

    def _fail(self, renewal: Renewal, error: Exception) -> None:
        """Does nothing if the renewal has already ended."""
        with process.LOCK.get():
            if renewal is self._renewal:
                self._renewal = None
                self._pause()
                renewal.error = error
                renewal.ended.set_result(None)

    def _pause(self) -> None:
        self._failures += 1
        self._paused_until = time.monotonic() + backoff(self._failures).seconds


def bearer_of(token: object) -> Bearer:
    if not isinstance(token, str):
        raise TypeError(f"`token` must be a str or a function that returns one, not {type(token).__name__}")
    return Bearer("Bearer " + header_word("token", token.strip()))


def header_word(name: str, text: str) -> str:
    if not re.fullmatch(r"[!-~]+", text):
        raise ValueError(f"`{name}` must be printable ASCII without spaces, and not empty")
    return text
