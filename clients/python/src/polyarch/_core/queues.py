"""The queues in which calls wait: for a connection, and for earlier writes of their keys."""

import time
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Self, TypeAlias

from .effects import Steps, Wait
from .process import LOCK

# The code of an edit may itself wait for the write that is queued behind the edit.
APPLICATION_SECONDS_MAX = 5.0

Name: TypeAlias = tuple[str, bytes]
"""A keyspace and a key."""

Lane: TypeAlias = tuple[str, ...]
"""Identifies calls that need the same other nodes, if any."""


class Slots:
    """A fair semaphore for threads and for the tasks of any event loop."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiters: deque[Future[None]] = deque()
        self._lock = LOCK.get()

    def acquire(self) -> Steps[None]:
        with self._lock:
            if self._free:
                self._free -= 1
                return
            granted: Future[None] = Future()
            self._waiters.append(granted)
        try:
            yield Wait(granted)
        except BaseException:
            with self._lock:
                if not granted.cancel():
                    self.release()
            raise

    def release(self) -> None:
        with self._lock:
            while self._waiters:
                granted = self._waiters.popleft()
                if not granted.cancelled():
                    granted.set_result(None)
                    return
            self._free += 1


class Lanes:
    """A queue for each lane. A call starts if fewer than `shared` run in all, or fewer than `reserved` in its lane."""

    def __init__(self, shared: int, reserved: int) -> None:
        self._shared = shared
        self._reserved = reserved
        self._total = 0
        self._running: Counter[Lane] = Counter()
        self._waiters: dict[Lane, deque[Future[None]]] = {}
        self._lock = LOCK.get()

    def acquire(self, lane: Lane) -> Steps[None]:
        with self._lock:
            if lane not in self._waiters and self._has_room(lane):
                self._count(lane, 1)
                return
            granted: Future[None] = Future()
            self._waiters.setdefault(lane, deque()).append(granted)
            self._advance(lane)
        try:
            yield Wait(granted)
        except BaseException:
            with self._lock:
                if not granted.cancel():
                    self.release(lane)
            raise

    def release(self, lane: Lane) -> None:
        with self._lock:
            self._count(lane, -1)
            # Any other lane with waiters has running calls, whose end advances it.
            self._advance(lane)

    def _advance(self, lane: Lane) -> None:
        while (waiters := self._waiters.get(lane)) and self._has_room(lane):
            granted = waiters.popleft()
            if not waiters:
                del self._waiters[lane]
            if not granted.cancelled():
                self._count(lane, 1)
                granted.set_result(None)

    def _has_room(self, lane: Lane) -> bool:
        return self._total < self._shared or self._running[lane] < self._reserved

    def _count(self, lane: Lane, change: int) -> None:
        self._total += change
        self._running[lane] += change
        if not self._running[lane]:
            del self._running[lane]


@dataclass(eq=False, slots=True)
class Group:
    """One write of a key, or consecutive writes that commute."""

    operation: str | None
    started: Future[None] | None
    """None if the group never had to wait."""
    members: int = 0
    in_application_since: float | None = None


class WriteOrder:
    """The writes of each key that have not ended, in the order of their calls. The first group of a key is running."""

    def __init__(self) -> None:
        self._queues: dict[Name, deque[Group]] = {}
        self._lock = LOCK.get()

    def enter(self, operations: Mapping[Name, str | None]) -> Steps["Turn"]:
        """Waits for the earlier writes of these keys. Each key has the name of its operation if that commutes."""
        enclosing = [turn for turn in TURNS.get() if turn.groups]
        turn = Turn(self)
        TURNS.set((*enclosing, turn))
        started = time.monotonic()
        try:
            with self._lock:
                for name, operation in operations.items():
                    if not any(outer.order is self and name in outer.groups for outer in enclosing):
                        turn.groups[name] = self._enqueue(name, operation)
            for name, group in turn.groups.items():
                while group.started and not group.started.done():
                    yield Wait(group.started, self._pass_stalled_edit(name))
        except BaseException:
            turn.end()
            raise
        turn.waited_seconds = time.monotonic() - started
        return turn

    def leave(self, groups: dict[Name, Group]) -> None:
        with self._lock:
            while groups:
                name, group = groups.popitem()
                group.members -= 1
                self._advance(name)

    def _enqueue(self, name: Name, operation: str | None) -> Group:
        queue = self._queues.setdefault(name, deque())
        if not queue or operation is None or queue[-1].operation != operation:
            queue.append(Group(operation, Future() if queue else None))
        queue[-1].members += 1
        return queue[-1]

    def _advance(self, name: Name) -> None:
        queue = self._queues.get(name)
        while queue and queue[0].members <= 0:
            queue.popleft()
        if not queue:
            self._queues.pop(name, None)
        elif queue[0].started and not queue[0].started.done():
            queue[0].started.set_result(None)

    def _pass_stalled_edit(self, name: Name) -> float:
        """Ends the turn of an edit whose code has run for too long. Returns the seconds until the next check."""
        with self._lock:
            queue = self._queues.get(name)
            if not queue or queue[0].in_application_since is None:
                return APPLICATION_SECONDS_MAX
            remaining = queue[0].in_application_since + APPLICATION_SECONDS_MAX - time.monotonic()
            if remaining > 0:
                return remaining
            queue[0].members = 0
            self._advance(name)
            return 0


class Turn:
    """The right to write some keys, until `end` or the end of a `with` block."""

    def __init__(self, order: WriteOrder) -> None:
        self.order = order
        self.groups: dict[Name, Group] = {}
        self.waited_seconds = 0.0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def end(self) -> None:
        self.order.leave(self.groups)

    def enter_application(self) -> None:
        """Lets other writes pass if the application's code takes too long."""
        for group in self.groups.values():
            group.in_application_since = time.monotonic()

    def leave_application(self) -> None:
        for group in self.groups.values():
            group.in_application_since = None

    @contextmanager
    def application(self) -> Iterator[None]:
        self.enter_application()
        try:
            yield
        finally:
            self.leave_application()


TURNS: ContextVar[tuple[Turn, ...]] = ContextVar("polyarch_turns", default=())
"""The turns of the current thread or task. The code of an edit, its tasks and a signal handler do not wait for them.

A turn that has ended holds no keys.
"""
