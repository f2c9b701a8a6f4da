/* The VFS "btrlog". It passes everything to "unix-excl", which locks other processes out, and finds the commits.
 *
 * With a rollback journal, a commit is SQLITE_FCNTL_SYNC on the main file. In WAL mode, it is the write of a page whose
 * frame has the commit mark. SQLite does both whatever PRAGMA synchronous says, and before any reader sees the change.
 */
#include <stdlib.h>
#include <string.h>

#include "database.h"
SQLITE_EXTENSION_INIT1

enum { WAL_HEADER = 32, FRAME_HEADER = 24 };

typedef struct File {
  sqlite3_file base;
  Database *db;
  struct File *main, *wal; /* of this connection; a journal has neither */
  int64_t commit_page;     /* where the page of a commit frame is about to be written */
  sqlite3_file local[];
} File;

static sqlite3_vfs *local_vfs;

#define LOCAL(file, method, ...) ((File *)(file))->local->pMethods->method(((File *)(file))->local, ##__VA_ARGS__)

static int64_t big_endian(const void *bytes, int at) {
  const unsigned char *b = (const unsigned char *)bytes + at;
  return (int64_t)b[0] << 24 | b[1] << 16 | b[2] << 8 | b[3];
}

static int read_extent(void *main_file, const Extent *e, char *into) {
  File *f = main_file;
  if (e->in_wal) return LOCAL(f->wal, xRead, into, (int)e->length, e->in_wal);
  int rc = LOCAL(f, xRead, into, (int)e->length, e->offset);
  hide_guard(into, e->length, e->offset);
  return rc == SQLITE_IOERR_SHORT_READ ? SQLITE_OK : rc; /* SQLite has never written that page */
}

static int note_frame(Database *db, size_t page, int64_t in_wal) {
  if (page >= db->in_wal_room) {
    size_t room = 2 * page + 16;
    int64_t *grown = realloc(db->in_wal, room * sizeof *grown);
    if (!grown) return SQLITE_IOERR_NOMEM;
    memset(grown + db->in_wal_room, 0, (room - db->in_wal_room) * sizeof *grown);
    db->in_wal = grown;
    db->in_wal_room = room;
  }
  db->in_wal[page] = in_wal;
  return add_extent(db, (Extent){(int64_t)page * db->wal_page, db->wal_page, in_wal});
}

/* Reads the frames back, because SQLite overwrites some of them within a transaction, and abandons others. */
static int commit_frames(File *wal, int64_t end) {
  Database *db = wal->db;
  unsigned char head[8] = {0};
  int rc = SQLITE_OK;
  for (; db->wal_end < end && rc == SQLITE_OK; db->wal_end += FRAME_HEADER + db->wal_page) {
    rc = LOCAL(wal, xRead, head, sizeof head, db->wal_end);
    if (rc == SQLITE_OK && big_endian(head, 0) == 0) rc = SQLITE_CORRUPT;
    if (rc == SQLITE_OK) rc = note_frame(db, big_endian(head, 0) - 1, db->wal_end + FRAME_HEADER);
  }
  return rc == SQLITE_OK ? commit(db, big_endian(head, 4) * db->wal_page, true, read_extent, wal->main) : rc;
}

static int wrote_wal(File *wal, const void *data, int size, int64_t offset) {
  Database *db = wal->db;
  bool commits = offset == wal->commit_page;
  wal->commit_page = -1;
  if (offset == 0 && size == WAL_HEADER) {
    db->wal_end = WAL_HEADER;
    db->wal_page = big_endian(data, 8);
    if (db->in_wal) memset(db->in_wal, 0, db->in_wal_room * sizeof *db->in_wal);
  } else if (size == FRAME_HEADER) {
    if (big_endian(data, 4) && offset >= db->wal_end) wal->commit_page = offset + size;
  } else if (size != db->wal_page || offset < db->wal_end) {
    return fail(db, SQLITE_IOERR_WRITE, "the local WAL differs from the log; close all connections, and open again");
  } else if (commits) {
    return commit_frames(wal, offset + size);
  }
  return SQLITE_OK;
}

static int file_write(sqlite3_file *file, const void *data, int size, sqlite3_int64 offset) {
  File *f = (File *)file;
  if (f->db->broken) return SQLITE_IOERR_WRITE;
  int rc = f == f->main ? write_guarded(f->local, data, size, offset) : LOCAL(f, xWrite, data, size, offset);
  if (f == f->wal) {
    bool logged = offset > 0 && offset < f->db->wal_end; /* SQLite corrects checksums after the commit frame */
    if (rc != SQLITE_OK && !logged) return rc;
    if (rc == SQLITE_OK) rc = wrote_wal(f, data, size, offset);
    if (rc != SQLITE_OK) f->db->broken = true;
  } else if (f == f->main && !f->wal && rc == SQLITE_OK) { /* a checkpoint copies only what the log has */
    rc = add_extent(f->db, (Extent){offset, size, 0});
  }
  return rc;
}

static int file_control(sqlite3_file *file, int op, void *argument) {
  File *f = (File *)file;
  if (op != SQLITE_FCNTL_SYNC || f != f->main || f->wal || f->db->extent_count == 0) {
    return LOCAL(f, xFileControl, op, argument);
  }
  sqlite3_int64 size;
  int rc = LOCAL(f, xFileSize, &size);
  return rc == SQLITE_OK ? commit(f->db, size, false, read_extent, f) : rc;
}

static int file_close(sqlite3_file *file) {
  File *f = (File *)file;
  int rc = f->local->pMethods ? LOCAL(f, xClose) : SQLITE_OK;
  if (f == f->wal) f->main->wal = NULL;
  if (f == f->main) database_close(f->db);
  return rc;
}

/* After a crash, the log replaces all local files. */
static int file_sync(sqlite3_file *file, int flags) {
  (void)flags;
  return ((File *)file)->db->broken ? SQLITE_IOERR_FSYNC : SQLITE_OK;
}

/* With this promise alone, SQLite neither pads a commit with more frames nor leaves out its journal. */
static int file_traits(sqlite3_file *file) {
  (void)file;
  return SQLITE_IOCAP_POWERSAFE_OVERWRITE;
}

/* After a commit frame, SQLite may still read its WAL and grow its index. If either fails, it rolls back a transaction
 * that the log has. */
static int file_read(sqlite3_file *file, void *data, int size, sqlite3_int64 offset) {
  File *f = (File *)file;
  int rc = f->db->broken ? SQLITE_IOERR_READ : LOCAL(f, xRead, data, size, offset);
  if (f == f->main) hide_guard(data, size, offset);
  if (f == f->wal && rc != SQLITE_OK && rc != SQLITE_IOERR_SHORT_READ) f->db->broken = true;
  return rc;
}
static int shm_lock(sqlite3_file *f, int offset, int n, int flags) {
  return ((File *)f)->db->broken && flags & SQLITE_SHM_LOCK ? SQLITE_IOERR_SHMLOCK
                                                            : LOCAL(f, xShmLock, offset, n, flags);
}
static int file_truncate(sqlite3_file *f, sqlite3_int64 size) {
  return ((File *)f)->db->broken ? SQLITE_IOERR_TRUNCATE : LOCAL(f, xTruncate, size);
}
static int file_size(sqlite3_file *f, sqlite3_int64 *size) { return LOCAL(f, xFileSize, size); }
static int file_lock(sqlite3_file *f, int level) {
  return ((File *)f)->db->broken ? SQLITE_IOERR_LOCK : LOCAL(f, xLock, level);
}
static int file_unlock(sqlite3_file *f, int level) { return LOCAL(f, xUnlock, level); }
static int file_reserved(sqlite3_file *f, int *result) { return LOCAL(f, xCheckReservedLock, result); }
static int file_sector(sqlite3_file *f) { return LOCAL(f, xSectorSize); }
static int shm_map(sqlite3_file *f, int page, int size, int extend, void volatile **at) {
  int rc = LOCAL(f, xShmMap, page, size, extend, at);
  if (extend && page > 0 && rc != SQLITE_OK) ((File *)f)->db->broken = true;
  return rc;
}
static void shm_barrier(sqlite3_file *f) { LOCAL(f, xShmBarrier); }
static int shm_unmap(sqlite3_file *f, int remove) { return LOCAL(f, xShmUnmap, remove); }

static const sqlite3_io_methods methods = {
    2,         file_close,  file_read,     file_write,   file_truncate, file_sync,   file_size,
    file_lock, file_unlock, file_reserved, file_control, file_sector,   file_traits, shm_map,
    shm_lock,  shm_barrier, shm_unmap,     NULL,         NULL};

/* The process gets its lock with a file's first one. A read-only file would give it up again. */
static int open_main(File *f, const char *name, int flags, int *granted) {
  int rc = local_vfs->xOpen(local_vfs, name, f->local, (flags & ~SQLITE_OPEN_READONLY) | SQLITE_OPEN_READWRITE, NULL);
  if (rc == SQLITE_OK && LOCAL(f, xLock, SQLITE_LOCK_SHARED) == SQLITE_OK) rc = LOCAL(f, xUnlock, SQLITE_LOCK_NONE);
  if (granted) *granted = flags;
  return rc;
}

static int vfs_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *granted) {
  (void)vfs;
  if (!name || !(flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_MAIN_JOURNAL | SQLITE_OPEN_WAL))) {
    return local_vfs->xOpen(local_vfs, name, file, flags, granted);
  }
  File *f = memset(file, 0, sizeof *f + sizeof *file);
  if (flags & SQLITE_OPEN_MAIN_DB) {
    int rc = database_open(name, flags, &f->db);
    if (rc != SQLITE_OK) return rc;
    f->main = f;
  } else {
    File *main_file = (File *)sqlite3_database_file_object(name);
    f->db = main_file->db;
    if (flags & SQLITE_OPEN_WAL) {
      f->main = main_file;
      f->wal = main_file->wal = f;
    }
  }
  int rc =
      f == f->main ? open_main(f, name, flags, granted) : local_vfs->xOpen(local_vfs, name, f->local, flags, granted);
  if (rc == SQLITE_OK) {
    file->pMethods = &methods;
  } else {
    file_close(file);
  }
  return rc;
}

static void sql_error(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  (void)values;
  sqlite3_result_text(context, last_failure(), -1, SQLITE_TRANSIENT);  // NOLINT(performance-no-int-to-ptr)
}

/* The methods of "unix-excl" other than xOpen do not use their VFS, so a copy can keep them. */
static void register_vfs(void) {
  static sqlite3_vfs vfs;
  local_vfs = sqlite3_vfs_find("unix-excl");
  if (!local_vfs) return;
  vfs = *local_vfs;
  vfs.zName = "btrlog";
  vfs.szOsFile += (int)sizeof(File);
  vfs.xOpen = vfs_open;
  watch_forks();
  sqlite3_vfs_register(&vfs, 0);
}

__attribute__((visibility("default"))) int sqlite3_btrlogsqlite_init(sqlite3 *connection, char **message,
                                                                     const sqlite3_api_routines *api) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  SQLITE_EXTENSION_INIT2(api);
  if (sqlite3_libversion_number() < 3032000 || !sqlite3_vfs_find("unix-excl")) {
    *message = sqlite3_mprintf("btrlog_sqlite needs SQLite 3.32 or later, with the VFS \"unix-excl\"");
    return SQLITE_ERROR;
  }
  /* Even if this fails, the VFS must stay loaded. */
  sqlite3_create_function(connection, "btrlog_error", 0, SQLITE_UTF8, NULL, sql_error, NULL, NULL);
  pthread_once(&once, register_vfs);
  return SQLITE_OK_LOAD_PERMANENTLY;
}
