use std::cell::Cell;
use std::task::{Context, Poll, ready};
use std::{ffi::CString, io::IoSlice, pin::Pin, ptr, slice, sync::Arc, time::Duration};

use crate::error::check;
use crate::queue::{CLIENTS, Pending};
use crate::{Error, ErrorKind, Fields, Result, sys, turn::Turn};

/// Owns a handle of the library, and keeps its client open.
#[derive(Debug, Default)]
pub(crate) struct Handle {
    pub raw: u64,
    pub owner: Option<Arc<Handle>>,
}

/// How long a drop waits for a writer's records. It is short, because it may block an executor, or follow Ctrl-C.
const DROP_PATIENCE: Duration = Duration::from_secs(1);

impl Drop for Handle {
    fn drop(&mut self) {
        if self.raw != 0 {
            // SAFETY: the error may be null. The library then prints how many records are left undecided.
            unsafe { sys::btrlog_close(self.raw, nanoseconds(DROP_PATIENCE), ptr::null_mut()) };
        }
    }
}

/// A btrlog_result that releases what nobody takes.
pub(crate) struct Outcome {
    pub number: u64,
    pub handle: Handle,
    pub bytes: Vec<u8>,
}

impl Outcome {
    /// The result must come from the library, and be taken once.
    pub unsafe fn take(result: sys::btrlog_result) -> Result<Self> {
        let handle = Handle { raw: result.handle, owner: None };
        let mut bytes = Ok(Vec::new());
        if !result.bytes.data.is_null() {
            // SAFETY: the library has allocated this many bytes, and they are ours.
            unsafe {
                bytes = copy(slice::from_raw_parts(result.bytes.data.cast(), result.bytes.size));
                sys::btrlog_free(result.bytes.data.cast());
            }
        }
        Ok(Outcome { number: result.number, handle, bytes: bytes? })
    }

    pub fn text(self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    pub fn lines(self) -> Vec<String> {
        self.text().lines().map(String::from).collect()
    }

    pub fn fields(self) -> Fields {
        fields(&self.text())
    }
}

/// Returns an empty vector with room for a record. Without the memory, `Vec`'s own ways would end the process.
pub(crate) fn room_for(size: usize) -> Result<Vec<u8>> {
    let mut room = Vec::new();
    if room.try_reserve_exact(size).is_err() {
        let message = format!("this process has no memory for {size} bytes; free some, and repeat the call");
        let mut error = Error::new(sys::BTRLOG_UNAVAILABLE, message);
        error.0.retryable = true;
        return Err(error);
    }
    Ok(room)
}

pub(crate) fn copy(data: &[u8]) -> Result<Vec<u8>> {
    let mut copy = room_for(data.len())?;
    copy.extend_from_slice(data);
    Ok(copy)
}

pub(crate) fn fields(text: &str) -> Fields {
    text.lines().filter_map(|line| line.split_once('=')).map(|(name, value)| (name.into(), value.into())).collect()
}

pub(crate) fn nanoseconds(limit: Duration) -> i64 {
    limit.as_nanos().try_into().unwrap_or(i64::MAX)
}

/// An operation that has not started. Use [`wait`](Self::wait) or `.await`.
#[must_use = "a call does nothing without .wait() or .await"]
pub struct Call<'a, T> {
    pub(crate) code: u64,
    pub(crate) on: Option<&'a Arc<Handle>>,
    pub(crate) timeout: i64,
    pub(crate) number: u64,
    pub(crate) text: Option<&'a str>,
    pub(crate) options: Vec<Vec<u8>>,
    pub(crate) record: Option<IoSlice<'a>>,
    pub(crate) batch: Vec<IoSlice<'a>>,
    pub(crate) convert: fn(Outcome) -> T,
}

impl<'a, T> Call<'a, T> {
    pub(crate) fn new(code: u64, on: impl Into<Option<&'a Arc<Handle>>>, convert: fn(Outcome) -> T) -> Self {
        let on = on.into();
        let timeout = sys::BTRLOG_DEFAULT;
        Call { code, on, timeout, number: 0, text: None, options: vec![], record: None, batch: vec![], convert }
    }

    pub(crate) fn number(self, number: u64) -> Self {
        Call { number, ..self }
    }

    pub(crate) fn text(self, text: &'a str) -> Self {
        Call { text: Some(text), ..self }
    }

    pub(crate) fn options(self, options: Vec<Vec<u8>>) -> Self {
        Call { options, ..self }
    }

    /// Replaces the client's timeout. With zero, an append fails with `WindowFull` instead of waiting.
    pub fn timeout(self, limit: Duration) -> Self {
        Call { timeout: nanoseconds(limit), ..self }
    }

    /// Runs the operation, and blocks this thread.
    pub fn wait(self) -> Result<T> {
        Ok(finish(self.run(self.timeout)?, self.on, self.convert))
    }

    fn run(&self, timeout: i64) -> Result<Outcome> {
        self.with_op(timeout, |op| {
            let mut result = Default::default();
            // SAFETY: with_op keeps the operation's memory alive, and a success writes the result.
            unsafe { check(|e| sys::btrlog_call(op, &mut result, e)).and_then(|()| Outcome::take(result)) }
        })
    }

    /// Allocates nothing for an append of one record, or for a sync.
    fn with_op<R>(&self, timeout: i64, use_op: impl FnOnce(&sys::btrlog_op) -> Result<R>) -> Result<R> {
        let string = |s: &[u8]| CString::new(s).map_err(|e| Error::new(sys::BTRLOG_INVALID, e));
        let text = self.text.map(|s| string(s.as_bytes())).transpose()?;
        let strings = self.options.iter().map(|s| string(s)).collect::<Result<Vec<_>>>()?;
        let options = strings.first().map(|_| Vec::from_iter(strings.iter().map(|s| s.as_ptr()).chain([ptr::null()])));
        let records = if self.record.is_some() { self.record.as_slice() } else { &self.batch };
        use_op(&sys::btrlog_op {
            code: self.code,
            handle: self.on.map_or(0, |h| h.raw),
            timeout,
            number: self.number,
            text: text.as_ref().map_or(ptr::null(), |s| s.as_ptr()),
            options: options.as_ref().map_or(ptr::null(), |list| list.as_ptr()),
            records: records.as_ptr().cast(), // on Unix, IoSlice has the layout of an iovec
            count: records.len(),
        })
    }

    /// An append that finds room, or a read from memory, ends here, without the queue and its thread.
    fn start(&self) -> Pending {
        if matches!(self.code, sys::BTRLOG_OP_APPEND | sys::BTRLOG_OP_APPEND_AT) {
            match self.run(sys::BTRLOG_NO_WAIT) {
                Err(e) if self.timeout != 0 && matches!(e.kind, ErrorKind::WindowFull | ErrorKind::Overloaded) => {}
                result => return Pending::Ready(Some(result)),
            }
        }
        if self.code == sys::BTRLOG_OP_READ {
            match self.run(sys::BTRLOG_NO_WAIT) {
                Err(_) if self.timeout != 0 => {}
                result => return Pending::Ready(Some(result)),
            }
        }
        // SAFETY: with_op keeps the operation's memory alive.
        self.with_op(self.timeout, |op| unsafe { Pending::submit(op) }).unwrap_or_else(|e| Pending::Ready(Some(Err(e))))
    }
}

/// Converts an outcome. A handle in it keeps the object that has opened it alive.
fn finish<T>(mut outcome: Outcome, on: Option<&Arc<Handle>>, convert: fn(Outcome) -> T) -> T {
    if outcome.handle.raw != 0 {
        outcome.handle.owner = Some(on.unwrap_or(&CLIENTS).clone());
    }
    convert(outcome)
}

/// An operation in progress. It borrows nothing. Dropping it does not cancel the operation.
#[must_use = "only the result tells whether the operation has happened"]
pub struct CallFuture<T> {
    pending: Pending,
    /// It is false for a timeout of zero, whose caller may rely on the first poll of an append.
    may_wait: bool,
    on: Option<Arc<Handle>>,
    convert: fn(Outcome) -> T,
}

thread_local! {
    /// Began with the first of this thread's appends and reads since one of its calls has waited.
    static TURN: Cell<Turn> = Cell::default();
}

impl<T> IntoFuture for Call<'_, T> {
    type Output = Result<T>;
    type IntoFuture = CallFuture<T>;

    /// Starts the operation at once. A writer's appends get their LSNs in the order of these calls.
    fn into_future(self) -> CallFuture<T> {
        CallFuture { pending: self.start(), may_wait: self.timeout != 0, on: self.on.cloned(), convert: self.convert }
    }
}

impl<T> Future for CallFuture<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<T>> {
        if self.may_wait && matches!(self.pending, Pending::Ready(Some(Ok(_)))) {
            let mut turn = TURN.get();
            let shared = turn.poll(cx);
            TURN.set(turn);
            ready!(shared);
        }
        let polled = self.pending.poll(cx);
        if polled.is_pending() {
            TURN.set(Turn::default());
        }
        polled.map_ok(|outcome| finish(outcome, self.on.as_ref(), self.convert))
    }
}
