/* Makes the local file equal to the log when the first connection opens it.
 *
 * The marker, PATH-btrlog, says that the file is a copy of the log and may be overwritten. Its lock admits one process.
 * After a clean close it also says how far the copy goes, and the next open replays only the rest. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "database.h"

typedef struct {
  uint64_t id, lsn, base; /* while the file is in use, lsn is 0, and base is where the log ended at the open */
  int64_t logged, size, modified_ns;
  uint64_t sweep_from; /* a sweep outlasts many short connections */
  int64_t swept, logged_by_sweep;
  uint64_t guarded; /* see guard.c; a recovery by SQLite alone may remove the guard */
} Marker;

typedef struct {
  char text[PATH_MAX];
} Path;

static Path beside(const Database *db, const char *suffix) {
  Path path;
  (void)snprintf(path.text, sizeof path.text, "%s%s", db->path, suffix);
  return path;
}

/* With journal_mode=PERSIST, a finished journal stays, with a header of zeros. */
static bool has_journal(const Database *db) {
  struct stat s;
  if (stat(beside(db, "-wal").text, &s) == 0 && s.st_size > 0) return true;
  int fd = open(beside(db, "-journal").text, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return errno != ENOENT;
  char first = 0;
  bool unfinished = read(fd, &first, 1) < 0 || first != 0;
  close(fd);
  return unfinished;
}

static int64_t modified_ns(const struct stat *s) { return s->st_mtim.tv_sec * 1000000000 + s->st_mtim.tv_nsec; }

static int system_failure(const Database *db, const char *what) {
  return fail(db, SQLITE_CANTOPEN, "cannot %s: %s", what, strerror(errno));
}

/* The marker of a file that may be changing. If an open finds it, it replays everything. */
static Marker in_use(const Database *db) { return (Marker){.id = db->id, .base = db->lsn}; }

static int write_marker(const Database *db, Marker marker) {
  bool written = pwrite(db->marker, &marker, sizeof marker, 0) == sizeof marker && fsync(db->marker) == 0;
  return written ? SQLITE_OK : system_failure(db, "write the marker");
}

static int read_file(void *fd, const Extent *extent, char *into) {
  if (pread(*(int *)fd, into, extent->length, extent->offset) != extent->length) return SQLITE_IOERR_READ;
  hide_guard(into, extent->length, extent->offset);
  return SQLITE_OK;
}

/* Makes the file, which may be empty, the log's first transaction. */
static int import(Database *db, int fd, int64_t size) {
  int rc = SQLITE_OK;
  db->base = db->lsn + 1;
  for (int64_t at = 0; at < size && rc == SQLITE_OK; at += MAX_EXTENT) rc = add_extent(db, (Extent){at, MAX_EXTENT, 0});
  if (rc == SQLITE_OK) rc = commit(db, size, false, read_file, &fd);
  return rc == SQLITE_OK ? write_marker(db, in_use(db)) : rc;
}

/* The local files may be all that is left of the database, so call this only when the log has proved readable. */
static int give_up_files(const Database *db) {
  /* The marker first. Otherwise a crash would leave a changed file that claims to be clean. */
  int rc = write_marker(db, in_use(db));
  if (rc != SQLITE_OK) return rc;
  static const char *const journals[] = {"-wal", "-shm", "-journal"};
  for (int i = 0; i < 3; i++) {
    if (unlink(beside(db, journals[i]).text) != 0 && errno != ENOENT) return system_failure(db, "remove a journal");
  }
  return SQLITE_OK;
}

/* Replays what follows the marker. A rehearsal reads that twice, which costs less than a copy of the file. */
static int catch_up(Database *db, btrlog_handle reader, int fd, Marker marker) {
  db->sweep_from = marker.lsn == db->lsn ? marker.sweep_from : 0;
  int rc = replay(db, reader, marker.lsn + 1, NO_FILE);
  if (rc == SQLITE_OK) rc = give_up_files(db);
  db->base = marker.base;
  db->logged = marker.logged;
  db->swept = marker.swept;
  db->logged_by_sweep = marker.logged_by_sweep;
  return rc == SQLITE_OK ? replay(db, reader, marker.lsn + 1, fd) : rc;
}

/* Unlike a rename, this keeps the file's owner and permissions. The file grows first, in case the disk is full. */
static int overwrite(const Database *db, int fd, int draft) {
  off_t size = lseek(draft, 0, SEEK_END);
  int rc = write_marker(db, in_use(db)); /* or else a grown file would look changed by others */
  if (rc != SQLITE_OK) return rc;
  errno = size ? posix_fallocate(fd, 0, size) : 0;
  rc = errno == ENOSPC || errno == EDQUOT ? system_failure(db, "grow the file") : give_up_files(db);
  if (rc != SQLITE_OK) return rc;
  off_t at = 0;
  while (at < size && sendfile(fd, draft, &at, size - at) > 0) continue;
  return at == size && ftruncate(fd, size) == 0 ? SQLITE_OK : system_failure(db, "restore the file");
}

/* Replays everything. Unless the file is empty, that goes through a temporary one. */
static int restore(Database *db, btrlog_handle reader, int fd, const struct stat *file, uint64_t base) {
  if (file->st_size == 0) {
    int rc = give_up_files(db);
    return rc == SQLITE_OK ? replay(db, reader, base, fd) : rc;
  }
  Path name = beside(db, "-XXXXXX");
  int draft = mkostemp(name.text, O_CLOEXEC);
  if (draft < 0) return system_failure(db, "create a temporary file");
  unlink(name.text);
  int rc = replay(db, reader, base, draft);
  if (rc == SQLITE_OK) rc = overwrite(db, fd, draft);
  close(draft);
  return rc;
}

static int open_log(Database *db, bool create, bool had_log, btrlog_handle *reader) {
  btrlog_error e;
  const char *options[] = {"archive_only", db->archive_only ? "true" : "false", NULL};
  int code = btrlog_open_reader(db->client, db->log, options, BTRLOG_DEFAULT, reader, &e);
  if (code == BTRLOG_NOT_FOUND && had_log) {
    return fail(db, SQLITE_CANTOPEN, "%s; check the name and the nodes, or remove %s to start a new log from the file",
                e.message, beside(db, "-btrlog").text);
  }
  if (code == BTRLOG_NOT_FOUND && create) {
    code = btrlog_create(db->client, db->log, NULL, BTRLOG_DEFAULT, &e);
    if (!code || code == BTRLOG_EXISTS) return open_log(db, false, false, reader);
  }
  return code ? fail(db, SQLITE_CANTOPEN, "%s", e.message) : SQLITE_OK;
}

/* The name includes the line break before it, and the equals sign. */
static const char *value_of(const btrlog_bytes *lines, const char *name) {
  const char *at = strstr(lines->data, name);
  return at ? at + strlen(name) : "";
}

/* Parses a list such as "3-5,9-12", which ends with its line. It returns false if memory is short. */
static bool parse_ranges(const char *text, Ranges *ranges) {
  size_t length = strcspn(text, "\n");
  *ranges = (Ranges){.all = calloc(length / 3 + 1, sizeof(Range))}; /* a range takes three characters or more */
  for (char *at = (char *)text; ranges->all && at < text + length; at += *at == ',') {
    Range *range = &ranges->all[ranges->count++];
    range->from = strtoull(at, &at, 10);
    range->to = strtoull(at + 1, &at, 10);
  }
  return ranges->all != NULL;
}

/* Reads the log's ID, its oldest LSN and its lost ends. */
static int identify(Database *db, btrlog_handle reader, uint64_t *oldest) {
  btrlog_error e;
  btrlog_bytes lines;
  if (btrlog_info(db->client, db->log, BTRLOG_DEFAULT, &lines, &e)) return fail(db, SQLITE_CANTOPEN, "%s", e.message);
  db->id = strtoull(value_of(&lines, "\nid="), NULL, 16);
  *oldest = strtoull(value_of(&lines, "\ntrim_before="), NULL, 10);
  free(db->lost_ends.all);
  Ranges holes = {0};
  bool parsed = parse_ranges(value_of(&lines, "\nlost_ends="), &db->lost_ends) &&
                parse_ranges(value_of(&lines, "\nlost_holes="), &holes);
  btrlog_free(lines.data);
  int rc = parsed ? cut_at_holes(db, reader, holes, *oldest) : SQLITE_NOMEM;
  free(holes.all);
  return rc;
}

/* Is like find_base, and fails if the log lacks that base. */
static int inspect(const Database *db, btrlog_handle reader, uint64_t end, uint64_t oldest, uint64_t *base) {
  int rc = find_base(db, reader, end, oldest, base);
  if (rc != SQLITE_OK) return rc;
  if (oldest > 1 && *base < oldest) {
    return fail(db, SQLITE_CORRUPT,
                "the log %s was trimmed too far, by hand or by retention; keep any local copy, "
                "and move it to a new log",
                db->log);
  }
  return SQLITE_OK;
}

/* A file that was in use may have any commit since its open. */
static bool may_have_lost_commits(const Database *db, const Marker *marker) {
  if (marker->lsn) return next_lost_end(db, marker->lsn + 1).from <= marker->lsn;
  return next_lost_end(db, marker->base + 1).from != UINT64_MAX;
}

/* Refuses a file that has something which the log may lack. */
static int check_file(const Database *db, int fd, const struct stat *file, const Marker *marker, bool filled) {
  const char *problem = NULL;
  if (file->st_size == 0) return SQLITE_OK;
  if (!filled && !is_database(fd)) {
    problem = "the file is not a database";
  } else if (!filled && has_journal(db)) {
    problem = "the file has a journal; run one query on it without the extension";
  } else if (filled && marker->id != db->id) {
    problem = "the log holds a database, and the file is not its copy; move the file away, or choose a new log";
  } else if (filled && marker->lsn &&
             (marker->size != file->st_size || marker->modified_ns != modified_ns(file) || has_journal(db))) {
    problem = "the file was copied, or changed without the extension; move it away to restore it from the log";
  } else if (filled && marker->guarded && lacks_guard(fd)) {
    problem = "the file was replaced, or opened without the extension; move it away to restore it from the log";
  } else if (filled && may_have_lost_commits(db, marker)) {
    problem =
        "the file may have commits that the log has lost; move it to a new log to keep them, or move it away to "
        "restore it from the log";
  }
  return problem ? fail(db, SQLITE_CANTOPEN, "%s", problem) : SQLITE_OK;
}

/* Opens the log, and makes it and the file equal. An empty log gets the file. Otherwise the log prevails. */
static int synchronize(Database *db, int flags, int fd, btrlog_handle *reader) {
  Marker marker = {0};
  struct stat file;
  if (fstat(fd, &file) != 0 || pread(db->marker, &marker, sizeof marker, 0) < 0) return system_failure(db, "read");
  if (file.st_size == 0) marker = (Marker){0};
  int rc = open_log(db, flags & SQLITE_OPEN_CREATE, marker.id != 0, reader);
  if (rc != SQLITE_OK) return rc;

  /* Look twice: first so that a mistake fences nobody, and then at the end that the fence has fixed. Before the fence,
   * that end may be undecided. */
  btrlog_error e;
  uint64_t oldest = 0;
  uint64_t base = 0; /* it stays 0 if the log holds no database */
  bool writes = !(flags & SQLITE_OPEN_READONLY);
  rc = identify(db, *reader, &oldest); /* before the tail, because a writer may trim in between */
  if (rc != SQLITE_OK) return rc;
  const char *options[] = {"before_takeover", writes ? "true" : "false", NULL};
  btrlog_op op = {.code = BTRLOG_OP_TAIL, .handle = *reader, .timeout = BTRLOG_DEFAULT, .options = options};
  btrlog_result tail = {0};
  int code = btrlog_call(&op, &tail, &e);
  db->lsn = tail.number;
  if (code && !(writes && code == BTRLOG_UNAVAILABLE)) return fail(db, SQLITE_CANTOPEN, "%s", e.message);
  if (!code) rc = inspect(db, *reader, db->lsn, oldest, &base);
  if (!code && rc == SQLITE_OK) rc = check_file(db, fd, &file, &marker, base);
  if (writes && rc == SQLITE_OK) {
    btrlog_words words;
    if (btrlog_open_writer(db->client, db->log, NULL, BTRLOG_DEFAULT, &db->writer, &e) ||
        btrlog_progress(db->writer, &words, &e)) {
      return fail(db, SQLITE_CANTOPEN, "%s", e.message);
    }
    db->lsn = words.committed;
    rc = inspect(db, *reader, db->lsn, oldest, &base);
    if (rc == SQLITE_OK) rc = check_file(db, fd, &file, &marker, base);
  }
  if (rc != SQLITE_OK) return rc;
  if (marker.id && (marker.id != db->id || marker.lsn > db->lsn)) {
    return fail(db, SQLITE_CANTOPEN, "the file is from another or a longer log; to move it to a new log, remove %s",
                beside(db, "-btrlog").text);
  }
  if (!base) return writes ? import(db, fd, file.st_size) : fail(db, SQLITE_CANTOPEN, "the log holds no database");
  bool continues = marker.lsn && marker.lsn + 1 >= base; /* the file was closed cleanly, and not too long ago */
  rc = continues ? catch_up(db, *reader, fd, marker) : restore(db, *reader, fd, &file, base);
  if (rc == SQLITE_OK && writes) trim_at_open(db, *reader, oldest);
  return rc;
}

static void unlock_marker(Database *db) {
  flock(db->marker, LOCK_UN); /* a child may not have closed its descriptor yet */
  close_marker(db);
}

static int lock_both(Database *db) {
  db->marker = open(beside(db, "-btrlog").text, O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  if (db->marker < 0) return system_failure(db, "open the marker");
  int rc = flock(db->marker, LOCK_EX | LOCK_NB) == 0
               ? lock_file(db)
               : fail(db, SQLITE_BUSY,
                      "another process has the file open; to read the database, give this process a path of its own "
                      "and mode=ro, because without that mode it would take the log from the other");
  if (rc != SQLITE_OK) unlock_marker(db);
  return rc;
}

int attach(Database *db, int flags) {
  db->writer = 0;
  db->lsn = 0;
  db->base = 0;
  db->sweep_from = 0;
  db->extent_count = 0;
  db->logged = 0;
  db->wal.page_bytes = 0;
  int rc = lock_both(db);
  if (rc != SQLITE_OK) return rc;
  btrlog_handle reader = 0;
  db->broken = false;
  rc = synchronize(db, flags, db->file, &reader);
  if (rc == SQLITE_OK && !set_guard(db->file, true)) rc = system_failure(db, "write the file");
  if (rc == SQLITE_OK) rc = write_marker(db, (Marker){.id = db->id, .base = db->lsn, .guarded = 1});
  btrlog_close(reader, BTRLOG_NO_WAIT, NULL);
  db->broken = rc != SQLITE_OK;
  if (db->broken) detach(db);
  return rc;
}

/* A failure here only makes the next open replay everything. */
void detach(Database *db) {
  if (db->marker < 0) return; /* this is a forked child */
  btrlog_error known;         /* records are in flight only after a commit that SQLite has reported as failed */
  if (db->writer) btrlog_close(db->writer, db->broken ? BTRLOG_NO_WAIT : BTRLOG_DEFAULT, &known);
  bool clean = !db->broken && db->extent_count == 0 && !has_journal(db);
  struct stat file;
  if (clean && write_marker(db, in_use(db)) == SQLITE_OK && set_guard(db->file, false) && fstat(db->file, &file) == 0) {
    /* set_guard has synced the file, so the marker may now say that it is complete. */
    write_marker(db, (Marker){.id = db->id,
                              .lsn = db->lsn,
                              .base = db->base,
                              .logged = db->logged,
                              .size = file.st_size,
                              .modified_ns = modified_ns(&file),
                              .sweep_from = db->sweep_from,
                              .swept = db->swept,
                              .logged_by_sweep = db->logged_by_sweep});
  }
  unlock_file(db);
  unlock_marker(db);
}

void close_marker(Database *db) {
  int marker = atomic_exchange(&db->marker, -1);
  if (marker >= 0) close(marker);
}
