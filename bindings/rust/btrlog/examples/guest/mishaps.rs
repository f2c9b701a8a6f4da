//! Plants failures of the host in the crate's way.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};

use btrlog::{Client, ErrorKind, LogOptions, Result, WriterOptions};

use crate::PATIENCE;

/// No record of the log "mixed" is smaller.
const SMALLEST_RECORD: usize = 30_000;

static SHORT_OF_MEMORY: AtomicBool = AtomicBool::new(false);

struct Stingy;

#[global_allocator]
static ALLOCATOR: Stingy = Stingy;

// SAFETY: it passes every call on to the system's allocator, or reports a failure.
unsafe impl GlobalAlloc for Stingy {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= SMALLEST_RECORD && SHORT_OF_MEMORY.load(SeqCst) {
            return std::ptr::null_mut();
        }
        // SAFETY: the caller has made the same promises.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the memory is the system's.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// Takes the records in both ways by turns, each after a call that has failed.
pub async fn scan_short_of_memory(client: Client) -> Result<()> {
    let reader = client.open_reader("mixed").await?;
    let mut cursor = reader.scan(0, 0)?;
    for lsn in 1..=reader.tail().await? {
        SHORT_OF_MEMORY.store(true, SeqCst);
        let refused = if lsn % 2 == 0 { cursor.next_async().await } else { cursor.next().transpose() };
        SHORT_OF_MEMORY.store(false, SeqCst);
        let error = refused.expect_err("a failure");
        assert!(error.kind == ErrorKind::Unavailable && error.retryable, "{error:?}");

        let record = cursor.next_async().await?.expect("a record");
        assert!(record.data.iter().all(|&byte| u64::from(byte) == record.lsn));
        println!("{}:{}", record.lsn, record.data.len());
    }
    assert_eq!(cursor.next_async().await?, None);
    Ok(())
}

struct Panicking(mpsc::Sender<()>);

impl Wake for Panicking {
    fn wake(self: Arc<Self>) {
        self.0.send(()).expect("a receiver");
        std::panic::resume_unwind(Box::new("the executor is gone"));
    }
}

/// The thread that wakes all futures runs the code of their executors.
pub async fn outlast_a_panic(client: Client) -> Result<()> {
    client.create("waker", LogOptions::new()).await?;
    let writer = client.open_writer("waker", WriterOptions::new()).await?;
    let mut cursor = client.open_reader("waker").await?.follow(1)?;
    let (sender, woken) = mpsc::channel();
    let waker = Waker::from(Arc::new(Panicking(sender)));
    let mut next = std::pin::pin!(cursor.next_async());
    assert!(next.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    let lsn = writer.append(b"x").wait()?;
    woken.recv_timeout(PATIENCE).expect("a wake-up");
    tokio::time::timeout(PATIENCE, writer.sync(lsn)).await.expect("a thread that wakes futures")
}
