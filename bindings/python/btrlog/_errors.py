"""The kinds of error."""

from ._header import Status


class Error(Exception):
    """A failed call. Look at `unknown` before you assume that nothing happened."""

    kind: str = ""
    unknown: bool = False
    """The operation may have taken effect, or may still."""
    retryable: bool = False
    denied: bool = False
    """The credentials are a cause, even if the error is `Unavailable`."""
    retry_after: float = 0.0
    first: int = 0
    """The first affected LSN, or 0."""
    last: int = 0
    epoch: int = 0
    op: str = ""
    log: str = ""
    missing: tuple[str, ...] = ()
    """The nodes that did not reply."""
    replaced: tuple[str, ...] = ()
    """Those of them that have lost their disk."""
    incompatible: tuple[str, ...] = ()
    """Those that never will reply, as "node=reason"."""


class Fenced(Error):
    """Another writer has opened the log: stop writing."""


class WriterActive(Error):
    """The writer was not silent for long enough. Nothing changed."""


class Unavailable(Error):
    """The nodes or the object store did not reply in time."""


class Overloaded(Error):
    """A quota is used up: wait, and try again."""


class Denied(Error):
    """The credentials are missing, expired or insufficient."""


class WindowFull(Error):
    """Too much is uncommitted: sync, and try again."""


class Trimmed(Error):
    """The records were removed by a trim or by retention."""


class DataLoss(Error):
    """Committed records are missing: alert an operator."""


class TooLarge(Error):
    """A record or a batch exceeds a limit."""


class NotFound(Error):
    """There is no such log, or the LSN is not committed yet."""


class Exists(Error):
    """A log has this name already."""


class Closed(Error):
    """This process has closed the object or its client."""


class Invalid(Error):
    """An argument or an option is not allowed."""


class WrongKey(Error):
    """The client's keys do not match the log."""


class Tampered(Error):
    """An encrypted record was changed: alert an operator."""


class Forked(Error):
    """This process was forked from one that had used the library."""


class Held(Error):
    """A hold forbids the trim or the deletion."""


BY_CODE: dict[int, type[Error]] = {
    Status.FENCED: Fenced,
    Status.WRITER_ACTIVE: WriterActive,
    Status.UNAVAILABLE: Unavailable,
    Status.OVERLOADED: Overloaded,
    Status.DENIED: Denied,
    Status.WINDOW_FULL: WindowFull,
    Status.TRIMMED: Trimmed,
    Status.DATA_LOSS: DataLoss,
    Status.TOO_LARGE: TooLarge,
    Status.NOT_FOUND: NotFound,
    Status.EXISTS: Exists,
    Status.CLOSED: Closed,
    Status.INVALID: Invalid,
    Status.KEY: WrongKey,
    Status.TAMPERED: Tampered,
    Status.FORKED: Forked,
    Status.HELD: Held,
}
