"""The methods that never wait. The blocking classes and those for asyncio share them."""

import ctypes
import sys
import weakref
from collections.abc import Sequence
from ctypes import c_uint64
from typing import Any, NamedTuple, NoReturn

from . import _native as native
from ._errors import Error
from ._fields import typed
from ._header import BTRLOG_NO_WAIT, Code, Op, RawError, RawRecord, RawResult, Status, Words
from ._messages import Messages
from ._native import Data, call, check, lib, operation

# Seconds that a close waits if nobody has asked for it, because Ctrl-C may be the reason.
_BRIEFLY = 1.0

# A cursor takes so many records at once.
_RECORDS = 256


def closing_time(cause: BaseException | None) -> float | None:
    """Returns the timeout of the close with which a `with` block ends."""
    if cause is None or isinstance(cause, Exception):
        return None
    if isinstance(cause, GeneratorExit):
        return _BRIEFLY
    if isinstance(cause, SystemExit) and not isinstance(cause.__context__, KeyboardInterrupt):
        return None
    return 0


def is_raised(error: Error, cause: BaseException | None) -> bool:
    """Tells whether a failed close replaces the way in which its block has ended. It hides no other failure."""
    succeeds = isinstance(cause, GeneratorExit) or (isinstance(cause, SystemExit) and cause.code in (0, None))
    return cause is None or (succeeds and error.unknown)


def announce(error: Error) -> None:
    """Prints an error that is not raised, if it leaves records undecided."""
    if error.op == "close" and error.first:
        print(error, file=sys.stderr)


class Record(NamedTuple):
    lsn: int
    epoch: int
    position: int
    data: bytes


class Handle:
    """Keeps its client alive. The garbage collector closes it, and the library prints what is left undecided."""

    def __init__(self, handle: int, owner: "Handle | None" = None) -> None:
        self._handle = handle
        self._owner = owner
        self._closed = False
        weakref.finalize(self, lib.btrlog_close, handle, native.nanoseconds(_BRIEFLY), None).atexit = False

    def __reduce__(self) -> NoReturn:
        raise TypeError("a BtrLog object cannot be copied or sent to another process; connect there")

    def _first_close(self) -> bool:
        first, self._closed = not self._closed, True
        return first


class Stateful(Handle):
    def state(self) -> dict[str, Any]:
        """Describes this object without a request. Figures are numbers."""
        return typed(call(operation(Code.STATE, self._handle)))

    def _try_read(self, lsn: int) -> bytes | None:
        """Returns None unless the record is in memory. The general way then reports any failure."""
        result = RawResult()
        if lib.btrlog_call(operation(Code.READ, self._handle, 0, number=lsn), result, None):
            return None
        return native.take(result).data


class ClientBase(Stateful):
    def __init__(self, handle: int, owner: Handle | None = None) -> None:
        super().__init__(handle, owner)
        self._messages = Messages(handle)
        # The newest finalizer runs first, so this precedes the close of the handle.
        weakref.finalize(self, self._messages.end).atexit = False

    def _first_close(self) -> bool:
        self._messages.end()
        return super()._first_close()

    def metrics(self) -> str:
        """Returns the metrics in the text format of Prometheus."""
        return call(operation(Code.METRICS, self._handle)).data.decode()

    def messages(self) -> list[str]:
        """Takes the messages for operators, which also go to `logging`. The client keeps the last 256."""
        return self._messages.take()

    def update_keys(self, keys: str) -> None:
        """Replaces the option `keys` after a rotation."""
        call(operation(Code.UPDATE_KEYS, self._handle, text=keys))


class WriterBase(Stateful):
    @property
    def committed(self) -> int:
        """The highest LSN that is known to be committed."""
        return int(self._progress().committed)

    @property
    def committed_position(self) -> int:
        """The position of the last committed record."""
        return int(self._progress().position)

    def heartbeat(self) -> None:
        """Keeps standbys away; call it about every 100 ms. It raises if the writer has ended."""
        check("btrlog_heartbeat", self._handle)

    def _progress(self) -> Words:
        words = Words()
        check("btrlog_progress", self._handle, words)
        return words

    def _try_one(self, record: Data) -> int:
        """Returns 0 after any failure. Nothing was written then, so the caller can take the general way."""
        lsn = c_uint64()
        data = native.as_bytes(record)
        lib.btrlog_append(self._handle, data, len(data), BTRLOG_NO_WAIT, lsn, None)
        return lsn.value

    def _try_batch(self, records: Sequence[Data], position: int | None, timeout: float | None) -> int | Op:
        """Returns the last LSN, or an operation that waits for room."""
        kind = Code.APPEND if position is None else Code.APPEND_AT
        op = operation(kind, self._handle, 0, number=position or 0, records=records)
        result = RawResult()
        error = RawError()
        code = lib.btrlog_call(op, result, error)
        op.timeout = native.nanoseconds(timeout)
        if code in (Status.WINDOW_FULL, Status.OVERLOADED) and op.timeout:
            return op
        if code:
            raise native.exception(error)
        return int(result.number)


class CursorBase(Handle):
    def __init__(self, reader: Handle, first: int, last: int, mode: int) -> None:
        handle = c_uint64()
        check("btrlog_scan", reader._handle, native.unsigned(first), native.unsigned(last), mode, handle)
        super().__init__(handle.value, reader)
        self._buffer = ctypes.create_string_buffer(1 << 16)
        self._records = (RawRecord * _RECORDS)()  # their data is in the buffer
        self._count = c_uint64()
        self._taken = 0
        self.ended = False
        word = RawResult()
        too_old = lib.btrlog_call(operation(Code.RECALLS, self._handle, 0), word, None)  # it then recalls nothing
        self._recalls = c_uint64() if too_old else c_uint64.from_address(word.number)
        self._recalled = 0  # as the word was before the batch

    def _take(self) -> Record | None:
        """Ctrl-C can strike after any call, so the library writes straight into this object, and no call may stand
        between the counting of a record and its arrival at the consumer."""
        if self._recalls.value != self._recalled and self._taken < self._count.value:
            # The rest of the batch may have been destroyed, which the library decides.
            call(operation(Code.PUT_BACK, self._handle, 0, number=self._records[self._taken].lsn))
            self._count.value = 0
        while self._taken >= self._count.value:
            if self.ended:
                return None
            self._count.value = self._taken = 0
            self._recalled = self._recalls.value
            buffer = self._buffer
            error = RawError()
            code = lib.btrlog_next(
                self._handle, buffer, len(buffer), self._records, _RECORDS, BTRLOG_NO_WAIT, self._count, error
            )
            if code == Status.SHORT_BUFFER:
                self._buffer = ctypes.create_string_buffer(self._records[0].size)
            elif code == Status.END:
                self.ended = True
            elif code:
                raise native.exception(error)
            elif not self._count.value:
                return None
        raw = self._records[self._taken]
        # Record's own constructor would cost one more call.
        record = tuple.__new__(Record, (raw.lsn, raw.epoch, raw.position, ctypes.string_at(raw.data, raw.size)))
        self._taken += 1
        return record
