//! A database host for the tests: host NODES STORE-DIRECTORY COMMAND [PREFIX KEY-FILE].

use std::sync::Arc;
use std::time::{Duration, Instant};

use btrlog::{Client, Config, Hold, LogOptions, WriterOptions};
use btrlog_slatedb::{Wal, Wals};
use slatedb::admin::{AdminBuilder, CloneSourceSpec};
use slatedb::config::{CheckpointOptions, CheckpointScope, FlushOptions, FlushType, GarbageCollectorOptions};
use slatedb::object_store::{ObjectStore, local::LocalFileSystem, memory::InMemory};
use slatedb::wal::{WalAdmin, WalGc, WalReader};
use slatedb::{DbReader, Settings, WriteBatch};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;
type Store = Arc<dyn ObjectStore>;

fn value(i: u64) -> Vec<u8> {
    vec![(i % 3) as u8; if i % 97 == 50 { 2_500_000 } else { (i * i % 5000) as usize }]
}

async fn collect(wals: &Wals, store: &Store, path: &str) -> Result {
    let mut options = GarbageCollectorOptions::default();
    options.wal_options.get_or_insert_default().min_age = Duration::ZERO;
    Ok(AdminBuilder::new(path, store.clone())
        .with_wal_admin(Arc::new(wals.clone()))
        .build()
        .run_gc_once(options)
        .await?)
}

/// Checks all rows, prints their number, and then prints that of each new one when it is durable.
async fn load(wals: Wals, store: Store) -> Result {
    wals.at("db").create().await?;
    let db = wals.at("db").db_builder(store.clone(), Settings::default()).build().await?;
    let (mut rows, mut count) = (db.scan("0".."a").await?, 0u64);
    while let Some(row) = rows.next().await? {
        count += 1;
        assert!(row.key == format!("{count:09}") && row.value == value(count), "row {count} is wrong");
    }
    assert_eq!(db.get("count").await?.unwrap_or("0".into()), count.to_string());
    loop {
        println!("{count}");
        count += 1;
        let mut batch = WriteBatch::new();
        batch.put(format!("{count:09}"), value(count));
        batch.put("count", count.to_string());
        db.write(batch).await?.await_durable().await?;
        if count % 130 == 0 {
            db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await?;
            collect(&wals, &store, "db").await?;
        }
    }
}

/// Answers the commands "add KEY", "checkpoint" and "list" with "ok", and the last one with all keys too.
async fn serve(wals: Wals, store: Store) -> Result {
    wals.at("db").create().await?;
    let db = wals.at("db").db_builder(store.clone(), Settings::default()).build().await?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut answer = String::from("ok");
        if let Some(key) = line.strip_prefix("add ") {
            db.put(key, "value").await?.await_durable().await?;
        } else if line == "checkpoint" {
            db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await?;
            collect(&wals, &store, "db").await?;
        } else {
            let mut rows = db.scan("0".."a").await?;
            while let Some(row) = rows.next().await? {
                answer += &format!(" {}", row.key.escape_ascii());
            }
        }
        println!("{answer}");
    }
    Ok(())
}

/// Goes through readers, clones, collection and deletion.
async fn traits(client: Client, wals: Wals, store: Store) -> Result {
    let (wal, large) = (wals.at("a/b_c"), vec![7; 9 << 20]);
    assert!(wal.db_builder(store.clone(), Settings::default()).build().await.is_err(), "opening has created a log");
    assert!(wal.create().await? && !wal.create().await?);
    let db = wal.db_builder(store.clone(), Settings::default()).build().await?;
    db.put("gone", "1").await?;
    db.put("large", &large).await?;
    db.delete("gone").await?.await_durable().await?;
    let batch = wal.iterator((5..12).into()).await?.next().await?.unwrap();
    assert!(batch.last_consumed_wal_file_id == 11 && batch.rows[0].key == "large", "a range may begin in a batch");
    assert!(wal.iterator((2..11).into()).await?.next().await?.is_none(), "a part of a batch is visible");

    let reader = DbReader::builder("a/b_c", store.clone()).with_wal_reader(Arc::new(wal.clone())).build().await?;
    assert!(reader.get("large").await?.unwrap() == large && reader.get("gone").await?.is_none());
    reader.close().await?;

    let checkpoint = db.create_checkpoint(CheckpointScope::Durable, &CheckpointOptions::default()).await?;
    db.put("later", "1").await?.await_durable().await?;
    let admin = AdminBuilder::new("clone", store.clone()).with_wal_admin(Arc::new(wals.clone())).build();
    let source = CloneSourceSpec::with_checkpoint("a/b_c", checkpoint.id);
    admin.create_clone_builder_from_source(source).with_wal_admin(Arc::new(wals.clone())).build().await?;
    let clone = wals.at("clone").db_builder(store.clone(), Settings::default()).build().await?;
    assert!(clone.get("large").await?.unwrap() == large && clone.get("later").await?.is_none());
    clone.close().await?;
    assert!(!wals.is_empty(&"clone".into(), 0, 1).await? && wals.is_empty(&"clone".into(), 1, 2).await?);
    for (dry_run, left) in [(true, 1), (false, 1), (false, 0)] {
        assert_eq!(wals.delete_wal(&"clone".into(), dry_run).await?.len(), left);
    }

    // An opener that was overtaken takes the log late. The database must fail, and lose nothing.
    client.open_writer(wal.name(), WriterOptions::new().kind("slatedb")).await?.close().await?;
    assert!(async { db.put("refused", "1").await?.await_durable().await }.await.is_err());
    let db = wal.db_builder(store.clone(), Settings::default()).build().await?;
    assert!(db.get("later").await?.is_some() && db.get("refused").await?.is_none());
    db.close().await?;

    for (age, dry_run, hold, want) in
        [(0, true, 5, "1"), (3600, false, 5, "1"), (0, false, 5, "5"), (0, false, 13, "12")]
    {
        client.set_hold(wal.name(), Hold::new().name("export").from_lsn(hold)).await?;
        wal.collect(vec![(13..).into(), (12..13).into()], Duration::from_secs(age), dry_run).await?;
        assert_eq!(client.info(wal.name()).await?["trim_before"], want);
    }
    let mut trimmed = wal.iterator((1..13).into()).await?;
    assert!(trimmed.next().await.is_err() && trimmed.next().await.is_err(), "a trimmed range looks empty");
    Ok(())
}

/// Tries the opens that would lose writes.
async fn refusals(client: Client, wals: Wals, store: Store) -> Result {
    async fn refused(wal: &Wal, store: &Store, reason: &str) {
        let error = wal.db_builder(store.clone(), Settings::default()).build().await.err().expect(reason);
        assert!(error.to_string().contains(reason), "want {reason}, got {error}");
    }
    let wal = wals.at("db");
    refused(&wal, &store, "btrlog log create --kind slatedb --positions slatedb.db").await;
    wal.create().await?;
    let db = wal.db_builder(store.clone(), Settings::default()).build().await?;
    db.put("key", "value").await?.await_durable().await?;

    let mistyped = Wals::new(client.clone(), "mistyped.").at("db");
    mistyped.create().await?;
    for _ in 0..2 {
        refused(&mistyped, &store, "is new").await;
    }
    let db = wal.db_builder(store.clone(), Settings::default()).build().await?;
    db.put("later", "value").await?.await_durable().await?;

    wal.collect(vec![(2..).into()], Duration::ZERO, false).await?;
    refused(&wal, &(Arc::new(InMemory::new()) as Store), "was trimmed").await;
    db.put("unfenced", "value").await?.await_durable().await?;
    assert!(db.get("key").await?.is_some());

    let expiring = wals.with_log_options(LogOptions::new().retain_age(Duration::from_secs(3600))).at("expiring");
    expiring.create().await?;
    refused(&expiring, &store, "btrlog log set --retain 0").await;
    Ok(())
}

/// Ends when the database's own collector has trimmed the log. By default, that would take minutes.
async fn eager_collector(client: Client, wal: Wal, store: Store) -> Result {
    let mut settings = Settings::default();
    let options = settings.garbage_collector_options.get_or_insert_default().wal_options.get_or_insert_default();
    (options.min_age, options.interval) = (Duration::ZERO, Some(Duration::from_millis(20)));
    wal.create().await?;
    let (db, began) = (wal.db_builder(store, settings).build().await?, Instant::now());
    let mut pace = tokio::time::interval(Duration::from_millis(200));
    while client.info(wal.name()).await?["trim_before"] == "1" {
        assert!(began.elapsed() < Duration::from_secs(50), "the collector ignores its settings");
        db.put("key", "value").await?.await_durable().await?;
        db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await?;
        pace.tick().await;
    }
    Ok(db.close().await?)
}

#[tokio::main]
async fn main() -> Result {
    let args = Vec::from_iter(std::env::args());
    let mut config = Config::new().nodes(&[&args[1]]).timeout(Duration::from_secs(60));
    if let Some(key_file) = args.get(5).filter(|path| !path.is_empty()) {
        config = config.key_file(key_file.as_ref());
    }
    let client = Client::connect(config).await?;
    let wals = Wals::new(client.clone(), args.get(4).map_or("slatedb.", String::as_str));
    let store = Arc::new(LocalFileSystem::new_with_prefix(&args[2])?);
    match args[3].as_str() {
        "load" => load(wals, store).await,
        "serve" => serve(wals, store).await,
        "traits" => traits(client, wals, Arc::new(InMemory::new())).await,
        "refusals" => refusals(client, wals, Arc::new(InMemory::new())).await,
        "collector" => eager_collector(client, wals.at("db"), Arc::new(InMemory::new())).await,
        other => Err(format!("there is no command {other}").into()),
    }
}
