//! The client of BtrLog, a replicated write-ahead log.
//!
//! A method that can wait returns a [`Call`]. Finish it with `.wait()`, or with `.await` on any runtime.
//! All types are `Send` and `Sync`, and keep their [`Client`] open.
#![deny(missing_docs)]

mod call;
mod client;
mod error;
mod options;
mod queue;
mod reader;
mod turn;
mod writer;

use btrlog_sys as sys;
pub use call::{Call, CallFuture};
pub use client::Client;
pub use error::{Error, ErrorDetails, ErrorKind, Result};
pub use options::{Config, Hold, LogOptions, WriterOptions};
pub use reader::{Cursor, Reader, Record};
pub use writer::Writer;

/// The number of a record. A log counts from 1.
pub type Lsn = u64;

/// A description, by the names that btrlog.h lists.
pub type Fields = std::collections::BTreeMap<String, String>;

/// The limit for a record or a batch. A position takes 8 of these bytes, and encryption 41.
pub const MAX_RECORD_BYTES: usize = sys::BTRLOG_MAX_RECORD_BYTES;

/// Blocks this thread's signals for the rest of its life, which saves each of its calls two system calls. Another
/// thread must receive them. Threads and processes that this thread starts inherit its mask.
///
/// # Safety
/// Nothing may unblock signals on this thread afterwards.
pub unsafe fn block_signals() -> Result<()> {
    // SAFETY: the error is valid.
    error::check(|e| unsafe { sys::btrlog_block_signals(e) })
}
