/* The marker, PATH-btrlog, says that the file is a copy of the log and may be overwritten. Its lock admits one process.
 * After a clean close it also says how far the copy goes, and the next open replays only the rest. It also keeps
 * the file's claim to the log. */
#include <fcntl.h>
#include <stddef.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "database.h"

static int64_t modified_ns(const struct stat *s) { return s->st_mtim.tv_sec * SECOND_NS + s->st_mtim.tv_nsec; }

int lock_marker(Database *db) {
  db->marker = open(beside(db, "-btrlog").text, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
  if (db->marker < 0) return system_failure(db, "open the marker");
  if (flock(db->marker, LOCK_EX | LOCK_NB) == 0) return SQLITE_OK;
  close_marker(db);
  return fail(db, SQLITE_BUSY,
              "another process has the file open; several processes need 'btrlog mount' instead of the extension; "
              "to read, give this one a path of its own and mode=ro, or it would take the log from the other");
}

void unlock_marker(Database *db) {
  flock(db->marker, LOCK_UN); /* a child may not have closed its descriptor yet */
  close_marker(db);
}

void close_marker(Database *db) {
  int marker = atomic_exchange(&db->marker, -1);
  if (marker >= 0) close(marker);
}

/* This is FNV-1a. */
static uint64_t sum_of(const Marker *marker) {
  unsigned char bytes[offsetof(Marker, sum)];
  memcpy(bytes, marker, sizeof bytes);
  uint64_t sum = UINT64_C(14695981039346656037);
  for (size_t i = 0; i < sizeof bytes; i++) sum = (sum ^ bytes[i]) * UINT64_C(1099511628211);
  return sum;
}

static int load_marker(const Database *db, Marker *marker) {
  *marker = (Marker){0};
  return pread(db->marker, marker, sizeof *marker, 0) < 0 ? system_failure(db, "read the marker") : SQLITE_OK;
}

/* An empty file is a new host, so its marker is returned as zeros. It keeps only the token of its last process, because
 * that may have had an empty database. */
int read_marker(const Database *db, Marker *marker, struct stat *file) {
  int rc = load_marker(db, marker);
  if (rc != SQLITE_OK) return rc;
  if (fstat(db->file, file) != 0) return system_failure(db, "read the file");
  if (marker->sum != sum_of(marker)) marker->claim = (Claim){0};
  if (file->st_size == 0) *marker = (Marker){.claim.wanted = marker->claim.wanted};
  size_t extension = offsetof(Marker, extended_ns);
  if (!marker->lsn || marker->extended_ns != marker->modified_ns) {
    memset((char *)marker + extension, 0, offsetof(Marker, sum) - extension);
  }
  return SQLITE_OK;
}

static int write_marker(const Database *db, Marker *marker) {
  marker->sum = sum_of(marker);
  marker->claim = db->claim;
  bool written = pwrite(db->marker, marker, sizeof *marker, 0) == sizeof *marker && fsync(db->marker) == 0;
  return written ? SQLITE_OK : system_failure(db, "write the marker");
}

int save_claim(const Database *db) {
  Marker marker;
  int rc = load_marker(db, &marker);
  return rc == SQLITE_OK ? write_marker(db, &marker) : rc;
}

/* Says that the file may be changing. If an open finds that, it replays everything. */
int mark_in_use(const Database *db, bool guarded) {
  return write_marker(db, &(Marker){.id = db->facts.id, .base = db->lsn, .guarded = guarded});
}

/* A failure here only makes the next open replay everything. */
void mark_closed(const Database *db, uint64_t epoch) {
  struct stat file;
  if (mark_in_use(db, false) != SQLITE_OK || !set_guard(db->file, false) || fstat(db->file, &file) != 0) return;
  /* set_guard has synced the file, so the marker may now say that it is complete. */
  write_marker(db, &(Marker){.id = db->facts.id,
                             .lsn = db->lsn,
                             .base = db->base,
                             .logged = db->logged,
                             .size = file.st_size,
                             .modified_ns = modified_ns(&file),
                             .sweep_from = db->sweep_from,
                             .swept = db->swept,
                             .logged_by_sweep = db->logged_by_sweep,
                             .extended_ns = modified_ns(&file),
                             .epoch = epoch,
                             .expiry_due_ns = db->expiry.due_ns,
                             .last = db->last});
}

/* A file that was in use may have any commit since its open. */
static bool may_have_lost_commits(const Database *db, const Marker *marker) {
  if (marker->last.last) return next_lost_end(db, marker->last.last).from <= marker->last.last;
  if (marker->lsn) return next_lost_end(db, marker->lsn + 1).from <= marker->lsn;
  return next_lost_end(db, marker->base + 1).from != UINT64_MAX;
}

#define KEEP_OR_RESTORE "move it to a new log to keep what it has, or move it away to restore it from the log"

/* Refuses a file that has something which the log may lack. */
int check_file(const Database *db, const struct stat *file, const Marker *marker) {
  const char *problem = NULL;
  if (file->st_size == 0) return SQLITE_OK;
  if (db->last.base == 0) {
    problem = is_database(db->file) ? NULL : "the file is not a database";
  } else if (marker->id != db->facts.id) {
    problem = "the log holds a database, and the file is not its copy; move the file away, or choose a new log";
  } else if (marker->lsn &&
             (marker->size != file->st_size || marker->modified_ns != modified_ns(file) || has_journal(db))) {
    problem = "the file was copied, or changed without the extension; " KEEP_OR_RESTORE;
  } else if (marker->guarded && lacks_guard(db->file)) {
    problem = "the file was replaced, or opened without the extension; " KEEP_OR_RESTORE;
  } else if (may_have_lost_commits(db, marker)) {
    problem = "the file may have commits that the log has lost; " KEEP_OR_RESTORE;
  }
  return problem ? fail(db, SQLITE_CANTOPEN, "%s", problem) : SQLITE_OK;
}
