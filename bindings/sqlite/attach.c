/* Makes the local file equal to the log when the first connection opens it, and lets both go with the last. */
#include "database.h"

enum { MAX_ATTEMPTS = 100 }; /* each of them ends only because the log's writer has made progress */

typedef struct {
  Marker marker;
  struct stat file;
} Local;

/* Finds the last transaction up to the end, and checks that the log and the file go together. */
static int inspect(Database *db, const Local *local, uint64_t end) {
  const Marker *marker = &local->marker;
  bool is_known = marker->last.base && marker->id == db->facts.id && marker->lsn == end;
  int rc = SQLITE_OK;
  if (is_known) { /* the record may be only in the archive, and reading that takes several requests */
    db->last = marker->last;
  } else {
    rc = find_last(db, end, &db->last);
  }
  if (rc == SQLITE_OK) rc = check_base(db, &db->last);
  if (rc == SQLITE_OK) rc = check_file(db, &local->file, marker);
  if (rc == SQLITE_OK && marker->id && (marker->id != db->facts.id || marker->lsn > end)) {
    return fail(db, SQLITE_CANTOPEN, "the file is from another or a longer log; to move it to a new log, remove %s",
                beside(db, "-btrlog").text);
  }
  return rc;
}

/* A mistake must fence nobody. If this file's writer was the log's last, the marker tells where the log ends. */
static int check_before_takeover(Database *db, const Local *local) {
  const Marker *marker = &local->marker;
  bool was_last = marker->epoch && marker->id == db->facts.id && marker->epoch == db->facts.epoch;
  uint64_t end = marker->lsn;
  int rc = check_retention(db);
  if (rc == SQLITE_OK && !was_last) rc = look(db, TO_TAKE_OVER, &end);
  bool is_decided = end > 0 || db->facts.started_epoch == 0;
  if (rc == SQLITE_OK && is_decided) rc = inspect(db, local, end);
  if (rc == SQLITE_OK) rc = choose_settings(db);
  if (rc == SQLITE_OK && db->role == STANDBY && !was_last) rc = check_standby(db);
  return rc;
}

/* A log without a database gets the file. A standby waits until the host that has won that log has given it one. */
static int begin_log(Database *db, Local *local) {
  if (db->role == STANDBY) return overtaken(db, "the log's writer has not yet given it a database");
  if (db->role != WRITER) return fail(db, SQLITE_CANTOPEN, "the log holds no database");
  int rc = local->file.st_size > 0 && has_journal(db) ? recover_journal(db) : SQLITE_OK;
  if (rc == SQLITE_OK) rc = read_marker(db, &local->marker, &local->file);
  return rc == SQLITE_OK ? import(db, local->file.st_size) : rc;
}

/* Opens the log, and makes it and the file equal. An empty log gets the file. Otherwise the log prevails. */
static int synchronize(Database *db) {
  Local local;
  int rc = read_marker(db, &local.marker, &local.file);
  if (!db->reader) db->claim = local.marker.claim; /* later attempts know better than the marker */
  if (rc == SQLITE_OK && !db->reader) rc = open_log(db, local.marker.id != 0);
  if (rc != SQLITE_OK) return rc;
  if (db->facts.in_memory && (db->role == REPLICA || db->role == STANDBY)) {
    return fail(db, SQLITE_CANTOPEN, "a replica could not notice the commits that a log with memory durability loses");
  }
  if (db->role >= STANDBY && !db->writer) {
    rc = check_before_takeover(db, &local);
    if (rc == SQLITE_OK && !enter_tenure(db)) rc = fail(db, SQLITE_NOMEM, "out of memory");
    if (rc == SQLITE_OK) rc = take_log(db);
    if (rc != SQLITE_OK) return rc;
    if (db->writer) db->role = WRITER;
  }

  uint64_t end = 0;
  rc = db->writer ? writer_end(db, &end) : look(db, db->role == STANDBY ? TO_FOLLOW : TO_SHOW, &end);
  if (rc == SQLITE_OK) rc = inspect(db, &local, end);
  if (rc == SQLITE_OK && db->writer) rc = choose_settings(db);
  if (rc == SQLITE_OK && db->writer && db->settings.takeover_ms && !db->beats) return take_log_again(db);
  if (rc != SQLITE_OK) return rc;
  /* Without a fence, a transaction at the end may yet be completed, so the next replay must look at it again. */
  db->lsn = db->writer ? end : db->last.last;
  db->base = db->last.base;
  if (!db->base) return begin_log(db, &local);
  bool continues = local.marker.lsn && local.marker.lsn + 1 >= db->base; /* it was closed cleanly, not too long ago */
  return continues ? catch_up(db, &local.marker) : restore(db, &local.file);
}

/* A writer trims whenever it likes, so a reader may have to begin again with a later state. */
static int synchronize_patiently(Database *db) {
  int rc = OVERTAKEN;
  for (int attempt = 0; attempt < MAX_ATTEMPTS && rc == OVERTAKEN; attempt++) rc = synchronize(db);
  if (rc != OVERTAKEN) return rc;
  Path cause;
  sqlite3_snprintf(sizeof cause.text, cause.text, "%s", last_failure());
  return fail(db, SQLITE_CANTOPEN, "no success in %d attempts; the last ended with: %s", MAX_ATTEMPTS, cause.text);
}

static int begin_role(Database *db) {
  db->committed = db->last.last;
  db->filed = db->last.last;
  int rc = db->role == WRITER ? announce_settings(db) : SQLITE_OK;
  if (rc == SQLITE_OK && db->role == WRITER) trim_at_open(db);
  if (rc == SQLITE_OK && db->role >= STANDBY) rc = start_watching(db);
  bool may_follow = db->request.role == REPLICA || db->request.role == STANDBY;
  return rc == SQLITE_OK && may_follow ? start_following(db) : rc;
}

/* A Database may outlive its connections; see lock_file. */
static void reset(Database *db) {
  db->role = db->request.role;
  db->reader = 0;
  db->writer = 0;
  db->beats = false;
  db->lease_end_ns = 0;
  db->health = SOUND;
  db->is_kept = false;
  db->torn = false;
  db->undecided = 0;
  db->last = (Header){0};
  db->lsn = 0;
  db->sweep_from = 0;
  db->extent_count = 0;
  forget_from(db, 0);
  db->logged = 0;
  db->wal.page_bytes = 0;
  db->facts.doubted = 0;
  db->expiry.due_ns = 0;
  db->snapshots.seen = 0;
  *db->trouble.obstacle = 0;
}

int attach(Database *db) {
  reset(db);
  int rc = lock_marker(db);
  if (rc != SQLITE_OK) return rc;
  rc = lock_file(db);
  if (rc != SQLITE_OK) {
    unlock_marker(db);
    return rc;
  }
  rc = synchronize_patiently(db);
  if (rc == SQLITE_OK && !set_guard(db->file, true)) rc = system_failure(db, "write the file");
  if (rc == SQLITE_OK) rc = mark_in_use(db, true);
  if (rc == SQLITE_OK) rc = begin_role(db);
  db->is_attached = rc == SQLITE_OK;
  if (db->is_attached) return SQLITE_OK;
  db->health = BROKEN;
  detach(db);
  return rc;
}

void detach(Database *db) {
  if (db->marker < 0) return; /* this is a forked child */
  stop_watching(db);
  stop_following(db); /* first, because a takeover may begin a search */
  await_expiry(db);
  btrlog_close(db->reader, BTRLOG_NO_WAIT, NULL);
  drop_snapshots(db);
  uint64_t epoch = epoch_of(db->writer);
  note_epoch(db);
  btrlog_error known; /* records are in flight only after a commit that SQLite has reported as failed */
  bool is_sound = db->health == SOUND;
  if (db->writer) btrlog_close(db->writer, is_sound ? BTRLOG_DEFAULT : BTRLOG_NO_WAIT, &known);
  bool has_written = db->role == WRITER && db->is_attached;
  if (has_written) db->claim.reach = db->lsn > db->undecided ? db->lsn : db->undecided;
  if (is_sound && !db->torn && db->extent_count == 0 && !has_journal(db)) {
    mark_closed(db, epoch);
  } else if (has_written) {
    save_claim(db); /* after a failure, the file knows as little as after a crash */
  }
  leave_tenure(db);
  unlock_file(db);
  unlock_marker(db);
}
