/* One database and its log, shared by all connections of the process.
 *
 * The log is the database, and the local file only a copy of it. Each transaction appends the bytes that it has
 * changed. When the log has grown, transactions also carry unchanged pages, until all have been written again. The log
 * is then trimmed to where that sweep began, so no commit ever waits for a whole snapshot.
 *
 *   record, version 1  "BtrSQL1\0", first u64, last u64, base u64, size u64, extents
 *   record, version 2  "BtrSQL2\0", the same four numbers, time_ns u64, history_ms u64, takeover_ms u64, extents
 *   extent             offset u64, length u64, bytes
 *
 * Numbers are little-endian. A transaction has the LSNs from first to last, and counts only if all are there. The
 * records from base on suffice to restore the file, whose size is given. Times count from 1970, and never fall.
 *
 * Version 2 needs format level 4. Only that level allows marks, and they keep earlier releases out, so a log gets
 * version 2 once it has a mark. The package sqlitelog of the command reads the same records. */
#ifndef BTRLOG_SQLITE_DATABASE_H
#define BTRLOG_SQLITE_DATABASE_H

#include <btrlog.h>
#include <limits.h>
#include <pthread.h>
#include <sqlite3ext.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <sys/stat.h>
SQLITE_EXTENSION_INIT3

#define MAGIC_1 "BtrSQL1"
#define MAGIC_2 "BtrSQL2"
#define MILLISECOND_NS INT64_C(1000000)
#define SECOND_NS INT64_C(1000000000)
enum { MAX_EXTENT = 65536, MESSAGE_BYTES = 1536 };

/* A result beside those of SQLite: the log has changed under a step, which should begin again. */
enum { OVERTAKEN = -1 };

typedef struct {
  uint64_t from, to; /* both included */
} Range;

typedef struct {
  Range *all; /* ascending */
  size_t count;
} Ranges;

/* Each transaction repeats these, so they hold for all later writers until one of them gives others. */
typedef struct {
  uint64_t history_ms;  /* how long past states are kept */
  uint64_t takeover_ms; /* unless this is 0, the writer sends heartbeats, and such a silence means that it is gone */
} Settings;

typedef struct {
  char magic[8];
  uint64_t first, last, base, size;
  uint64_t time_ns; /* version 1 ends before this; the rest is then zero */
  Settings settings;
} Header;

typedef enum {
  FROZEN,  /* it shows the database as it was at the open */
  REPLICA, /* it follows the log */
  STANDBY, /* a replica that becomes the writer when the present one falls silent */
  WRITER
} Role;

/* What a URI asks for. */
enum { NOT_GIVEN = -1 };
typedef struct {
  Role role;
  bool creates;                    /* a missing log */
  bool archive_only;               /* it is read without the nodes */
  int64_t history_ms, takeover_ms; /* or NOT_GIVEN */
  int64_t timeout_ms;
} Request;

/* The log's metadata, as the reader last saw it. */
typedef struct {
  uint64_t id;
  _Atomic uint64_t oldest; /* the first LSN that is not trimmed */
  uint64_t epoch;          /* of the last open */
  uint64_t started_epoch;  /* of the last open that was completed; lost_ends has all losses up to it */
  bool marked, in_memory;
  Ranges lost_ends; /* see next_lost_end */
  uint64_t doubted; /* see check_base */
} LogFacts;

/* The content of PATH-btrlog; see marker.c. */
typedef struct {
  uint64_t id, lsn, base; /* while the file is in use, lsn is 0, and base is where the log ended at the open */
  int64_t logged, size, modified_ns;
  uint64_t sweep_from; /* a sweep outlasts many short connections */
  int64_t swept, logged_by_sweep;
  uint64_t guarded; /* see guard.c; a recovery by SQLite alone may remove the guard */

  /* Release 0.3.0 leaves the rest as it is, so that counts only if extended_ns equals modified_ns. */
  int64_t extended_ns;
  uint64_t epoch; /* of this host's writer, or 0 */
  uint64_t expiry_due_ns;
  Header last;
} Marker;

typedef struct {
  char text[PATH_MAX];
} Path;

typedef struct Snapshot Snapshot;
typedef struct Follower Follower;

/* The states that a replica shows. The mutex of Locks guards these, except for the last two. */
typedef struct {
  Snapshot *all;               /* from the newest */
  Snapshot *current;           /* for the next read transaction, or NULL if this is no replica */
  uint64_t seen;               /* it has every transaction that ends at this LSN or before */
  pthread_cond_t moved;        /* seen or the role has changed */
  char trouble[MESSAGE_BYTES]; /* why the replica does not move on, or is broken */
  uint32_t changes;            /* see disguise */
  Snapshot *spare;             /* its file is used again */
} Snapshots;

/* The search for the history that has expired; see trim.c. */
typedef struct {
  uint64_t due_ns;
  pthread_t thread;
  bool started;
  atomic_bool runs;
} Expiry;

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
  atomic_int marker, file;              /* descriptors, or -1 */
  btrlog_handle client, reader, writer; /* or 0 */
  Request request;
  _Atomic Role role;
  LogFacts facts;
  atomic_bool broken;         /* the file may differ from the log, so nothing works until all connections are closed */
  atomic_bool closing;        /* the threads should end */
  bool beats;                 /* the writer sends heartbeats */
  _Atomic uint64_t committed; /* last.last, for other threads */
  Locks locks;
  Snapshots snapshots;
  Follower *follower;

  /* SQLite's write lock guards the rest. In a replica, it belongs to the follower. */
  Header last;       /* of the last whole transaction; all zero if the log holds no database */
  bool timed;        /* the next transaction has version 2 */
  Settings settings; /* and these */
  bool torn;         /* the follower has written only a part of what it began */
  Expiry expiry;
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

/* failure.c */
int fail(const Database *db, int code, const char *format, ...);
int system_failure(const Database *db, const char *what);
int overtaken(const Database *db, const char *cause);
int log_failure(const Database *db, int code, const btrlog_error *error); /* it returns OVERTAKEN after a trim */
bool failure_may_pass(void);
bool failure_is_loss(void);
const char *last_failure(void);
void break_down(Database *db);
int check_intact(Database *db, int code);

/* request.c */
int parse_request(const Database *db, const char *uri_name, int flags, Request *request);
bool is_own_parameter(const char *name);
int admit(Database *db, const Request *request);
int choose_settings(Database *db);
int check_standby(const Database *db);

/* log.c */
int open_log(Database *db, bool had_log);
int look(Database *db, bool before_takeover, uint64_t *end);
Range next_lost_end(const Database *db, uint64_t lsn);
int find_last(const Database *db, uint64_t end, Header *last);
int check_base(Database *db, const Header *last);
uint64_t writer_epoch(const Database *db);

/* marker.c */
Path beside(const Database *db, const char *suffix);
bool has_journal(const Database *db);
int lock_marker(Database *db);
void unlock_marker(Database *db);
void close_marker(Database *db);
int read_marker(const Database *db, Marker *marker, struct stat *file);
int mark_in_use(const Database *db, bool guarded);
void mark_closed(const Database *db, uint64_t epoch);
int check_file(const Database *db, const struct stat *file, const Marker *marker);

/* attach.c */
int attach(Database *db);
void detach(Database *db);

/* restore.c */
int import(Database *db, int64_t size);
int recover_journal(const Database *db);
int catch_up(Database *db, const Marker *marker);
int restore(Database *db, const struct stat *file);
int open_temporary(const Database *db);

/* owner.c */
int take_log(Database *db);
int take_log_again(Database *db);
int await_takeover(Database *db, btrlog_handle queue, uint64_t silence_ms);
int writer_end(Database *db, uint64_t *end);
int announce_settings(Database *db);
int check_owner(Database *db);

/* follow.c */
int start_following(Database *db);
void stop_following(Database *db);

/* snapshot.c */
int publish(Database *db, uint64_t seen); /* the file, which now ends with db->last */
void note_seen(Database *db, uint64_t seen);
void note_trouble(Database *db, const char *trouble);
void stop_publishing(Database *db);
void drop_snapshots(Database *db);
void preserve(Database *db, int64_t offset, int64_t length); /* before those bytes of the file change */
Snapshot *pin(Database *db);
void unpin(Database *db, Snapshot *snapshot);
uint64_t snapshot_lsn(const Snapshot *snapshot);
int64_t snapshot_size(const Snapshot *snapshot);
int read_snapshot(const Database *db, Snapshot *snapshot, char *data, int64_t size, int64_t offset);

/* pragma.c */
int answer_pragma(Database *db, const Snapshot *pinned, bool reads_only, char **words);

/* commit.c */
uint64_t now_ns(void);
int add_extent(Database *db, Extent extent);
int read_file(void *db, const Extent *extent, char *into);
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
void trim_after_commit(Database *db, bool swept);
void trim_at_open(Database *db);
void await_expiry(Database *db);

/* guard.c */
bool is_database(int fd);
bool lacks_guard(int fd);
bool set_guard(int fd, bool on); /* it also syncs the file */
void add_guard(void *data, int64_t size, int64_t offset);
void hide_guard(void *data, int64_t size, int64_t offset);
int write_guarded(sqlite3_file *file, const char *data, int size, int64_t offset);

/* replay.c */
enum { NO_FILE = -1 }; /* only check that the records can be read */
size_t header_bytes(const Header *header);
bool parse_header(const char *record, size_t size, Header *header);
int foreign(const Database *db, uint64_t lsn);
int replay(Database *db, Range range, int fd);
int replay_record(Database *db, const btrlog_record *record); /* a whole transaction; it may change the data */

#endif
