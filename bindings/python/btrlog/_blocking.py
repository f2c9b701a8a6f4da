"""The blocking classes. All but `Cursor` are safe for threads."""

import contextlib
import select
from collections.abc import Sequence
from typing import Any, Self, Unpack

from ._errors import Error, Exists
from ._fields import typed
from ._handles import ClientBase, CursorBase, Handle, Record, Stateful, WriterBase, announce, closing_time, is_raised
from ._header import Code, Op, ScanMode
from ._native import Data, Queue, Result, lib, operation, unsigned
from ._options import ClientOptions, Hold, LogOptions, LogUpdate, MoveOptions, WriterOptions
from ._turns import GreenTurn, has_green_threads

# A sync is fastest inside the library, where Python handles no signal and runs no green thread. It stays there this
# long at most.
_SLICE = 0.05
_SLICE_NS = int(_SLICE * 1e9)

_SIGNAL_DELAY = 0.25


def _await_events(descriptor: int) -> None:
    """Wakes up now and then, because another thread may have received a signal."""
    if not hasattr(select, "poll"):  # eventlet removes it, and lifts the limit on the descriptors of select
        while not select.select([descriptor], [], [], _SIGNAL_DELAY)[0]:
            pass
        return
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    while not poller.poll(_SIGNAL_DELAY * 1000):
        pass


def _run(op: Op) -> Result:
    """Waits in Python, so that Ctrl-C and green threads work. Closing the queue then cancels the operation."""
    with contextlib.closing(Queue(op)) as queue:
        queue.submit(op, 0)
        _await_events(queue.descriptor)
        [(_, outcome)] = queue.poll()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


class _Closing(Handle):
    def __init__(self, handle: int, owner: Handle | None = None) -> None:
        super().__init__(handle, owner)
        self._turn = GreenTurn()

    def close(self, timeout: float | None = None) -> None:
        """Releases this object. A writer or a client first waits for its records."""
        if self._first_close():
            _run(operation(Code.CLOSE, self._handle, timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, cause: BaseException | None, _traceback: object) -> None:
        try:
            self.close(closing_time(cause))
        except Error as error:
            if is_raised(error, cause):
                raise
            announce(error)


class Cursor(CursorBase, _Closing):
    """An iterator over records, for one consumer."""

    def next(self, timeout: float | None = None) -> Record | None:
        """Returns None if no record came in time, and at the end, which sets `ended`."""
        self._turn.share()
        record = self._take()
        if record is None and not self.ended and timeout != 0:
            _run(operation(Code.AWAIT, self._handle, timeout))
            record = self._take()
        return record

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Record:
        while not self.ended:
            if record := self.next():
                return record
        raise StopIteration


class _Readable(Stateful, _Closing):
    def read(self, lsn: int, timeout: float | None = None) -> bytes:
        """Returns one record. A writer also returns those in flight."""
        self._turn.share()
        if (record := self._try_read(lsn)) is not None:
            return record
        return _run(operation(Code.READ, self._handle, timeout, number=lsn)).data

    def archived(self, timeout: float | None = None) -> int:
        """Returns the LSN up to which the log is in the object store, and so survives the loss of all its nodes."""
        return _run(operation(Code.ARCHIVED, self._handle, timeout)).number


class Reader(_Readable):
    """Reads committed records, and fences nobody."""

    def tail(self, timeout: float | None = None) -> int:
        """Returns the highest committed LSN, or 0."""
        return _run(operation(Code.TAIL, self._handle, timeout)).number

    def seek(self, position: int, timeout: float | None = None) -> int:
        """Returns the first LSN whose position is at least the given one."""
        return _run(operation(Code.SEEK, self._handle, timeout, number=position)).number

    def writer_silence(self, timeout: float | None = None) -> float:
        """Returns how long the writer has been silent. A standby then opens with `if_silent_for`."""
        return _run(operation(Code.WRITER_SILENCE, self._handle, timeout)).number / 1e9

    def scan(self, first: int = 0, last: int = 0, *, stored: bool = False) -> Cursor:
        """Includes both ends; 0 means the oldest and the newest record. `stored` leaves them encrypted."""
        return Cursor(self, first, last, ScanMode.STORED if stored else ScanMode.SCAN)

    def scan_backward(self, first: int = 0, last: int = 0) -> Cursor:
        """Is like `scan`, but goes from `last` down to `first`."""
        return Cursor(self, first, last, ScanMode.BACKWARD)

    def follow(self, first: int = 0) -> Cursor:
        """Is like `scan`, but waits for more at the end."""
        return Cursor(self, first, 0, ScanMode.FOLLOW)


class Writer(WriterBase, _Readable):
    """Owns a log until it is closed or fenced."""

    def append(self, record: Data, *, position: int | None = None, timeout: float | None = None) -> int:
        """Sends a record and returns its LSN. It waits only for room. After an `Error`, nothing was written."""
        self._turn.share()
        if position is None and (lsn := self._try_one(record)):
            return lsn
        return self.append_batch([record], position=position, timeout=timeout)

    def append_batch(
        self, records: Sequence[Data], *, position: int | None = None, timeout: float | None = None
    ) -> int:
        """Appends all of the records or none, and returns the last LSN."""
        self._turn.share()
        outcome = self._try_batch(records, position, timeout)
        return outcome if isinstance(outcome, int) else _run(outcome).number

    def sync(self, lsn: int, timeout: float | None = None) -> None:
        """Waits until all records up to `lsn` are committed. After an error, they still may be."""
        if (timeout is None or timeout > _SLICE) and not has_green_threads():
            if not lib.btrlog_sync(self._handle, unsigned(lsn), _SLICE_NS, None):
                return
            timeout = timeout and timeout - _SLICE
        _run(operation(Code.SYNC, self._handle, timeout, number=lsn))

    def trim(self, before: int, timeout: float | None = None) -> None:
        """Removes the records below an LSN for good."""
        _run(operation(Code.TRIM, self._handle, timeout, number=before))

    def trim_position(self, before: int, timeout: float | None = None) -> None:
        """Removes the records below a position for good."""
        _run(operation(Code.TRIM_POSITION, self._handle, timeout, number=before))

    def archive(self, lsn: int, timeout: float | None = None) -> None:
        """Has the records up to an LSN archived soon, and waits for that. Give it a timeout of a minute or more."""
        _run(operation(Code.ARCHIVE, self._handle, timeout, number=lsn))

    def reopen(self, timeout: float | None = None, **options: Unpack[MoveOptions]) -> None:
        """Moves the log to other nodes."""
        _run(operation(Code.REOPEN, self._handle, timeout, options=options))


class Client(ClientBase, _Closing):
    """A connection to a cluster, from `connect`. One can serve all logs of a process."""

    def create(
        self, log: str, timeout: float | None = None, *, exist_ok: bool = False, **options: Unpack[LogOptions]
    ) -> None:
        """Creates an empty log."""
        try:
            _run(operation(Code.CREATE, self._handle, timeout, log, options))
        except Exists:
            if not exist_ok:
                raise

    def update(self, log: str, timeout: float | None = None, **options: Unpack[LogUpdate]) -> None:
        """Changes the given options of a log."""
        _run(operation(Code.UPDATE, self._handle, timeout, log, options))

    def delete(self, log: str, timeout: float | None = None) -> None:
        """Fences the writer, and removes the log for good."""
        _run(operation(Code.DELETE, self._handle, timeout, log))

    def info(self, log: str, timeout: float | None = None) -> dict[str, Any]:
        """Returns a log's options, and `id`, `epoch`, `generation`, `trim_before` and more. Figures are numbers."""
        return typed(_run(operation(Code.INFO, self._handle, timeout, log)))

    def logs(self, prefix: str = "", timeout: float | None = None) -> list[str]:
        """Returns the names of the logs, sorted."""
        return _run(operation(Code.LIST, self._handle, timeout, prefix)).lines()

    def nodes(self, timeout: float | None = None) -> list[dict[str, str]]:
        """Describes the cluster's nodes."""
        return _run(operation(Code.NODES, self._handle, timeout)).blocks()

    def trim(self, log: str, before: int, timeout: float | None = None) -> None:
        """Is like `Writer.trim`, and fences nobody."""
        _run(operation(Code.TRIM, self._handle, timeout, log, number=before))

    def trim_position(self, log: str, before: int, timeout: float | None = None) -> None:
        """Is like `Writer.trim_position`, and fences nobody."""
        _run(operation(Code.TRIM_POSITION, self._handle, timeout, log, number=before))

    def set_hold(self, log: str, timeout: float | None = None, **hold: Unpack[Hold]) -> None:
        """Keeps records from trims, retention and deletion. It replaces a hold of the same name."""
        _run(operation(Code.SET_HOLD, self._handle, timeout, log, hold))

    def release_hold(self, log: str, timeout: float | None = None, **hold: Unpack[Hold]) -> None:
        """Removes a hold, if it is there."""
        _run(operation(Code.RELEASE_HOLD, self._handle, timeout, log, hold))

    def delete_held(self, log: str, timeout: float | None = None) -> None:
        """Deletes a log even if it has holds."""
        _run(operation(Code.DELETE_HELD, self._handle, timeout, log))

    def open_writer(self, log: str, timeout: float | None = None, **options: Unpack[WriterOptions]) -> Writer:
        """Fences the previous writer, and recovers all committed records."""
        return Writer(_run(operation(Code.OPEN_WRITER, self._handle, timeout, log, options)).handle, self)

    def open_reader(self, log: str, timeout: float | None = None, *, archive_only: bool = False) -> Reader:
        """With `archive_only`, the reader needs no node."""
        op = operation(Code.OPEN_READER, self._handle, timeout, log, {"archive_only": archive_only})
        return Reader(_run(op).handle, self)


def connect(**options: Unpack[ClientOptions]) -> Client:
    """Connects to a cluster."""
    return Client(_run(operation(Code.CONNECT, 0, options=options)).handle)
