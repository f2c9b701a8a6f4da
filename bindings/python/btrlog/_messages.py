"""Sends a client's messages for operators to `logging`.

The library never calls back, and a warning matters most while the program waits or is idle. So a thread looks for
messages now and then. It holds no descriptor, and works the same if gevent or eventlet has made it a green thread.
"""

import atexit
import collections
import contextlib
import logging
import re
import threading
import weakref
from collections.abc import Iterator

from ._errors import Error
from ._header import Code
from ._native import call, lib, operation

_LOGGER = logging.getLogger("btrlog")
_LEVELS = {"DEBUG": logging.DEBUG, "INFO": logging.INFO, "WARN": logging.WARNING, "ERROR": logging.ERROR}

# A line of Go's log/slog. The message has quotes if it has a space, and the details follow as name=value.
_LINE = re.compile(r'time=\S+ level=(?P<level>\S+) msg=(?P<quote>"?)(?P<text>.*?)(?<!\\)(?P=quote)(?P<details> .*|$)')

_KEPT = 256
_PAUSE = 0.25

# Seconds to wait for the thread. A handler that closes a client may hold a lock that the thread needs.
_PATIENCE = 1.0


def _log(line: str) -> None:
    if parts := _LINE.match(line):
        _LOGGER.log(_LEVELS.get(parts["level"], logging.WARNING), "%s%s", parts["text"], parts["details"])
    else:
        _LOGGER.warning("%s", line)


class Messages:
    """Logs each message of one client, and also keeps it for `take`. It does not keep the client alive."""

    def __init__(self, client: int) -> None:
        self._client = client
        self._kept: collections.deque[str] = collections.deque(maxlen=_KEPT)
        self._lock = threading.RLock()
        # `end` releases it. An Event would break if eventlet patched the standard library after the thread's start.
        self._open = threading.Lock()
        self._open.acquire()
        self._starter = threading.get_native_id()
        self._thread = threading.Thread(target=self._run, name="btrlog", daemon=True)
        with contextlib.suppress(RuntimeError):  # Python starts no thread while it exits; `end` then logs all
            self._thread.start()
            _started.add(self)

    def take(self) -> list[str]:
        with self._turn():
            self._forward()
            return [self._kept.popleft() for _ in range(len(self._kept))]

    def end(self) -> None:
        """Logs what is left. Call it before the client is closed, which discards its messages."""
        with contextlib.suppress(RuntimeError):  # it may have been released before
            self._open.release()
        self._try_to_forward()

    def join(self) -> None:
        if not self._is_green():
            self._thread.join(_PATIENCE)

    def _is_green(self) -> bool:
        return self._thread.native_id == self._starter

    def _run(self) -> None:
        if not self._is_green():  # or it would block the program's own signals
            lib.btrlog_block_signals(None)
        while not self._open.acquire(timeout=_PAUSE):
            self._try_to_forward()

    def _try_to_forward(self) -> None:
        """It fails in a forked child and after a close. A lost message must not fail a close."""
        with contextlib.suppress(Error, MemoryError), self._turn():
            self._forward()

    def _forward(self) -> None:
        lines = call(operation(Code.MESSAGES, self._client)).lines()
        self._kept.extend(lines)
        for line in lines:
            _log(line)

    @contextlib.contextmanager
    def _turn(self) -> Iterator[None]:
        """Keeps the messages in order, and lets an exit wait for those that the thread has taken."""
        locked = self._lock.acquire(timeout=_PATIENCE)
        try:
            yield
        finally:
            if locked:
                self._lock.release()


_started: weakref.WeakSet[Messages] = weakref.WeakSet()


@atexit.register
def _end_all() -> None:
    """Python ends a thread that is left with pthread_exit, which aborts the process if it cannot load libgcc."""
    for messages in list(_started):
        messages.end()
        messages.join()
