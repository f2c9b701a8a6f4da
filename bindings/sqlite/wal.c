/* Finds the commits among SQLite's writes to its WAL.
 *
 * The file's format is documented, but the order of the writes is not, and it has changed. So each write must fit one
 * of these rules. Any other fails, and so does the database until it is opened again.
 *
 *  1. A header of the known version starts the WAL anew.
 *  2. A frame is two writes in a row, of its head and of its page. The WAL's first frame shows which comes first.
 *  3. A frame follows the previous one, or replaces an earlier one of a transaction that was rolled back.
 *  4. A page alone replaces that of a frame which is not committed.
 *  5. A committed frame changes only in its salt and checksum.
 *
 * A commit is the second write of a frame with the commit mark. Checksums cannot tell it: after a rollback to a
 * savepoint, some versions of SQLite commit frames that have none. */
#include <stdlib.h>
#include <string.h>

#include "database.h"

enum {
  WAL_HEADER = 32,
  WAL_MAGIC = 0x377f0682, /* the lowest bit is the byte order of the checksums */
  WAL_SALT_AT = 16,
  FRAME_HEAD = 24,
  FRAME_MEANING = 8, /* the head's first bytes: the page's number, and the commit mark */
  INDEX_FRAMES_AT = 16,
  INDEX_SALT_AT = 32
};

static int64_t big_endian(const void *bytes, int at) {
  const unsigned char *b = (const unsigned char *)bytes + at;
  return (int64_t)b[0] << 24 | b[1] << 16 | b[2] << 8 | b[3];
}

int misunderstood(Database *db, const char *what) {
  fail(db, SQLITE_IOERR_WRITE,
       "SQLite %s %s, which btrlog_sqlite cannot log; close all connections and open again, "
       "and if this recurs, use another version of SQLite",
       sqlite3_libversion(), what);
  break_down(db);
  return SQLITE_IOERR_WRITE;
}

static int restart(Database *db, const void *header) {
  if ((big_endian(header, 0) & ~1) != WAL_MAGIC || big_endian(header, 4) != WAL_VERSION) {
    return misunderstood(db, "has another format for its WAL");
  }
  db->filed = db->last.last; /* SQLite starts anew only after a whole checkpoint */
  Wal *wal = &db->wal;
  wal->page_bytes = big_endian(header, 8);
  wal->logged_end = WAL_HEADER;
  wal->written_end = WAL_HEADER;
  wal->order = ORDER_UNKNOWN;
  memcpy(wal->salt, (const char *)header + WAL_SALT_AT, sizeof wal->salt);
  if (wal->pages) memset(wal->pages, 0, wal->page_room * sizeof *wal->pages);
  return SQLITE_OK;
}

static int add_frame(Database *db, const WalFile *file, const Extent *frame, int64_t earlier_in_wal) {
  char *both = is_known(db, frame) ? malloc(2 * frame->length) : NULL;
  if (!both) return add_extent(db, *frame);

  Extent earlier = {.offset = frame->offset, .length = frame->length, .in_wal = earlier_in_wal};
  int rc = file->read(file->source, &earlier, both);
  if (rc == SQLITE_OK) rc = file->read(file->source, frame, both + frame->length);
  if (rc == SQLITE_OK) rc = add_difference(db, frame, both, both + frame->length);
  free(both);
  return rc;
}

static int note_frame(Database *db, const WalFile *file, size_t page, int64_t in_wal) {
  Wal *wal = &db->wal;
  if (page >= wal->page_room) {
    size_t room = 2 * page + 16;
    int64_t *grown = realloc(wal->pages, room * sizeof *grown);
    if (!grown) return SQLITE_IOERR_NOMEM;
    memset(grown + wal->page_room, 0, (room - wal->page_room) * sizeof *grown);
    wal->pages = grown;
    wal->page_room = room;
  }
  Extent frame = {.offset = (int64_t)page * wal->page_bytes, .length = wal->page_bytes, .in_wal = in_wal};
  int rc = add_frame(db, file, &frame, wal->pages[page]);
  wal->pages[page] = in_wal;
  return rc;
}

/* Reads the frames back, because SQLite overwrites some of them within a transaction, and abandons others. */
static int commit_frames(Database *db, const WalFile *file) {
  Wal *wal = &db->wal;
  unsigned char head[FRAME_MEANING] = {0};
  int rc = SQLITE_OK;
  for (; wal->logged_end < wal->written_end && rc == SQLITE_OK; wal->logged_end += FRAME_HEAD + wal->page_bytes) {
    rc = file->local->pMethods->xRead(file->local, head, sizeof head, wal->logged_end);
    if (rc == SQLITE_OK && big_endian(head, 0) == 0) rc = SQLITE_CORRUPT;
    if (rc == SQLITE_OK) rc = note_frame(db, file, big_endian(head, 0) - 1, wal->logged_end + FRAME_HEAD);
  }
  if (rc == SQLITE_OK) {
    rc = commit(db, big_endian(head, 4) * wal->page_bytes, true, file->read, file->source);
  } else {
    fail_for_now(db, rc, "cannot take the transaction from the WAL: %s", sqlite3_errstr(rc));
  }
  if (rc != SQLITE_OK) interrupt(db);
  return rc;
}

/* Rule 5. After a failure here, SQLite rolls back a transaction that the log has. */
static int correct_head(Database *db, sqlite3_file *local, const void *head, int64_t offset) {
  unsigned char old[FRAME_MEANING];
  int rc = local->pMethods->xRead(local, old, sizeof old, offset);
  if (rc == SQLITE_OK && memcmp(old, head, sizeof old) != 0) return misunderstood(db, "changes a committed frame");
  if (rc == SQLITE_OK) rc = local->pMethods->xWrite(local, head, FRAME_HEAD, offset);
  if (rc == SQLITE_OK) return rc;
  fail_for_now(db, rc, "cannot complete a frame of the WAL: %s", sqlite3_errstr(rc));
  interrupt(db);
  return rc;
}

/* Rules 2 to 4. */
static int write_half(Database *db, WalFile *file, const void *data, int size, int64_t frame) {
  Wal *wal = &db->wal;
  bool is_head = size == FRAME_HEAD;
  if (wal->order == ORDER_UNKNOWN) wal->order = is_head ? HEAD_FIRST : PAGE_FIRST;
  bool is_first = is_head == (wal->order == HEAD_FIRST);
  bool completes = !is_first && file->begun == frame;
  bool may_replace = !is_head && frame < wal->written_end;
  bool fits = frame <= wal->written_end && !file->unfinished && (is_first || may_replace);
  if (!completes && !fits) return misunderstood(db, "writes its WAL in an unknown order");

  file->begun = 0;
  file->unfinished = false;
  int rc = file->local->pMethods->xWrite(file->local, data, size, is_head ? frame : frame + FRAME_HEAD);
  if (rc != SQLITE_OK) return rc; /* SQLite gives the frame up */
  if (is_head) file->commits = big_endian(data, 4) != 0;
  if (is_first) {
    file->begun = frame;
    file->unfinished = !may_replace;
  }
  if (!completes) return SQLITE_OK;
  wal->written_end = frame + FRAME_HEAD + wal->page_bytes;
  return file->commits ? commit_frames(db, file) : SQLITE_OK;
}

int write_wal(Database *db, WalFile *file, const void *data, int size, int64_t offset) {
  const Wal *wal = &db->wal;
  if (offset == 0 && size == WAL_HEADER && !file->unfinished) {
    file->begun = 0;
    int rc = file->local->pMethods->xWrite(file->local, data, size, offset);
    return rc == SQLITE_OK ? restart(db, data) : rc;
  }
  if (wal->page_bytes == 0 || offset < WAL_HEADER) return misunderstood(db, "writes its WAL without a header");
  int64_t within = (offset - WAL_HEADER) % (FRAME_HEAD + wal->page_bytes);
  bool is_head = within == 0 && size == FRAME_HEAD;
  bool is_page = within == FRAME_HEAD && size == wal->page_bytes;
  if (!is_head && !is_page) return misunderstood(db, "writes its WAL in unknown pieces");
  if (offset >= wal->logged_end) return write_half(db, file, data, size, offset - within);
  return is_head ? correct_head(db, file->local, data, offset) : misunderstood(db, "changes a committed frame");
}

int check_frames(Database *db, const WalFile *file) {
  return file->unfinished ? misunderstood(db, "commits half a frame") : SQLITE_OK;
}

/* An index with another salt belongs to the WAL's next start, and has no frames yet. */
int check_index(Database *db) {
  const Wal *wal = &db->wal;
  const char *header = index_header(&db->locks);
  if (!header) return SQLITE_OK;
  uint32_t shown;
  memcpy(&shown, header + INDEX_FRAMES_AT, sizeof shown);
  bool current = wal->page_bytes != 0 && memcmp(header + INDEX_SALT_AT, wal->salt, sizeof wal->salt) == 0;
  int64_t logged = current ? (wal->logged_end - WAL_HEADER) / (FRAME_HEAD + wal->page_bytes) : 0;
  return shown == logged ? SQLITE_OK : misunderstood(db, "counts other frames as committed than the log has");
}
