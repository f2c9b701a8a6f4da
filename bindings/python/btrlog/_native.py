"""Loads libbtrlog, and converts between its types and Python's."""

import atexit
import ctypes
import os
from collections.abc import Mapping, Sequence
from ctypes import c_char_p, c_int, c_uint64
from typing import NamedTuple

from ._errors import BY_CODE, Error
from ._header import BTRLOG_DEFAULT, BTRLOG_NO_WAIT, FUNCTIONS, Code, Event, Op, RawError, RawResult, Vector
from ._options import flatten, spell

Data = bytes | bytearray | memoryview

# An absolute path still holds after the program has changed its directory.
DIRECTORY = os.path.dirname(os.path.abspath(__file__))


class Result(NamedTuple):
    number: int
    handle: int
    data: bytes

    def lines(self) -> list[str]:
        return self.data.decode(errors="replace").split("\n")[:-1]

    def fields(self) -> dict[str, str]:
        return dict(line.split("=", 1) for line in self.lines())

    def blocks(self) -> list[dict[str, str]]:
        return [Result(0, 0, block + b"\n").fields() for block in self.data.split(b"\n\n")[:-1]]


def _load() -> ctypes.CDLL:
    # Another part of the process may have loaded the library. Two runtimes of Go cannot share a process.
    try:
        library = ctypes.CDLL("libbtrlog.so.1", mode=os.RTLD_NOLOAD)
    except OSError:
        library = ctypes.CDLL(os.path.join(DIRECTORY, "libbtrlog.so.1"))
    for name, (result, *arguments) in FUNCTIONS.items():
        function = getattr(library, name)
        function.restype = result
        function.argtypes = arguments
    return library


lib = _load()
# After Ctrl-C, Python ends by the signal, and so skips the library's own handler.
atexit.register(lib.btrlog_before_exit)


def _names(with_commas: bytes) -> tuple[str, ...]:
    return tuple(with_commas.decode().replace(",", " ").split())


def exception(raw: RawError) -> Error:
    e = BY_CODE.get(raw.code, Error)(raw.message.decode())
    e.kind = lib.btrlog_code_name(raw.code).decode()
    e.op = raw.op.decode()
    e.log = raw.log.decode()
    e.unknown = bool(raw.unknown)
    e.retryable = bool(raw.retryable)
    e.denied = bool(raw.denied)
    e.retry_after = raw.retry_after_ns / 1e9
    e.first = raw.from_
    e.last = raw.to
    e.epoch = raw.epoch
    e.missing = _names(raw.missing)
    e.replaced = _names(raw.replaced)
    e.incompatible = tuple(raw.incompatible.decode().splitlines())
    return e


def take(raw: RawResult) -> Result:
    """Copies the library's memory and frees it, so call it once."""
    data = b""
    memory = raw.bytes
    if memory.data:
        try:
            data = ctypes.string_at(memory.data, memory.size)
        finally:
            lib.btrlog_free(memory.data)
    return Result(raw.number, raw.handle, data)


def _outcome(event: Event) -> Result | Exception:
    """Is like `_take`. A copy that fails is the outcome, or the events that follow it would be lost."""
    try:
        return exception(event.error.contents) if event.error else take(event.result)
    except MemoryError as error:
        return error
    finally:
        if event.error:
            lib.btrlog_free(event.error)


def check(function: str, *arguments: object) -> None:
    """Calls a function whose last argument is the error, and raises that error."""
    error = RawError()
    if getattr(lib, function)(*arguments, error):
        raise exception(error)


def unsigned(number: int) -> int:
    """ctypes would wrap -1 around, and trim everything."""
    if not 0 <= number < 1 << 64:
        raise ValueError(f"{number} is neither an LSN nor a position")
    return number


def nanoseconds(timeout: float | None) -> int:
    return BTRLOG_DEFAULT if timeout is None else int(min(max(timeout, 0), 1e9) * 1e9)


def as_bytes(record: Data) -> bytes:
    return record if isinstance(record, bytes) else memoryview(record).tobytes()


def _string(text: str) -> bytes:
    if "\0" in text:
        raise ValueError("a name or an option has a zero byte")
    return os.fsencode(text)


def operation(
    code: Code,
    handle: int,
    timeout: float | None = None,
    text: str = "",
    options: Mapping[str, object] | None = None,
    *,
    number: int = 0,
    records: Sequence[Data] = (),
) -> Op:
    """Builds a btrlog_op. ctypes keeps the texts and the records alive as long as the result."""
    op = Op(code, handle, nanoseconds(timeout), unsigned(number), _string(text))
    if options:
        flat = [_string(part) for name, value in flatten(options).items() for part in (name, spell(name, value))]
        op.options = (c_char_p * (len(flat) + 1))(*flat)
    if records:
        op.records = (Vector * len(records))(*(Vector(r, len(r)) for r in map(as_bytes, records)))
        op.count = len(records)
    return op


def call(op: Op) -> Result:
    """Runs an operation that does not wait. Ctrl-C could not end a wait here."""
    result = RawResult()
    check("btrlog_call", op, result)
    return take(result)


class Queue:
    """Runs operations in the background. Its descriptor is readable while `poll` has an outcome."""

    def __init__(self, first: Op) -> None:
        """A failure is that of the first operation: its records may still commit, and a close releases its handle."""
        self.handle = c_uint64()
        descriptor = c_int()
        error = RawError()
        if lib.btrlog_queue_new(self.handle, descriptor, error):
            if first.code == Code.SYNC:
                error.unknown = True
                error.to = first.number
            elif first.code == Code.CLOSE:
                error.unknown = True
                error.retryable = False
                lib.btrlog_close(first.handle, BTRLOG_NO_WAIT, None)
            raise exception(error)
        self.descriptor = descriptor.value

    def submit(self, op: Op, tag: int) -> None:
        check("btrlog_submit", self.handle, op, tag)

    def poll(self) -> list[tuple[int, Result | Exception]]:
        events = (Event * 64)()
        count = c_uint64()
        check("btrlog_poll", self.handle, events, len(events), count)
        return [(event.tag, _outcome(event)) for event in events[: count.value]]

    def close(self) -> None:
        lib.btrlog_close(self.handle, BTRLOG_NO_WAIT, None)
