"""What all sessions of one `connect` share: the nodes with their state, and the credentials."""

import time
from contextlib import suppress
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime

from .._errors import Error
from .credentials import Credentials, TokenFunction, header_word
from .process import PerProcess
from .queues import Lane, Lanes, Slots

CALLS_SHARED = 32
CALLS_RESERVED = 4
CALLS_MAX = 128
PROBE_INTERVAL_SECONDS = 1.0


@dataclass(eq=False)
class Node:
    """Times are those of the monotonic clock."""

    url: str
    server_id: int | None = None
    is_up: bool = True
    probe_at: float = 0
    responded_at: float = 0
    clock_ahead_seconds: float = 0
    avoided_until: dict[Lane, float] = field(default_factory=dict)
    """The lanes for which this node could not reach the other nodes."""
    _date: str | None = None

    def record_response(self, date: str | None) -> None:
        self.responded_at = time.monotonic()
        if date != self._date:
            self._date = date
            with suppress(ValueError):
                self.clock_ahead_seconds = parsedate_to_datetime(date or "").timestamp() - time.time()

    def mark_down(self, extra_seconds: float = 0) -> None:
        self.is_up = False
        self.probe_at = time.monotonic() + PROBE_INTERVAL_SECONDS + extra_seconds

    def avoid(self, lane: Lane, extra_seconds: float) -> None:
        self.avoided_until[lane] = time.monotonic() + PROBE_INTERVAL_SECONDS + extra_seconds


class Nodes:
    def __init__(self, urls: list[str], token: str | TokenFunction | None, placement: str | None) -> None:
        self.all = [Node(url) for url in urls]
        self.lanes = PerProcess(lambda: Lanes(CALLS_SHARED, CALLS_RESERVED))
        self.slots = PerProcess(lambda: Slots(CALLS_MAX))
        # The error of the last call that ended, if no node served it.
        self.outage: Error | None = None
        # The lanes whose last call waited in vain for other nodes.
        self.stalled: set[Lane] = set()
        # The member that last read or wrote data, or 0.
        self.last_server_id = 0
        # The first member that the client reached. With the login, it is the writer of plain puts at every node.
        self.home: int | None = None
        self.headers: dict[str, str] = {}
        self.credentials = Credentials(token)
        if placement is not None:
            self.headers["Polyarch-Placement"] = header_word("placement", placement)

    def record_reached(self, server_id: int) -> None:
        if self.home is None:
            self.home = server_id

    def in_order(self, lane: Lane = ()) -> list[Node]:
        """The nodes that are up, those that the lane avoids, and then the others, each in the listed order."""
        now = time.monotonic()
        return sorted(self.all, key=lambda node: (not node.is_up, node.avoided_until.get(lane, 0) > now))

    def due_for_probe(self) -> list[Node]:
        """The nodes that calls would prefer if they were up. While all are down, the calls themselves try them."""
        due: list[Node] = []
        for node in self.all:
            if node.is_up:
                return due
            if time.monotonic() >= node.probe_at:
                due.append(node)
        return []
