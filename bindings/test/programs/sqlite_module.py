"""Checks btrlog.sqlite against the nodes in the first argument. It runs in an empty directory, and prints nothing."""

import _sqlite3
import contextlib
import os
import re
import sqlite3
import subprocess
import sys
import threading
import unittest
from datetime import timedelta
from pathlib import Path

import btrlog
from btrlog.sqlite import allow_takeover, connect, last_error, uri

NODES = sys.argv[1].split(",")
check = unittest.TestCase()


def items(db: sqlite3.Connection) -> list[str]:
    return [row[0] for row in db.execute("SELECT item FROM orders")]


def fill(db: sqlite3.Connection) -> None:
    db.executescript("CREATE TABLE orders(item); INSERT INTO orders VALUES('tea')")


def a_child_may_connect_after_uri() -> None:
    name = uri("forked.db", log="forked", nodes=NODES, create=True)
    check.assertIsNone(last_error())
    check.assertEqual(len(os.listdir("/proc/self/task")), 1)
    if os.fork() == 0:
        with contextlib.closing(sqlite3.connect(name, uri=True)) as db:
            fill(db)
        os._exit(0)
    check.assertEqual(os.wait()[1], 0)
    with contextlib.closing(connect("parent.db", log="forked", nodes=NODES, read_only=True)) as db:
        check.assertEqual(items(db), ["tea"])
        check.assertRaisesRegex(sqlite3.OperationalError, "readonly", db.execute, "DELETE FROM orders")


def any_path_and_option_arrive_unchanged() -> None:
    text = "a b?mode=ro&c#d%41+é"
    for i, path in enumerate([Path(text), f"/{os.getcwd()}/slashes", os.fsdecode(b"\xff.db"), "file:x"]):
        db = connect(path, log=f"odd{i}", nodes=NODES, opener=text, log_timeout=60, create=True)
        with contextlib.closing(db):
            fill(db)
        check.assertGreater(os.path.getsize(path), 0)
    with btrlog.connect(nodes=NODES) as client:
        check.assertEqual(client.info("odd0")["opener"].rpartition(", SQLite ")[0], text)
    check.assertEqual(len(set(re.findall(r"/\S*libbtrlog\S*", Path("/proc/self/maps").read_text("latin-1")))), 1)


def sqlite_gets_its_own_arguments() -> None:
    class Mine(sqlite3.Connection):
        pass

    with (
        contextlib.closing(connect("own.db", log="own", nodes=NODES, opener="x", create=True)) as plain,
        contextlib.closing(
            connect("own.db", opener="x", log="own", nodes=NODES, factory=Mine, isolation_level=None, timeout=0.25)
        ) as db,
    ):
        check.assertIs(type(plain), sqlite3.Connection)
        check.assertIsInstance(db, Mine)
        check.assertIsNone(db.isolation_level)
        check.assertEqual(db.execute("PRAGMA busy_timeout").fetchone(), (250,))


def failures_have_their_causes() -> None:
    for _ in range(2):  # the same cause again is not a stale one
        with check.assertRaisesRegex(sqlite3.OperationalError, "unable to open.*nowhere") as failure:
            connect("absent.db", log="nowhere", nodes=NODES, read_only=True)
        check.assertEqual(failure.exception.sqlite_errorname, "SQLITE_CANTOPEN")
    with check.assertRaisesRegex(sqlite3.OperationalError, "^unable to open database file$"):
        connect("long/" * 500, log="long", nodes=NODES)  # SQLite refuses this without the extension

    with contextlib.closing(connect("old.db", log="fenced", nodes=NODES, create=True)) as old:
        fill(old)
        connect("new.db", log="fenced", nodes=NODES).close()
        check.assertRaises(sqlite3.OperationalError, old.executescript, "DELETE FROM orders")
        check.assertRegex(str(last_error()), "fenced.*old.db")
    causes: list[str | None] = []
    thread = threading.Thread(target=lambda: causes.append(last_error()))
    thread.start()
    thread.join()
    check.assertEqual(causes, [None])


def an_open_neither_creates_nor_takes_back() -> None:
    with check.assertRaisesRegex(sqlite3.OperationalError, "btrlog log create --kind sqlite turns"):
        connect("turns.db", log="turns", nodes=NODES)
    with contextlib.closing(connect("turns.db", log="turns", nodes=NODES, create=True)) as db:
        fill(db)
    other = f"import btrlog.sqlite; btrlog.sqlite.connect('other.db', log='turns', nodes={NODES!r}).close()"
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([sys.executable, "-c", other], check=True, env=environment)
    with check.assertRaisesRegex(sqlite3.OperationalError, "this host was fenced"):
        connect("turns.db", log="turns", nodes=NODES)
    allow_takeover("turns")
    with contextlib.closing(connect("turns.db", log="turns", nodes=NODES)) as db:
        check.assertEqual(items(db), ["tea"])


def options_become_parameters() -> None:
    start = "file:///db?vfs=btrlog&log=a"
    for options, query in [
        ({"history": 7 * 86400, "takeover_after": 1.5}, "&history=604800000ms&takeover_after=1500ms"),
        ({"takeover_after": 0, "standby": True}, "&standby=true&takeover_after=0"),
        ({"history": "7d", "takeover_after": timedelta(seconds=2)}, "&history=7d&takeover_after=2000ms"),
        ({"create": False}, ""),
        ({"create": True}, "&create=true"),
        ({"history": 1e-9}, "&history=1ms"),
        ({"follow": True}, "&mode=ro&follow=true"),
        ({"archive_only": True}, "&mode=ro&archive_only=true"),
        ({"follow": False, "read_only": False, "history": None}, ""),
    ]:
        check.assertEqual(uri("/db", log="a", **options), start + query)
    for error, options in [
        (ValueError, {"follow": True, "read_only": False}),
        (ValueError, {"history": -1}),
        (ValueError, {"history": float("nan")}),
        (ValueError, {"key_file": "a\0b"}),
        (ValueError, {"standby": True, "follow": True}),
        (TypeError, {"history": True}),
        (TypeError, {"follow": "false"}),
        (TypeError, {"keyfile": "misspelled"}),
    ]:
        for function in (uri, connect):
            check.assertRaises(error, function, "refused.db", log="a", nodes=NODES, **options)
    check.assertRaises(ValueError, connect, ":memory:", log="a", nodes=NODES)
    check.assertFalse(os.path.exists("refused.db"))


def a_python_without_extensions_gets_advice() -> None:
    """Takes away both ways to load one: the method, and the function in the module's libraries."""
    sqlite3.Connection = object
    _sqlite3.__file__ = "libc.so.6"
    btrlog._extension._sqlite.cache_clear()
    with check.assertRaisesRegex(sqlite3.NotSupportedError, "--enable-loadable-sqlite-extensions"):
        connect("refused.db", log="a", nodes=NODES)


a_child_may_connect_after_uri()  # first, because the others start the library's threads
any_path_and_option_arrive_unchanged()
sqlite_gets_its_own_arguments()
failures_have_their_causes()
an_open_neither_creates_nor_takes_back()
options_become_parameters()
a_python_without_extensions_gets_advice()
