"""Session tokens.

Concurrent responses can arrive in any order, so a session merges their tokens instead of keeping the last one. A token
is a version, a count, and for each origin a server id, an epoch and a sequence number, all as LEB128 integers.
"""

import base64
from typing import TypeAlias

from .._errors import Error
from .process import LOCK, PerProcess
from .queues import WriteOrder

VERSION = 1

Seen: TypeAlias = dict[tuple[int, int], int]


class Session:
    """The writes that a client has made or read."""

    def __init__(self, token: str | None = None) -> None:
        self.token = encode(decode(token))
        self.resets = 0
        # The error of the last call that ended, if the nodes were missing writes of this session.
        self.outage: Error | None = None
        self.write_order = PerProcess(WriteOrder)

    def reset(self) -> None:
        with LOCK.get():
            self.token = encode({})
            self.resets += 1
            self.outage = None

    def record(self, token: str, carried: str | None = None, resets: int | None = None) -> None:
        """Adds a node's token. It implies the token that the request `carried`, which keeps the session small.

        `resets` is the count at the time of the request, so that a late response does not undo a reset.
        """
        if token == self.token:
            return
        seen = decode(token)
        implied = decode(carried)
        with LOCK.get():
            if resets not in (None, self.resets):
                return
            for origin, sequence in decode(self.token).items():
                if sequence > max(implied.get(origin, 0), seen.get(origin, 0)):
                    seen[origin] = sequence
            self.token = encode(seen)


def decode(token: str | None) -> Seen:
    if not token:
        return {}
    numbers = []
    number = shift = 0
    for byte in base64.b64decode(token, validate=True):
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            numbers.append(number)
            number = shift = 0
    if shift or len(numbers) < 2 or numbers[0] != VERSION or len(numbers) != 2 + 3 * numbers[1]:
        raise ValueError("not a session token, or a token of a newer release")
    return {(numbers[at], numbers[at + 1]): numbers[at + 2] for at in range(2, len(numbers), 3)}


def encode(seen: Seen) -> str:
    numbers = [VERSION, len(seen)]
    for origin, sequence in sorted(seen.items()):
        numbers += [*origin, sequence]
    data = bytearray()
    for number in numbers:
        while number >= 0x80:
            data.append(number & 0x7F | 0x80)
            number >>= 7
        data.append(number)
    return base64.b64encode(data).decode()
