/* The three ways to make the file and the log equal: an import, a replay of what is new, and a replay of everything. */
#include <errno.h>
#include <fcntl.h>
#include <sys/sendfile.h>
#include <unistd.h>

#include "database.h"

/* The local files may be all that is left of the database, so call this only when the log has proved readable. */
static int give_up_files(const Database *db) {
  /* The marker first. Otherwise a crash would leave a changed file that claims to be clean. */
  int rc = mark_in_use(db, false);
  if (rc != SQLITE_OK) return rc;
  static const char *const journals[] = {"-wal", "-shm", "-journal"};
  for (int i = 0; i < 3; i++) {
    if (unlink(beside(db, journals[i]).text) != 0 && errno != ENOENT) return system_failure(db, "remove a journal");
  }
  return SQLITE_OK;
}

/* Lets SQLite bring a WAL or a journal into the file. This process has the file's lock, so SQLite must take none. */
int recover_journal(const Database *db) {
  sqlite3 *plain = NULL;
  int rc = sqlite3_open_v2(db->path, &plain, SQLITE_OPEN_READWRITE | SQLITE_OPEN_PRIVATECACHE, "unix-none");
  if (rc == SQLITE_OK) {
    rc = sqlite3_exec(plain, "PRAGMA locking_mode = EXCLUSIVE; PRAGMA schema_version", NULL, NULL, NULL);
  }
  sqlite3_close(plain); /* this makes the checkpoint */
  if (rc == SQLITE_OK && !has_journal(db)) return SQLITE_OK;
  return fail(db, SQLITE_CANTOPEN, "cannot bring the file's journal into it: %s; check the disk's space and the files",
              sqlite3_errstr(rc == SQLITE_OK ? SQLITE_IOERR : rc));
}

/* Makes the file, which may be empty, the log's first transaction. */
int import(Database *db, int64_t size) {
  int rc = SQLITE_OK;
  db->base = db->lsn + 1;
  for (int64_t at = 0; at < size && rc == SQLITE_OK; at += MAX_EXTENT) rc = add_extent(db, (Extent){at, MAX_EXTENT, 0});
  if (rc == SQLITE_OK) rc = commit(db, size, false, read_file, db);
  return rc == SQLITE_OK ? give_up_files(db) : rc;
}

/* Replays what follows the marker. A rehearsal reads that twice, which costs less than a copy of the file. */
int catch_up(Database *db, const Marker *marker) {
  Range news = {marker->lsn + 1, db->last.last};
  int rc = replay(db, news, NO_FILE);
  if (rc == SQLITE_OK) rc = give_up_files(db);
  db->sweep_from = marker->lsn == db->lsn ? marker->sweep_from : 0;
  db->logged = marker->logged;
  db->swept = marker->swept;
  db->logged_by_sweep = marker->logged_by_sweep;
  db->expiry.due_ns = marker->lsn == db->lsn ? marker->expiry_due_ns : 0;
  return rc == SQLITE_OK ? replay(db, news, db->file) : rc;
}

/* Unlike a rename, this keeps the file's owner and permissions. The file grows first, in case the disk is full. */
static int overwrite(const Database *db, int draft) {
  off_t size = lseek(draft, 0, SEEK_END);
  int rc = mark_in_use(db, false); /* or else a grown file would look changed by others */
  if (rc != SQLITE_OK) return rc;
  errno = size ? posix_fallocate(db->file, 0, size) : 0;
  rc = errno == ENOSPC || errno == EDQUOT ? system_failure(db, "grow the file") : give_up_files(db);
  if (rc != SQLITE_OK) return rc;
  off_t at = 0;
  while (at < size && sendfile(db->file, draft, &at, size - at) > 0) continue;
  return at == size && ftruncate(db->file, size) == 0 ? SQLITE_OK : system_failure(db, "restore the file");
}

/* Replays everything. Unless the file is empty, that goes through a temporary one. */
int restore(Database *db, const struct stat *file) {
  Range all = {db->last.base, db->last.last};
  db->sweep_from = 0;
  db->logged = 0;
  db->expiry.due_ns = 0;
  if (file->st_size == 0) {
    int rc = give_up_files(db);
    return rc == SQLITE_OK ? replay(db, all, db->file) : rc;
  }
  int draft = open_temporary(db);
  if (draft < 0) return system_failure(db, "create a temporary file");
  int rc = replay(db, all, draft);
  if (rc == SQLITE_OK) rc = overwrite(db, draft);
  close(draft);
  return rc;
}
