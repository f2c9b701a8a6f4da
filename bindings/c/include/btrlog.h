/* libbtrlog, the client of BtrLog: a replicated write-ahead log.
 *
 * A log has one writer at a time. Its records have consecutive numbers (LSNs) from 1. A record is committed when it
 * and all earlier ones are durable on a quorum of nodes. Opening a writer fences the previous one.
 *
 * Results   A function returns BTRLOG_OK or another btrlog_code. In the second case it fills in its last argument,
 *           which may be NULL, and leaves the other outputs alone.
 * Handles   are never reused, and any thread may use them. A closed one gives BTRLOG_CLOSED, even if the close races
 *           the call. Any other number gives BTRLOG_INVALID.
 * Memory    The library copies what it needs before it returns. Only btrlog_publish keeps a pointer.
 * Timeouts  are nanoseconds. One that expires gives BTRLOG_UNAVAILABLE, and undoes nothing.
 * Options   are NULL, or names and values that end with NULL: {"nodes", "a:4460,b:4460", "timeout", "5s", NULL}.
 *           Lists have commas, durations have a unit ("1.5s", "7d"), sizes may have one ("64MiB"), and flags are
 *           "true" or "false". The manual's OPERATIONS.md has all forms. An unknown name is an error.
 *
 * The library starts its threads in the first call. It never calls back, and prints only what btrlog_close says. A
 * signal handler must not call it. Within one BTRLOG_ABI, functions, codes and options are only added, and no struct
 * changes.
 */
#ifndef BTRLOG_H
#define BTRLOG_H

#include <stddef.h>
#include <stdint.h>
#include <sys/uio.h>

#ifdef __cplusplus
extern "C" {
#endif

#define BTRLOG_ABI 1
#define BTRLOG_MAX_RECORD_BYTES 8388608 /* also of a batch; a position takes 8 of them, and encryption 41 */
#define BTRLOG_MAX_BATCH_RECORDS 4096   /* a batch must also fit in the log's window */
#define BTRLOG_NO_WAIT 0                /* a timeout for appends, reads, btrlog_sync, btrlog_next and btrlog_close */
#define BTRLOG_DEFAULT (-1)             /* the client's option "timeout" */

typedef uint64_t btrlog_handle;
typedef const char *const *btrlog_options;

enum btrlog_code {
  BTRLOG_OK = 0,
  BTRLOG_FENCED = 1,        /* another writer has opened the log: stop writing */
  BTRLOG_WRITER_ACTIVE = 2, /* "if_silent_for" was not met; nothing changed */
  BTRLOG_UNAVAILABLE = 3,   /* the nodes or the store did not reply in time, or the wait was cancelled */
  BTRLOG_OVERLOADED = 4,    /* a quota is used up: wait for retry_after_ns */
  BTRLOG_DENIED = 5,        /* the credentials are missing, expired or insufficient */
  BTRLOG_WINDOW_FULL = 6,   /* too much is uncommitted: sync, and try again */
  BTRLOG_TRIMMED = 7,       /* the records up to "to" were removed */
  BTRLOG_DATA_LOSS = 8,     /* committed records are missing: alert an operator */
  BTRLOG_TOO_LARGE = 9,
  BTRLOG_NOT_FOUND = 10, /* no such log, or the LSN is not committed yet */
  BTRLOG_EXISTS = 11,
  BTRLOG_CLOSED = 12,
  BTRLOG_INVALID = 13,
  BTRLOG_KEY = 14,          /* the client's keys do not match the log */
  BTRLOG_TAMPERED = 15,     /* an encrypted record was changed: alert an operator */
  BTRLOG_FORKED = 16,       /* this process was forked from one that had used the library */
  BTRLOG_SHORT_BUFFER = 17, /* see btrlog_next */
  BTRLOG_END = 18,          /* the scan is complete */
  BTRLOG_HELD = 19          /* a hold keeps the records from "from" on; nothing was removed */
};

/* The strings end with a zero byte. One that does not fit ends with "...". */
typedef struct btrlog_error {
  int32_t code;
  uint8_t unknown;   /* 1: the operation may have taken effect, or may still. 0: it has not, and never will */
  uint8_t retryable; /* the same call may succeed later */
  uint8_t denied;    /* the credentials are a cause, even if the code is BTRLOG_UNAVAILABLE */
  uint8_t reserved;
  int64_t retry_after_ns;
  uint64_t from, to; /* the affected LSNs, or 0 */
  uint64_t epoch;    /* of the writer; for BTRLOG_FENCED, of the new one if that is known */
  char op[32];
  char log[256];
  char missing[256];      /* the nodes that did not reply, with commas */
  char replaced[256];     /* those of them that have lost their disk */
  char incompatible[512]; /* those that never will reply, as lines of "node=reason" */
  char message[1024];     /* all of this, for people */
} btrlog_error;

/* Memory from the library. A zero byte follows the data. Pass data to btrlog_free. */
typedef struct btrlog_bytes {
  char *data;
  size_t size;
} btrlog_bytes;

/* These four start no thread, and work in a forked child. */
void btrlog_free(void *memory);
uint32_t btrlog_abi(void);
const char *btrlog_version(void);
const char *btrlog_code_name(int code);

/* Each call blocks its thread's signals and restores them, which takes longer than a small append. This blocks them for
 * the rest of the thread's life instead, except for faults and SIGPIPE. It suits the workers of a program that has
 * another thread for signals. Never unblock them. Threads and processes that it starts inherit its mask. */
int btrlog_block_signals(btrlog_error *error);

/* ---- Clients. One can serve all logs of a process. ---- */

/* Set either "nodes" or "store".
 *   nodes               host:port of some nodes; one that replies is enough
 *   store               the object store's URL; s3, gs and az need a library built with CLOUDS=1
 *   root                the cluster's prefix in the store
 *   credentials         a directory from 'btrlog cert issue' or 'btrlog token issue'; changes are picked up
 *   token_file          a token outside that directory
 *   key_file, keys      the path or the content of a file from 'btrlog key new'; records are then encrypted
 *   zone                this host's zone; a record then enters each other zone once, unless no_forwarding is set
 *   opener              a name for operators; by default the host and the process
 *   timeout             the value of BTRLOG_DEFAULT; 10s
 *   max_datagram_bytes  by default the path's MTU decides
 *   listing_lag         how late the store may list a new object
 *   kind                names this program. New logs get it as their mark, and logs of other kinds refuse its writes
 *   accept_lag          read a mirror's copy to its end even if it is not following, or is more than a minute behind
 *
 * For logs that a mirror may move, set the first five options for each cluster, as in "cluster.east.nodes". Each call
 * that names a log then goes to the log's home. A writer, a reader or a cursor ends with BTRLOG_FENCED when its log has
 * moved; open it again. Trim through the writer, which stays with its cluster. btrlog_nodes then fails. */
int btrlog_connect(btrlog_options options, int64_t timeout, btrlog_handle *client, btrlog_error *error);

/* Releases any handle, even if it fails. A writer first waits for its records. A client waits for those of its writers,
 * and then closes its writers, readers and cursors. A queue cancels the operations that were submitted to it.
 *
 * If records are left in flight, error->unknown is set, and the message says how many. The next open of their log
 * decides whether they are in it. If that news would reach nobody, as when error is NULL, it goes to standard error. */
int btrlog_close(btrlog_handle handle, int64_t timeout, btrlog_error *error);

/* Waits up to a second for the records of all open writers, and prints how many are left in flight. It closes nothing.
 * exit() calls it, so only a program that ends in another way needs to. */
void btrlog_before_exit(void);

/* Ends the waits that are in progress on a handle, within 50 ms. The handle stays usable. */
int btrlog_cancel(btrlog_handle handle, btrlog_error *error);

/* The state of a client, a writer or a reader, as lines of "name=value". It sends no request. A writer's has id,
 * epoch, recovered (the end of the log at the open), next, committed and nodes. A reader's has the lines of
 * btrlog_info, as of its open or its last btrlog_tail. */
int btrlog_state(btrlog_handle handle, btrlog_bytes *lines, btrlog_error *error);

/* The client's metrics, in the text format of Prometheus. */
int btrlog_metrics(btrlog_handle client, btrlog_bytes *text, btrlog_error *error);

/* Takes the client's messages for operators, one in each line. It keeps the last 256. */
int btrlog_messages(btrlog_handle client, btrlog_bytes *lines, btrlog_error *error);

/* Replaces the option "keys" after a rotation. A "key_file" is read again by itself. */
int btrlog_update_keys(btrlog_handle client, const char *keys, btrlog_error *error);

/* The cluster's nodes, as lines of "name=value". An empty line follows each node. */
int btrlog_nodes(btrlog_handle client, int64_t timeout, btrlog_bytes *lines, btrlog_error *error);

/* ---- Logs. A name has letters, digits, '.', '_' and '-'. ---- */

/*   survive                        node, zone, zone+node or zone+node-cheap; instead of the next three
 *   replicas, write_quorum, zones  3, a majority, and no minimum
 *   nodes                          their names, if the client shall not choose
 *   window                         the limit for uncommitted records; 1024
 *   durability                     disk, or memory: a power failure may then lose ten seconds
 *   segment_bytes, flush_age       when records are archived; 16 MiB and 5m
 *   retain_age, retain_bytes       trim automatically
 *   positions                      each record has a number of yours that never falls, such as a time
 *   kind, label, trimmable         the mark: the client's kind by default, a text for operators, and whether any
 *                                  program may trim the log */
int btrlog_create(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout, btrlog_error *error);

/* Changes flush_age, retain_age or retain_bytes, or resizes by survive, replicas, write_quorum and zones. */
int btrlog_update(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout, btrlog_error *error);

/* Fences the writer, and removes the log for good. */
int btrlog_delete(btrlog_handle client, const char *log, int64_t timeout, btrlog_error *error);

/* Lines of "name=value": the options, and id, epoch, opener, trim_before, key_ring, history, holds, lost and created.
 * generation is the highest one with which the log was opened, or 0.
 * role is empty in the log's home, and else says why it is read-only.
 * retention_refusal is empty unless the log has a retention limit. A program that needs its old records then refuses to
 * write, and shows that text, which names the remedy.
 * lost_ends has those ranges of lost that were the log's end when the loss was accepted; a replay may skip them.
 * lost_holes has the others that lie before a lost end. The records between may depend on them, so lost_tails has each
 * lost end from the first of its holes on. A replay that skips those gets a prefix of what was written. */
int btrlog_info(btrlog_handle client, const char *log, int64_t timeout, btrlog_bytes *lines, btrlog_error *error);

/* The names that start with a prefix, sorted, one in each line. */
int btrlog_list(btrlog_handle client, const char *prefix, int64_t timeout, btrlog_bytes *lines, btrlog_error *error);

/* Remove the records below an LSN or a position, for good. Pass a client and a log's name, or a writer and NULL.
 * A writer that was fenced trims nothing. With the option "up_to_holds", BTRLOG_OP_TRIM stops at a hold instead of
 * failing, and its result says how far it got. On a client, it also takes a "kind", and a "log_id" that keeps it
 * from a new log of the same name. */
int btrlog_trim(btrlog_handle handle, const char *log, uint64_t before, int64_t timeout, btrlog_error *error);
int btrlog_trim_position(btrlog_handle handle, const char *log, uint64_t before, int64_t timeout, btrlog_error *error);

/* The LSN up to which a writer's or a reader's log is in the object store, and so survives the loss of all its nodes.
 * If a snapshot in the log replaces older records, trim them only when this has reached the snapshot's last record. */
int btrlog_archived(btrlog_handle handle, int64_t timeout, uint64_t *lsn, btrlog_error *error);

/* Has the committed records up to lsn archived before their flush_age, and waits for that. It may take 40 seconds, so
 * pass a longer timeout. BTRLOG_OP_TRIM on a writer does this first if its option "once_archived" has such an LSN. */
int btrlog_archive(btrlog_handle writer, uint64_t lsn, int64_t timeout, btrlog_error *error);

/* Adds a hold, or replaces the one of the same name. Retention stops at a hold, and a trim past it or a deletion gives
 * BTRLOG_HELD. It needs the right to trim. It fences nobody, and is safe to repeat.
 *   name         required; like that of a log
 *   from_lsn     the first record to keep; by default a hold stays where it is, and a new one keeps all
 *   expiry       the hold may end if it is not set again for this long
 *   stuck_after  raise an alert if it keeps records, and is not set again for this long
 *   log_id       the id from btrlog_info; it protects a new log of the same name */
int btrlog_set_hold(btrlog_handle client, const char *log, btrlog_options hold, int64_t timeout, btrlog_error *error);

/* Removes the hold with this name and log_id, if there is one. */
int btrlog_release_hold(btrlog_handle client, const char *log, btrlog_options hold, int64_t timeout,
                        btrlog_error *error);

/* Is like btrlog_delete, even if the log has holds. */
int btrlog_delete_held(btrlog_handle client, const char *log, int64_t timeout, btrlog_error *error);

/* ---- Writers ---- */

/* Fences the previous writer, and recovers all committed records. It is safe to repeat a failed call.
 *   if_silent_for                 for standbys: fail unless the writer has been silent this long
 *   window_bytes                  the limit for uncommitted bytes; 16 MiB
 *   retain_records, retain_bytes  the cache of committed records
 *   no_appends                    only fence or move the log
 *   nodes, replace, write_quorum  move the log; replace is a list of old=new
 *   kind                          instead of the client's. A log without a mark gets it, unless no_appends is set
 *   whole, parts, needs, objects  declare what belongs to the log; see docs/OWNERS.md. parts and needs are lists of
 *                                 names, and objects is true or false
 *   log_id                        the id from btrlog_info; it protects a new log of the same name
 *   resumes                       with log_id, the epoch of this program's last writer: fail with BTRLOG_FENCED if
 *                                 another program has opened the log since
 *   generation                    a number that rises with each new owner: fail with BTRLOG_FENCED, and fence nobody,
 *                                 if the log has seen a higher one. From then on, a writer needs a generation or force
 *   force                         open without a generation; the log keeps its own. With a kind, see below
 *
 * Each of the next options makes the writer an owner; see docs/OWNERS.md. An owner needs a kind, and refuses a log with
 * a retention limit unless it sets "trimmable". The library then sends its heartbeats.
 *   takeover_after                wait until the previous writer has been silent this long, and fail if it is alive; 5s
 *   stand_by                      wait for that through outages too; BTRLOG_DEFAULT then means no limit. On a read-only
 *                                 copy, first wait for a switch or a promotion
 *   force                         fence it at once
 *   healthy_for                   send heartbeats only for this long after each btrlog_heartbeat; by default always */
int btrlog_open_writer(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout,
                       btrlog_handle *writer, btrlog_error *error);

/* Moves an open writer, by nodes, replace and write_quorum. A writer leaves a failed node by itself. */
int btrlog_reopen(btrlog_handle writer, btrlog_options options, int64_t timeout, btrlog_error *error);

/* Assigns the next LSN and sends the record. It waits only for room in the window or for a quota, not for the commit.
 * An error means that nothing was written. */
int btrlog_append(btrlog_handle writer, const void *data, size_t size, int64_t timeout, uint64_t *lsn,
                  btrlog_error *error);

/* Appends records with consecutive LSNs, of which the log keeps all or none. If position is NULL, they have that of
 * the previous record. */
int btrlog_append_batch(btrlog_handle writer, const struct iovec *records, size_t count, const uint64_t *position,
                        int64_t timeout, uint64_t *last, btrlog_error *error);

/* Waits until all records up to lsn are committed. After an error they may still commit, so never append them again:
 * repeat the sync if error->retryable is set, or else open the log and look. */
int btrlog_sync(btrlog_handle writer, uint64_t lsn, int64_t timeout, btrlog_error *error);

/* Keeps standbys away from an idle log. Call it about every 100 ms, from the loop that does your work; the library
 * does so only for an owner. It does not block. If the writer has ended, it returns the reason. */
int btrlog_heartbeat(btrlog_handle writer, btrlog_error *error);

typedef struct btrlog_words {
  uint64_t committed; /* the highest LSN that is known to be committed */
  uint64_t position;  /* at least that record's position */
  uint64_t ended;     /* 0, or the code with which the writer has ended */
} btrlog_words;

/* Copies a writer's progress. */
int btrlog_progress(btrlog_handle writer, btrlog_words *words, btrlog_error *error);

/* Keeps *words up to date, for callers that poll with atomic loads. They change before the matching event, but may
 * lag behind btrlog_sync. The memory must stay valid until the btrlog_close that ends the writer has returned. */
int btrlog_publish(btrlog_handle writer, btrlog_words *words, btrlog_error *error);

/* ---- Readers. They see only committed records, and fence nobody. ---- */

/*   archive_only  use only the object store, because the nodes are gone */
int btrlog_open_reader(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout,
                       btrlog_handle *reader, btrlog_error *error);

/* Reads one record from a reader, or from a writer, which also returns those in flight. With BTRLOG_NO_WAIT, it
 * gives BTRLOG_UNAVAILABLE unless the record is in memory. */
int btrlog_read(btrlog_handle handle, uint64_t lsn, int64_t timeout, btrlog_bytes *record, btrlog_error *error);

/* The highest committed LSN, or 0. It covers every sync that returned before the call. If only a takeover can tell,
 * BTRLOG_OP_TAIL with the option "before_takeover" fails after a second, with BTRLOG_UNAVAILABLE.
 * A stale copy gives that code too, as it does to a scan without an end, unless the client or the operation has the
 * option "accept_lag". */
int btrlog_tail(btrlog_handle reader, int64_t timeout, uint64_t *lsn, btrlog_error *error);

/* The first record whose position is at least the given one. */
int btrlog_seek(btrlog_handle reader, uint64_t position, int64_t timeout, uint64_t *lsn, btrlog_error *error);

/* How long the log's writer has been silent. A standby polls this, and then opens with "if_silent_for". */
int btrlog_writer_silence(btrlog_handle reader, int64_t timeout, uint64_t *nanoseconds, btrlog_error *error);

enum btrlog_scan_mode {
  BTRLOG_SCAN = 0,
  BTRLOG_FOLLOW = 1,  /* wait for more at the end, across takeovers and outages; "to" must be 0 */
  BTRLOG_STORED = 2,  /* like BTRLOG_SCAN, but leave the records encrypted */
  BTRLOG_BACKWARD = 3 /* like BTRLOG_SCAN, but from "to" down to "from"; a "to" of INT64_MAX or more is the end */
};

/* Starts to read the records from "from" to "to", both included. 0 means the oldest record, and the present end. */
int btrlog_scan(btrlog_handle reader, uint64_t from, uint64_t to, int mode, btrlog_handle *cursor, btrlog_error *error);

typedef struct btrlog_record {
  uint64_t lsn, epoch, position;
  const char *data; /* in the caller's buffer */
  size_t size;
} btrlog_record;

/* Takes up to max records, and copies their data into the buffer. *count is 0 if none came in time. BTRLOG_END or an
 * error follows the last record. BTRLOG_SHORT_BUFFER takes nothing, and sets records[0].size to what is needed.
 *
 * A record that was trimmed, discarded or deleted ends the cursor with that error, even if it was read ahead: at once
 * if the same client did it, and else within a second. So after a pause, the next record waits for the log's metadata,
 * and BTRLOG_NO_WAIT may give none although the log has more. If you keep a batch for long, see BTRLOG_OP_RECALLS. */
int btrlog_next(btrlog_handle cursor, void *buffer, size_t capacity, btrlog_record *records, size_t max,
                int64_t timeout, size_t *count, btrlog_error *error);

/* ---- Event loops ---- */

/* Each is the function of the same name. Its arguments go into the fields of btrlog_op that have their types. */
enum btrlog_op_code {
  BTRLOG_OP_CONNECT = 1,
  BTRLOG_OP_CLOSE = 2,
  BTRLOG_OP_STATE = 3,
  BTRLOG_OP_METRICS = 4,
  BTRLOG_OP_MESSAGES = 5,
  BTRLOG_OP_UPDATE_KEYS = 6,
  BTRLOG_OP_NODES = 7,
  BTRLOG_OP_CREATE = 8,
  BTRLOG_OP_UPDATE = 9,
  BTRLOG_OP_DELETE = 10,
  BTRLOG_OP_INFO = 11,
  BTRLOG_OP_LIST = 12,
  BTRLOG_OP_TRIM = 13,
  BTRLOG_OP_TRIM_POSITION = 14,
  BTRLOG_OP_OPEN_WRITER = 15,
  BTRLOG_OP_REOPEN = 16,
  BTRLOG_OP_APPEND = 17,    /* a batch; a writer's appends get their LSNs in the order of their submission */
  BTRLOG_OP_APPEND_AT = 18, /* the same, with number as the position */
  BTRLOG_OP_SYNC = 19,
  BTRLOG_OP_OPEN_READER = 20,
  BTRLOG_OP_READ = 21,
  BTRLOG_OP_TAIL = 22,
  BTRLOG_OP_SEEK = 23,
  BTRLOG_OP_WRITER_SILENCE = 24,
  BTRLOG_OP_AWAIT = 25, /* waits until btrlog_next would not; the result's number is 0 if the time ran out */
  BTRLOG_OP_SET_HOLD = 26,
  BTRLOG_OP_RELEASE_HOLD = 27,
  BTRLOG_OP_DELETE_HELD = 28,
  BTRLOG_OP_ARCHIVED = 29,
  BTRLOG_OP_ARCHIVE = 30,
  /* On a client of one cluster, or on a reader. */
  BTRLOG_OP_CLUSTER_TIME = 31, /* the result's number is the nodes' time, in nanoseconds since 1970, to a second */
  /* On a writer. It appends nothing. */
  BTRLOG_OP_CONFIRM = 32, /* succeeds only if no other writer had taken the log over when it began */
  /* On a cursor, for a caller that hands out a batch of btrlog_next record by record. Neither waits. Load the word
   * atomically before btrlog_next, and again before each record but the first. If it has changed, the rest of the batch
   * may be gone: put it back, and call btrlog_next. That fetches nothing again. */
  BTRLOG_OP_RECALLS = 33, /* the result's number is the address of that word, a uint64_t that is never freed */
  BTRLOG_OP_PUT_BACK = 34 /* the next btrlog_next begins at the LSN in number, which the last one has returned */
};

typedef struct btrlog_op {
  uint64_t code;
  btrlog_handle handle;
  int64_t timeout;
  uint64_t number;
  const char *text;
  btrlog_options options;
  const struct iovec *records;
  size_t count;
} btrlog_op;

/* The receiver owns the handle and the bytes. What an operation does not return is zero. */
typedef struct btrlog_result {
  uint64_t number;
  btrlog_handle handle;
  btrlog_bytes bytes;
} btrlog_result;

/* Runs an operation and waits for it. */
int btrlog_call(const btrlog_op *op, btrlog_result *result, btrlog_error *error);

/* The descriptor is readable while the queue has events. It belongs to the queue: neither read nor close it. */
int btrlog_queue_new(btrlog_handle *queue, int *descriptor, btrlog_error *error);

/* Starts an operation. Unless this call fails, exactly one BTRLOG_DONE follows. */
int btrlog_submit(btrlog_handle queue, const btrlog_op *op, uint64_t tag, btrlog_error *error);

/* Reports the state of a writer, a cursor or a client, now and when it changes. A handle can be watched once. At most
 * one event of each kind waits for it, so the queue cannot overflow. Watching or publishing a writer makes the
 * client's blocking syncs slower by one wake-up. */
int btrlog_watch(btrlog_handle queue, btrlog_handle handle, uint64_t tag, btrlog_error *error);

enum btrlog_event_kind {
  BTRLOG_DONE = 1,      /* a submitted operation has its result or its error */
  BTRLOG_COMMITTED = 2, /* up to result.number */
  BTRLOG_SPACE = 3,     /* an append that could not wait is worth another try */
  BTRLOG_ENDED = 4,     /* the writer has ended, and error says why */
  BTRLOG_READABLE = 5   /* call btrlog_next until it has nothing, or btrlog_messages */
};

typedef struct btrlog_event {
  uint64_t kind, tag;
  btrlog_result result;
  btrlog_error *error; /* NULL, or memory for btrlog_free */
} btrlog_event;

/* Takes up to max events. It never blocks. */
int btrlog_poll(btrlog_handle queue, btrlog_event *events, size_t max, size_t *count, btrlog_error *error);

#ifdef __cplusplus
}
#endif
#endif
