"""warned.py NODES HOW has a writer fenced, which its client warns of, and ends in the way that HOW names."""

import contextlib
import importlib
import os
import signal
import sys
import unittest
import warnings

NODES, HOW = sys.argv[1:]
with warnings.catch_warnings(action="ignore"):  # eventlet advises against its own use
    if HOW == "gevent":
        importlib.import_module("gevent.monkey").patch_all()
    elif HOW == "eventlet":
        importlib.import_module("eventlet").monkey_patch()

import gc
import logging
import threading
import time
from collections.abc import Callable

import btrlog

expect = unittest.TestCase()
heard: list[logging.LogRecord] = []


class Listener(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if "writer ended" in record.getMessage():
            heard.append(record)


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        expect.assertLess(time.monotonic(), deadline)
        time.sleep(0.01)


def fence(client: btrlog.Client) -> None:
    client.create(HOW)
    writer = client.open_writer(HOW)
    with btrlog.connect(nodes=NODES, timeout=60) as other:
        other.open_writer(HOW).close()
    with expect.assertRaises(btrlog.Fenced):
        writer.sync(writer.append(b"x"))
    with contextlib.suppress(btrlog.Fenced):
        writer.close()


client = btrlog.connect(nodes=NODES, timeout=60)
if HOW == "exit":  # without a handler, Python prints a warning
    fence(client)
    sys.exit()

logging.getLogger("btrlog").addHandler(Listener())
fence(client)
if HOW == "close":
    client.close()
elif HOW == "collected":
    del client
    gc.collect()
else:
    wait_for(lambda: heard)
    expect.assertEqual(sum('level=WARN msg="btrlog: writer ended"' in line for line in client.messages()), 1)
    expect.assertEqual(client.messages(), [])

    # The thread takes no signal that the program waits for, and blocks none of the program's.
    expect.assertEqual(signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1]), set())
    os.kill(os.getpid(), signal.SIGUSR1)
    expect.assertIsNotNone(signal.sigtimedwait([signal.SIGUSR1], 60))
    client.close()

[record] = heard
expect.assertEqual((record.name, record.levelno), ("btrlog", logging.WARNING))
expect.assertRegex(record.getMessage(), f"^btrlog: writer ended log={HOW} epoch=1 error=")
wait_for(lambda: all(thread.name != "btrlog" for thread in threading.enumerate()))
