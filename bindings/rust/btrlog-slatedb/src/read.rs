use std::ops::{Bound, RangeInclusive};

use async_trait::async_trait;
use btrlog::{Cursor, ErrorKind, Lsn, Reader};
use slatedb::wal::{WalError, WalFileRange, WalIterator, WalReader, WalRows};

use crate::{Wal, bad_data, convert, format};

pub fn first(range: &WalFileRange) -> Lsn {
    match range.0 {
        Bound::Included(id) => id.max(1),
        Bound::Excluded(id) => id.saturating_add(1),
        Bound::Unbounded => 1,
    }
}

pub fn last(range: &WalFileRange) -> Option<Lsn> {
    match range.1 {
        Bound::Included(id) => Some(id),
        Bound::Excluded(id) => Some(id.saturating_sub(1)),
        Bound::Unbounded => None,
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<Lsn>> {
    let (from, to) = text.split_once('-')?;
    Some(from.parse().ok()?..=to.parse().ok()?)
}

/// The batches whose last record is in a range.
pub struct Batches {
    wal: Wal,
    reader: Reader,
    next: Lsn,
    last: Option<Lsn>,
    cursor: Option<Cursor>,
    batch: Vec<u8>,
    /// The index of the part that continues the batch. It is unknown before the first record.
    expected: Option<u32>,
}

impl Batches {
    pub fn new(wal: Wal, reader: Reader, next: Lsn, last: Option<Lsn>) -> Self {
        Batches { wal, reader, next, last, cursor: None, batch: Vec::new(), expected: None }
    }

    /// Skips an end of the log whose loss was accepted, from its first hole on. The next writer began there.
    async fn surviving_record(&mut self) -> btrlog::Result<Option<btrlog::Record>> {
        loop {
            let error = match self.record().await {
                Err(e) if e.kind == ErrorKind::DataLoss => e,
                result => return result,
            };
            let info = self.wal.wals.client.info(&self.wal.log).await?;
            let mut ends = info.get("lost_tails").into_iter().flat_map(|list| list.split(',')).filter_map(parse_range);
            let lost = ends.find(|lost| lost.contains(&self.next)).ok_or(error)?;
            self.next = lost.end() + 1;
            self.expected = Some(0);
        }
    }

    /// After an error, the next call tries again. It never mistakes that for the end.
    async fn record(&mut self) -> btrlog::Result<Option<btrlog::Record>> {
        let cursor = match (&mut self.cursor, self.last) {
            (_, Some(last)) if self.next > last => return Ok(None),
            (Some(cursor), _) => cursor,
            (none, Some(last)) => none.insert(self.reader.scan(self.next, last)?),
            (none, None) => none.insert(self.reader.follow(self.next)?),
        };
        cursor.next_async().await.inspect(|_| self.next += 1).inspect_err(|_| self.cursor = None)
    }
}

#[async_trait]
impl WalIterator for Batches {
    async fn next(&mut self) -> Result<Option<WalRows>, WalError> {
        while let Some(record) = self.surviving_record().await.map_err(convert)? {
            let foreign = || bad_data(format!("LSN {} is not from this version of btrlog-slatedb", record.lsn));
            let (index, count, part) = format::part(&record.data).ok_or_else(foreign)?;
            match self.expected {
                _ if index == 0 => self.batch.clear(), // a writer may have died in the middle of a batch
                Some(expected) if index == expected => {}
                None if record.lsn > index.into() => {
                    (self.next, self.cursor, self.expected) = (record.lsn - Lsn::from(index), None, Some(0));
                    continue;
                }
                _ => return Err(foreign()),
            }
            self.batch.extend(part);
            self.expected = Some((index + 1) % count);
            if index + 1 == count {
                let rows = format::decode(std::mem::take(&mut self.batch).into()).ok_or_else(foreign)?;
                return Ok(Some(WalRows { rows, last_consumed_wal_file_id: record.lsn }));
            }
        }
        Ok(None)
    }
}

#[async_trait]
impl WalReader for Wal {
    async fn iterator(&self, range: WalFileRange) -> Result<Box<dyn WalIterator>, WalError> {
        Ok(Box::new(Batches::new(self.clone(), self.reader().await?, first(&range), last(&range))))
    }

    async fn last_wal_file_id(&self, replay_after_wal_id: u64) -> Result<u64, WalError> {
        Ok(self.reader().await?.tail().await.map_err(convert)?.max(replay_after_wal_id))
    }
}
