//! The records. Numbers are little-endian.
//!
//! ```text
//! record  "BSL1", index u32, count u32, a part of the batch; the parts have consecutive LSNs
//! batch   rows
//! row     kind u8 (0 value, 1 merge, 2 tombstone), seq u64, created, expires, key, value
//! time    0 u8, or 1 u8 and i64
//! bytes   length u32, content
//! ```

use slatedb::bytes::{Buf, BufMut, Bytes};
use slatedb::{RowEntry, ValueDeletable};

const MAGIC: &[u8] = b"BSL1";
const PART_BYTES: usize = 1 << 20;

pub fn encode(rows: &[RowEntry]) -> Vec<u8> {
    let mut out = Vec::new();
    for row in rows {
        let (kind, value): (u8, &[u8]) = match &row.value {
            ValueDeletable::Value(v) => (0, v),
            ValueDeletable::Merge(v) => (1, v),
            ValueDeletable::Tombstone => (2, &[]),
        };
        out.put_u8(kind);
        out.put_u64_le(row.seq);
        for time in [row.create_ts, row.expire_ts] {
            out.put_u8(time.is_some().into());
            out.extend(time.iter().flat_map(|t| t.to_le_bytes()));
        }
        for bytes in [&row.key, value] {
            out.put_u32_le(bytes.len() as u32); // SlateDB allows no more
            out.put_slice(bytes);
        }
    }
    out
}

pub fn decode(mut batch: Bytes) -> Option<Vec<RowEntry>> {
    fn time(b: &mut Bytes) -> Option<Option<i64>> {
        Some(if b.try_get_u8().ok()? == 0 { None } else { Some(b.try_get_i64_le().ok()?) })
    }
    fn bytes(b: &mut Bytes) -> Option<Bytes> {
        let length = b.try_get_u32_le().ok()? as usize;
        (length <= b.len()).then(|| b.split_to(length))
    }
    let mut rows = Vec::new();
    let b = &mut batch;
    while let Ok(kind) = b.try_get_u8() {
        let seq = b.try_get_u64_le().ok()?;
        let create_ts = time(b)?;
        let expire_ts = time(b)?;
        let key = bytes(b)?;
        let value = match (kind, bytes(b)?) {
            (0, v) => ValueDeletable::Value(v),
            (1, v) => ValueDeletable::Merge(v),
            (2, _) => ValueDeletable::Tombstone,
            _ => return None,
        };
        rows.push(RowEntry { key, value, seq, create_ts, expire_ts });
    }
    Some(rows)
}

pub fn records(batch: &[u8]) -> Vec<Vec<u8>> {
    let count = (batch.len().div_ceil(PART_BYTES) as u32).to_le_bytes();
    (0u32..).zip(batch.chunks(PART_BYTES)).map(|(i, part)| [MAGIC, &i.to_le_bytes(), &count, part].concat()).collect()
}

/// Returns a record's index, the count and the part.
pub fn part(record: &[u8]) -> Option<(u32, u32, &[u8])> {
    let mut rest = record.strip_prefix(MAGIC)?;
    let index = rest.try_get_u32_le().ok()?;
    let count = rest.try_get_u32_le().ok()?;
    (index < count).then_some((index, count, rest))
}
