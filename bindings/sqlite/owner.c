/* Takes the log, and keeps it. The library's options for owners do the waiting, the fencing and the heartbeats. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "database.h"

#define LOST_LOG "this host has lost the log"
enum { MOST_OPTIONS = 9 }; /* names, values and their end */

typedef struct {
  char text[32];
} Duration;

static Duration milliseconds(uint64_t ms) {
  Duration d;
  (void)snprintf(d.text, sizeof d.text, "%" PRIu64 "ms", ms);
  return d;
}

/* Opens db->writer, and returns the library's code. The options have room for those of an owner. */
static int open_writer(Database *db, const char **options, btrlog_error *e) {
  Duration silence = milliseconds(db->settings.takeover_ms);
  bool beats = db->settings.takeover_ms != 0;
  const char *as_owner[] = {"takeover_after", silence.text, "force", db->role == STANDBY ? "false" : "true"};
  size_t used = 0;
  while (options[used]) used++;
  if (beats) memcpy((void *)(options + used), (const void *)as_owner, sizeof as_owner);

  btrlog_handle writer = 0;
  int code = btrlog_open_writer(db->client, db->log, options, BTRLOG_DEFAULT, &writer, e);
  db->writer = writer;
  db->beats = beats && code == BTRLOG_OK;
  return code;
}

/* A standby gets no writer if the present one is alive, or is in another cluster. */
int take_log(Database *db) {
  if (db->role == STANDBY && db->facts.is_copy) return SQLITE_OK;
  const char *options[MOST_OPTIONS] = {NULL};
  btrlog_error e;
  int code = open_writer(db, options, &e);
  bool is_taken = code == BTRLOG_WRITER_ACTIVE || code == BTRLOG_FENCED;
  if (code == BTRLOG_OK || (db->role == STANDBY && is_taken)) return SQLITE_OK;
  return log_failure(db, SQLITE_CANTOPEN, &e);
}

/* Only the takeover has shown that the log's settings demand heartbeats. */
int take_log_again(Database *db) {
  drop_writer(db);
  int rc = take_log(db);
  return rc == SQLITE_OK ? overtaken(db, "the log's settings have changed") : rc;
}

/* Opens the log again after drop_writer. The log's own compare-and-swap refuses that if anybody has opened it since. */
int resume_log(Database *db, bool *is_lost) {
  char id[24];
  char epoch[24];
  (void)snprintf(id, sizeof id, "%" PRIx64, db->facts.id);
  (void)snprintf(epoch, sizeof epoch, "%" PRIu64, db->former_epoch);
  const char *options[MOST_OPTIONS] = {"log_id", id, "resumes", epoch};
  btrlog_error e;
  int code = open_writer(db, options, &e);
  *is_lost = code == BTRLOG_FENCED;
  return code ? writer_failure(db, SQLITE_IOERR, *is_lost ? LOST_LOG : "cannot open the log again", &e) : SQLITE_OK;
}

void drop_writer(Database *db) {
  if (!db->writer) return;
  btrlog_error known; /* records are in flight only after a commit that SQLite has reported as failed */
  db->former_epoch = writer_epoch(db);
  db->beats = false;
  btrlog_close(atomic_exchange(&db->writer, 0), BTRLOG_NO_WAIT, &known);
}

/* The queue gets the writer, once the present one has been silent for long enough. */
int await_takeover(Database *db, btrlog_handle queue, uint64_t silence_ms) {
  Duration silence = milliseconds(silence_ms);
  const char *options[] = {"takeover_after", silence.text, "stand_by", "true", NULL};
  btrlog_op op = {.code = BTRLOG_OP_OPEN_WRITER,
                  .handle = db->client,
                  .timeout = BTRLOG_DEFAULT,
                  .text = db->log,
                  .options = options};
  btrlog_error e;
  return btrlog_submit(queue, &op, 0, &e) ? log_failure(db, SQLITE_IOERR, &e) : SQLITE_OK;
}

/* Returns the end of the log, which the fence has fixed. */
int writer_end(Database *db, uint64_t *end) {
  btrlog_words words;
  btrlog_error e;
  if (btrlog_progress(db->writer, &words, &e)) return log_failure(db, SQLITE_CANTOPEN, &e);
  *end = words.committed;
  return SQLITE_OK;
}

/* Fails if the log goes on beyond the records that its writer knows. */
int check_alone(Database *db, uint64_t end) {
  uint64_t own_end = 0;
  int rc = writer_end(db, &own_end);
  return rc == SQLITE_OK && end != own_end ? overtaken(db, "another host has taken the log") : rc;
}

/* Commits an empty transaction if the settings are new. Standbys must learn of them even if nobody writes. */
int announce_settings(Database *db) {
  if (memcmp(&db->settings, &db->last.settings, sizeof db->settings) == 0) return SQLITE_OK;
  db->expiry.due_ns = 0;
  return commit(db, (int64_t)db->last.size, false, read_file, db);
}

/* A writer that sends heartbeats learns that it was replaced. It must not go on to serve old rows. */
int check_owner(Database *db) {
  btrlog_words words = {0};
  if (db->role != WRITER || !db->beats || db->health != SOUND) return SQLITE_OK;
  btrlog_handle writer = db->writer;
  if (btrlog_progress(writer, &words, NULL) != BTRLOG_OK || !words.ended) return SQLITE_OK;
  btrlog_error e;
  btrlog_heartbeat(writer, &e); /* it gives the reason */
  writer_failure(db, SQLITE_IOERR_LOCK, LOST_LOG, &e);
  interrupt(db);
  return SQLITE_IOERR_LOCK;
}
