/* Removes the records that a sweep has replaced.
 *
 * Those records may be in the archive, while the sweep is only on the nodes. A trim must therefore wait until the
 * archive has the transaction that ends the sweep. Otherwise the loss of the nodes would take the whole database.
 *
 * With a history, the log must still restore the state at the history's start. A search finds the last transaction
 * before that time, and the log is trimmed to its base. */
#include <inttypes.h>
#include <stdio.h>

#include "database.h"

enum { SEARCHES_PER_HISTORY = 8 }; /* so the log keeps at most an eighth more than it must */
static const int64_t patience_ns = 600 * SECOND_NS;
static btrlog_handle trims;
static void open_trims(void) { btrlog_queue_new(&trims, &(int){0}, NULL); }

/* Returns a trim that stops at a hold. It needs options for as long as it is used. */
static btrlog_op trim_op(const Database *db, uint64_t before, btrlog_options options) {
  return (btrlog_op){
      .code = BTRLOG_OP_TRIM, .handle = db->writer, .timeout = BTRLOG_DEFAULT, .number = before, .options = options};
}

/* No commit should wait for the object store. The next sweep or open makes up for a trim that fails. */
static void trim_soon(const Database *db) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, open_trims);
  /* First take the outcomes of earlier trims. All databases share the queue. */
  btrlog_event event;
  size_t count;
  while (btrlog_poll(trims, &event, 1, &count, NULL) == BTRLOG_OK && count) {
    if (event.error && event.error->code != BTRLOG_CLOSED) sqlite3_log(SQLITE_WARNING, "%s", event.error->message);
    btrlog_free(event.error);
  }
  char lsn[24];
  (void)snprintf(lsn, sizeof lsn, "%" PRIu64, db->lsn);
  const char *options[] = {"up_to_holds", "true", "once_archived", lsn, NULL};
  btrlog_op op = trim_op(db, db->base, options);
  op.timeout = patience_ns;
  btrlog_submit(trims, &op, 0, NULL);
}

/* Finds the base of the last transaction that the archive has, or 0. */
static uint64_t archived_base(const Database *db, uint64_t end) {
  Header last;
  return find_last(db, end, &last) == SQLITE_OK ? last.base : 0;
}

/* Is like archived_base, for the last transaction that is older than the history. One without a time counts as old. An
 * unreadable one is passed over: that is safe, because only a transaction that was read can give the result. */
static uint64_t expired_base(const Database *db, uint64_t end) {
  uint64_t now = agreed_now_ns(db);
  uint64_t history_ns = db->settings.history_ms * MILLISECOND_NS;
  uint64_t base = 0;
  for (uint64_t low = db->facts.oldest; low <= end && history_ns < now;) {
    uint64_t middle = low + (end - low) / 2;
    Header last;
    int rc = find_last(db, middle, &last);
    if (rc != SQLITE_OK && !failure_is_loss()) break;
    if (last.time_ns > now - history_ns) {
      end = last.first - 1;
      continue;
    }
    if (last.base > base) base = last.base;
    low = middle + 1;
  }
  return base;
}

/* Trims what it can without waiting for the archive, and returns the LSN up to which it has tried. */
static uint64_t trim_now(Database *db) {
  uint64_t end = db->committed;
  uint64_t archived = 0;
  if (btrlog_archived(db->reader, BTRLOG_DEFAULT, &archived, NULL) != BTRLOG_OK) return 0;
  if (archived < end) end = archived;
  uint64_t base = db->settings.history_ms ? expired_base(db, end) : archived_base(db, end);
  const char *options[] = {"up_to_holds", "true", NULL};
  btrlog_op op = trim_op(db, base, options);
  btrlog_result trimmed = {0};
  if (base > db->facts.oldest) btrlog_call(&op, &trimmed, NULL);
  if (trimmed.number > db->facts.oldest) db->facts.oldest = trimmed.number;
  return base;
}

static void *expire(void *database) {
  Database *db = database;
  btrlog_block_signals(NULL);
  trim_now(db);
  db->expiry.runs = false;
  return NULL;
}

/* Reports whether a search is due, and then puts the next one off. */
static bool claim_search(Database *db) {
  if (db->base <= db->facts.oldest || db->expiry.runs) return false;
  uint64_t now = checked_now_ns(db);
  uint64_t pause = db->settings.history_ms * MILLISECOND_NS / SEARCHES_PER_HISTORY;
  uint64_t next = now + (pause > SECOND_NS ? pause : SECOND_NS);
  if (now < db->expiry.due_ns && db->expiry.due_ns <= next) return false; /* a later one is from a wrong clock */
  db->expiry.due_ns = next;
  return true;
}

void await_expiry(Database *db) {
  if (db->expiry.started) pthread_join(db->expiry.thread, NULL);
  db->expiry.started = false;
}

void trim_after_commit(Database *db, bool swept) {
  if (db->settings.history_ms == 0) {
    if (swept) trim_soon(db);
  } else if (claim_search(db)) {
    await_expiry(db); /* it has ended */
    db->expiry.runs = true;
    db->expiry.started = pthread_create(&db->expiry.thread, NULL, expire, db) == 0;
    if (!db->expiry.started) db->expiry.runs = false;
  }
}

/* A host may close before any trim of its own is due, so this one does not wait. */
void trim_at_open(Database *db) {
  if (db->settings.history_ms) {
    if (claim_search(db)) trim_now(db);
  } else if (db->base > db->facts.oldest && trim_now(db) < db->base) {
    trim_soon(db);
  }
}
