"""The write concern of routes that do not accept one, such as schema changes. An empty batch waits for it instead."""

import contextlib
from dataclasses import replace

from .._errors import Unreplicated
from .calls import Call, Scope
from .effects import R, Steps
from .session import Session


def with_concern(scope: Scope, write: Steps[R]) -> Steps[R]:
    """Runs `write`, and then waits for the write concern."""
    yield from check_concern(scope)
    result = yield from write
    yield from await_concern(scope)
    return result


def await_concern(scope: Scope) -> Steps[None]:
    """Waits until enough nodes have the session's writes."""
    if scope.write_concern in (None, 1):
        return
    try:
        yield from Call(scope, "wait", "POST", "/v1/batch", {"edits": []}).send()
    except Unreplicated:
        raise
    except Exception as error:
        # The other errors, including those of a token function, state that nothing was written.
        message = f"the write stands, but its write concern could not be checked ({error})"
        raise Unreplicated(message, "unreplicated") from error


def check_concern(scope: Scope) -> Steps[None]:
    """Lets a node reject a concern that can never be met, before anything is written."""
    if scope.write_concern in (None, 1, "majority", "all"):
        return
    # The node gets no time to wait, so it must not need the session's writes.
    with contextlib.suppress(Unreplicated):
        yield from Call(replace(scope, session=Session()), "check", "POST", "/v1/batch", {"edits": []}).send()
