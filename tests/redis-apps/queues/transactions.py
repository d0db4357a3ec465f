"""A capped list that has grown too long: `trim.py trim URL COUNT`."""

import sys

from client import batches, connect

KEPT = 100

client = connect(sys.argv[2])
count = int(sys.argv[3])
for numbers in batches(count):
    client.rpush("log", *numbers)
replies = client.pipeline().lpush("log", -1).ltrim("log", 0, KEPT - 1).execute()
assert replies == [count + 1, True], replies
assert [int(item) for item in client.lrange("log", 0, -1)] == list(range(-1, KEPT - 1))
