"""What the Python programs share."""

from collections.abc import Iterator

from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

WAIT_SECONDS_MAX = 900
LARGE_BYTES = 1 << 20
SMALL_BYTES = 1_000
BATCH = 1_000
# The jobs that run in the scenario `due`.
RUN_COUNT = 100


def connect(url: str) -> Redis:
    """A client that waits for late replies, and hides no lost connection by a retry."""
    return Redis.from_url(
        url,
        socket_timeout=WAIT_SECONDS_MAX,
        socket_connect_timeout=WAIT_SECONDS_MAX,
        retry=Retry(NoBackoff(), 0),
    )


def batches(count: int) -> Iterator[range]:
    return (range(start, min(start + BATCH, count)) for start in range(0, count, BATCH))
