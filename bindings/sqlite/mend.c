/* Makes an interrupted writer work again, under its open connections.
 *
 * SQLite believes that the failed commit has not happened, but the log may have it. The log prevails, as after a crash:
 *
 *  1. No connection may be writing. A transaction that only reads goes on failing until it has ended.
 *  2. The commit is settled, by the writer that has sent it or by a new open of the log.
 *  3. The file gets all that the log has, and the journal and the WAL are emptied.
 *  4. The database goes on as the writer. If another host has opened the log, only a standby goes on, as that. */
#include <errno.h>
#include <unistd.h>

#include "database.h"

/* Step 1. These are the locks of a write in either journal mode, and that of a checkpoint. */
static int exclude_writers(Database *db, Holder *own) {
  int rc = raise_lock(&db->locks, own, SQLITE_LOCK_SHARED);
  if (rc == SQLITE_OK) rc = raise_lock(&db->locks, own, SQLITE_LOCK_RESERVED);
  if (rc == SQLITE_OK) rc = lock_index(&db->locks, own, 0, WAL_READ_LOCKS, SQLITE_SHM_LOCK | SQLITE_SHM_EXCLUSIVE);
  return rc == SQLITE_OK ? rc : overtaken(db, "a connection still writes; roll it back, and close its cursors");
}

static void admit_writers(Database *db, Holder *own) {
  lock_index(&db->locks, own, 0, WAL_READ_LOCKS, SQLITE_SHM_UNLOCK);
  lower_lock(&db->locks, own, SQLITE_LOCK_NONE);
}

static bool has_ended(btrlog_handle writer) {
  btrlog_words words = {0};
  return btrlog_progress(writer, &words, NULL) != BTRLOG_OK || words.ended;
}

/* Step 2. After a success, the database has a writer unless it is to stand by. */
static int settle(Database *db) {
  btrlog_error e;
  if (!has_ended(db->writer)) {
    if (btrlog_sync(db->writer, db->lsn, SECOND_NS, &e) == BTRLOG_OK) return SQLITE_OK;
    if (!has_ended(db->writer)) return overtaken(db, e.message);
  }

  drop_writer(db);
  bool is_lost = false;
  int rc = resume_log(db, &is_lost);
  return is_lost && db->request.role == STANDBY ? SQLITE_OK : rc;
}

/* Returns the records that the file may lack. Bytes of a transaction that the log lacks may be anywhere in it. */
static Range missing(Database *db, const Header *last) {
  bool has_own_commit = db->writer && last->last == db->undecided;
  if (has_own_commit) db->torn = false;
  bool continues = !db->torn && db->filed + 1 >= last->base;
  return (Range){continues ? db->filed + 1 : last->base, last->last};
}

/* A WAL stays, because connections have it open. */
static int empty_journals(Database *db) {
  if (truncate(beside(db, "-wal").text, 0) != 0 && errno != ENOENT) return system_failure(db, "empty the WAL");
  if (unlink(beside(db, "-journal").text) != 0 && errno != ENOENT) return system_failure(db, "remove the journal");
  db->wal.page_bytes = 0;
  pthread_mutex_lock(&db->locks.mutex);
  empty_index(&db->locks);
  pthread_mutex_unlock(&db->locks.mutex);
  return SQLITE_OK;
}

/* Step 3. The file may be all that is left of the database, so it changes only when the log has proved readable. */
static int rewrite(Database *db, const Header *last, bool *has_begun) {
  Range range = missing(db, last);
  int64_t logged = db->logged;
  int rc = replay(db, range, NO_FILE);
  if (rc == SQLITE_OK) {
    *has_begun = true;
    db->undecided = 0;
    db->torn = db->torn || range.from <= db->filed; /* the first records put old pages into the file */
    rc = replay(db, range, db->file);
  }
  db->logged = logged;
  if (rc != SQLITE_OK) return rc;

  if (ftruncate(db->file, (off_t)last->size) != 0) return system_failure(db, "restore the file");
  note_replayed(db, last);
  db->extent_count = 0;
  db->sweep_from = 0; /* the failed commit may have carried a part of the sweep */
  return empty_journals(db);
}

/* Step 4. */
static int go_on(Database *db, uint64_t end) {
  if (db->writer) {
    db->lsn = end;
    db->committed = db->last.last;
    return SQLITE_OK;
  }
  int rc = publish(db, end);
  if (rc == SQLITE_OK) db->role = STANDBY;
  return rc;
}

static int make_equal(Database *db, uint64_t *rest_ms) {
  await_expiry(db); /* it reads the facts that a look replaces */
  int rc = settle(db);
  if (rc != SQLITE_OK) return rc;

  Header last;
  uint64_t end = 0;
  rc = find_news(db, &last, &end);
  if (rc != SQLITE_OK) return rc;
  if (db->writer && check_alone(db, end) != SQLITE_OK) {
    drop_writer(db);
    return OVERTAKEN;
  }

  bool has_begun = false;
  rc = rewrite(db, &last, &has_begun);
  if (rc != SQLITE_OK && has_begun && db->beats) { /* this host's disk may be the cause, so a standby gets its turn */
    drop_writer(db);
    *rest_ms = 2 * db->settings.takeover_ms;
  }
  return rc == SQLITE_OK ? go_on(db, end) : rc;
}

/* Makes one attempt. After a failure, the next one must not come sooner than rest_ms. */
int mend(Database *db, uint64_t *rest_ms) {
  Holder own = {0};
  int rc = exclude_writers(db, &own);
  if (rc == SQLITE_OK && db->role == WRITER) rc = make_equal(db, rest_ms);
  admit_writers(db, &own);
  if (rc != SQLITE_OK) return rc;

  db->mendings++;
  Health interrupted = INTERRUPTED;
  atomic_compare_exchange_strong(&db->health, &interrupted, SOUND);
  sqlite3_log(SQLITE_NOTICE, "%s works again, as %s", db->log, db->role == WRITER ? "the writer" : "a standby");
  return SQLITE_OK;
}
