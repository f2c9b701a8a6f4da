"""turns_green.py NODES gevent|eventlet commits and replays beside a green thread that ticks."""

import importlib
import sys
import time
import unittest
import warnings

import btrlog
from streak import SLOW_CALLS, Streak

NODES, LIBRARY = sys.argv[1:]
expect = unittest.TestCase()
streak = Streak()


def tick() -> None:
    while True:
        time.sleep(0.001)
        streak.tick()


def start_ticking() -> None:
    """The patch comes after the import of btrlog, which is the harder order."""
    warnings.simplefilter("ignore")  # eventlet advises against its own use
    if LIBRARY == "gevent":
        importlib.import_module("gevent.monkey").patch_all()
    else:
        importlib.import_module("eventlet").monkey_patch()
    importlib.import_module(LIBRARY).spawn(tick)


def write(writer: btrlog.Writer) -> None:
    for _ in range(1000):
        streak.count(writer.append(b"x"))
    for _ in range(1000):
        streak.count(writer.append_batch([b"x"]))

    # Every sync gives way. Eventlet may serve the first one's event before it starts a new thread.
    for _ in range(100):
        lsn = writer.append(b"x")
        ran: list[int] = []
        importlib.import_module(LIBRARY).spawn(ran.append, lsn)
        writer.sync(lsn)
        writer.sync(lsn)
        expect.assertEqual(ran, [lsn])


start_ticking()
with btrlog.connect(nodes=NODES, timeout=60) as client:
    client.create(LIBRARY, window=SLOW_CALLS)
    with client.open_writer(LIBRARY) as opened:
        write(opened)
    for record in client.open_reader("million").scan(last=SLOW_CALLS):
        streak.count(record.lsn)
