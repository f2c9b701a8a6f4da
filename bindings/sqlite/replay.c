/* Applies the log's transactions to the file. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "database.h"

enum { PROGRESS_SECONDS = 5 };

typedef struct {
  Database *db;
  Range range;
  int fd;
  uint64_t whole; /* the first LSN of the last transaction that was found whole */
  uint64_t size;  /* that the file was last given */
  int64_t reported_ns;
} Replay;

/* A writer that died in a transaction left only its first records. Its last LSN then belongs to another. */
static int check_whole(Replay *r, const Header *h) {
  Header end = *h;
  if (h->last > r->range.to || h->last >= next_lost_end(r->db, h->first).from) return SQLITE_OK;
  if (h->last > h->first) {
    btrlog_bytes last;
    btrlog_error e;
    if (btrlog_read(r->db->reader, h->last, BTRLOG_DEFAULT, &last, &e)) return log_failure(r->db, SQLITE_IOERR, &e);
    if (!parse_header(last.data, last.size, &end)) end.first = 0;
    btrlog_free(last.data);
  }
  if (end.first == h->first) r->whole = h->first;
  return SQLITE_OK;
}

int foreign(const Database *db, uint64_t lsn) {
  return fail(db, SQLITE_NOTADB,
              "LSN %llu of %s is not from this version of btrlog_sqlite; has another program appended it?",
              (unsigned long long)lsn, db->log);
}

static bool resize(Replay *r, int64_t size) {
  if (r->fd == NO_FILE || r->size == (uint64_t)size) return true;
  r->size = size;
  preserve(r->db, size, INT64_MAX - size);
  return ftruncate(r->fd, size) == 0;
}

/* The guard goes into the same write, because a replica's file must never lack it. */
static bool put(const Replay *r, char *data, int64_t length, int64_t offset) {
  if (r->fd == NO_FILE) return true;
  add_guard(data, length, offset);
  preserve(r->db, offset, length);
  errno = ENOSPC; /* the cause of a short write */
  return pwrite(r->fd, data, length, offset) == length;
}

/* Writes the extents of one record to the file, unless its transaction is incomplete. */
static int apply(Replay *r, const btrlog_record *record) {
  Header h;
  if (!parse_header(record->data, record->size, &h) || h.size > INT64_MAX) return foreign(r->db, record->lsn);
  int rc = record->lsn == h.first ? check_whole(r, &h) : SQLITE_OK;
  r->db->logged += (int64_t)record->size;
  if (rc != SQLITE_OK || r->whole != h.first) return rc;
  bool written = resize(r, (int64_t)h.size);
  for (size_t at = header_bytes(&h); written && at < record->size;) {
    struct {
      uint64_t offset, length;
    } extent;
    if (record->size - at < sizeof extent) return foreign(r->db, record->lsn);
    memcpy(&extent, record->data + at, sizeof extent);
    at += sizeof extent;
    if (extent.length > record->size - at || extent.offset > h.size) return foreign(r->db, record->lsn);
    written = put(r, (char *)record->data + at, (int64_t)extent.length, (int64_t)extent.offset);
    at += extent.length;
  }
  if (written) return SQLITE_OK;
  return fail_for_now(r->db, SQLITE_IOERR_WRITE, "cannot restore the file: %s", strerror(errno));
}

static void report_progress(Replay *r, uint64_t lsn) {
  int64_t now = steady_ns();
  if (now - r->reported_ns < PROGRESS_SECONDS * SECOND_NS) return;
  r->reported_ns = now;
  unsigned long long done = lsn - r->range.from + 1;
  unsigned long long all = r->range.to - r->range.from + 1;
  sqlite3_log(SQLITE_NOTICE, "replayed %llu of %llu records of %s", done, all, r->db->log);
}

static int replay_intact(Replay *r, Range range, char *buffer) {
  btrlog_handle cursor = 0;
  btrlog_error e;
  int rc = SQLITE_OK;
  int code = btrlog_scan(r->db->reader, range.from, range.to, BTRLOG_SCAN, &cursor, &e);
  while (rc == SQLITE_OK && code == BTRLOG_OK) {
    btrlog_record records[64];
    size_t count = 0;
    code = btrlog_next(cursor, buffer, BTRLOG_MAX_RECORD_BYTES, records, 64, BTRLOG_DEFAULT, &count, &e);
    for (size_t i = 0; i < count && rc == SQLITE_OK; i++) rc = apply(r, &records[i]);
    if (count > 0) report_progress(r, records[count - 1].lsn);
    if (r->db->closing) rc = SQLITE_INTERRUPT;
  }
  btrlog_close(cursor, BTRLOG_NO_WAIT, NULL);
  return rc != SQLITE_OK || code == BTRLOG_END ? rc : log_failure(r->db, SQLITE_IOERR, &e);
}

/* Applies the whole transactions of a range, and skips the lost ends among them. */
int replay(Database *db, Range range, int fd) {
  if (range.from > range.to) return SQLITE_OK;
  char *buffer = malloc(BTRLOG_MAX_RECORD_BYTES);
  if (!buffer) return fail_for_now(db, SQLITE_NOMEM, "out of memory");
  Replay r = {.db = db, .range = range, .fd = fd, .size = UINT64_MAX, .reported_ns = steady_ns()};
  int rc = SQLITE_OK;
  for (uint64_t next = range.from; next <= range.to && rc == SQLITE_OK;) {
    Range lost = next_lost_end(db, next);
    bool interrupts = lost.from <= range.to;
    if (next < lost.from) rc = replay_intact(&r, (Range){next, interrupts ? lost.from - 1 : range.to}, buffer);
    next = (interrupts ? lost.to : range.to) + 1;
  }
  free(buffer);
  return rc;
}

int replay_record(Database *db, const btrlog_record *record) {
  Replay r = {.db = db, .range = {record->lsn, record->lsn}, .fd = db->file, .size = db->last.size};
  return apply(&r, record);
}

/* Notes that the file itself now ends with a transaction. */
void note_replayed(Database *db, const Header *last) {
  forget_from(db, 0); /* another writer may have been at work */
  db->torn = false;
  db->last = *last;
  db->lsn = last->last;
  db->filed = last->last;
  db->base = last->base;
}
