"""The largest transactions: `transactions.py SCENARIO URL COUNT`."""

import os
import sys

from client import LARGE_BYTES, batches, connect
from redis import Redis

KEPT = 100


def trim(client: Redis, count: int) -> None:
    """A capped list has grown too long."""
    for numbers in batches(count):
        client.rpush("log", *numbers)
    replies = client.pipeline().lpush("log", -1).ltrim("log", 0, KEPT - 1).execute()
    assert replies == [count + 1, True], replies
    kept = [int(item) for item in client.lrange("log", 0, -1)]
    assert kept == list(range(-1, KEPT - 1))


def set_all(client: Redis, count: int, value: bytes) -> None:
    transaction = client.pipeline()
    for number in range(count):
        transaction.set(str(number), value)
    assert transaction.execute() == [True] * count
    assert client.mget("0", str(count - 1)) == [value, value]


def commands(client: Redis, count: int) -> None:
    set_all(client, count, b"v")


def values(client: Redis, count: int) -> None:
    set_all(client, count, os.urandom(LARGE_BYTES))


if __name__ == "__main__":
    scenario = {"trim": trim, "commands": commands, "values": values}[sys.argv[1]]
    scenario(connect(sys.argv[2]), int(sys.argv[3]))
