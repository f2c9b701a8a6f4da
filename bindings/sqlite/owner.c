/* Takes the log, and keeps it. The library's options for owners do the waiting, the fencing and the heartbeats. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "database.h"

typedef struct {
  char text[32];
} Duration;

static Duration milliseconds(uint64_t ms) {
  Duration d;
  (void)snprintf(d.text, sizeof d.text, "%" PRIu64 "ms", ms);
  return d;
}

/* Opens db->writer. A standby gets none if the present writer is alive. */
int take_log(Database *db) {
  Duration silence = milliseconds(db->settings.takeover_ms);
  const char *as_owner[] = {"takeover_after", silence.text, "force", db->role == STANDBY ? "false" : "true", NULL};
  bool beats = db->settings.takeover_ms != 0;
  btrlog_error e;
  int code = btrlog_open_writer(db->client, db->log, beats ? as_owner : NULL, BTRLOG_DEFAULT, &db->writer, &e);
  db->beats = beats && code == BTRLOG_OK;
  bool is_taken = code == BTRLOG_WRITER_ACTIVE || code == BTRLOG_FENCED;
  if (code == BTRLOG_OK || (db->role == STANDBY && is_taken)) return SQLITE_OK;
  return log_failure(db, SQLITE_CANTOPEN, &e);
}

/* Only the takeover has shown that the log's settings demand heartbeats. */
int take_log_again(Database *db) {
  btrlog_close(db->writer, BTRLOG_NO_WAIT, NULL);
  db->writer = 0;
  int rc = take_log(db);
  return rc == SQLITE_OK ? overtaken(db, "the log's settings have changed") : rc;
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

/* Commits an empty transaction if the settings are new. Standbys must learn of them even if nobody writes. */
int announce_settings(Database *db) {
  if (memcmp(&db->settings, &db->last.settings, sizeof db->settings) == 0) return SQLITE_OK;
  db->expiry.due_ns = 0;
  return commit(db, (int64_t)db->last.size, false, read_file, db);
}

/* A writer that sends heartbeats learns that it was replaced. It must not go on to serve old rows. */
int check_owner(Database *db) {
  btrlog_words words = {0};
  if (db->role != WRITER || !db->beats) return SQLITE_OK;
  if (btrlog_progress(db->writer, &words, NULL) != BTRLOG_OK || !words.ended) return SQLITE_OK;
  btrlog_error e;
  btrlog_heartbeat(db->writer, &e); /* it gives the reason */
  fail(db, SQLITE_IOERR_LOCK, "this host has lost the log: %s; close all connections, and open with standby=true",
       e.message);
  note_trouble(db, last_failure());
  break_down(db);
  return SQLITE_IOERR_LOCK;
}
