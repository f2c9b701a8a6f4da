use std::ffi::{c_char, c_int};
use std::{fmt, mem::MaybeUninit, ops::Deref, time::Duration};

use crate::{Lsn, sys};

/// The result of every call.
pub type Result<T> = std::result::Result<T, Error>;

/// What went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Another writer has opened the log: stop writing.
    Fenced,
    /// The writer was not silent for long enough. Nothing changed.
    WriterActive,
    /// The nodes or the object store did not reply in time.
    Unavailable,
    /// A quota is used up: wait, and try again.
    Overloaded,
    /// The credentials are missing, expired or insufficient.
    Denied,
    /// Too much is uncommitted: sync, and try again.
    WindowFull,
    /// The records were removed by a trim or by retention.
    Trimmed,
    /// Committed records are missing: alert an operator.
    DataLoss,
    /// A record or a batch exceeds a limit.
    TooLarge,
    /// There is no such log, or the LSN is not committed yet.
    NotFound,
    /// A log has this name already.
    Exists,
    /// This process has closed the object or its client.
    Closed,
    /// An argument or an option is not allowed.
    Invalid,
    /// The client's keys do not match the log.
    Key,
    /// An encrypted record was changed: alert an operator.
    Tampered,
    /// This process was forked from one that had used the library.
    Forked,
    /// A hold forbids the trim or the deletion.
    Held,
    /// A kind that a newer library has added.
    Other,
}

impl ErrorKind {
    fn of(code: c_int) -> Self {
        match code {
            sys::BTRLOG_FENCED => Self::Fenced,
            sys::BTRLOG_WRITER_ACTIVE => Self::WriterActive,
            sys::BTRLOG_UNAVAILABLE => Self::Unavailable,
            sys::BTRLOG_OVERLOADED => Self::Overloaded,
            sys::BTRLOG_DENIED => Self::Denied,
            sys::BTRLOG_WINDOW_FULL => Self::WindowFull,
            sys::BTRLOG_TRIMMED => Self::Trimmed,
            sys::BTRLOG_DATA_LOSS => Self::DataLoss,
            sys::BTRLOG_TOO_LARGE => Self::TooLarge,
            sys::BTRLOG_NOT_FOUND => Self::NotFound,
            sys::BTRLOG_EXISTS => Self::Exists,
            sys::BTRLOG_CLOSED => Self::Closed,
            sys::BTRLOG_INVALID => Self::Invalid,
            sys::BTRLOG_KEY => Self::Key,
            sys::BTRLOG_TAMPERED => Self::Tampered,
            sys::BTRLOG_FORKED => Self::Forked,
            sys::BTRLOG_HELD => Self::Held,
            _ => Self::Other,
        }
    }
}

/// A failed call. It has the fields of [`ErrorDetails`].
#[derive(Clone, Debug)]
pub struct Error(pub(crate) Box<ErrorDetails>);

/// The fields of an [`Error`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ErrorDetails {
    /// What went wrong.
    pub kind: ErrorKind,
    /// All of this, for people.
    pub message: String,
    /// The operation may have taken effect, or may still.
    pub unknown: bool,
    /// The same call may succeed later.
    pub retryable: bool,
    /// The credentials are a cause, even if the kind is `Unavailable`.
    pub denied: bool,
    /// The time until the quota allows the call.
    pub retry_after: Duration,
    /// The first affected LSN, or 0.
    pub from: Lsn,
    /// The last affected LSN, or 0.
    pub to: Lsn,
    /// The writer's epoch; after a fence, that of the new writer if it is known.
    pub epoch: u64,
    /// The operation.
    pub op: String,
    /// The log's name.
    pub log: String,
    /// The nodes that did not reply.
    pub missing: Vec<String>,
    /// Those of them that have lost their disk.
    pub replaced: Vec<String>,
    /// Those that never will reply, as `node=reason`.
    pub incompatible: Vec<String>,
    pub(crate) code: c_int,
}

impl Error {
    pub(crate) fn from_raw(e: &sys::btrlog_error) -> Self {
        fn text(field: &[c_char]) -> String {
            let bytes: Vec<u8> = field.iter().map(|c| c.to_ne_bytes()[0]).take_while(|&b| b != 0).collect();
            String::from_utf8_lossy(&bytes).into_owned()
        }
        let list = |field: &[c_char], end: char| text(field).split_terminator(end).map(String::from).collect();
        Error(Box::new(ErrorDetails {
            kind: ErrorKind::of(e.code),
            message: text(&e.message),
            unknown: e.unknown != 0,
            retryable: e.retryable != 0,
            denied: e.denied != 0,
            retry_after: Duration::from_nanos(e.retry_after_ns.max(0) as u64),
            from: e.from,
            to: e.to,
            epoch: e.epoch,
            op: text(&e.op),
            log: text(&e.log),
            missing: list(&e.missing, ','),
            replaced: list(&e.replaced, ','),
            incompatible: list(&e.incompatible, '\n'),
            code: e.code,
        }))
    }

    pub(crate) fn new(code: c_int, message: impl fmt::Display) -> Self {
        // SAFETY: the struct has only integers.
        let mut error = Self::from_raw(&sys::btrlog_error { code, ..unsafe { std::mem::zeroed() } });
        error.0.message = format!("btrlog: {message}");
        error
    }
}

/// Calls a function of the library, which must get the pointer as its last argument.
pub(crate) fn check(call: impl FnOnce(*mut sys::btrlog_error) -> c_int) -> Result<()> {
    let mut error = MaybeUninit::uninit();
    match call(error.as_mut_ptr()) {
        sys::BTRLOG_OK => Ok(()),
        // SAFETY: a function that fails writes the whole error.
        _ => Err(Error::from_raw(unsafe { error.assume_init_ref() })),
    }
}

impl Deref for Error {
    type Target = ErrorDetails;
    fn deref(&self) -> &ErrorDetails {
        &self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
