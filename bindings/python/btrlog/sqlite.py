"""SQLite databases that live in a log, and so survive the loss of their host. The local file is only a copy."""

import atexit
import datetime
import math
import os
import sqlite3
import threading
import urllib.parse
from typing import Any, Literal, TypedDict, Unpack

from . import _extension
from ._options import ClusterOptions, flatten, spell

__all__ = ["ConnectOptions", "KeptConnection", "Options", "allow_takeover", "connect", "last_error", "uri"]


class Options(ClusterOptions, total=False):
    """For `uri` and `connect`. Set either `nodes` or `store`."""

    read_only: bool
    """Fence nobody, and show the database as it was at the open."""
    follow: bool
    """Be a live replica, which sees new commits. It implies `read_only`."""
    archive_only: bool
    """Read what the bucket in `store` has, without any node. It implies `read_only`."""
    create: bool
    """Create the log if it is missing. It is for a step of its own, not for a service. A standby never creates."""
    history: float | str | datetime.timedelta
    """How long past states can be restored: seconds, or a text such as "7d"."""
    takeover_after: float | str | datetime.timedelta
    """How long the writer must be silent before a standby takes over."""
    standby: bool
    """Be a live replica that becomes the writer after that silence."""
    log_timeout: float | str
    """The seconds that each request to the cluster may take. `btrlog.connect` calls it `timeout`."""


class _SQLiteOptions(TypedDict, total=False):
    timeout: float
    detect_types: int
    isolation_level: Literal["", "DEFERRED", "EXCLUSIVE", "IMMEDIATE"] | None
    check_same_thread: bool
    factory: type[sqlite3.Connection]
    cached_statements: int
    autocommit: bool | int


class ConnectOptions(Options, _SQLiteOptions, total=False):
    """For `connect`: the `Options`, and the keyword arguments of `sqlite3.connect`."""


_keepers: dict[str, sqlite3.Connection] = {}  # by name
_keepers_lock = threading.Lock()


class KeptConnection(sqlite3.Connection):
    """A `factory` for a framework that closes its connections, as Django does when a thread ends.

    The process keeps the log from its first connection until it exits. Otherwise the last connection would let the log
    go, and the next would have to open it again, or find that a standby has taken over. It refuses a database that is
    not on a log, except one in memory, as tests use.
    """

    def __init__(self, database: str, *args: Any, **kwargs: Any) -> None:
        super().__init__(database, *args, **kwargs)
        if database == ":memory:" or "mode=memory" in str(database):
            return
        _require_log(self)
        with _keepers_lock:
            if database not in _keepers:
                _keepers[database] = sqlite3.connect(database, uri=True, check_same_thread=False)
                atexit.register(_keepers[database].close)


def _require_log(connection: sqlite3.Connection) -> None:
    try:
        sqlite3.Cursor(connection).execute("SELECT btrlog_role()").close()
    except sqlite3.Error:
        connection.close()
        raise


def connect(path: str | os.PathLike[str], *, log: str, **options: Unpack[ConnectOptions]) -> sqlite3.Connection:
    """Opens the database in a log, with its local copy at `path`. It restores a missing file.

    Unless it is read-only or a standby, the first connection to a new file fences the previous host. A file that was
    fenced itself stays so until `allow_takeover`. If the open fails, the error says why.
    """
    ours: dict[str, Any] = {name: value for name, value in options.items() if name in Options.__optional_keys__}
    theirs: dict[str, Any] = {name: value for name, value in options.items() if name not in ours}
    theirs["uri"] = True
    name = uri(path, log=log, **ours)
    earlier = last_error()
    try:
        connection: sqlite3.Connection = sqlite3.connect(name, **theirs)
    except sqlite3.Error as error:
        # The extension never forgets a cause, and SQLite can also fail without it. A cause ends with its file.
        cause = last_error()
        if cause and (cause != earlier or cause.endswith(f"({os.path.realpath(path)})")):
            error.args = (f"{error}: {cause}",)
        raise
    _require_log(connection)
    return connection


def uri(path: str | os.PathLike[str], *, log: str, **options: Unpack[Options]) -> str:
    """Loads the extension, and returns the name by which a framework opens the database, with `uri=True`.

    It sends no request and starts no thread, so a process may still fork after it.
    """
    if os.fspath(path) in ("", ":memory:"):
        raise ValueError("a database in a log needs a file for its local copy")
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"uri() got an unexpected keyword argument {min(unknown)!r}")
    parameters = {"vfs": "btrlog", "log": log} | _parameters(options)
    query = "&".join(f"{name}={_quote(value)}" for name, value in parameters.items())
    last_error()  # it loads the extension
    # Unlike abspath, this leaves "link/.." to the file system. The result holds after a change of directory.
    absolute = os.fspath(path) if os.path.isabs(path) else os.path.join(os.getcwd(), path)
    return f"file://{_quote(absolute)}?{query}"


def allow_takeover(log: str) -> None:
    """Lets the next open of this log fence its present host, although that has replaced this one.

    It holds for one takeover, and does nothing while this process still has the log. Close all connections to the
    database first.
    """
    _extension.allow_takeover(log)


def last_error() -> str | None:
    """Returns the cause of the extension's last failure in this thread, or None if there has been none.

    SQLite reports such a failure only as "disk I/O error" or the like. A later success does not clear the cause.
    """
    return _extension.last_cause()


def _parameters(options: Options) -> dict[str, str]:
    """Sorts them, because the connections to one file must have the same parameters in the same order."""
    for name in options.keys() & {"read_only", "follow", "archive_only", "standby", "create"}:
        if not isinstance(options.get(name), bool | None):
            raise TypeError(f"{name} is True or False, not {options.get(name)!r}")
    if options.get("standby") and any(options.get(name) for name in ("read_only", "follow", "archive_only")):
        raise ValueError("a standby follows the log and later writes it, so give standby=True alone")
    given = {name: value for name, value in sorted(options.items()) if value is not None and value is not False}
    needs_read_only = given.keys() & {"follow", "archive_only"}
    if needs_read_only and options.get("read_only") is False:
        raise ValueError(f"{min(needs_read_only)}=True contradicts read_only=False")
    parameters = {"mode": "ro"} if given.pop("read_only", False) or needs_read_only else {}
    for name, value in flatten(given).items():
        if name in ("history", "takeover_after"):
            parameters[name] = _duration(name, value)
        elif name == "log_timeout":
            parameters["timeout"] = spell("timeout", value)
        else:
            parameters[name] = "true" if value is True else spell(name, value)
    return parameters


def _duration(name: str, given: object) -> str:
    if isinstance(given, str):
        return given  # the extension checks it
    seconds = given.total_seconds() if isinstance(given, datetime.timedelta) else given
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(f'{name} is a number of seconds, a timedelta or a text such as "7d", not {seconds!r}')
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{name} cannot be {seconds} seconds")
    return f"{max(1, round(seconds * 1000))}ms" if seconds else "0"


def _quote(text: str) -> str:
    if "\0" in text:  # SQLite would drop the rest
        raise ValueError("a path, a name or an option has a zero byte")
    return urllib.parse.quote(os.fsencode(text), safe="/:,")
