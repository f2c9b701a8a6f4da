//! One thread wakes all futures of the process, so they need no particular runtime.

use std::ffi::{c_int, c_short, c_ulong};
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::call::{Handle, Outcome};
use crate::{Error, Result, error::check, sys};

/// Where the thread leaves an outcome for its future. Both own it, so either may end first.
#[derive(Default)]
pub(crate) struct Slot {
    result: Option<Result<Outcome>>,
    waker: Option<Waker>,
}

impl Drop for Slot {
    /// The future of a close was dropped, so nobody else can say that records are undecided.
    fn drop(&mut self) {
        if let Some(Err(e)) = &self.result
            && e.op == "close"
            && e.from != 0
        {
            let _ = writeln!(std::io::stderr(), "{e}"); // there is no other place to say it
        }
    }
}

pub(crate) enum Pending {
    Ready(Option<Result<Outcome>>),
    Submitted(Arc<Mutex<Slot>>),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pending {
    /// The operation's pointers must be valid during this call.
    pub unsafe fn submit(op: &sys::btrlog_op) -> Result<Self> {
        let queue = enlist().map_err(|e| abandon(op, e))?;
        let slot = Arc::<Mutex<Slot>>::default();
        let tag = Arc::into_raw(slot.clone());
        // SAFETY: the tag's reference is released once: here after a failure, or else by the one event.
        unsafe {
            check(|e| sys::btrlog_submit(queue, op, tag as u64, e)).inspect_err(|_| {
                drop(Arc::from_raw(tag));
                lock(&QUEUE).pending -= 1;
            })?;
        }
        Ok(Pending::Submitted(slot))
    }

    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Outcome>> {
        let result = match self {
            Pending::Ready(result) => result.take(),
            Pending::Submitted(slot) => {
                let mut slot = lock(slot);
                slot.waker = Some(cx.waker().clone());
                slot.result.take()
            }
        };
        result.map_or(Poll::Pending, Poll::Ready)
    }
}

/// Fails an operation that has no queue. Its records may still commit, and a close releases its handle.
fn abandon(op: &sys::btrlog_op, mut error: Error) -> Error {
    if op.code == sys::BTRLOG_OP_SYNC {
        error.0.unknown = true;
        error.0.to = op.number;
    } else if op.code == sys::BTRLOG_OP_CLOSE {
        error.0.unknown = true;
        error.0.retryable = false;
        drop(Handle { raw: op.handle, owner: None });
    }
    error
}

/// The owner of every client's handle, so that its count tells whether any is left.
pub(crate) static CLIENTS: LazyLock<Arc<Handle>> = LazyLock::new(Arc::default);

struct Queue {
    /// It is 0 while there is no thread.
    raw: u64,
    /// The operations whose event the thread has yet to take.
    pending: usize,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { raw: 0, pending: 0 });

/// Counts one more operation, and returns the queue of this process. It starts the thread if need be, which owns the
/// queue, and ends when no operation and no client is left.
fn enlist() -> Result<u64> {
    let mut queue = lock(&QUEUE);
    if queue.raw == 0 {
        let mut raw = 0;
        let mut fd = 0;
        // SAFETY: both outputs are valid.
        check(|e| unsafe { sys::btrlog_queue_new(&mut raw, &mut fd, e) })?;
        let handle = Handle { raw, owner: None };
        let thread = std::thread::Builder::new().name("btrlog".into()).spawn(move || dispatch(&handle, fd));
        thread.map_err(|e| Error::new(sys::BTRLOG_UNAVAILABLE, format!("cannot start a thread: {e}")))?;
        queue.raw = raw;
    }
    queue.pending += 1;
    Ok(queue.raw)
}

#[repr(C)]
struct PollFd {
    fd: c_int,
    events: c_short,
    revents: c_short,
}

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: c_ulong, timeout: c_int) -> c_int;
}

const POLLIN: c_short = 1;

/// How often an idle thread looks whether the last client is gone.
const IDLE_MILLISECONDS: c_int = 1000;

fn dispatch(queue: &Handle, fd: c_int) {
    let mut events = [sys::btrlog_event::default(); 64];
    loop {
        let mut count = 0;
        // SAFETY: the buffers have the given lengths, and only Pending::submit uses this queue.
        unsafe {
            poll(&mut PollFd { fd, events: POLLIN, revents: 0 }, 1, IDLE_MILLISECONDS);
            sys::btrlog_poll(queue.raw, events.as_mut_ptr(), events.len(), &mut count, std::ptr::null_mut());
            for event in &events[..count] {
                let result = match event.error.as_ref() {
                    Some(error) => Err(Error::from_raw(error)),
                    None => Outcome::take(event.result),
                };
                sys::btrlog_free(event.error.cast());
                complete(&Arc::from_raw(event.tag as *const Mutex<Slot>), result);
            }
        }

        let mut shared = lock(&QUEUE);
        shared.pending -= count;
        if shared.pending == 0 && Arc::strong_count(&CLIENTS) == 1 {
            shared.raw = 0;
            return;
        }
    }
}

/// Wakes the future only after the lock is released, because a waker may poll it at once.
fn complete(slot: &Mutex<Slot>, result: Result<Outcome>) {
    let mut before = std::mem::replace(&mut *lock(slot), Slot { result: Some(result), waker: None });
    if let Some(waker) = before.waker.take() {
        // The panic's hook has reported it. It is one executor's, and all other futures still need this thread.
        let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
    }
}
