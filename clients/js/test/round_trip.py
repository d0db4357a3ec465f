"""Reads what the JavaScript client wrote, writes the same values, and prints the session token."""

import sys

import polyarch

DOCUMENT = {
    "big": 2**53 + 1,
    "list": [2**64 - 1, -(2**63), 1e18, 0.1],
    "a/~": {"no": None},
}
BINARY = bytes(range(256))
TAGS = {"a/b", "🙂"}

with polyarch.connect([sys.argv[1]], session=sys.argv[2], timeout=90) as db:
    documents = db.documents("doc")
    read = documents.get("js/a/../é").value
    assert read == DOCUMENT, read
    assert [type(number) for number in read["list"]] == [int, int, float, float]
    assert db.values("lww").get(b"js/\xff") == BINARY
    assert db.siblings("mv").get("js/null") == [b"null"]
    assert db.sets("set").get("js/tags") == TAGS
    assert db.counters("counter").get("js/count") == 2**62 + 1

    with documents.edit("js/a/../é") as document:
        document["big"] += 2
    documents.put("py/a/../é", DOCUMENT)
    db.values("lww").put(b"py/\xff", BINARY)
    db.siblings("mv").put("py/null", b"null")
    db.sets("set").add("py/tags", *TAGS)
    db.counters("counter").add("py/count", 2**62 + 1)
    print(db.session_token)
