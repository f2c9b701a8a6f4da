use std::{io::IoSlice, sync::Arc};

use crate::call::{Handle, Outcome};
use crate::{Call, Fields, Lsn, Result, WriterOptions, error::check, sys};

/// Owns a log until it is closed or fenced. Dropping the last clone waits up to a second for records in flight, and
/// prints how many are left undecided.
#[derive(Clone, Debug)]
pub struct Writer(pub(crate) Arc<Handle>);

impl Writer {
    /// Sends a record and returns its LSN. It waits only for room. After an error, nothing was written.
    pub fn append<'a>(&'a self, record: &'a [u8]) -> Call<'a, Lsn> {
        Call { record: Some(IoSlice::new(record)), ..Call::new(sys::BTRLOG_OP_APPEND, &self.0, |o| o.number) }
    }

    /// Appends a record with a position, which must not fall.
    pub fn append_at<'a>(&'a self, position: u64, record: &'a [u8]) -> Call<'a, Lsn> {
        Call { code: sys::BTRLOG_OP_APPEND_AT, ..self.append(record).number(position) }
    }

    /// Appends all of the records or none, and returns the last LSN.
    pub fn append_batch<'a>(&'a self, records: &'a [impl AsRef<[u8]>]) -> Call<'a, Lsn> {
        let batch = records.iter().map(|r| IoSlice::new(r.as_ref())).collect();
        Call { batch, ..Call::new(sys::BTRLOG_OP_APPEND, &self.0, |o| o.number) }
    }

    /// Appends a batch whose records all have one position.
    pub fn append_batch_at<'a>(&'a self, position: u64, records: &'a [impl AsRef<[u8]>]) -> Call<'a, Lsn> {
        Call { code: sys::BTRLOG_OP_APPEND_AT, ..self.append_batch(records).number(position) }
    }

    /// Waits until all records up to `lsn` are committed. After an error, they still may be.
    pub fn sync(&self, lsn: Lsn) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_SYNC, &self.0, drop).number(lsn)
    }

    /// Returns the highest LSN that is known to be committed.
    pub fn committed(&self) -> Result<Lsn> {
        Ok(self.progress()?.committed)
    }

    /// Returns the position of the last committed record.
    pub fn committed_position(&self) -> Result<u64> {
        Ok(self.progress()?.position)
    }

    fn progress(&self) -> Result<sys::btrlog_words> {
        let mut words = Default::default();
        // SAFETY: the output is valid, and the library does not keep it.
        check(|e| unsafe { sys::btrlog_progress(self.0.raw, &mut words, e) }).map(|()| words)
    }

    /// Keeps standbys away; call it about every 100 ms. It fails if the writer has ended.
    pub fn heartbeat(&self) -> Result<()> {
        // SAFETY: the only pointer is the error.
        check(|e| unsafe { sys::btrlog_heartbeat(self.0.raw, e) })
    }

    /// Returns one record, even if it is still in flight.
    pub fn read(&self, lsn: Lsn) -> Call<'_, Vec<u8>> {
        Call::new(sys::BTRLOG_OP_READ, &self.0, |o| o.bytes).number(lsn)
    }

    /// Removes the records below an LSN for good.
    pub fn trim(&self, before: Lsn) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_TRIM, &self.0, drop).number(before)
    }

    /// Removes the records below a position for good.
    pub fn trim_position(&self, before: u64) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_TRIM_POSITION, &self.0, drop).number(before)
    }

    /// Returns the LSN up to which the log is in the object store, and so survives the loss of all its nodes.
    pub fn archived(&self) -> Call<'_, Lsn> {
        Call::new(sys::BTRLOG_OP_ARCHIVED, &self.0, |o| o.number)
    }

    /// Has the records up to an LSN archived soon, and waits for that. Give it a timeout of a minute or more.
    pub fn archive(&self, lsn: Lsn) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_ARCHIVE, &self.0, drop).number(lsn)
    }

    /// Moves the log to other nodes.
    pub fn reopen(&self, options: WriterOptions) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_REOPEN, &self.0, drop).options(options.0)
    }

    /// Describes the writer without a request: `epoch`, `recovered`, `next` and more.
    pub fn state(&self) -> Result<Fields> {
        Call::new(sys::BTRLOG_OP_STATE, &self.0, Outcome::fields).wait()
    }

    /// Waits for all records, and releases the log even if that fails.
    pub fn close(&self) -> Call<'_, ()> {
        Call::new(sys::BTRLOG_OP_CLOSE, &self.0, drop)
    }
}
