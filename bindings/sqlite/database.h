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
  uint64_t from, to; /* both included */
} Range;

typedef struct {
  Range *all; /* ascending */
  size_t count;
} Ranges;

typedef struct {
  char magic[8];
  uint64_t first, last, base, size;
} Header;

typedef struct {
  int64_t offset, length;
  int64_t in_wal; /* where the WAL has the bytes, or 0 for the main file */
} Extent;

/* What one connection holds. */
typedef struct {
  int level;                   /* SQLITE_LOCK_NONE to SQLITE_LOCK_EXCLUSIVE */
  int slots[SQLITE_SHM_NLOCK]; /* of the wal-index: 1 if shared, -1 if exclusive */
  bool maps;
} Holder;

/* What all connections of a database hold together. */
typedef struct {
  pthread_mutex_t mutex;
  int readers;
  const Holder *writer;
  int slots[SQLITE_SHM_NLOCK]; /* the sum of the holders' */
  int mappers;
  void **regions; /* of the wal-index */
  int region_count;
} Locks;

/* The WAL since its header was last written. */
typedef struct {
  int64_t page_bytes;  /* 0 until there is a header */
  int64_t logged_end;  /* of the last commit frame */
  int64_t written_end; /* of the frame that was written last */
  enum { ORDER_UNKNOWN, HEAD_FIRST, PAGE_FIRST } order;
  char salt[8];
  int64_t *pages; /* for each page, where the WAL has its last committed version, or 0 */
  size_t page_room;
} Wal;

typedef struct Database {
  struct Database *next;
  char *path, *log;
  int users;               /* guarded by the list's lock */
  pthread_mutex_t opening; /* guards connections, and attaching and detaching */
  int connections;
  atomic_int marker, file;      /* descriptors, or -1 */
  btrlog_handle client, writer; /* no writer if the database was opened read-only */
  bool archive_only;            /* it is read without the nodes */
  uint64_t id;
  Ranges lost_ends;   /* see next_lost_end */
  atomic_bool broken; /* the file may differ from the log, so nothing works until all connections are closed */
  Locks locks;

  /* SQLite's write lock guards the rest. */
  uint64_t lsn, base;             /* the log's last record, and the first that is needed */
  int64_t logged;                 /* bytes since base */
  uint64_t sweep_from;            /* the LSN at which the sweep began, or 0 */
  int64_t swept, logged_by_sweep; /* how far it is in the file, and the bytes since it began */
  Extent *extents;                /* of the transaction in progress */
  size_t extent_count, extent_room;
  Wal wal;
} Database;

/* Reads an extent of the transaction that is being committed. */
typedef int ReadExtent(void *source, const Extent *extent, char *into);

/* One connection's writes to the WAL. */
typedef struct {
  sqlite3_file *local;
  ReadExtent *read;
  void *source;
  int64_t begun;   /* the frame of which the last write may have been the first half, or 0 */
  bool unfinished; /* it can have been nothing else */
  bool commits;    /* the last head had the commit mark */
} WalFile;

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

/* locks.c */
int lock_file(Database *db); /* it opens db->file */
void unlock_file(Database *db);
void close_file(Database *db);
int raise_lock(Locks *all, Holder *own, int level);
void lower_lock(Locks *all, Holder *own, int level);
bool has_writer(Locks *all);
int lock_index(Locks *all, Holder *own, int first, int count, int flags);
int map_index(Locks *all, Holder *own, int region, int bytes, bool extend, void volatile **at);
void unmap_index(Locks *all, Holder *own);
const void *index_header(Locks *all); /* or NULL */

/* wal.c */
int write_wal(Database *db, WalFile *file, const void *data, int size, int64_t offset);
int check_frames(Database *db, const WalFile *file);
int check_index(Database *db); /* it needs the WAL's write lock */
int misunderstood(Database *db, const char *what);

/* trim.c */
void trim_soon(const Database *db);
void trim_at_open(const Database *db, btrlog_handle reader, uint64_t oldest);

/* guard.c */
bool is_database(int fd);
bool lacks_guard(int fd);
bool set_guard(int fd, bool on); /* it also syncs the file */
void hide_guard(void *data, int64_t size, int64_t offset);
int write_guarded(sqlite3_file *file, const char *data, int size, int64_t offset);

/* replay.c */
enum { NO_FILE = -1 }; /* only check that the records can be read */
bool parse_header(const char *record, size_t size, Header *header);
Range next_lost_end(const Database *db, uint64_t lsn);
int cut_at_holes(Database *db, btrlog_handle reader, Ranges holes, uint64_t oldest);
int find_base(const Database *db, btrlog_handle reader, uint64_t end, uint64_t oldest, uint64_t *base);
int replay(Database *db, btrlog_handle reader, uint64_t from, int fd);

#endif
