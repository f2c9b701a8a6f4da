//! `guest NODES CASE` checks how the crate behaves inside a program. It panics at a fault.

mod mishaps;
mod turns;

use std::path::PathBuf;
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

fn paths(directory: &str) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory).expect("procfs").flatten().map(|entry| entry.path())
}

/// Lists the threads that wake futures. A thread that Go's runtime starts from one of them inherits
/// its name, and never ends.
fn waking_threads() -> Vec<PathBuf> {
    let is_waking = |task: &PathBuf| std::fs::read_to_string(task.join("comm")).is_ok_and(|name| name == "btrlog\n");
    paths("/proc/self/task").filter(is_waking).collect()
}

/// Counts the descriptors of queues and of Go's runtime.
fn descriptors() -> usize {
    let targets = paths("/proc/self/fd").flat_map(std::fs::read_link);
    targets.filter(|target| target.to_string_lossy().contains("eventfd")).count()
}

async fn leave_nothing(config: Config) -> Result<()> {
    let before = descriptors();
    let client = Client::connect(config).await?;
    client.logs("").await?;
    let threads = waking_threads();
    assert!(!threads.is_empty());
    drop(client);

    let began = Instant::now();
    while descriptors() > before || threads.iter().all(|task| task.exists()) {
        assert!(began.elapsed() < PATIENCE, "{} descriptors after {before}, threads {threads:?}", descriptors());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
