/* One database and its log, shared by all connections of the process.
 *
 * The log is the database, and the local file only a copy of it. Each transaction appends the bytes that it has
 * changed. When the log has grown, transactions also carry unchanged pages, until all have been written again. The log
 * is then trimmed to where that sweep began, so no commit ever waits for a whole snapshot.
 *
 *   record  "BtrSQL1\0", first u64, last u64, base u64, size u64, extents
 *   extent  offset u64, length u64, bytes
 *
 * Numbers are little-endian. A transaction has the LSNs from first to last, and counts only if all are there. The
 * records from base on suffice to restore the file, whose size is given. */
#ifndef BTRLOG_SQLITE_DATABASE_H
#define BTRLOG_SQLITE_DATABASE_H

#include <btrlog.h>
#include <pthread.h>
#include <sqlite3ext.h>
#include <stdatomic.h>
#include <stdbool.h>
SQLITE_EXTENSION_INIT3

#define MAGIC "BtrSQL1"
enum { MAX_EXTENT = 65536 };

typedef struct {
  char magic[8];
  uint64_t first, last, base, size;
} Header;

typedef struct {
  int64_t offset, length;
  int64_t in_wal; /* where the WAL has the bytes, or 0 for the main file */
} Extent;

typedef struct Database {
  struct Database *next;
  char *path, *log;
  int users;               /* guarded by the list's lock */
  pthread_mutex_t opening; /* guards connections, and attaching and detaching */
  int connections;
  atomic_int marker;            /* a descriptor, or -1 */
  btrlog_handle client, writer; /* no writer if the database was opened read-only */
  uint64_t id;
  atomic_bool broken; /* the file may differ from the log, so nothing works until all connections are closed */

  /* SQLite's write lock guards the rest. */
  uint64_t lsn, base;             /* the log's last record, and the first that is needed */
  int64_t logged;                 /* bytes since base */
  uint64_t sweep_from;            /* the LSN at which the sweep began, or 0 */
  int64_t swept, logged_by_sweep; /* how far it is in the file, and the bytes since it began */
  Extent *extents;                /* of the transaction in progress */
  size_t extent_count, extent_room;
  int64_t wal_end, wal_page; /* the end of the WAL's last transaction, and its page size */
  int64_t *in_wal;           /* for each page, where the WAL has its last version, or 0 */
  size_t in_wal_room;
} Database;

/* Reads an extent of the transaction that is being committed. */
typedef int ReadExtent(void *source, const Extent *extent, char *into);

/* database.c */
int database_open(const char *uri_name, int flags, Database **database);
void database_close(Database *db);
void watch_forks(void);
int fail(const Database *db, int code, const char *format, ...);
const char *last_failure(void);

/* attach.c */
int attach(Database *db, int flags);
void detach(Database *db);
void close_marker(Database *db);

/* commit.c */
int add_extent(Database *db, Extent extent);
int commit(Database *db, int64_t size, bool wal, ReadExtent *read, void *source);

/* guard.c */
bool is_database(int fd);
bool lacks_guard(int fd);
bool set_guard(int fd, bool on); /* it also syncs the file */
void hide_guard(void *data, int64_t size, int64_t offset);
int write_guarded(sqlite3_file *file, const char *data, int size, int64_t offset);

/* replay.c */
enum { NO_FILE = -1 }; /* only check that the records can be read */
bool parse_header(const char *record, size_t size, Header *header);
int replay(Database *db, btrlog_handle reader, uint64_t from, int fd);

#endif
