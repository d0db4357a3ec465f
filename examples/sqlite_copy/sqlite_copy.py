"""Keeps a SQLite file current with the documents of a keyspace, for reports in SQL.

The table `documents` has each `key` and its `document` as JSON. The program continues where it has stopped.
A user's token is read from POLYARCH_TOKEN.
"""

import argparse
import json
import os
import sqlite3
import sys
from contextlib import closing, suppress
from typing import Any

import polyarch

# With a write-ahead log, a report reads the last commit, and does not block the copy.
SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS documents (key TEXT PRIMARY KEY, document TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS position (id INTEGER PRIMARY KEY CHECK (id = 1), cursor TEXT NOT NULL);
"""


def follow(source: polyarch.Documents[polyarch.Blocking, Any], copy: sqlite3.Connection, once: bool) -> None:
    copy.executescript(SCHEMA)
    (cursor,) = copy.execute("SELECT cursor FROM position").fetchone() or (None,)
    for event in source.live_events(after=cursor, context=False):
        apply(event, copy)
        if event.kind == "reset":
            print("copying all documents", flush=True)
        elif event.kind == "synced":
            print("the copy is current", flush=True)
            if once:
                return


def apply(event: polyarch.LiveEvent[polyarch.Document[Any]], copy: sqlite3.Connection) -> None:
    """Commits an event together with its cursor, so that a crash leaves a copy from which the program can resume."""
    if event.kind == "reset":
        copy.execute("DELETE FROM documents")
    for key, document in event.items.items():
        text = json.dumps(document.value, ensure_ascii=False)
        copy.execute("INSERT OR REPLACE INTO documents VALUES (?, ?)", (sql_key(key), text))
    for key in event.gone:
        copy.execute("DELETE FROM documents WHERE key = ?", (sql_key(key),))
    # After a reset, there is no cursor until the new copy is complete. Reports read the old one until then.
    if event.cursor is not None:
        copy.execute("INSERT OR REPLACE INTO position VALUES (1, ?)", (event.cursor,))
        copy.commit()


def sql_key(key: str) -> str | bytes:
    """A key that is not UTF-8 becomes a BLOB."""
    data = key.encode(errors="surrogateescape")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("keyspace", help="a keyspace of kind `doc`")
    parser.add_argument("file", help="the SQLite file, which is created if it is missing")
    parser.add_argument("--url", action="append", help="a node; can be repeated (default: http://127.0.0.1:7405)")
    parser.add_argument("--once", action="store_true", help="exit when the copy is current")
    options = parser.parse_args()
    try:
        with (
            polyarch.connect(options.url or "http://127.0.0.1:7405", token=os.environ.get("POLYARCH_TOKEN")) as db,
            closing(sqlite3.connect(options.file)) as copy,
            suppress(KeyboardInterrupt),
        ):
            follow(db.documents(options.keyspace), copy, options.once)
    except (polyarch.Error, sqlite3.Error, ValueError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
