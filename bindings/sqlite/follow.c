/* The thread that keeps a replica's file up to date, makes a standby the writer, and mends an interrupted writer.
 *
 * It follows the log with a cursor, and applies each small transaction as it arrives. Whatever else happens, it
 * resynchronizes: it asks where the log ends, replays what the file lacks, and takes a new cursor. */
#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "database.h"

enum { RECORDS = 64, SHORTEST_PAUSE_MS = 50, LONGEST_PAUSE_MS = 2000, WATCH_EVERY_MS = 500, FOREVER = -1 };

typedef struct {
  btrlog_handle handle; /* or 0 */
  int fd;
} Queue;

struct Follower {
  Database *db;
  pthread_t thread;
  Queue news;           /* of the cursor, and of the close */
  btrlog_handle cursor; /* 0 means that the file must be resynchronized */
  Queue takeover;       /* closing it withdraws the standby */
  uint64_t silence_ms;  /* for which the standby waits, or 0 */
  int pause_ms;         /* after the next failure */
  uint64_t rest_ms;     /* the least that it may be */
  int64_t resumed_ns;   /* when the last pause ended */
  char buffer[BTRLOG_MAX_RECORD_BYTES];
};

static int open_queue(const Database *db, Queue *queue) {
  btrlog_error e;
  if (btrlog_queue_new(&queue->handle, &queue->fd, &e) == BTRLOG_OK) return SQLITE_OK;
  return fail_for_now(db, SQLITE_CANTOPEN, "%s", e.message);
}

static void close_queue(Queue *queue) {
  if (queue->handle) btrlog_close(queue->handle, BTRLOG_NO_WAIT, NULL);
  *queue = (Queue){.fd = -1};
}

static int open_cursor(Follower *f, uint64_t from) {
  btrlog_error e;
  if (btrlog_scan(f->db->reader, from, 0, BTRLOG_FOLLOW, &f->cursor, &e) ||
      btrlog_watch(f->news.handle, f->cursor, 0, &e)) {
    return log_failure(f->db, SQLITE_IOERR, &e);
  }
  return SQLITE_OK;
}

static void close_cursor(Follower *f) {
  if (f->cursor) btrlog_close(f->cursor, BTRLOG_NO_WAIT, NULL);
  f->cursor = 0;
}

/* Shows the transaction that the file now ends with. */
static int advance(Database *db, const Header *last, uint64_t seen) {
  note_replayed(db, last);
  int rc = publish(db, seen);
  db->torn = rc != SQLITE_OK; /* so that the next attempt publishes */
  return rc;
}

/* Replays up to a transaction. If the file is torn, or too far behind, that takes all records from the base on. */
static int replay_through(Database *db, const Header *last, uint64_t seen) {
  bool continues = !db->torn && db->lsn + 1 >= last->base;
  db->torn = true;
  int rc = replay(db, (Range){continues ? db->lsn + 1 : last->base, last->last}, db->file);
  return rc == SQLITE_OK ? advance(db, last, seen) : rc;
}

/* Brings the file to the end of the log. */
static int resynchronize(Database *db, uint64_t *end) {
  Header last;
  int rc = find_news(db, &last, end);
  if (rc != SQLITE_OK) return rc;
  if (last.last > db->lsn || db->torn) return replay_through(db, &last, *end);
  note_seen(db, *end);
  return SQLITE_OK;
}

/* A transaction of several records may never be completed, so it is read again once its last record is there. */
static int take_record(Database *db, const btrlog_record *record) {
  if (record->epoch > db->facts.started_epoch) return overtaken(db, "a new writer may have accepted a loss");
  Header h;
  if (!parse_header(record->data, record->size, &h)) return foreign(db, record->lsn);
  if (record->lsn != h.last) {
    note_seen(db, record->lsn);
    return SQLITE_OK;
  }
  if (h.first != h.last) return replay_through(db, &h, h.last);
  db->torn = true;
  int rc = replay_record(db, record);
  return rc == SQLITE_OK ? advance(db, &h, h.last) : rc;
}

/* Takes one batch of what has arrived, and says whether that was all. */
static int follow(Follower *f, bool *idle) {
  Database *db = f->db;
  if (!f->cursor) {
    uint64_t end = 0;
    int rc = resynchronize(db, &end);
    return rc == SQLITE_OK ? open_cursor(f, end + 1) : rc;
  }
  btrlog_record records[RECORDS];
  btrlog_error e;
  size_t count = 0;
  if (btrlog_next(f->cursor, f->buffer, sizeof f->buffer, records, RECORDS, BTRLOG_NO_WAIT, &count, &e)) {
    return e.code == BTRLOG_DATA_LOSS ? overtaken(db, e.message) : log_failure(db, SQLITE_IOERR, &e);
  }
  int rc = SQLITE_OK;
  for (size_t i = 0; i < count && rc == SQLITE_OK; i++) rc = take_record(db, &records[i]);
  *idle = count == 0;
  return rc;
}

/* Stands by for as long as the log's writer promises heartbeats. */
static int stand_by(Follower *f) {
  Database *db = f->db;
  uint64_t silence_ms = db->role == STANDBY ? db->last.settings.takeover_ms : 0;
  if (silence_ms && db->request.takeover_ms != NOT_GIVEN) silence_ms = silence_to_await(db, db->request.takeover_ms);
  if (silence_ms == f->silence_ms) return SQLITE_OK;
  close_queue(&f->takeover);
  f->silence_ms = 0;
  if (!silence_ms) {
    sqlite3_log(SQLITE_WARNING, "the writer of %s has set takeover_after=0, so this host will not take over", db->log);
    return SQLITE_OK;
  }
  int rc = open_queue(db, &f->takeover);
  if (rc == SQLITE_OK) rc = await_takeover(db, f->takeover.handle, silence_ms);
  if (rc == SQLITE_OK) f->silence_ms = silence_ms;
  return rc;
}

/* Takes the writer, if the standby has won the log. */
static int collect_writer(Follower *f) {
  Database *db = f->db;
  btrlog_event event;
  size_t count = 0;
  if (!f->takeover.handle || btrlog_poll(f->takeover.handle, &event, 1, &count, NULL) || !count) return SQLITE_OK;
  close_queue(&f->takeover);
  f->silence_ms = 0;
  int rc = event.error ? log_failure(db, SQLITE_IOERR, event.error) : SQLITE_OK;
  btrlog_free(event.error);
  db->writer = event.result.handle;
  db->beats = db->writer != 0;
  if (db->writer) note_writer(db);
  return rc;
}

/* Completes the file, and lets the connections write. A standby that cannot must let another one try. */
static int promote(Follower *f) {
  Database *db = f->db;
  uint64_t end = 0;
  close_cursor(f);
  int rc = db->request.has_clusters ? renew_reader(db) : SQLITE_OK; /* it may not have noticed a move yet */
  if (rc == SQLITE_OK) rc = resynchronize(db, &end);
  if (rc == SQLITE_OK) rc = check_alone(db, end);
  if (rc == SQLITE_OK) rc = choose_settings(db);
  if (rc == SQLITE_OK) {
    hold_log(db);
    rc = save_claim(db);
  }
  if (rc == SQLITE_OK) {
    db->lsn = end;
    db->sweep_from = 0;
    rc = announce_settings(db);
    if (rc != SQLITE_OK) rc = overtaken(db, "the first commit after the takeover has failed");
  }
  if (rc != SQLITE_OK) {
    drop_writer(db);
    db->lsn = db->last.last;
    db->undecided = 0;
    return rc;
  }
  stop_publishing(db);
  sqlite3_log(SQLITE_NOTICE, "this host has taken over %s", db->log);
  return SQLITE_OK;
}

static void await_news(Follower *f, int timeout_ms) {
  struct pollfd queues[] = {{.fd = f->news.fd, .events = POLLIN}, {.fd = f->takeover.fd, .events = POLLIN}};
  btrlog_event events[4]; /* they only wake this thread */
  size_t count = 0;
  poll(queues, 2, timeout_ms);
  btrlog_poll(f->news.handle, events, 4, &count, NULL);
  for (size_t i = 0; i < count; i++) {
    btrlog_free(events[i].error);
    btrlog_free(events[i].result.bytes.data);
  }
}

static int step_as_replica(Follower *f) {
  int rc = stand_by(f);
  if (rc == SQLITE_OK) rc = collect_writer(f);
  if (rc != SQLITE_OK) return rc;
  if (f->db->writer) return promote(f);
  bool idle = false;
  rc = follow(f, &idle);
  if (rc == SQLITE_OK && idle) await_news(f, FOREVER);
  return rc;
}

static int step(Follower *f) {
  Database *db = f->db;
  if (db->health == INTERRUPTED) return mend(db, &f->rest_ms);
  if (db->role != WRITER) return step_as_replica(f);

  /* A writer that was replaced must stand by again, even if no statement comes. */
  close_queue(&f->takeover);
  f->silence_ms = 0;
  await_news(f, WATCH_EVERY_MS);
  check_owner(db);
  return SQLITE_OK;
}

/* A lone failure, such as a trim or a new writer, is handled at once. Repeated ones get growing pauses. */
static void pause_after_failure(Follower *f) {
  if (steady_ns() - f->resumed_ns > SECOND_NS) f->pause_ms = 0;
  if (f->rest_ms > (uint64_t)f->pause_ms) f->pause_ms = f->rest_ms < INT_MAX / 4 ? (int)f->rest_ms : INT_MAX / 4;
  await_news(f, f->pause_ms);
  f->rest_ms = 0;
  f->pause_ms = 2 * f->pause_ms + SHORTEST_PAUSE_MS;
  if (f->pause_ms > LONGEST_PAUSE_MS) f->pause_ms = LONGEST_PAUSE_MS;
  f->resumed_ns = steady_ns();
}

/* A plain writer has a thread only while it is interrupted. */
static bool has_work(const Database *db) {
  if (db->closing || db->health == BROKEN) return false;
  return db->health == INTERRUPTED || db->request.role == REPLICA || db->request.role == STANDBY;
}

/* While a failure may pass, a replica goes on showing its last state. Any other breaks the database. */
static void work(Follower *f) {
  Database *db = f->db;
  while (has_work(db)) {
    int rc = step(f);
    if (rc == SQLITE_OK || db->closing) continue;
    close_cursor(f);
    if (failure_may_pass()) {
      note_obstacle(db, last_failure());
      pause_after_failure(f);
    } else {
      break_down(db);
    }
  }
  close_cursor(f);
  close_queue(&f->takeover);
}

static void *run(void *follower) {
  Follower *f = follower;
  btrlog_block_signals(NULL);
  do { /* start_mending relies on this thread for as long as the flag is set */
    work(f);
    f->db->is_kept = false;
  } while (has_work(f->db) && !atomic_exchange(&f->db->is_kept, true));
  return NULL;
}

static void release(Follower *f) {
  close_cursor(f);
  close_queue(&f->news);
  free(f);
}

static int start_thread(Database *db) {
  Follower *f = calloc(1, sizeof *f);
  if (!f) return SQLITE_NOMEM;
  f->db = db;
  f->takeover.fd = -1;
  int rc = open_queue(db, &f->news);
  if (rc == SQLITE_OK && db->role != WRITER) rc = open_cursor(f, db->lsn + 1);
  int cause = rc == SQLITE_OK ? pthread_create(&f->thread, NULL, run, f) : 0;
  if (cause) rc = fail(db, SQLITE_CANTOPEN, "cannot start a thread: %s", strerror(cause));
  if (rc == SQLITE_OK) {
    db->follower = f;
  } else {
    release(f);
  }
  return rc;
}

static void await_thread(Database *db) {
  pthread_join(db->follower->thread, NULL);
  release(db->follower);
  db->follower = NULL;
}

int start_following(Database *db) {
  db->is_kept = true;
  int rc = db->role == WRITER ? SQLITE_OK : publish(db, db->lsn);
  return rc == SQLITE_OK ? start_thread(db) : rc;
}

/* It needs db->opening, and db->is_kept. */
static void replace_thread(Database *db) {
  if (db->follower) await_thread(db);
  if (start_thread(db) != SQLITE_OK) db->is_kept = false;
}

/* Does nothing unless the database is interrupted and has no thread. After a failure, the next call tries again. */
void start_mending(Database *db) {
  if (db->health != INTERRUPTED || atomic_exchange(&db->is_kept, true)) return;
  pthread_mutex_lock(&db->opening);
  replace_thread(db);
  pthread_mutex_unlock(&db->opening);
}

void offer_mending(Database *db) {
  if (db->health != INTERRUPTED || pthread_mutex_trylock(&db->opening) != 0) return;
  if (!atomic_exchange(&db->is_kept, true)) replace_thread(db);
  pthread_mutex_unlock(&db->opening);
}

/* Closing the reader ends the thread's requests, and the outcome of any operation ends its wait. */
void stop_following(Database *db) {
  Follower *f = db->follower;
  if (!f) return;
  db->closing = true;
  btrlog_close(db->reader, BTRLOG_NO_WAIT, NULL);
  btrlog_op any = {.code = BTRLOG_OP_STATE, .handle = db->client, .timeout = BTRLOG_DEFAULT};
  btrlog_submit(f->news.handle, &any, 0, NULL);
  await_thread(db);
  db->closing = false;
}
