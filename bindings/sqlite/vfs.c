/* The VFS "btrlog". It passes reads and writes to "unix-none", takes its own locks, and finds the commits.
 *
 * With a rollback journal, a commit is SQLITE_FCNTL_SYNC on the main file. In WAL mode, it is a frame with the commit
 * mark. SQLite does both whatever PRAGMA synchronous says, and before any reader sees the change. Its last step in a
 * commit is SQLITE_FCNTL_COMMIT_PHASETWO, which succeeds only if the log has everything.
 *
 * In a replica, a read transaction takes no lock. It pins a snapshot instead, and reads only that. */
#include <stdlib.h>
#include <string.h>

#include "database.h"
SQLITE_EXTENSION_INIT1

#ifndef SQLITE_FCNTL_CKPT_START
#error "btrlog_sqlite needs the headers of SQLite 3.32 or later"
#endif

enum { WAL_WRITE_LOCK = 0 };

typedef struct File {
  sqlite3_file base;
  Database *db;
  struct File *main, *wal; /* of this connection; a journal has neither */
  Holder holder;           /* of a main file */
  Snapshot *pinned;        /* of a main file, or NULL */
  bool reads_only;         /* of a main file */
  bool in_checkpoint;      /* of a main file */
  WalFile frames;          /* of a WAL */
  sqlite3_file local[];
} File;

static sqlite3_vfs *local_vfs;

#define LOCAL(file, method, ...) ((File *)(file))->local->pMethods->method(((File *)(file))->local, ##__VA_ARGS__)

static int read_extent(void *main_file, const Extent *e, char *into) {
  File *f = main_file;
  if (e->in_wal) return LOCAL(f->wal, xRead, into, (int)e->length, e->in_wal);
  int rc = LOCAL(f, xRead, into, (int)e->length, e->offset);
  hide_guard(into, e->length, e->offset);
  return rc == SQLITE_IOERR_SHORT_READ ? SQLITE_OK : rc; /* SQLite has never written that page */
}

static int write_main(File *f, const void *data, int size, int64_t offset) {
  if (f->wal && !f->in_checkpoint) return misunderstood(f->db, "writes past its WAL");
  preserve(f->db, offset, size);
  int rc = write_guarded(f->local, data, size, offset);
  if (rc != SQLITE_OK || f->wal) return rc; /* a checkpoint copies only what the log has */
  rc = add_extent(f->db, (Extent){offset, size, 0});
  if (rc != SQLITE_OK) break_down(f->db);
  return rc;
}

static int file_write(sqlite3_file *file, const void *data, int size, sqlite3_int64 offset) {
  File *f = (File *)file;
  if (f->db->broken) return SQLITE_IOERR_WRITE;
  if (f == f->main) return write_main(f, data, size, offset);
  if (f == f->wal) return write_wal(f->db, &f->frames, data, size, offset);
  return LOCAL(f, xWrite, data, size, offset);
}

/* Logs what was written to the main file under a rollback journal. */
static int commit_main(File *f) {
  if (f->db->extent_count == 0) return SQLITE_OK;
  sqlite3_int64 size;
  int rc = LOCAL(f, xFileSize, &size);
  return rc == SQLITE_OK ? commit(f->db, size, false, read_extent, f) : rc;
}

/* In WAL mode, SQLite has released its write lock by now, and the index was checked then. */
static int confirm_commit(File *f) {
  if (f->db->broken) return SQLITE_IOERR_FSYNC;
  return f->wal ? check_frames(f->db, &f->wal->frames) : commit_main(f);
}

static int file_control(sqlite3_file *file, int op, void *argument) {
  File *f = (File *)file;
  if (f != f->main) return LOCAL(f, xFileControl, op, argument);
  if (op == SQLITE_FCNTL_PRAGMA) return answer_pragma(f->db, f->pinned, f->reads_only, argument);
  if (op == SQLITE_FCNTL_COMMIT_PHASETWO) return confirm_commit(f);
  if (op == SQLITE_FCNTL_SYNC && !f->wal) return commit_main(f);
  if (op == SQLITE_FCNTL_CKPT_START) f->in_checkpoint = true;
  if (op == SQLITE_FCNTL_CKPT_DONE) f->in_checkpoint = false;
  return LOCAL(f, xFileControl, op, argument);
}

static int file_unlock(sqlite3_file *file, int level) {
  File *f = (File *)file;
  if (f->pinned && level == SQLITE_LOCK_NONE) {
    unpin(f->db, f->pinned);
    f->pinned = NULL;
  }
  lower_lock(&f->db->locks, &f->holder, level);
  return SQLITE_OK;
}

static int file_close(sqlite3_file *file) {
  File *f = (File *)file;
  int rc = f->local->pMethods ? LOCAL(f, xClose) : SQLITE_OK;
  if (f == f->wal) f->main->wal = NULL;
  if (f == f->main) {
    unmap_index(&f->db->locks, &f->holder);
    file_unlock(file, SQLITE_LOCK_NONE);
    database_close(f->db);
  }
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
  int rc = check_intact(f->db, SQLITE_IOERR_READ);
  if (rc != SQLITE_OK) return rc;
  if (f->pinned) return read_snapshot(f->db, f->pinned, data, size, offset);
  rc = LOCAL(f, xRead, data, size, offset);
  if (f == f->main) hide_guard(data, size, offset);
  if (f == f->wal && rc != SQLITE_OK && rc != SQLITE_IOERR_SHORT_READ) break_down(f->db);
  return rc;
}

static int file_truncate(sqlite3_file *file, sqlite3_int64 size) {
  File *f = (File *)file;
  if (f->db->broken) return SQLITE_IOERR_TRUNCATE;
  if (f == f->main) preserve(f->db, size, INT64_MAX - size);
  return LOCAL(f, xTruncate, size);
}

static int file_size(sqlite3_file *file, sqlite3_int64 *size) {
  File *f = (File *)file;
  if (!f->pinned) return LOCAL(f, xFileSize, size);
  *size = snapshot_size(f->pinned);
  return SQLITE_OK;
}

static int file_sector(sqlite3_file *f) { return LOCAL(f, xSectorSize); }

/* Nothing may be written on top of a snapshot. After a takeover, the connection's next transaction has none. */
static int refuse_write(const Database *db) {
  if (db->role == WRITER) return SQLITE_BUSY;
  return fail(db, SQLITE_READONLY, "this host stands by; write on the host whose PRAGMA btrlog_role says writer");
}

static int file_lock(sqlite3_file *file, int level) {
  File *f = (File *)file;
  int rc = check_intact(f->db, SQLITE_IOERR_LOCK);
  if (rc == SQLITE_OK && level == SQLITE_LOCK_SHARED) rc = check_owner(f->db);
  if (rc != SQLITE_OK) return rc;
  if (!f->pinned && f->holder.level == SQLITE_LOCK_NONE) f->pinned = pin(f->db);
  if (f->pinned) return level == SQLITE_LOCK_SHARED ? SQLITE_OK : refuse_write(f->db);
  return raise_lock(&f->db->locks, &f->holder, level);
}

/* A journal that a snapshot's reader finds belongs to a takeover since, so that reader must not roll it back. */
static int file_reserved(sqlite3_file *file, int *result) {
  File *f = (File *)file;
  *result = f->pinned || has_writer(&f->db->locks);
  return SQLITE_OK;
}

static int shm_map(sqlite3_file *file, int region, int size, int extend, void volatile **at) {
  File *f = (File *)file;
  int rc = map_index(&f->db->locks, &f->holder, region, size, extend, at);
  if (region > 0 && rc != SQLITE_OK) break_down(f->db);
  return rc;
}

static int shm_lock(sqlite3_file *file, int first, int count, int flags) {
  File *f = (File *)file;
  if (flags & SQLITE_SHM_LOCK) {
    int rc = check_intact(f->db, SQLITE_IOERR_SHMLOCK);
    if (rc == SQLITE_OK && flags & SQLITE_SHM_SHARED) rc = check_owner(f->db); /* a transaction begins */
    if (rc != SQLITE_OK) return rc;
  }
  /* SQLite ignores the result of an unlock, so a failure shows in confirm_commit. */
  bool ends_write = flags & SQLITE_SHM_UNLOCK && first == WAL_WRITE_LOCK && f->holder.slots[WAL_WRITE_LOCK] < 0;
  if (ends_write && !f->db->broken) check_index(f->db);
  return lock_index(&f->db->locks, &f->holder, first, count, flags);
}

static void shm_barrier(sqlite3_file *file) {
  (void)file;
  atomic_thread_fence(memory_order_seq_cst);
}

static int shm_unmap(sqlite3_file *file, int remove) {
  (void)remove;
  File *f = (File *)file;
  unmap_index(&f->db->locks, &f->holder);
  return SQLITE_OK;
}

static const sqlite3_io_methods methods = {
    2,         file_close,  file_read,     file_write,   file_truncate, file_sync,   file_size,
    file_lock, file_unlock, file_reserved, file_control, file_sector,   file_traits, shm_map,
    shm_lock,  shm_barrier, shm_unmap,     NULL,         NULL};

/* The last connection to close makes a checkpoint, even if it is read-only. */
static int open_main(File *f, const char *name, int flags, int *granted) {
  int rc = local_vfs->xOpen(local_vfs, name, f->local, (flags & ~SQLITE_OPEN_READONLY) | SQLITE_OPEN_READWRITE, NULL);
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
    f->reads_only = flags & SQLITE_OPEN_READONLY;
  } else {
    File *main_file = (File *)sqlite3_database_file_object(name);
    if (main_file->pinned) return SQLITE_BUSY; /* the WAL is from a takeover since; see file_reserved */
    f->db = main_file->db;
    if (flags & SQLITE_OPEN_WAL) {
      f->main = main_file;
      f->wal = main_file->wal = f;
      f->frames = (WalFile){.local = f->local, .read = read_extent, .source = main_file};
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

/* The methods of "unix-none" other than xOpen do not use their VFS, so a copy can keep them. */
static void register_vfs(void) {
  static sqlite3_vfs vfs;
  local_vfs = sqlite3_vfs_find("unix-none");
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
  if (sqlite3_libversion_number() < 3032000 || !sqlite3_vfs_find("unix-none")) {
    *message = sqlite3_mprintf("btrlog_sqlite needs SQLite 3.32 or later, with the VFS \"unix-none\"");
    return SQLITE_ERROR;
  }
  /* Even if this fails, the VFS must stay loaded. */
  sqlite3_create_function(connection, "btrlog_error", 0, SQLITE_UTF8, NULL, sql_error, NULL, NULL);
  pthread_once(&once, register_vfs);
  return SQLITE_OK_LOAD_PERMANENTLY;
}
