//! The declarations of btrlog.h, which documents them. Most programs want the crate `btrlog`.
#![no_std]
#![allow(non_camel_case_types)]

use core::ffi::{c_char, c_int, c_void};

pub type btrlog_handle = u64;
pub type btrlog_options = *const *const c_char;

pub const BTRLOG_ABI: u32 = 1;
pub const BTRLOG_MAX_RECORD_BYTES: usize = 8388608;
pub const BTRLOG_MAX_BATCH_RECORDS: usize = 4096;
pub const BTRLOG_NO_WAIT: i64 = 0;
pub const BTRLOG_DEFAULT: i64 = -1;

pub const BTRLOG_OK: c_int = 0;
pub const BTRLOG_FENCED: c_int = 1;
pub const BTRLOG_WRITER_ACTIVE: c_int = 2;
pub const BTRLOG_UNAVAILABLE: c_int = 3;
pub const BTRLOG_OVERLOADED: c_int = 4;
pub const BTRLOG_DENIED: c_int = 5;
pub const BTRLOG_WINDOW_FULL: c_int = 6;
pub const BTRLOG_TRIMMED: c_int = 7;
pub const BTRLOG_DATA_LOSS: c_int = 8;
pub const BTRLOG_TOO_LARGE: c_int = 9;
pub const BTRLOG_NOT_FOUND: c_int = 10;
pub const BTRLOG_EXISTS: c_int = 11;
pub const BTRLOG_CLOSED: c_int = 12;
pub const BTRLOG_INVALID: c_int = 13;
pub const BTRLOG_KEY: c_int = 14;
pub const BTRLOG_TAMPERED: c_int = 15;
pub const BTRLOG_FORKED: c_int = 16;
pub const BTRLOG_SHORT_BUFFER: c_int = 17;
pub const BTRLOG_END: c_int = 18;
pub const BTRLOG_HELD: c_int = 19;

pub const BTRLOG_SCAN: c_int = 0;
pub const BTRLOG_FOLLOW: c_int = 1;
pub const BTRLOG_STORED: c_int = 2;
pub const BTRLOG_BACKWARD: c_int = 3;

pub const BTRLOG_OP_CONNECT: u64 = 1;
pub const BTRLOG_OP_CLOSE: u64 = 2;
pub const BTRLOG_OP_STATE: u64 = 3;
pub const BTRLOG_OP_METRICS: u64 = 4;
pub const BTRLOG_OP_MESSAGES: u64 = 5;
pub const BTRLOG_OP_UPDATE_KEYS: u64 = 6;
pub const BTRLOG_OP_NODES: u64 = 7;
pub const BTRLOG_OP_CREATE: u64 = 8;
pub const BTRLOG_OP_UPDATE: u64 = 9;
pub const BTRLOG_OP_DELETE: u64 = 10;
pub const BTRLOG_OP_INFO: u64 = 11;
pub const BTRLOG_OP_LIST: u64 = 12;
pub const BTRLOG_OP_TRIM: u64 = 13;
pub const BTRLOG_OP_TRIM_POSITION: u64 = 14;
pub const BTRLOG_OP_OPEN_WRITER: u64 = 15;
pub const BTRLOG_OP_REOPEN: u64 = 16;
pub const BTRLOG_OP_APPEND: u64 = 17;
pub const BTRLOG_OP_APPEND_AT: u64 = 18;
pub const BTRLOG_OP_SYNC: u64 = 19;
pub const BTRLOG_OP_OPEN_READER: u64 = 20;
pub const BTRLOG_OP_READ: u64 = 21;
pub const BTRLOG_OP_TAIL: u64 = 22;
pub const BTRLOG_OP_SEEK: u64 = 23;
pub const BTRLOG_OP_WRITER_SILENCE: u64 = 24;
pub const BTRLOG_OP_AWAIT: u64 = 25;
pub const BTRLOG_OP_SET_HOLD: u64 = 26;
pub const BTRLOG_OP_RELEASE_HOLD: u64 = 27;
pub const BTRLOG_OP_DELETE_HELD: u64 = 28;
pub const BTRLOG_OP_ARCHIVED: u64 = 29;
pub const BTRLOG_OP_ARCHIVE: u64 = 30;
pub const BTRLOG_OP_CLUSTER_TIME: u64 = 31;
pub const BTRLOG_OP_CONFIRM: u64 = 32;
pub const BTRLOG_OP_RECALLS: u64 = 33;
pub const BTRLOG_OP_PUT_BACK: u64 = 34;

pub const BTRLOG_DONE: u64 = 1;
pub const BTRLOG_COMMITTED: u64 = 2;
pub const BTRLOG_SPACE: u64 = 3;
pub const BTRLOG_ENDED: u64 = 4;
pub const BTRLOG_READABLE: u64 = 5;

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct iovec {
    pub iov_base: *const c_void,
    pub iov_len: usize,
}

#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct btrlog_error {
    pub code: i32,
    pub unknown: u8,
    pub retryable: u8,
    pub denied: u8,
    pub reserved: u8,
    pub retry_after_ns: i64,
    pub from: u64,
    pub to: u64,
    pub epoch: u64,
    pub op: [c_char; 32],
    pub log: [c_char; 256],
    pub missing: [c_char; 256],
    pub replaced: [c_char; 256],
    pub incompatible: [c_char; 512],
    pub message: [c_char; 1024],
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_bytes {
    pub data: *mut c_char,
    pub size: usize,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_words {
    pub committed: u64,
    pub position: u64,
    pub ended: u64,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_record {
    pub lsn: u64,
    pub epoch: u64,
    pub position: u64,
    pub data: *const c_char,
    pub size: usize,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_op {
    pub code: u64,
    pub handle: btrlog_handle,
    pub timeout: i64,
    pub number: u64,
    pub text: *const c_char,
    pub options: btrlog_options,
    pub records: *const iovec,
    pub count: usize,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_result {
    pub number: u64,
    pub handle: btrlog_handle,
    pub bytes: btrlog_bytes,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct btrlog_event {
    pub kind: u64,
    pub tag: u64,
    pub result: btrlog_result,
    pub error: *mut btrlog_error,
}

unsafe extern "C" {
    pub fn btrlog_free(memory: *mut c_void);
    pub fn btrlog_abi() -> u32;
    pub fn btrlog_version() -> *const c_char;
    pub fn btrlog_code_name(code: c_int) -> *const c_char;
    pub fn btrlog_block_signals(error: *mut btrlog_error) -> c_int;
    pub fn btrlog_connect(
        options: btrlog_options,
        timeout: i64,
        client: *mut btrlog_handle,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_close(handle: btrlog_handle, timeout: i64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_before_exit();
    pub fn btrlog_cancel(handle: btrlog_handle, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_state(handle: btrlog_handle, lines: *mut btrlog_bytes, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_metrics(client: btrlog_handle, text: *mut btrlog_bytes, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_messages(client: btrlog_handle, lines: *mut btrlog_bytes, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_update_keys(client: btrlog_handle, keys: *const c_char, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_nodes(
        client: btrlog_handle,
        timeout: i64,
        lines: *mut btrlog_bytes,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_create(
        client: btrlog_handle,
        log: *const c_char,
        options: btrlog_options,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_update(
        client: btrlog_handle,
        log: *const c_char,
        options: btrlog_options,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_delete(client: btrlog_handle, log: *const c_char, timeout: i64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_info(
        client: btrlog_handle,
        log: *const c_char,
        timeout: i64,
        lines: *mut btrlog_bytes,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_list(
        client: btrlog_handle,
        prefix: *const c_char,
        timeout: i64,
        lines: *mut btrlog_bytes,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_trim(
        handle: btrlog_handle,
        log: *const c_char,
        before: u64,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_trim_position(
        handle: btrlog_handle,
        log: *const c_char,
        before: u64,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_set_hold(
        client: btrlog_handle,
        log: *const c_char,
        hold: btrlog_options,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_release_hold(
        client: btrlog_handle,
        log: *const c_char,
        hold: btrlog_options,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_delete_held(
        client: btrlog_handle,
        log: *const c_char,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_open_writer(
        client: btrlog_handle,
        log: *const c_char,
        options: btrlog_options,
        timeout: i64,
        writer: *mut btrlog_handle,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_reopen(
        writer: btrlog_handle,
        options: btrlog_options,
        timeout: i64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_append(
        writer: btrlog_handle,
        data: *const c_void,
        size: usize,
        timeout: i64,
        lsn: *mut u64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_append_batch(
        writer: btrlog_handle,
        records: *const iovec,
        count: usize,
        position: *const u64,
        timeout: i64,
        last: *mut u64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_sync(writer: btrlog_handle, lsn: u64, timeout: i64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_heartbeat(writer: btrlog_handle, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_progress(writer: btrlog_handle, words: *mut btrlog_words, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_publish(writer: btrlog_handle, words: *mut btrlog_words, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_open_reader(
        client: btrlog_handle,
        log: *const c_char,
        options: btrlog_options,
        timeout: i64,
        reader: *mut btrlog_handle,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_read(
        handle: btrlog_handle,
        lsn: u64,
        timeout: i64,
        record: *mut btrlog_bytes,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_tail(reader: btrlog_handle, timeout: i64, lsn: *mut u64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_archived(handle: btrlog_handle, timeout: i64, lsn: *mut u64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_archive(writer: btrlog_handle, lsn: u64, timeout: i64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_seek(
        reader: btrlog_handle,
        position: u64,
        timeout: i64,
        lsn: *mut u64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_writer_silence(
        reader: btrlog_handle,
        timeout: i64,
        nanoseconds: *mut u64,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_scan(
        reader: btrlog_handle,
        from: u64,
        to: u64,
        mode: c_int,
        cursor: *mut btrlog_handle,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_next(
        cursor: btrlog_handle,
        buffer: *mut c_void,
        capacity: usize,
        records: *mut btrlog_record,
        max: usize,
        timeout: i64,
        count: *mut usize,
        error: *mut btrlog_error,
    ) -> c_int;
    pub fn btrlog_call(op: *const btrlog_op, result: *mut btrlog_result, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_queue_new(queue: *mut btrlog_handle, descriptor: *mut c_int, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_submit(queue: btrlog_handle, op: *const btrlog_op, tag: u64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_watch(queue: btrlog_handle, handle: btrlog_handle, tag: u64, error: *mut btrlog_error) -> c_int;
    pub fn btrlog_poll(
        queue: btrlog_handle,
        events: *mut btrlog_event,
        max: usize,
        count: *mut usize,
        error: *mut btrlog_error,
    ) -> c_int;
}
