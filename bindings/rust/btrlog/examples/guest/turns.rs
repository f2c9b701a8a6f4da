//! Counts the calls that pass while a task that ticks gets no turn.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use btrlog::{Client, LogOptions, Reader, Result, WriterOptions};

/// So many calls stand for work that takes time. No more than `LIMIT` of them may pass in a row.
const SLOW_CALLS: u64 = 10_000;
const WORK: Duration = Duration::from_micros(100);
const LIMIT: u64 = 1000;
const LIMIT_WITHOUT_WORK: u64 = 500_000;

static STREAK: AtomicU64 = AtomicU64::new(0);

fn work(length: Duration) {
    let began = Instant::now();
    while began.elapsed() < length {}
}

/// Takes the number of a call, from 1.
fn count(call: u64) {
    let streak = STREAK.fetch_add(1, Relaxed);
    let mut limit = LIMIT_WITHOUT_WORK;
    if call <= SLOW_CALLS {
        limit = LIMIT;
        work(WORK);
    }
    assert!(streak < limit, "no other task has run during the {streak} calls up to number {call}");
}

pub async fn share_the_thread(client: Client) -> Result<()> {
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            STREAK.store(0, Relaxed);
        }
    });
    let reader = client.open_reader("million").await?;

    // Tokio looks at its timers less often beside a spawned task than beside the main one.
    tokio::spawn(replay(reader.clone())).await.expect("a replay")?;
    tokio::spawn(append(client)).await.expect("appends")?;
    poll_each_future_once(&reader)
}

async fn replay(reader: Reader) -> Result<()> {
    let mut cursor = reader.scan(0, 0)?;
    let mut lsn = 0;
    while let Some(record) = cursor.next_async().await? {
        lsn += 1;
        assert_eq!(record.lsn, lsn);
        count(lsn);
    }
    assert_eq!(lsn, 1_000_000);
    Ok(())
}

async fn append(client: Client) -> Result<()> {
    client.create("tokio", LogOptions::new().window(10_000)).await?;
    let writer = client.open_writer("tokio", WriterOptions::new()).await?;
    for _ in 0..3 * LIMIT {
        count(writer.append(b"x").await?);
    }
    writer.close().await
}

/// A consumer that drops every future that is not ready must still get all records.
fn poll_each_future_once(reader: &Reader) -> Result<()> {
    let mut cursor = reader.scan(1, 100)?;
    let mut context = Context::from_waker(Waker::noop());
    let mut lsns = Vec::new();
    let began = Instant::now();
    while !cursor.ended() {
        assert!(began.elapsed() < crate::PATIENCE, "the cursor is stuck after {lsns:?}");
        if let Poll::Ready(record) = std::pin::pin!(cursor.next_async()).poll(&mut context) {
            lsns.extend(record?.map(|r| r.lsn));
        }
        work(10 * WORK);
    }
    assert_eq!(lsns, Vec::from_iter(1..=100));
    Ok(())
}
