"""Clients for the databases that have no suitable command line.

Usage: clients.py DATABASE PATH synced|unsynced put|rows

"put" reads lines of an ID and a value, and prints 1 for each acknowledged write.
"rows" runs the database's own check, and prints all IDs and values.
"""

import sys
import tempfile
from collections.abc import Callable, Iterable
from urllib.parse import quote

Rows = Iterable[tuple[object, object]]
Client = tuple[Callable[[str, str], object], Callable[[], Rows]]


def open_sqlite(path: str, synced: bool) -> Client:
    import sqlite3

    db = sqlite3.connect(path, timeout=120, isolation_level=None)
    assert db.execute("PRAGMA journal_mode=WAL").fetchall() == [("wal",)]
    db.execute("PRAGMA synchronous=" + ("FULL" if synced else "OFF"))
    db.execute("CREATE TABLE IF NOT EXISTS ledger (id TEXT PRIMARY KEY, value TEXT)")

    def rows() -> Rows:
        verdict = db.execute("PRAGMA integrity_check").fetchall()
        assert verdict == [("ok",)], verdict
        return db.execute("SELECT id, value FROM ledger").fetchall()

    return lambda *row: db.execute("INSERT INTO ledger VALUES (?, ?)", row), rows


def open_lmdb(path: str, synced: bool) -> Client:
    import lmdb

    env = lmdb.open(path, map_size=1 << 30, sync=synced, metasync=synced)

    def put(key: str, value: str) -> None:
        with env.begin(write=True) as txn:
            txn.put(key.encode(), value.encode())

    def rows() -> Rows:
        # LMDB has no checker, but a compacting copy walks and accounts for all pages.
        with tempfile.TemporaryDirectory() as scratch:
            env.copy(scratch, compact=True)
        with env.begin() as txn:
            return [(bytes(k).decode(), bytes(v).decode()) for k, v in txn.cursor()]

    return put, rows


def open_rocksdb(path: str, synced: bool) -> Client:
    import rocksdict

    options, write = rocksdict.Options(), rocksdict.WriteOptions()
    options.set_paranoid_checks(True)
    if synced:  # Each round then flushes and compacts, which waits for syncs.
        options.set_write_buffer_size(256 << 10)
    write.sync = synced
    db = rocksdict.Rdict(path, options)

    def rows() -> Rows:
        cursor = db.iter()  # It verifies the checksum of every block.
        cursor.seek_to_first()
        while cursor.valid():
            yield cursor.key(), cursor.value()
            cursor.next()
        cursor.status()

    return lambda key, value: db.put(key, value, write), rows


def open_mongodb(path: str, synced: bool) -> Client:
    import pymongo

    client: pymongo.MongoClient[dict[str, str]] = pymongo.MongoClient(
        "mongodb://" + quote(path, safe=""), journal=synced, retryWrites=False
    )
    db = client.drill

    def rows() -> Rows:
        if "ledger" in db.list_collection_names():
            db.validate_collection("ledger", full=True)
        return [(row["_id"], row["value"]) for row in db.ledger.find()]

    return lambda key, value: db.ledger.insert_one({"_id": key, "value": value}), rows


def main(database: str, path: str, mode: str, action: str) -> None:
    connect = {
        "sqlite": open_sqlite,
        "lmdb": open_lmdb,
        "rocksdb": open_rocksdb,
        "mongodb": open_mongodb,
    }[database]
    put, rows = connect(path, mode == "synced")
    if action == "rows":
        for row in rows():
            print(*row)
        return
    for line in sys.stdin:
        put(*line.split())
        print(1, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
