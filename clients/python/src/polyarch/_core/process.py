"""State that a forked process must not share with its parent."""

import os
import threading
from collections.abc import Callable
from typing import Generic

from .effects import R

_forks = 0


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)


def current() -> tuple[int, int]:
    """Identifies this process. A process id can be reused, and servers such as uWSGI fork without Python's hooks."""
    return os.getpid(), _forks


class PerProcess(Generic[R]):
    """A value that each process creates for itself.

    The parent's value stays referenced, because its finalizers could close connections that the parent still uses.
    """

    def __init__(self, create: Callable[[], R]) -> None:
        self._create = create
        self._values: dict[tuple[int, int], R] = {}

    def get(self) -> R:
        process = current()
        if process in self._values:
            return self._values[process]
        return self._values.setdefault(process, self._create())


# For short critical sections. It is reentrant, because the garbage collector can end a call at any allocation.
LOCK = PerProcess(threading.RLock)
