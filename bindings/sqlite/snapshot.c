/* Lets each read transaction of a replica see one committed state, while the file moves on.
 *
 * There is one file, which is changed in place. Before a block of it changes, its old content is saved for each
 * snapshot that is still in use. A reader reads the file first, and then replaces the blocks that are saved by now. So
 * readers and the follower never wait for each other. The current snapshot always counts as in use, so a transaction
 * becomes visible all at once, when the next snapshot is published.
 *
 * Only one thread at a time changes the file: the follower, or after a takeover the holder of SQLite's lock. That
 * thread alone adds and removes snapshots. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "database.h"

enum {
  BLOCK = 4096,
  KEPT_BYTES = 4 << 20, /* a file for saved blocks is emptied when it has taken this much */

  /* SQLite's header */
  VERSIONS_AT = 18,
  CHANGES_AT = 24,
  VALID_FOR_AT = 92,
  HEADER_BYTES = 100
};

struct Snapshot {
  Snapshot *next;
  int readers; /* guarded by the mutex */
  uint64_t lsn;
  int64_t size;
  unsigned char header[HEADER_BYTES]; /* as readers see it */
  int file;                           /* it has each saved block at its own offset; -1 until there is one */
  int64_t file_bytes;
  atomic_int failure;   /* the errno for which a block could not be saved */
  atomic_uchar saved[]; /* a bit for each block */
};

static int64_t least(int64_t a, int64_t b) { return a < b ? a : b; }

static void destroy(Snapshot *s) {
  if (s && s->file >= 0) close(s->file);
  free(s);
}

/* Keeps the snapshot's file for the next one, because most snapshots last for only one commit. */
static void retire(Database *db, Snapshot *s) {
  if (s->file < 0 || db->snapshots.spare) {
    destroy(s);
    return;
  }
  if (s->file_bytes > KEPT_BYTES && ftruncate(s->file, 0) == 0) s->file_bytes = 0;
  db->snapshots.spare = s;
}

/* Removes the snapshots that nobody can read any more. */
static void reap(Database *db) {
  Snapshot *unused = NULL;
  pthread_mutex_lock(&db->locks.mutex);
  for (Snapshot **link = &db->snapshots.all; *link;) {
    Snapshot *s = *link;
    if (s->readers > 0 || s == db->snapshots.current) {
      link = &s->next;
      continue;
    }
    *link = s->next;
    s->next = unused;
    unused = s;
  }
  pthread_mutex_unlock(&db->locks.mutex);
  while (unused) {
    Snapshot *s = unused;
    unused = s->next;
    retire(db, s);
  }
}

static void provide_file(Database *db, Snapshot *s) {
  Snapshot *spare = db->snapshots.spare;
  if (!spare) {
    s->file = open_temporary(db);
    return;
  }
  s->file = spare->file;
  s->file_bytes = spare->file_bytes;
  db->snapshots.spare = NULL;
  free(spare);
}

static bool is_saved(Snapshot *s, int64_t block) { return s->saved[block / 8] >> block % 8 & 1; }

static bool save(Database *db, Snapshot *s, int64_t block) {
  char content[BLOCK];
  int64_t length = least(BLOCK, s->size - block * BLOCK);
  if (s->file < 0) provide_file(db, s);
  if (s->file < 0) return false;
  errno = ENOSPC; /* the cause of a short write */
  if (pread(db->file, content, length, block * BLOCK) != length) return false;
  if (pwrite(s->file, content, length, block * BLOCK) != length) return false;
  s->file_bytes += length;
  s->saved[block / 8] |= 1 << block % 8;
  return true;
}

/* A full disk fails the old snapshots, and not the change. */
void preserve(Database *db, int64_t offset, int64_t length) {
  if (!db->snapshots.all) return;
  reap(db);
  for (Snapshot *s = db->snapshots.all; s; s = s->next) {
    int64_t end = least(offset + length, s->size);
    for (int64_t block = offset / BLOCK; offset < end && block * BLOCK < end && !s->failure; block++) {
      if (!is_saved(s, block) && !save(db, s, block)) s->failure = errno;
    }
  }
  atomic_thread_fence(memory_order_seq_cst); /* see read_snapshot */
}

static void put_big_endian(unsigned char *at, uint32_t number) {
  for (int i = 0; i < 4; i++) at[i] = number >> (24 - 8 * i);
}

/* A snapshot has no WAL, so it claims to use a rollback journal. SQLite then drops its cache whenever the header's
 * count of changes differs. A writer with a WAL does not raise that count, so the replica has its own. It keeps half
 * the range away from the true one, to which a connection returns after a takeover. */
static void disguise(Database *db, unsigned char *header) {
  if (!db->snapshots.current) { /* the low bits go on, because a connection may remember an earlier time as a replica */
    const unsigned char *true_count = header + CHANGES_AT;
    db->snapshots.changes = (uint32_t)(true_count[0] ^ 0x80) << 24 | (db->snapshots.changes & 0xffffff);
  }
  uint32_t changes = ++db->snapshots.changes;
  bool size_is_valid = memcmp(header + CHANGES_AT, header + VALID_FOR_AT, 4) == 0;
  put_big_endian(header + CHANGES_AT, changes);
  put_big_endian(header + VALID_FOR_AT, size_is_valid ? changes : ~changes);
  memset(header + VERSIONS_AT, 1, 2);
}

int publish(Database *db, uint64_t seen) {
  int64_t size = (int64_t)db->last.size;
  Snapshot *s = calloc(1, sizeof *s + size / BLOCK / 8 + 1);
  if (!s) return fail_for_now(db, SQLITE_NOMEM, "out of memory");
  s->lsn = db->last.last;
  s->size = size;
  s->file = -1;
  if (pread(db->file, s->header, HEADER_BYTES, 0) != least(HEADER_BYTES, size)) {
    free(s);
    return system_failure(db, "read the file");
  }
  disguise(db, s->header);
  pthread_mutex_lock(&db->locks.mutex);
  s->next = db->snapshots.all;
  db->snapshots.all = s;
  db->snapshots.current = s;
  db->committed = s->lsn;
  empty_index(&db->locks); /* connections keep their WAL if this host was the writer before */
  pthread_mutex_unlock(&db->locks.mutex);
  note_seen(db, seen);
  reap(db);
  return SQLITE_OK;
}

void note_seen(Database *db, uint64_t seen) {
  pthread_mutex_lock(&db->locks.mutex);
  db->snapshots.seen = seen;
  *db->trouble.obstacle = 0;
  pthread_mutex_unlock(&db->locks.mutex);
  pthread_cond_broadcast(&db->snapshots.moved);
}

/* Makes the database the writer. From now on, transactions use the file itself and SQLite's locks. */
void stop_publishing(Database *db) {
  pthread_mutex_lock(&db->locks.mutex);
  db->snapshots.current = NULL;
  db->role = WRITER;
  empty_index(&db->locks); /* no cache may keep the disguised header */
  pthread_mutex_unlock(&db->locks.mutex);
  pthread_cond_broadcast(&db->snapshots.moved);
}

/* It needs all connections to be closed. */
void drop_snapshots(Database *db) {
  db->snapshots.current = NULL;
  reap(db);
  destroy(db->snapshots.spare);
  db->snapshots.spare = NULL;
}

/* Returns NULL unless the database is a replica. */
Snapshot *pin(Database *db) {
  pthread_mutex_lock(&db->locks.mutex);
  Snapshot *s = db->snapshots.current;
  if (s) s->readers++;
  pthread_mutex_unlock(&db->locks.mutex);
  return s;
}

void unpin(Database *db, Snapshot *snapshot) {
  pthread_mutex_lock(&db->locks.mutex);
  snapshot->readers--;
  pthread_mutex_unlock(&db->locks.mutex);
}

uint64_t snapshot_lsn(const Snapshot *snapshot) { return snapshot->lsn; }
int64_t snapshot_size(const Snapshot *snapshot) { return snapshot->size; }

/* A block is marked as saved before it changes. If it is not marked after the read, that read has had its old content.
 * The file may have shrunk, but then the missing blocks are saved too. */
int read_snapshot(const Database *db, Snapshot *snapshot, char *data, int64_t size, int64_t offset) {
  int64_t end = least(offset + size, snapshot->size);
  int64_t wanted = end > offset ? end - offset : 0;
  memset(data + wanted, 0, size - wanted);
  int64_t read_end = offset + pread(db->file, data, wanted, offset);
  atomic_thread_fence(memory_order_seq_cst);
  for (int64_t at = offset; at < end;) {
    int64_t length = least(BLOCK - at % BLOCK, end - at);
    bool is_read = is_saved(snapshot, at / BLOCK) ? pread(snapshot->file, data + (at - offset), length, at) == length
                                                  : at + length <= read_end;
    if (snapshot->failure) {
      return fail(db, SQLITE_IOERR_READ, "cannot keep the state that this transaction reads: %s; begin a new one",
                  strerror(snapshot->failure));
    }
    if (!is_read) return fail(db, SQLITE_IOERR_READ, "cannot read the file at %lld", (long long)at);
    at += length;
  }
  if (offset < HEADER_BYTES) memcpy(data, snapshot->header + offset, least(wanted, HEADER_BYTES - offset));
  return wanted == size ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
}
