"""Errors, grouped by the effect of the failed write."""

from collections.abc import Callable, Sequence
from typing import Any

from ._core.effects import Steps


class Error(Exception):
    """The base class of the client's errors. `code` is stable; `status` is the HTTP status, if a node responded.

    `reason` is the cause of a JWT's rejection, such as `expired`, or of a query's, such as `missing-index`.
    """

    # The wait that a 429 has demanded.
    _retry_after_seconds: float | None = None

    def __init__(self, message: str, code: str = "", status: int | None = None, reason: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.status = status
        self.reason = reason


class SchemaWarning(UserWarning):
    """`ensure` has left a step to an operator."""


class QueryWarning(UserWarning):
    """A query has met values that it could not compare or add, so its result may not be what the program means."""


class ClientClosed(Error, RuntimeError):
    """The client was closed before or during the call. A write that was in doubt raises `OutcomeUnknown` instead."""


class NoEffect(Error):
    """Nothing was written."""


class Rejected(NoEffect):
    """A node rejected the request, and would reject it again. After status 429, a later call can succeed.

    If a guard forbids a write, `guard` is its name, and `keyspace`, `key` and `path` locate the forbidden change.
    The path of the whole document is empty.

    A missing grant has the same code as a guard, `forbidden`, but no `guard`.
    """

    guard: str | None = None
    keyspace: str | None = None
    key: str | None = None
    path: str | None = None


class ConditionFailed(Rejected):
    """A condition does not hold, or since the read, a certified key has changed or the edited data was removed."""


class Unavailable(NoEffect):
    """No node could serve the request in time. The call can be made again.

    `code` is a node's reason, such as `no-quorum`, or else `unreachable`.
    """


class SessionBehind(Unavailable):
    """The reachable nodes are missing writes of the session. `Client.reset_session` continues without them."""


class OpenConflict(NoEffect):
    """The call would discard one of several concurrent values.

    An edit changes a field with an open conflict, or a handle of `values` has read a key with several siblings.
    """


class InvalidValue(NoEffect, ValueError):
    """A value does not match the type of its handle or is not JSON, or a read would not return the written value."""


class Unreplicated(Error):
    """The write stands, but its write concern was not met in time. Do not repeat it."""


class PartialWrite(Error):
    """`put_many` failed after it may have written some keys. `__cause__` is the error of the batch that failed.

    `written` has the keys that were written, and `uncertain` those of a batch whose outcome is unknown.
    """

    written: Sequence[str] = ()
    uncertain: Sequence[str] = ()


class OutcomeUnknown(Error):
    """The write was sent, and may have taken effect. Use `retry` instead of making the call again."""

    # The core sets the steps that repeat the write, and the driver sets itself.
    _steps: Callable[[], Steps[object]] | None = None
    _driver: Any = None

    def __reduce__(self) -> tuple[Any, ...]:
        """A worker process can return the error, but only its own client can repeat the write."""
        return type(self), self.args, vars(self) | {"_steps": None, "_driver": None}

    @property
    def can_retry(self) -> bool:
        """Whether the write has an idempotency key, which `retry` needs.

        It is false for resolutions, for changes of keyspaces, rules or links, if the node has rejected the idempotency
        key, and for an unpickled exception. Read the current state before you repeat such a write.
        """
        return self._steps is not None

    def retry(self) -> None:
        """Sends the same write again, so that it takes effect once. Raises the errors of the original call."""
        if self._steps is None:
            raise self
        self._driver.run_blocking(self._steps())

    async def retry_async(self) -> None:
        """Like `retry`, for a client of `connect_async`."""
        if self._steps is None:
            raise self
        await self._driver.run_async(self._steps())
