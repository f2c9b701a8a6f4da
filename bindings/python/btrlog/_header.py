"""The declarations of btrlog.h that this package uses. A test compares each with the header.

The docstring of a class is its name in C. An enum or a struct must be whole.
"""

import enum
from ctypes import (
    POINTER,
    Structure,
    c_char,
    c_char_p,
    c_int,
    c_int32,
    c_int64,
    c_size_t,
    c_uint8,
    c_uint64,
    c_void_p,
)

BTRLOG_NO_WAIT = 0
BTRLOG_DEFAULT = -1


class Status(enum.IntEnum):
    """btrlog_code"""

    OK = 0
    FENCED = 1
    WRITER_ACTIVE = 2
    UNAVAILABLE = 3
    OVERLOADED = 4
    DENIED = 5
    WINDOW_FULL = 6
    TRIMMED = 7
    DATA_LOSS = 8
    TOO_LARGE = 9
    NOT_FOUND = 10
    EXISTS = 11
    CLOSED = 12
    INVALID = 13
    KEY = 14
    TAMPERED = 15
    FORKED = 16
    SHORT_BUFFER = 17
    END = 18
    HELD = 19


class ScanMode(enum.IntEnum):
    """btrlog_scan_mode"""

    SCAN = 0
    FOLLOW = 1
    STORED = 2
    BACKWARD = 3


class Code(enum.IntEnum):
    """btrlog_op_code"""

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
    CLUSTER_TIME = 31
    CONFIRM = 32
    RECALLS = 33
    PUT_BACK = 34


class RawError(Structure):
    """btrlog_error"""

    _fields_ = (
        ("code", c_int32),
        ("unknown", c_uint8),
        ("retryable", c_uint8),
        ("denied", c_uint8),
        ("reserved", c_uint8),
        ("retry_after_ns", c_int64),
        ("from_", c_uint64),
        ("to", c_uint64),
        ("epoch", c_uint64),
        ("op", c_char * 32),
        ("log", c_char * 256),
        ("missing", c_char * 256),
        ("replaced", c_char * 256),
        ("incompatible", c_char * 512),
        ("message", c_char * 1024),
    )


class Bytes(Structure):
    """btrlog_bytes"""

    _fields_ = (("data", c_void_p), ("size", c_size_t))


class Words(Structure):
    """btrlog_words"""

    _fields_ = (("committed", c_uint64), ("position", c_uint64), ("ended", c_uint64))


class RawRecord(Structure):
    """btrlog_record"""

    _fields_ = (("lsn", c_uint64), ("epoch", c_uint64), ("position", c_uint64), ("data", c_void_p), ("size", c_size_t))


class Vector(Structure):
    """iovec"""

    _fields_ = (("iov_base", c_char_p), ("iov_len", c_size_t))


class Op(Structure):
    """btrlog_op"""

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


class RawResult(Structure):
    """btrlog_result"""

    _fields_ = (("number", c_uint64), ("handle", c_uint64), ("bytes", Bytes))


class Event(Structure):
    """btrlog_event"""

    _fields_ = (("kind", c_uint64), ("tag", c_uint64), ("result", RawResult), ("error", POINTER(RawError)))


_ERROR = POINTER(RawError)
_OUTPUT = POINTER(c_uint64)

# The type of each function's result, and then those of its arguments.
FUNCTIONS: dict[str, tuple[type | None, ...]] = {
    "btrlog_free": (None, c_void_p),
    "btrlog_code_name": (c_char_p, c_int),
    "btrlog_before_exit": (None,),
    "btrlog_block_signals": (c_int, _ERROR),
    "btrlog_call": (c_int, POINTER(Op), POINTER(RawResult), _ERROR),
    "btrlog_close": (c_int, c_uint64, c_int64, _ERROR),
    "btrlog_append": (c_int, c_uint64, c_char_p, c_size_t, c_int64, _OUTPUT, _ERROR),
    "btrlog_sync": (c_int, c_uint64, c_uint64, c_int64, _ERROR),
    "btrlog_heartbeat": (c_int, c_uint64, _ERROR),
    "btrlog_progress": (c_int, c_uint64, POINTER(Words), _ERROR),
    "btrlog_scan": (c_int, c_uint64, c_uint64, c_uint64, c_int, _OUTPUT, _ERROR),
    "btrlog_next": (c_int, c_uint64, c_void_p, c_size_t, POINTER(RawRecord), c_size_t, c_int64, _OUTPUT, _ERROR),
    "btrlog_queue_new": (c_int, _OUTPUT, POINTER(c_int), _ERROR),
    "btrlog_submit": (c_int, c_uint64, POINTER(Op), c_uint64, _ERROR),
    "btrlog_poll": (c_int, c_uint64, POINTER(Event), c_size_t, _OUTPUT, _ERROR),
}
