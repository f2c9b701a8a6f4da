/* Applies the log's transactions to the file. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "database.h"

bool parse_header(const char *record, size_t size, Header *header) {
  if (size < sizeof *header) return false;
  memcpy(header, record, sizeof *header);
  return memcmp(header->magic, MAGIC, sizeof header->magic) == 0 && 0 < header->base && header->base <= header->first &&
         header->first <= header->last;
}

/* Returns the first lost end of the log that has the LSN or follows it. Without one, both LSNs are UINT64_MAX. The
 * writer after such a loss began from the last whole transaction before it, so a replay skips it. */
Range next_lost_end(const Database *db, uint64_t lsn) {
  for (size_t i = 0; i < db->lost_ends.count; i++) {
    if (db->lost_ends.all[i].to >= lsn) return db->lost_ends.all[i];
  }
  return (Range){UINT64_MAX, UINT64_MAX};
}

/* Finds the base of the last whole transaction up to "end", or 0 if there is none. */
int find_base(const Database *db, btrlog_handle reader, uint64_t end, uint64_t oldest, uint64_t *base) {
  btrlog_error e;
  btrlog_bytes bytes;
  for (*base = 0; end >= oldest && !*base;) {
    Range lost = next_lost_end(db, end);
    if (lost.from <= end) {
      end = lost.from - 1;
      continue;
    }
    Header h;
    if (btrlog_read(reader, end, BTRLOG_DEFAULT, &bytes, &e)) return fail(db, SQLITE_CANTOPEN, "%s", e.message);
    bool ours = parse_header(bytes.data, bytes.size, &h) && h.first <= end;
    btrlog_free(bytes.data);
    if (!ours)
      return fail(db, SQLITE_NOTADB,
                  "the log %s is from another program, or not from this version of btrlog_sqlite; if its LSN %llu was "
                  "appended by mistake, see 'btrlog log discard'",
                  db->log, (unsigned long long)end);
    if (h.last == end) *base = h.base;
    end = h.first - 1;
  }
  return SQLITE_OK;
}

/* Lets a lost end begin at a hole before it, if the transactions between them need the hole. The database is then as it
 * was before the hole. Every open decides alike, because those records never change, and they stay until a trim has
 * passed the hole. */
int cut_at_holes(Database *db, btrlog_handle reader, Ranges holes, uint64_t oldest) {
  for (size_t i = holes.count; i-- > 0;) {
    Range hole = holes.all[i];
    Range *end = db->lost_ends.all;
    while (end->to < hole.to) end++; /* each hole has a lost end behind it */
    uint64_t base = 0;
    int rc = find_base(db, reader, end->from - 1, hole.to < oldest ? oldest : hole.to + 1, &base);
    if (rc != SQLITE_OK) return rc;
    if (base <= hole.to) end->from = hole.from;
  }
  return SQLITE_OK;
}

typedef struct {
  Database *db;
  btrlog_handle reader;
  int fd;
  uint64_t whole;   /* the first LSN of the last transaction that was found whole */
  uint64_t size;    /* that the file was last given */
  uint64_t applied; /* the last LSN of a whole transaction so far */
} Replay;

/* A writer that died in a transaction left only its first records. Its last LSN then belongs to another. */
static int check_whole(Replay *r, const Header *h) {
  Header end = *h;
  if (h->last > r->db->lsn || h->last >= next_lost_end(r->db, h->first).from) return SQLITE_OK;
  if (h->last > h->first) {
    btrlog_bytes last;
    btrlog_error e;
    if (btrlog_read(r->reader, h->last, BTRLOG_DEFAULT, &last, &e)) return fail(r->db, SQLITE_IOERR, "%s", e.message);
    if (!parse_header(last.data, last.size, &end)) end.first = 0;
    btrlog_free(last.data);
  }
  if (end.first == h->first) r->whole = h->first;
  return SQLITE_OK;
}

static int foreign(const Replay *r, uint64_t lsn) {
  return fail(r->db, SQLITE_NOTADB,
              "LSN %llu of %s is not from this version of btrlog_sqlite; has another program appended it?", lsn,
              r->db->log);
}

/* Writes the extents of one record to the file, unless its transaction is incomplete. */
static int apply(Replay *r, const btrlog_record *record) {
  Header h;
  if (!parse_header(record->data, record->size, &h)) return foreign(r, record->lsn);
  int rc = record->lsn == h.first ? check_whole(r, &h) : SQLITE_OK;
  r->db->logged += (int64_t)record->size;
  if (rc != SQLITE_OK || r->whole != h.first) return rc;
  bool written = r->fd == NO_FILE || h.size == r->size || ftruncate(r->fd, (off_t)h.size) == 0;
  r->size = h.size;
  r->applied = record->lsn;
  r->db->base = h.base;
  for (size_t at = sizeof h; written && at < record->size;) {
    uint64_t extent[2]; /* its offset and its length */
    if (record->size - at < sizeof extent) return foreign(r, record->lsn);
    memcpy(extent, record->data + at, sizeof extent);
    at += sizeof extent;
    if (extent[1] > record->size - at || extent[0] > h.size) return foreign(r, record->lsn);
    errno = ENOSPC; /* the cause of a short write */
    written = r->fd == NO_FILE || pwrite(r->fd, record->data + at, extent[1], (off_t)extent[0]) == (ssize_t)extent[1];
    at += extent[1];
  }
  return written ? SQLITE_OK : fail(r->db, SQLITE_IOERR_WRITE, "cannot restore the file: %s", strerror(errno));
}

static int replay_range(Replay *r, Range range, char *buffer) {
  btrlog_handle cursor = 0;
  btrlog_error e;
  int rc = SQLITE_OK;
  int code = btrlog_scan(r->reader, range.from, range.to, BTRLOG_SCAN, &cursor, &e);
  while (rc == SQLITE_OK && code == BTRLOG_OK) {
    btrlog_record records[64];
    size_t count = 0;
    code = btrlog_next(cursor, buffer, BTRLOG_MAX_RECORD_BYTES, records, 64, BTRLOG_DEFAULT, &count, &e);
    for (size_t i = 0; i < count && rc == SQLITE_OK; i++) rc = apply(r, &records[i]);
  }
  btrlog_close(cursor, BTRLOG_NO_WAIT, NULL);
  return rc != SQLITE_OK || code == BTRLOG_END ? rc : fail(r->db, SQLITE_IOERR, "%s", e.message);
}

/* Applies the records from an LSN up to db->lsn, and skips the lost ends among them. */
int replay(Database *db, btrlog_handle reader, uint64_t from, int fd) {
  if (from > db->lsn) return SQLITE_OK;
  char *buffer = malloc(BTRLOG_MAX_RECORD_BYTES);
  if (!buffer) return SQLITE_NOMEM;
  Replay r = {.db = db, .reader = reader, .fd = fd, .size = UINT64_MAX};
  int rc = SQLITE_OK;
  for (uint64_t next = from; next <= db->lsn && rc == SQLITE_OK;) {
    Range lost = next_lost_end(db, next);
    bool interrupts = lost.from <= db->lsn;
    if (next < lost.from) rc = replay_range(&r, (Range){next, interrupts ? lost.from - 1 : db->lsn}, buffer);
    next = (interrupts ? lost.to : db->lsn) + 1;
  }
  free(buffer);
  /* Without a fence, the last transaction may yet be completed, so the next open must look at it again. */
  if (!db->writer) db->lsn = r.applied ? r.applied : from - 1;
  return rc;
}
