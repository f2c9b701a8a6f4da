"""The client of BtrLog, a replicated write-ahead log. `btrlog.aio` has the same classes for asyncio.

Durations are seconds. A timeout of None is the client's. Ctrl-C ends any wait, but undoes nothing.
"""

from ._blocking import Client, Cursor, Reader, Writer, connect
from ._errors import (
    Closed,
    DataLoss,
    Denied,
    Error,
    Exists,
    Fenced,
    Forked,
    Held,
    Invalid,
    NotFound,
    Overloaded,
    Tampered,
    TooLarge,
    Trimmed,
    Unavailable,
    WindowFull,
    WriterActive,
    WrongKey,
)
from ._handles import Record
from ._options import ClientOptions, Hold, LogOptions, LogUpdate, MoveOptions, WriterOptions

__all__ = [
    "Client",
    "ClientOptions",
    "Closed",
    "Cursor",
    "DataLoss",
    "Denied",
    "Error",
    "Exists",
    "Fenced",
    "Forked",
    "Held",
    "Hold",
    "Invalid",
    "LogOptions",
    "LogUpdate",
    "MoveOptions",
    "NotFound",
    "Overloaded",
    "Reader",
    "Record",
    "Tampered",
    "TooLarge",
    "Trimmed",
    "Unavailable",
    "WindowFull",
    "Writer",
    "WriterActive",
    "WriterOptions",
    "WrongKey",
    "connect",
]
