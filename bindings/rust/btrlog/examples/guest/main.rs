//! `guest NODES CASE` checks how the crate behaves inside a program. It panics at a fault.

mod mishaps;
mod turns;

use std::time::{Duration, Instant};

use btrlog::{Client, Config, Result};

const PATIENCE: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let config = || Config::new().nodes(&[&arguments[1]]).timeout(PATIENCE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let client = Client::connect(config()).wait()?;
    match arguments[2].as_str() {
        "turns" => runtime.block_on(turns::share_the_thread(client)),
        "cursor" => runtime.block_on(mishaps::scan_short_of_memory(client)),
        "waker" => runtime.block_on(mishaps::outlast_a_panic(client)),
        "leftovers" => {
            drop(client);
            (0..3).try_for_each(|_| runtime.block_on(leave_nothing(config())))
        }
        other => panic!("there is no case {other}"),
    }
}

/// Counts the threads that wake futures, and the descriptors of queues and of Go's runtime.
fn threads_and_descriptors() -> (usize, usize) {
    let paths = |directory| std::fs::read_dir(directory).expect("procfs").flatten().map(|entry| entry.path());
    let names = paths("/proc/self/task").flat_map(|task| std::fs::read_to_string(task.join("comm")));
    let targets = paths("/proc/self/fd").flat_map(std::fs::read_link);
    (
        names.filter(|name| name == "btrlog\n").count(),
        targets.filter(|target| target.to_string_lossy().contains("eventfd")).count(),
    )
}

async fn leave_nothing(config: Config) -> Result<()> {
    let before = threads_and_descriptors();
    let client = Client::connect(config).await?;
    client.logs("").await?;
    assert_ne!(threads_and_descriptors(), before);
    drop(client);

    let began = Instant::now();
    while threads_and_descriptors() != before {
        assert!(began.elapsed() < PATIENCE, "want {before:?}, got {:?}", threads_and_descriptors());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
