use std::sync::atomic::{AtomicU64, Ordering};
use std::{collections::VecDeque, ffi::c_int, future::poll_fn, ops::Range, sync::Arc, time::Duration};

use crate::call::{Handle, Outcome, copy, nanoseconds, room_for};
use crate::{Call, CallFuture, Fields, Lsn, Result, error::check, sys, turn::Turn};

/// Reads committed records, and fences nobody.
#[derive(Clone, Debug)]
pub struct Reader(pub(crate) Arc<Handle>);

impl Reader {
    /// Returns one record.
    pub fn read(&self, lsn: Lsn) -> Call<'_, Vec<u8>> {
        Call::new(sys::BTRLOG_OP_READ, &self.0, |o| o.bytes).number(lsn)
    }

    /// Returns the highest committed LSN, or 0.
    pub fn tail(&self) -> Call<'_, Lsn> {
        Call::new(sys::BTRLOG_OP_TAIL, &self.0, |o| o.number)
    }

    /// Returns the LSN up to which the log is in the object store, and so survives the loss of all its nodes.
    pub fn archived(&self) -> Call<'_, Lsn> {
        Call::new(sys::BTRLOG_OP_ARCHIVED, &self.0, |o| o.number)
    }

    /// Returns the first LSN whose position is at least the given one.
    pub fn seek(&self, position: u64) -> Call<'_, Lsn> {
        Call::new(sys::BTRLOG_OP_SEEK, &self.0, |o| o.number).number(position)
    }

    /// Returns how long the writer has been silent. A standby then opens with `if_silent_for`.
    pub fn writer_silence(&self) -> Call<'_, Duration> {
        Call::new(sys::BTRLOG_OP_WRITER_SILENCE, &self.0, |o| Duration::from_nanos(o.number))
    }

    /// Reads a range with both its ends. 0 means the oldest and the newest record.
    pub fn scan(&self, from: Lsn, to: Lsn) -> Result<Cursor> {
        self.cursor(from, to, sys::BTRLOG_SCAN)
    }

    /// Is like `scan`, but goes from the last record of the range to the first.
    pub fn scan_backward(&self, from: Lsn, to: Lsn) -> Result<Cursor> {
        self.cursor(from, to, sys::BTRLOG_BACKWARD)
    }

    /// Is like `scan`, but leaves the records encrypted.
    pub fn scan_stored(&self, from: Lsn, to: Lsn) -> Result<Cursor> {
        self.cursor(from, to, sys::BTRLOG_STORED)
    }

    /// Is like `scan`, but waits for more at the end.
    pub fn follow(&self, from: Lsn) -> Result<Cursor> {
        self.cursor(from, 0, sys::BTRLOG_FOLLOW)
    }

    /// Describes the reader without a request.
    pub fn state(&self) -> Result<Fields> {
        Call::new(sys::BTRLOG_OP_STATE, &self.0, Outcome::fields).wait()
    }

    fn cursor(&self, from: Lsn, to: Lsn, mode: c_int) -> Result<Cursor> {
        let mut raw = 0;
        // SAFETY: the output is valid.
        check(|e| unsafe { sys::btrlog_scan(self.0.raw, from, to, mode, &mut raw, e) })?;
        let handle = Handle { raw, owner: Some(self.0.clone()) }.into();
        let ready = VecDeque::with_capacity(RECORDS);
        let (recalls, buffer) = (find_recalls(&handle), vec![0; 1 << 16]);
        Ok(Cursor { handle, buffer, ready, recalls, recalled: 0, waiting: None, turn: Turn::default(), ended: false })
    }
}

/// An older library lacks the operation, and recalls nothing.
fn find_recalls(cursor: &Arc<Handle>) -> &'static AtomicU64 {
    static NEVER: AtomicU64 = AtomicU64::new(0);
    match Call::new(sys::BTRLOG_OP_RECALLS, cursor, |o| o.number).wait() {
        // SAFETY: the word is aligned and never freed, and the library changes it atomically.
        Ok(address) => unsafe { AtomicU64::from_ptr(address as *mut u64) },
        Err(_) => &NEVER,
    }
}

/// One record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// Its number.
    pub lsn: Lsn,
    /// The epoch of its writer, or 0 if that is unknown.
    pub epoch: u64,
    /// Its position, or 0 if the log has none.
    pub position: u64,
    /// What was appended.
    pub data: Vec<u8>,
}

/// A cursor takes so many records at once.
const RECORDS: usize = 128;

/// A record whose data is still in the cursor's buffer.
struct Buffered {
    lsn: Lsn,
    epoch: u64,
    position: u64,
    data: Range<usize>,
}

/// A blocking iterator over records, with an async method too. It ends after the first error of the log. If this
/// process lacks the memory for a record, the call fails, and the next one tries the same record.
pub struct Cursor {
    handle: Arc<Handle>,
    buffer: Vec<u8>,
    ready: VecDeque<Buffered>,
    recalls: &'static AtomicU64,
    /// What `recalls` was before the records in `ready` were taken.
    recalled: u64,
    /// It outlives a dropped `next_async`, so that the next call continues this wait and starts no second one.
    waiting: Option<CallFuture<()>>,
    turn: Turn,
    ended: bool,
}

impl Cursor {
    /// Returns `None` at the end. Dropping the future loses no record.
    pub async fn next_async(&mut self) -> Result<Option<Record>> {
        poll_fn(|cx| self.turn.poll(cx)).await;
        loop {
            let record = self.fetch(sys::BTRLOG_NO_WAIT)?;
            if record.is_some() || self.ended {
                return Ok(record);
            }
            let start = || Call::new(sys::BTRLOG_OP_AWAIT, &self.handle, drop).into_future();
            let result = self.waiting.get_or_insert_with(start).await;
            self.waiting = None;
            result?;
        }
    }

    /// Returns `None` at the end, and if no record came in time.
    pub fn next_timeout(&mut self, limit: Duration) -> Result<Option<Record>> {
        self.fetch(nanoseconds(limit))
    }

    /// Tells whether no record will follow.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// A record leaves `ready` only when its copy exists.
    fn fetch(&mut self, timeout: i64) -> Result<Option<Record>> {
        if self.recalls.load(Ordering::Acquire) != self.recalled {
            self.put_back()?;
        }
        self.fill(timeout)?;
        let Some(next) = self.ready.front() else { return Ok(None) };
        let data = copy(&self.buffer[next.data.clone()])?;
        Ok(self.ready.pop_front().map(|r| Record { lsn: r.lsn, epoch: r.epoch, position: r.position, data }))
    }

    /// The rest of the batch may have been destroyed, which the library decides.
    #[cold]
    fn put_back(&mut self) -> Result<()> {
        let Some(lsn) = self.ready.front().map(|r| r.lsn) else { return Ok(()) };
        self.ready.clear();
        Call::new(sys::BTRLOG_OP_PUT_BACK, &self.handle, drop).number(lsn).wait().inspect_err(|_| self.ended = true)
    }

    fn fill(&mut self, timeout: i64) -> Result<()> {
        while self.ready.is_empty() && !self.ended {
            let mut records = [sys::btrlog_record::default(); RECORDS];
            let mut count = 0;
            self.recalled = self.recalls.load(Ordering::Acquire);
            let buffer = self.buffer.as_mut_ptr();
            let size = self.buffer.len();
            // SAFETY: both buffers have the given lengths.
            let result = check(|e| unsafe {
                sys::btrlog_next(
                    self.handle.raw,
                    buffer.cast(),
                    size,
                    records.as_mut_ptr(),
                    RECORDS,
                    timeout,
                    &mut count,
                    e,
                )
            });
            match result {
                Ok(()) if count == 0 => break,
                Ok(()) => self.ready.extend(records[..count].iter().map(|r| {
                    let at = r.data.addr() - buffer.addr();
                    Buffered { lsn: r.lsn, epoch: r.epoch, position: r.position, data: at..at + r.size }
                })),
                Err(e) if e.code == sys::BTRLOG_SHORT_BUFFER => {
                    self.buffer = room_for(records[0].size)?;
                    self.buffer.resize(records[0].size, 0);
                }
                Err(e) => {
                    self.ended = true;
                    return if e.code == sys::BTRLOG_END { Ok(()) } else { Err(e) };
                }
            }
        }
        Ok(())
    }
}

impl Iterator for Cursor {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        loop {
            let next = self.fetch(sys::BTRLOG_DEFAULT).transpose();
            if next.is_some() || self.ended {
                return next;
            }
        }
    }
}
