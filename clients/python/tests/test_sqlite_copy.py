"""The example that keeps a SQLite file current."""

import json
import runpy
import sqlite3
import subprocess
import sys
import uuid
from contextlib import closing
from pathlib import Path

import pytest
from cluster import DEADLINE_SECONDS, eventually

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples/sqlite_copy/sqlite_copy.py"


@pytest.fixture
def everywhere(admin):
    return admin.with_options(write_concern="all")


@pytest.fixture
def orders(everywhere):
    keyspace = f"orders-{uuid.uuid4().hex[:8]}"
    everywhere.create_keyspace(keyspace, "doc")
    return everywhere.documents(keyspace)


def select(file, query):
    with closing(sqlite3.connect(file, timeout=DEADLINE_SECONDS)) as copy:
        return copy.execute(query).fetchall()


def copied(file):
    return {key: json.loads(document) for key, document in select(file, "SELECT * FROM documents")}


def test_the_copy_follows_changes_and_resumes_at_another_node_after_a_kill(dev, orders, tmp_path):
    file = tmp_path / "orders.db"
    command = [sys.executable, EXAMPLE, orders.keyspace, file, "--url"]
    orders.put_many([("a", {"shop": "rome", "total": 1}), ("b", {}), (b"\xff", {"shop": "paris", "total": 2})])
    with subprocess.Popen([*command, dev.urls[0]], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert [process.stdout.readline() for _ in range(2)] == ["copying all documents\n", "the copy is current\n"]
            assert copied(file).keys() == {"a", "b", b"\xff"}
            orders.patch("a", {"total": 5})
            orders.delete("b")
            expected = {"a": {"shop": "rome", "total": 5}, b"\xff": {"shop": "paris", "total": 2}}
            eventually(lambda: copied(file) == expected)
        finally:
            process.kill()

    orders.delete(b"\xff")
    orders.put_many({"c": {"shop": "rome", "total": 3}, "d": {"shop": "köln", "total": 4}})
    resumed = subprocess.run([*command, dev.urls[1], "--once"], capture_output=True, text=True, check=True)
    assert resumed.stdout == "the copy is current\n"
    print_report = [sys.executable, "tests/manual/page.py", "examples/sqlite_copy/README.md", "sql"]
    report = subprocess.check_output(print_report, cwd=ROOT, text=True)
    assert select(file, report) == [("rome", 2, 8), ("köln", 1, 4)]


def test_a_reset_replaces_the_copy_only_when_the_new_one_is_complete(dev, orders, tmp_path):
    example = runpy.run_path(str(EXAMPLE))
    file = tmp_path / "orders.db"
    orders.put("old", {})
    with closing(sqlite3.connect(file)) as copy:
        example["follow"](orders, copy, once=True)
    ((cursor,),) = select(file, "SELECT cursor FROM position")
    dev.run("keyspace", "truncate", orders.keyspace, "--yes", "--write-concern", "all")
    orders.put("new", {})

    with closing(sqlite3.connect(file)) as copy, closing(orders.live_events(after=cursor)) as events:
        for kind in ("reset", "keys"):
            event = next(events)
            example["apply"](event, copy)
            assert (event.kind, copied(file)) == (kind, {"old": {}})

    with closing(sqlite3.connect(file)) as copy:
        example["follow"](orders, copy, once=True)
    assert copied(file) == {"new": {}}
