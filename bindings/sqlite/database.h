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
 * records from base on suffice to restore the file, whose size is given. Times count from 1970. They fall only after
 * one that lay in the future.
 *
 * A log gets version 2 once it has a mark. The package sqlitelog of the command reads the same records. */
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
#define CLOCK_TOLERANCE_NS (5 * SECOND_NS) /* clocks that differ by no more than this agree */
#define LOST_LOG "this host has lost the log"
enum { MAX_EXTENT = 65536, EXTENT_HEAD = 16, MESSAGE_BYTES = 1536, WAL_VERSION = 3007000 };
enum { GUARDED_BYTES = 24 }; /* the first words of the file, among which is the guard */

/* A result beside those of SQLite: the log has changed under a step, which should begin again. */
enum { OVERTAKEN = -1 };

/* A file control of this VFS alone. It fails if the connection is in a transaction that may not go on. */
enum { FCNTL_CHECK_TRANSACTION = 0x42747231 };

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

typedef enum {
  SOUND,
  INTERRUPTED, /* the file may differ from the log, so nothing works until mend.c has made them equal */
  BROKEN       /* nothing works until all connections are closed */
} Health;

/* What the databases of one client know of the nodes' clocks. */
typedef struct {
  _Atomic int64_t origin_ns;     /* their time when the steady clock was zero, or 0 */
  _Atomic int64_t asked_ns;      /* by the steady clock */
  _Atomic int64_t known_skew_ns; /* of this host's clock at that time */
} Clock;

/* What a URI asks for. */
enum { NOT_GIVEN = -1 };
typedef struct {
  Role role;
  bool creates;                    /* a missing log */
  bool has_keys;                   /* its log is encrypted */
  bool archive_only;               /* it is read without the nodes */
  bool has_clusters;               /* it names several, between which the log may move */
  int64_t history_ms, takeover_ms; /* or NOT_GIVEN */
  int64_t timeout_ms;
} Request;

/* The log's metadata, as the reader last saw it. */
typedef struct {
  uint64_t id;
  _Atomic uint64_t oldest; /* the first LSN that is not trimmed */
  uint64_t epoch;          /* of the last open */
  uint64_t started_epoch;  /* of the last open that was completed; lost_ends has all losses up to it */
  uint64_t token;          /* of the last opener, or 0; see claim.c */
  bool marked, in_memory;
  bool foreign; /* it has the mark of another kind of program */
  bool is_copy; /* a mirror writes it, and its home is another cluster */
  Ranges lost_ends; /* see next_lost_end */
  uint64_t doubted; /* see check_base */
} LogFacts;

/* What a file knows of its time as the log's writer; see claim.c. */
typedef struct {
  uint64_t held;   /* the token of the last process that has had the log through this file, or 0 */
  uint64_t wanted; /* that of the last one that has reached for it, and may have got it just before a crash */
  uint64_t reach;  /* the records after this LSN are another host's */
} Claim;

typedef struct {
  char text[256];
} Opener;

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

  /* Release 0.7.0 leaves the rest as it is, so that counts only if the sum is that of all fields above. */
  uint64_t sum;
  Claim claim;
} Marker;

typedef struct {
  char text[PATH_MAX];
} Path;

typedef struct Snapshot Snapshot;
typedef struct Follower Follower;
typedef struct Tenure Tenure;

/* The states that a replica shows. The mutex of Locks guards these, except for the last two. */
typedef struct {
  Snapshot *all;        /* from the newest */
  Snapshot *current;    /* for the next read transaction, or NULL if this is no replica */
  uint64_t seen;        /* it has every transaction that ends at this LSN or before */
  pthread_cond_t moved; /* seen, the role or the health has changed */
  uint32_t changes;     /* see disguise */
  Snapshot *spare;      /* its file is used again */
} Snapshots;

/* The mutex of Locks guards these. */
typedef struct {
  char cause[MESSAGE_BYTES];    /* why the database is not sound */
  char obstacle[MESSAGE_BYTES]; /* why its thread does not get on, or empty */
} Trouble;

/* The search for the history that has expired; see trim.c. */
typedef struct {
  uint64_t due_ns;
  pthread_t thread;
  bool started;
  atomic_bool runs;
} Expiry;

/* What watch.c knows of a database. */
typedef struct {
  struct Database *next;
  int64_t checked_ns; /* whether the writer has ended */
  int64_t asked_ns;   /* the nodes, by a heartbeat or for a confirmation */
  uint64_t tag;       /* of the confirmation that is under way, or 0 */
} Watch;

typedef struct {
  int64_t offset, length;
  int64_t in_wal; /* where the WAL has the bytes, or 0 for the main file */
} Extent;

/* The blocks that this writer has logged whole; see changes.c. */
typedef struct {
  unsigned char *bits;
  size_t room;
  int64_t end; /* of the blocks whose bits may be set, in the file */
} Known;

/* The slots of the wal-index. Those of the readers follow. */
enum { WAL_WRITE_LOCK, WAL_CHECKPOINT_LOCK, WAL_RECOVER_LOCK, WAL_READ_LOCKS };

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
  pthread_mutex_t opening; /* guards connections, and attaching and detaching */
  int connections;
  int users;                    /* guarded by the list's lock */
  atomic_int marker, file;      /* descriptors, or -1 */
  btrlog_handle client;         /* or 0 */
  _Atomic btrlog_handle reader; /* or 0; see renew_reader */
  _Atomic btrlog_handle writer; /* or 0 */
  Clock *clock;
  Request request;
  LogFacts facts;
  _Atomic Role role;
  _Atomic Health health;
  Trouble trouble;
  _Atomic uint64_t mendings;  /* a transaction from before the last one can only fail */
  atomic_bool closing;        /* the threads should end */
  atomic_bool is_kept;        /* the follower's thread is at work, or is being started */
  atomic_bool beats;          /* the writer sends heartbeats */
  _Atomic uint64_t committed; /* last.last, for other threads */
  Locks locks;
  Snapshots snapshots;
  Follower *follower; /* guarded by opening */
  Tenure *tenure;     /* or NULL */
  Claim claim;        /* guarded by opening, or the follower's */
  bool is_attached;   /* guarded by opening; the last attach has succeeded */
  bool is_watched;    /* guarded by opening */
  Watch watch;
  _Atomic int64_t lease_end_ns; /* by the steady clock */

  /* SQLite's write lock guards the rest. In a replica, it belongs to the follower. */
  Header last;           /* of the last whole transaction; all zero if the log holds no database */
  Settings settings;     /* of the next transaction */
  bool timed;            /* it has version 2 */
  bool torn;             /* the file has bytes of an unfinished transaction or replay */
  uint64_t filed;        /* the file has every transaction up to this LSN; a WAL has the later ones */
  uint64_t undecided;    /* the last LSN of the commit that has failed, or 0 */
  uint64_t former_epoch; /* of the writer that drop_writer has closed */
  Expiry expiry;
  uint64_t lsn, base;             /* the log's last record, and the first that is needed */
  int64_t logged;                 /* bytes since base */
  uint64_t sweep_from;            /* the LSN at which the sweep began, or 0 */
  int64_t swept, logged_by_sweep; /* how far it is in the file, and the bytes since it began */
  Extent *extents;                /* of the transaction in progress */
  size_t extent_count, extent_room;
  Known known;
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

/* What the pragmas know of one connection. */
typedef struct {
  sqlite3 **sql;    /* or NULL */
  Snapshot *pinned; /* or NULL */
  bool reads_only;
  bool says_exclusive; /* see answer_locking_mode */
  bool has_told_lsn;   /* since its last commit */
} Session;

/* The files follow from the lowest to the highest. Each calls only those that stand before it. */

/* record.c */
size_t header_bytes(const Header *header);
bool parse_header(const char *record, size_t size, Header *header);

/* tenure.c */
uint64_t epoch_of(btrlog_handle writer); /* or 0 */
bool enter_tenure(Database *db);         /* it fails if memory is short */
void leave_tenure(Database *db);
void note_writer(const Database *db); /* after it was opened */
void note_epoch(const Database *db);  /* before the writer is closed */
bool may_take_over(const Database *db); /* the program has asked for that */
bool process_had_log(const Database *db);
bool take_turn(const Database *db, bool by_force); /* it fails if an open file of this process has replaced this one */
bool has_successor(const Database *db); /* among the files of this process */
bool allow_takeover(const char *log);   /* it fails if memory is short */

/* claim.c */
Opener name_opener(const char *given); /* which may be NULL */
uint64_t token_of(const char *opener); /* which ends with its line; or 0 */
bool is_replaced(const Database *db, bool process_had_log);
bool want_log(Database *db); /* it returns whether the marker must have the claim before the log is opened */
void hold_log(Database *db);

/* clock.c */
int64_t steady_ns(void);
uint64_t checked_now_ns(const Database *db); /* this host's time, or the nodes' if the two disagree */
uint64_t agreed_now_ns(const Database *db);  /* a time that has passed by both, or 0 if the nodes do not answer */

/* cache.c */
void guard_cache(sqlite3 *connection);
void raise_alarm(void);           /* after a database has failed, and while it lacks its lease */
void expect_lapse(int64_t at_ns); /* 0 if there is no lease */

/* failure.c */
int fail(const Database *db, int code, const char *format, ...);
int fail_for_now(const Database *db, int code, const char *format, ...);
int system_failure(const Database *db, const char *what);
int overtaken(const Database *db, const char *cause);
int log_failure(const Database *db, int code, const btrlog_error *error); /* OVERTAKEN after a trim or a move */
int writer_failure(const Database *db, int code, const char *outcome, const btrlog_error *error);
bool failure_may_pass(void);
bool failure_is_loss(void);
const char *last_failure(void);
void interrupt(Database *db);  /* for the thread's last failure */
void break_down(Database *db); /* for the thread's last failure */
void note_obstacle(Database *db, const char *obstacle);
int check_intact(Database *db, int code);

/* lease.c */
bool needs_lease(const Database *db);
int64_t lease_ns(const Database *db);
int64_t renewal_due_ns(const Database *db);
void extend_lease(Database *db, int64_t began_ns);
void await_lease(Database *db); /* if it gets none, it interrupts the database */

/* files.c */
Path beside(const Database *db, const char *suffix);
bool has_journal(const Database *db);
int open_temporary(const Database *db);

/* guard.c */
bool is_database(int fd);
bool lacks_guard(int fd);
bool set_guard(int fd, bool on); /* it also syncs the file */
void add_guard(void *data, int64_t size, int64_t offset);
void hide_guard(void *data, int64_t size, int64_t offset);
int write_guarded(sqlite3_file *file, const char *data, int size, int64_t offset);

/* locks.c */
int lock_file(Database *db); /* it opens db->file */
void unlock_file(Database *db);
void close_file(Database *db);
int raise_lock(Locks *all, Holder *own, int level);
void lower_lock(Locks *all, Holder *own, int level);
bool has_writer(Locks *all);
int lock_index(Locks *all, Holder *own, int first, int count, int flags);
bool holds_slots(const Holder *own);
int map_index(Locks *all, Holder *own, int region, int bytes, bool extend, void volatile **at);
void unmap_index(Locks *all, Holder *own);
const void *index_header(Locks *all); /* or NULL */
void empty_index(Locks *all);         /* it needs the mutex */

/* notation.c */
bool parse_duration(const char *text, int64_t *ms);
bool parse_boolean(const char *text, bool *value);

/* request.c */
int parse_request(const Database *db, const char *uri_name, int flags, Request *request);
bool is_own_parameter(const char *name);
bool names_clusters(const char *uri);
int admit(Database *db, const Request *request);
int choose_settings(Database *db);
int check_standby(const Database *db);

/* log.c */
int open_log(Database *db, bool had_log);
int renew_reader(Database *db);
/* Why the end of the log is wanted. A stale copy refuses only TO_SHOW, which promises every commit. */
typedef enum { TO_SHOW, TO_FOLLOW, TO_TAKE_OVER } Purpose;
int look(Database *db, Purpose purpose, uint64_t *end);
Range next_lost_end(const Database *db, uint64_t lsn);
int find_last(const Database *db, uint64_t end, Header *last);
int check_base(Database *db, const Header *last);
int find_news(Database *db, Header *last, uint64_t *end);
int check_retention(const Database *db);

/* marker.c */
int lock_marker(Database *db);
void unlock_marker(Database *db);
void close_marker(Database *db);
int read_marker(const Database *db, Marker *marker, struct stat *file);
int save_claim(const Database *db);
int mark_in_use(const Database *db, bool guarded);
void mark_closed(const Database *db, uint64_t epoch);
int check_file(const Database *db, const struct stat *file, const Marker *marker);

/* snapshot.c */
int publish(Database *db, uint64_t seen); /* the file, which now ends with db->last */
void note_seen(Database *db, uint64_t seen);
void stop_publishing(Database *db);
void drop_snapshots(Database *db);
void preserve(Database *db, int64_t offset, int64_t length); /* before those bytes of the file change */
Snapshot *pin(Database *db);
void unpin(Database *db, Snapshot *snapshot);
uint64_t snapshot_lsn(const Snapshot *snapshot);
int64_t snapshot_size(const Snapshot *snapshot);
int read_snapshot(const Database *db, Snapshot *snapshot, char *data, int64_t size, int64_t offset);

/* changes.c */
int add_extent(Database *db, Extent extent);
bool is_known(const Database *db, const Extent *page);
int add_difference(Database *db, const Extent *page, const char *before, const char *after); /* of a known page */
void learn_extents(Database *db, int64_t size); /* which the log has just committed */
void forget_from(Database *db, int64_t offset);

/* replay.c */
enum { NO_FILE = -1 }; /* only check that the records can be read */
int foreign(const Database *db, uint64_t lsn);
int replay(Database *db, Range range, int fd);
int replay_record(Database *db, const btrlog_record *record); /* a whole transaction; it may change the data */
void note_replayed(Database *db, const Header *last);

/* trim.c */
void trim_after_commit(Database *db, bool swept);
void trim_at_open(Database *db);
void await_expiry(Database *db);

/* commit.c */
int read_file(void *db, const Extent *extent, char *into);
int commit(Database *db, int64_t size, bool wal, ReadExtent *read, void *source);

/* wal.c */
int write_wal(Database *db, WalFile *file, const void *data, int size, int64_t offset);
int check_frames(Database *db, const WalFile *file);
int check_index(Database *db); /* it needs the WAL's write lock */
int misunderstood(Database *db, const char *what);

/* restore.c */
int import(Database *db, int64_t size);
int recover_journal(const Database *db);
int catch_up(Database *db, const Marker *marker);
int restore(Database *db, const struct stat *file);

/* owner.c */
int take_log(Database *db);
int take_log_again(Database *db);
int resume_log(Database *db, bool *is_lost);
void drop_writer(Database *db);
uint64_t silence_to_await(const Database *db, uint64_t own_ms);
int await_takeover(Database *db, btrlog_handle queue, uint64_t silence_ms);
int writer_end(Database *db, uint64_t *end);
int check_alone(Database *db, uint64_t end);
int announce_settings(Database *db);
void check_owner(Database *db); /* if the writer has ended, it interrupts the database */

/* mend.c */
int mend(Database *db, uint64_t *rest_ms);

/* follow.c */
int start_following(Database *db);
void start_mending(Database *db);
void offer_mending(Database *db); /* the same, unless it would have to wait */
void stop_following(Database *db);

/* watch.c */
int start_watching(Database *db);
void stop_watching(Database *db);

/* attach.c */
int attach(Database *db);
void detach(Database *db);

/* database.c */
int database_open(const char *uri_name, int flags, Database **database);
void database_close(Database *db);
void watch_forks(void);

/* pager.c */
unsigned char *find_exclusive_flag(const char *name, const sqlite3_file *file); /* of a main file; or NULL */

/* pragma.c */
bool hides_wal(const Database *db);
int answer_pragma(Database *db, Session *session, char **words);
void expire_lsns(Session *session);

/* vfs.c */
void register_vfs(void);

/* extension.c */
/* It has only the entry point, which SQLite finds by its name. */

#endif
