//! This filter drops the records that begin with '#', and hides the digits of all others.
//!
//! rustc --edition 2024 --target wasm32-unknown-unknown --crate-type cdylib -O filter.rs

use std::sync::Mutex;

static RECORD: Mutex<Vec<u8>> = Mutex::new(Vec::new());

#[unsafe(no_mangle)]
pub extern "C" fn buffer(size: usize) -> *mut u8 {
    let mut record = RECORD.lock().unwrap();
    record.resize(size, 0);
    record.as_mut_ptr()
}

#[unsafe(no_mangle)]
pub extern "C" fn filter(_lsn: u64, _position: u64, size: usize) -> i64 {
    let mut record = RECORD.lock().unwrap();
    if record.starts_with(b"#") {
        return -1;
    }
    for digit in record.iter_mut().filter(|c| c.is_ascii_digit()) {
        *digit = b'*';
    }
    (record.as_ptr() as i64) << 32 | size as i64
}
