"""The parts of btrlog.h that this package uses."""

import atexit
import ctypes
import enum
import os
from collections.abc import Mapping, Sequence
from ctypes import POINTER, c_char, c_char_p, c_int, c_int64, c_size_t, c_uint64, c_void_p
from typing import NamedTuple

from ._errors import BY_CODE, Error
from ._options import spell

Data = bytes | bytearray | memoryview

# The values of btrlog_code that this package handles itself.
OVERLOADED = 4
WINDOW_FULL = 6
SHORT_BUFFER = 17
END = 18

# The values of btrlog_scan_mode.
SCAN = 0
FOLLOW = 1
STORED = 2


class Code(enum.IntEnum):
    CONNECT = 1
    CLOSE = 2
    STATE = 3
    METRICS = 4
    MESSAGES = 5
    UPDATE_KEYS = 6
    NODES = 7
    CREATE = 8
    UPDATE = 9
    DELETE = 10
    INFO = 11
    LIST = 12
    TRIM = 13
    TRIM_POSITION = 14
    OPEN_WRITER = 15
    REOPEN = 16
    APPEND = 17
    APPEND_AT = 18
    SYNC = 19
    OPEN_READER = 20
    READ = 21
    TAIL = 22
    SEEK = 23
    WRITER_SILENCE = 24
    AWAIT = 25
    SET_HOLD = 26
    RELEASE_HOLD = 27
    DELETE_HELD = 28
    ARCHIVED = 29
    ARCHIVE = 30


def _names(with_commas: bytes) -> tuple[str, ...]:
    return tuple(with_commas.decode().replace(",", " ").split())


class RawError(ctypes.Structure):
    """A btrlog_error."""

    _fields_ = (
        ("code", c_int),
        *((name, ctypes.c_bool) for name in ("unknown", "retryable", "denied", "reserved")),
        *((name, c_uint64) for name in ("retry_after", "first", "last", "epoch")),
        ("op", c_char * 32),
        *((name, c_char * 256) for name in ("log", "missing", "replaced")),
        ("incompatible", c_char * 512),
        ("message", c_char * 1024),
    )

    def exception(self) -> Error:
        e = BY_CODE.get(self.code, Error)(self.message.decode())
        e.kind = lib.btrlog_code_name(self.code).decode()
        e.op = self.op.decode()
        e.log = self.log.decode()
        e.unknown = self.unknown
        e.retryable = self.retryable
        e.denied = self.denied
        e.retry_after = self.retry_after / 1e9
        e.first = self.first
        e.last = self.last
        e.epoch = self.epoch
        e.missing = _names(self.missing)
        e.replaced = _names(self.replaced)
        e.incompatible = tuple(self.incompatible.decode().splitlines())
        return e


class Vector(ctypes.Structure):
    _fields_ = (("data", c_char_p), ("size", c_size_t))


class Op(ctypes.Structure):
    _fields_ = (
        ("code", c_uint64),
        ("handle", c_uint64),
        ("timeout", c_int64),
        ("number", c_uint64),
        ("text", c_char_p),
        ("options", POINTER(c_char_p)),
        ("records", POINTER(Vector)),
        ("count", c_size_t),
    )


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


class RawResult(ctypes.Structure):
    _fields_ = (("number", c_uint64), ("handle", c_uint64), ("data", c_void_p), ("size", c_size_t))

    def take(self) -> Result:
        """Copies the library's memory and frees it, so call it once."""
        data = b""
        if self.data:
            data = ctypes.string_at(self.data, self.size)
            lib.btrlog_free(self.data)
        return Result(self.number, self.handle, data)


class Event(ctypes.Structure):
    _fields_ = (("kind", c_uint64), ("tag", c_uint64), ("result", RawResult), ("error", POINTER(RawError)))

    def take(self) -> Result | Error:
        """Is like `RawResult.take`."""
        if not self.error:
            return RawResult.take(self.result)
        error = RawError.exception(self.error.contents)
        lib.btrlog_free(self.error)
        return error


def _load() -> ctypes.CDLL:
    # Another part of the process may have loaded the library. Two runtimes of Go cannot share a process.
    try:
        library = ctypes.CDLL("libbtrlog.so.1", mode=os.RTLD_NOLOAD)
    except OSError:
        library = ctypes.CDLL(os.path.join(os.path.dirname(__file__), "libbtrlog.so.1"))
    word = c_uint64
    output = POINTER(c_uint64)
    signatures: dict[str, tuple[type, ...]] = {
        "call": (POINTER(Op), POINTER(RawResult)),
        "close": (word, c_int64),
        "append": (word, c_char_p, word, c_int64, output),
        "sync": (word, word, c_int64),
        "heartbeat": (word,),
        "progress": (word, output),
        "scan": (word, word, word, c_int, output),
        "next": (word, c_void_p, word, output, word, c_int64, output),
        "queue_new": (output, POINTER(c_int)),
        "submit": (word, POINTER(Op), word),
        "poll": (word, POINTER(Event), word, output),
    }
    for name, arguments in signatures.items():
        getattr(library, "btrlog_" + name).argtypes = (*arguments, POINTER(RawError))
    library.btrlog_free.argtypes = (c_void_p,)
    library.btrlog_free.restype = None
    library.btrlog_code_name.restype = c_char_p
    library.btrlog_before_exit.restype = None
    return library


lib = _load()
# After Ctrl-C, Python ends by the signal, and so skips the library's own handler.
atexit.register(lib.btrlog_before_exit)


def check(function: str, *arguments: object) -> None:
    """Calls a function whose last argument is the error, and raises that error."""
    error = RawError()
    if getattr(lib, function)(*arguments, error):
        raise error.exception()


def unsigned(number: int) -> int:
    """ctypes would wrap -1 around, and trim everything."""
    if not 0 <= number < 1 << 64:
        raise ValueError(f"{number} is neither an LSN nor a position")
    return number


def nanoseconds(timeout: float | None) -> int:
    return -1 if timeout is None else int(min(max(timeout, 0), 1e9) * 1e9)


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
        flat = [_string(part) for name, value in options.items() for part in (name, spell(name, value))]
        op.options = (c_char_p * (len(flat) + 1))(*flat)
    if records:
        op.records = (Vector * len(records))(*(Vector(r, len(r)) for r in map(as_bytes, records)))
        op.count = len(records)
    return op


def call(op: Op) -> Result:
    """Runs an operation that does not wait. Ctrl-C could not end a wait here."""
    result = RawResult()
    check("btrlog_call", op, result)
    return result.take()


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
                error.last = first.number
            elif first.code == Code.CLOSE:
                error.unknown = True
                error.retryable = False
                lib.btrlog_close(first.handle, 0, None)
            raise error.exception()
        self.descriptor = descriptor.value

    def submit(self, op: Op, tag: int) -> None:
        check("btrlog_submit", self.handle, op, tag)

    def poll(self) -> list[tuple[int, Result | Error]]:
        events = (Event * 64)()
        count = c_uint64()
        check("btrlog_poll", self.handle, events, len(events), count)
        return [(event.tag, event.take()) for event in events[: count.value]]

    def close(self) -> None:
        lib.btrlog_close(self.handle, 0, None)
