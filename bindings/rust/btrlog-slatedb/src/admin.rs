use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use btrlog::ErrorKind;
use slatedb::wal::{WalAdmin, WalError, WalFileRange, WalGc, WalIterator};
use slatedb::{VersionedManifest, object_store::path::Path};

use crate::read::{Batches, first, last};
use crate::{KIND, Wal, Wals, convert, format, position_of};

#[async_trait]
impl WalGc for Wal {
    async fn collect(&self, referenced: Vec<WalFileRange>, min_age: Duration, dry_run: bool) -> Result<(), WalError> {
        let needed = referenced.iter().filter(|r| last(r).is_none_or(|last| first(r) <= last)).map(first).min();
        let Some(needed) = needed.filter(|_| !dry_run) else { return Ok(()) };
        let reader = self.reader().await?;
        let before = match reader.seek(position_of(min_age) + 1).await {
            Ok(young) => young.min(needed),
            Err(e) if e.kind == ErrorKind::NotFound => needed,
            Err(e) if e.kind == ErrorKind::Trimmed => return Ok(()),
            Err(e) => return Err(convert(e)),
        };
        let state = reader.state().map_err(convert)?;
        self.wals.client.trim_by_id(KIND, &self.log, &state["id"], before).await.map_err(convert)
    }
}

#[async_trait]
impl WalAdmin for Wals {
    fn garbage_collector(&self, path: &Path) -> Arc<dyn WalGc> {
        Arc::new(self.at(path.clone()))
    }

    async fn delete_wal(&self, path: &Path, dry_run: bool) -> Result<Vec<String>, WalError> {
        let log = self.at(path.clone()).log;
        match if dry_run { self.client.info(&log).await.map(drop) } else { self.client.delete(&log).await } {
            Ok(()) => Ok(vec![format!("BtrLog log {log}")]),
            Err(e) if e.kind == ErrorKind::NotFound => Ok(Vec::new()),
            Err(e) => Err(convert(e)),
        }
    }

    async fn is_empty(&self, path: &Path, after: u64, last: u64) -> Result<bool, WalError> {
        let wal = self.at(path.clone());
        Ok(last <= after
            || Batches::new(wal.clone(), wal.reader().await?, after + 1, Some(last)).next().await?.is_none())
    }

    /// A repeated call copies again, behind what the earlier one has left.
    async fn clone_wal(&self, from: &Path, manifest: VersionedManifest, to: &Path) -> Result<(u64, u64), WalError> {
        let (source, target) = (self.at(from.clone()), self.at(to.clone()));
        let last = manifest.next_wal_sst_id().saturating_sub(1);
        let mut batches =
            Batches::new(source.clone(), source.reader().await?, manifest.replay_after_wal_id() + 1, Some(last));
        target.create().await.map_err(convert)?;
        let log = target.writer().await?;
        let start = log.committed().map_err(convert)?;
        let mut end = start;
        while let Some(batch) = batches.next().await? {
            for record in format::records(&format::encode(&batch.rows)) {
                end = log.append(&record).await.map_err(convert)?;
            }
        }
        log.close().await.map_err(convert)?;
        Ok((start, end))
    }
}
