"""BtrLog for asyncio. Cancelling a task ends its wait, but an append or an open may still happen."""

import asyncio
import itertools
import weakref
from collections.abc import Sequence
from typing import Any, Self, Unpack

from ._errors import Error, Exists
from ._fields import typed
from ._handles import ClientBase, CursorBase, Handle, Record, Stateful, WriterBase, announce, closing_time, is_raised
from ._header import BTRLOG_NO_WAIT, Code, Op, ScanMode
from ._native import Data, Queue, Result, lib, operation
from ._options import ClientOptions, Hold, LogOptions, LogUpdate, MoveOptions, WriterOptions
from ._turns import AsyncTurn

__all__ = ["Client", "Cursor", "Reader", "Writer", "connect"]


class _Dispatcher:
    """Completes the futures of one event loop, whose reader keeps it alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop, queue: Queue) -> None:
        self.queue = queue
        self.tags = itertools.count()
        self.futures: dict[int, asyncio.Future[Result]] = {}
        self.retiring = False
        self.close_queue = weakref.finalize(self, self.queue.close)
        self.close_queue.atexit = False
        loop.add_reader(self.queue.descriptor, self.dispatch)

    def dispatch(self) -> None:
        for tag, outcome in self.queue.poll():
            future = self.futures.pop(tag, None)
            if future is None or future.cancelled():
                _discard(outcome)
            elif isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)
        if self.retiring and not self.futures:
            loop = asyncio.get_running_loop()
            del _dispatchers[loop]
            loop.remove_reader(self.queue.descriptor)
            self.close_queue()


_dispatchers: weakref.WeakValueDictionary[asyncio.AbstractEventLoop, _Dispatcher] = weakref.WeakValueDictionary()


def _discard(outcome: object) -> None:
    """Disposes of an outcome whose task was cancelled. Nobody else could close a writer that it has opened."""
    if isinstance(outcome, Error):
        announce(outcome)
    elif isinstance(outcome, Result) and outcome.handle:
        lib.btrlog_close(outcome.handle, BTRLOG_NO_WAIT, None)


async def _run(op: Op, *, retire: bool = False) -> Result:
    """With `retire`, the loop's queue is closed once it is idle. A later call opens another."""
    loop = asyncio.get_running_loop()
    dispatcher = _dispatchers.get(loop) or _dispatchers.setdefault(loop, _Dispatcher(loop, Queue(op)))
    dispatcher.retiring |= retire
    tag = next(dispatcher.tags)
    dispatcher.queue.submit(op, tag)
    future: asyncio.Future[Result] = loop.create_future()
    dispatcher.futures[tag] = future
    try:
        return await future
    except asyncio.CancelledError:
        if future.done() and not future.cancelled():  # the outcome came just before the cancellation
            _discard(future.exception() or future.result())
        raise


class _Closing(Handle):
    def __init__(self, handle: int, owner: Handle | None = None) -> None:
        super().__init__(handle, owner)
        self._turn = AsyncTurn()

    async def close(self, timeout: float | None = None) -> None:
        """Releases this object. A writer or a client first waits for its records."""
        if self._first_close():
            await _run(operation(Code.CLOSE, self._handle, timeout), retire=isinstance(self, Client))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _kind: object, cause: BaseException | None, _traceback: object) -> None:
        try:
            await self.close(closing_time(cause))
        except Error as error:
            if is_raised(error, cause):
                raise
            announce(error)


class Cursor(CursorBase, _Closing):
    """An iterator over records, for one consumer."""

    async def next(self, timeout: float | None = None) -> Record | None:
        """Returns None if no record came in time, and at the end, which sets `ended`."""
        if self._turn.is_over():  # before the record is taken, or a cancellation would lose it
            await self._turn.give_way()
        record = self._take()
        if record is None and not self.ended and timeout != 0:
            await _run(operation(Code.AWAIT, self._handle, timeout))
            record = self._take()
        return record

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Record:
        while not self.ended:
            if record := await self.next():
                return record
        raise StopAsyncIteration


class _Readable(Stateful, _Closing):
    async def read(self, lsn: int, timeout: float | None = None) -> bytes:
        """Returns one record. A writer also returns those in flight."""
        if self._turn.is_over():
            await self._turn.give_way()
        if (record := self._try_read(lsn)) is not None:
            return record
        return (await _run(operation(Code.READ, self._handle, timeout, number=lsn))).data

    async def archived(self, timeout: float | None = None) -> int:
        """Returns the LSN up to which the log is in the object store, and so survives the loss of all its nodes."""
        return (await _run(operation(Code.ARCHIVED, self._handle, timeout))).number


class Reader(_Readable):
    """Reads committed records, and fences nobody."""

    async def tail(self, timeout: float | None = None) -> int:
        """Returns the highest committed LSN, or 0."""
        return (await _run(operation(Code.TAIL, self._handle, timeout))).number

    async def seek(self, position: int, timeout: float | None = None) -> int:
        """Returns the first LSN whose position is at least the given one."""
        return (await _run(operation(Code.SEEK, self._handle, timeout, number=position))).number

    async def writer_silence(self, timeout: float | None = None) -> float:
        """Returns how long the writer has been silent. A standby then opens with `if_silent_for`."""
        return (await _run(operation(Code.WRITER_SILENCE, self._handle, timeout))).number / 1e9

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

    async def append(self, record: Data, *, position: int | None = None, timeout: float | None = None) -> int:
        """Sends a record and returns its LSN. It waits only for room. After an `Error`, nothing was written."""
        if position is None and (lsn := self._try_one(record)):
            if self._turn.is_over():  # after the append, or another task's could overtake it
                await self._turn.give_way()
            return lsn
        return await self.append_batch([record], position=position, timeout=timeout)

    async def append_batch(
        self, records: Sequence[Data], *, position: int | None = None, timeout: float | None = None
    ) -> int:
        """Appends all of the records or none, and returns the last LSN."""
        outcome = self._try_batch(records, position, timeout)
        if not isinstance(outcome, int):
            return (await _run(outcome)).number
        if self._turn.is_over():
            await self._turn.give_way()
        return outcome

    async def sync(self, lsn: int, timeout: float | None = None) -> None:
        """Waits until all records up to `lsn` are committed. After an error, they still may be."""
        await _run(operation(Code.SYNC, self._handle, timeout, number=lsn))

    async def trim(self, before: int, timeout: float | None = None) -> None:
        """Removes the records below an LSN for good."""
        await _run(operation(Code.TRIM, self._handle, timeout, number=before))

    async def trim_position(self, before: int, timeout: float | None = None) -> None:
        """Removes the records below a position for good."""
        await _run(operation(Code.TRIM_POSITION, self._handle, timeout, number=before))

    async def archive(self, lsn: int, timeout: float | None = None) -> None:
        """Has the records up to an LSN archived soon, and waits for that. Give it a timeout of a minute or more."""
        await _run(operation(Code.ARCHIVE, self._handle, timeout, number=lsn))

    async def reopen(self, timeout: float | None = None, **options: Unpack[MoveOptions]) -> None:
        """Moves the log to other nodes."""
        await _run(operation(Code.REOPEN, self._handle, timeout, options=options))


class Client(ClientBase, _Closing):
    """A connection to a cluster, from `connect`. One can serve all logs of a process."""

    async def create(
        self, log: str, timeout: float | None = None, *, exist_ok: bool = False, **options: Unpack[LogOptions]
    ) -> None:
        """Creates an empty log."""
        try:
            await _run(operation(Code.CREATE, self._handle, timeout, log, options))
        except Exists:
            if not exist_ok:
                raise

    async def update(self, log: str, timeout: float | None = None, **options: Unpack[LogUpdate]) -> None:
        """Changes the given options of a log."""
        await _run(operation(Code.UPDATE, self._handle, timeout, log, options))

    async def delete(self, log: str, timeout: float | None = None) -> None:
        """Fences the writer, and removes the log for good."""
        await _run(operation(Code.DELETE, self._handle, timeout, log))

    async def info(self, log: str, timeout: float | None = None) -> dict[str, Any]:
        """Returns a log's options, and `id`, `epoch`, `generation`, `trim_before` and more. Figures are numbers."""
        return typed(await _run(operation(Code.INFO, self._handle, timeout, log)))

    async def logs(self, prefix: str = "", timeout: float | None = None) -> list[str]:
        """Returns the names of the logs, sorted."""
        return (await _run(operation(Code.LIST, self._handle, timeout, prefix))).lines()

    async def nodes(self, timeout: float | None = None) -> list[dict[str, str]]:
        """Describes the cluster's nodes."""
        return (await _run(operation(Code.NODES, self._handle, timeout))).blocks()

    async def trim(self, log: str, before: int, timeout: float | None = None) -> None:
        """Is like `Writer.trim`, and fences nobody."""
        await _run(operation(Code.TRIM, self._handle, timeout, log, number=before))

    async def trim_position(self, log: str, before: int, timeout: float | None = None) -> None:
        """Is like `Writer.trim_position`, and fences nobody."""
        await _run(operation(Code.TRIM_POSITION, self._handle, timeout, log, number=before))

    async def set_hold(self, log: str, timeout: float | None = None, **hold: Unpack[Hold]) -> None:
        """Keeps records from trims, retention and deletion. It replaces a hold of the same name."""
        await _run(operation(Code.SET_HOLD, self._handle, timeout, log, hold))

    async def release_hold(self, log: str, timeout: float | None = None, **hold: Unpack[Hold]) -> None:
        """Removes a hold, if it is there."""
        await _run(operation(Code.RELEASE_HOLD, self._handle, timeout, log, hold))

    async def delete_held(self, log: str, timeout: float | None = None) -> None:
        """Deletes a log even if it has holds."""
        await _run(operation(Code.DELETE_HELD, self._handle, timeout, log))

    async def open_writer(self, log: str, timeout: float | None = None, **options: Unpack[WriterOptions]) -> Writer:
        """Fences the previous writer, and recovers all committed records."""
        return Writer((await _run(operation(Code.OPEN_WRITER, self._handle, timeout, log, options))).handle, self)

    async def open_reader(self, log: str, timeout: float | None = None, *, archive_only: bool = False) -> Reader:
        """With `archive_only`, the reader needs no node."""
        op = operation(Code.OPEN_READER, self._handle, timeout, log, {"archive_only": archive_only})
        return Reader((await _run(op)).handle, self)


async def connect(**options: Unpack[ClientOptions]) -> Client:
    """Connects to a cluster."""
    return Client((await _run(operation(Code.CONNECT, 0, options=options))).handle)
