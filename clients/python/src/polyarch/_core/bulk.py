"""Reads and writes of more keys than one request can have. A node's limits are settings, so its errors reveal them."""

from collections.abc import Callable, Sequence

from .._errors import NoEffect, OutcomeUnknown, PartialWrite, Rejected, Unreplicated
from . import wire
from .calls import Form, Scope
from .effects import Steps
from .wire import Json

KEYS_MAX = 1000
BATCH_BYTES = 1 << 20
# The codes of batches that can succeed in parts.
DIVISIBLE = ("too-large", "too-many-changes", "write-too-long", "transaction-too-large", "several-owners")


def read_many(
    scope: Scope, keyspace: str, keys: Sequence[str], form: Form, read_one: Callable[[str], Steps[Json]]
) -> Steps[list[Json]]:
    def read(part: Sequence[str]) -> Steps[list[Json]]:
        if len(part) == 1:
            return [(yield from read_one(part[0]))]
        try:
            return (yield from wire.read_all(scope, keyspace, part, form))
        except NoEffect as error:
            # A node is `busy` while the keys keep changing. A set that is too large has the code `document`.
            if error.code not in ("busy", "document") and not is_too_large(error):
                raise
        half = len(part) // 2
        return (yield from read(part[:half])) + (yield from read(part[half:]))

    items: list[Json] = []
    for start in range(0, len(keys), KEYS_MAX):
        items += yield from read(keys[start : start + KEYS_MAX])
    return items


def write_many(scope: Scope, keyspace: str, edits: Sequence[Json]) -> Steps[None]:
    """Writes edits of different keys in order, in batches."""
    keys = list(map(wire.key_of, edits))
    written = 0
    size = KEYS_MAX
    with (yield from wire.take_turn(scope, keyspace, keys)) as turn:
        while batch := first_batch(edits[written : written + size]):
            try:
                yield from wire.commit_in_turn(scope, batch, waited_seconds=0 if written else turn.waited_seconds)
                written += len(batch)
            except Exception as error:
                if is_too_large(error) and len(batch) > 1:
                    size = len(batch) // 2
                elif written or isinstance(error, OutcomeUnknown | Unreplicated):
                    raise partial_write(error, keys, written, len(batch)) from error
                else:
                    raise


def is_too_large(error: Exception) -> bool:
    """A reverse proxy has a limit too."""
    return isinstance(error, Rejected) and (error.code in DIVISIBLE or (error.code, error.status) == ("http", 413))


def first_batch(edits: Sequence[Json]) -> Sequence[Json]:
    size = 0
    for count, edit in enumerate(edits, 1):
        size += sum(len(member) for member in edit.values() if isinstance(member, str))
        if size >= BATCH_BYTES:
            return edits[:count]
    return edits


def partial_write(cause: Exception, keys: list[str], written: int, failed: int) -> PartialWrite:
    if isinstance(cause, Unreplicated):
        written += failed
    error = PartialWrite(f"{written} of {len(keys)} keys were written before an error: {cause}", "partial-write")
    error.status = getattr(cause, "status", None)
    error.written = keys[:written]
    error.uncertain = keys[written : written + failed] if isinstance(cause, OutcomeUnknown) else []
    return error
