/* Takes the log, and keeps it. The library's options for owners do the waiting, the fencing and the heartbeats. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "database.h"

enum { PLAIN_OPTIONS = 4 }; /* the names and values that come before those of an owner */

typedef struct {
  char text[32];
} Duration;

static Duration milliseconds(uint64_t ms) {
  Duration d;
  (void)snprintf(d.text, sizeof d.text, "%" PRIu64 "ms", ms);
  return d;
}

/* The present writer's lease follows the log's setting, so a shorter one of this host must not cut it short. */
uint64_t silence_to_await(const Database *db, uint64_t own_ms) {
  return own_ms > db->last.settings.takeover_ms ? own_ms : db->last.settings.takeover_ms;
}

/* Opens db->writer, and returns the library's code. Unless the epoch to resume is 0, the log's own compare-and-swap
 * refuses that if anybody has opened it since. */
static int open_writer(Database *db, uint64_t resumes, btrlog_error *e) {
  uint64_t takeover_ms = db->settings.takeover_ms;
  Duration silence = milliseconds(db->role == STANDBY ? silence_to_await(db, takeover_ms) : takeover_ms);
  char id[24];
  char epoch[24];
  (void)snprintf(id, sizeof id, "%" PRIx64, db->facts.id);
  (void)snprintf(epoch, sizeof epoch, "%" PRIu64, resumes);
  const char *force = db->role == STANDBY ? "false" : "true";
  const char *options[] = {"log_id", id, "resumes", epoch, "takeover_after", silence.text, "force", force, NULL};
  if (!takeover_ms) options[PLAIN_OPTIONS] = NULL;

  btrlog_handle writer = 0;
  int code = btrlog_open_writer(db->client, db->log, options, BTRLOG_DEFAULT, &writer, e);
  db->writer = writer;
  db->beats = takeover_ms && code == BTRLOG_OK;
  if (code != BTRLOG_OK) return code;
  note_writer(db);
  hold_log(db);
  return code;
}

static int stay_fenced(const Database *db) {
  return fail(db, SQLITE_CANTOPEN,
              "this host was fenced, and another has the database; stop this program, or to take the log back, first "
              "run: SELECT btrlog_allow_takeover('%s')",
              db->log);
}

/* Refuses a host that was replaced. Otherwise it gives the epoch on which that verdict rests, or 0 if any will do. */
static int admit_host(Database *db, uint64_t *resumes) {
  bool by_force = may_take_over(db);
  bool had_log = process_had_log(db);
  if (!by_force && is_replaced(db, had_log)) {
    bool is_news = db->claim.reach != 0;
    db->claim.reach = 0;         /* a recovery or a switch would hide the other host's token */
    if (is_news) save_claim(db); /* the refusal matters more than this failure */
    return stay_fenced(db);
  }
  *resumes = !by_force && (had_log || db->claim.held) ? db->facts.epoch : 0;
  return take_turn(db, by_force) ? SQLITE_OK : stay_fenced(db);
}

static int open_as_asked(Database *db, uint64_t resumes) {
  btrlog_error e;
  int code = open_writer(db, resumes, &e);
  bool is_taken = code == BTRLOG_WRITER_ACTIVE || code == BTRLOG_FENCED;
  if (code == BTRLOG_OK || (db->role == STANDBY && is_taken)) return SQLITE_OK;
  if (code != BTRLOG_FENCED || !resumes) return log_failure(db, SQLITE_CANTOPEN, &e);
  int rc = renew_reader(db);
  return rc == SQLITE_OK ? overtaken(db, e.message) : rc;
}

/* A standby gets no writer if the present one is alive, or is in another cluster. */
int take_log(Database *db) {
  uint64_t resumes = 0;
  bool may_fence = db->role == WRITER && !db->facts.is_copy; /* the refusal of a copy names the log's home */
  int rc = may_fence ? admit_host(db, &resumes) : SQLITE_OK;
  if (rc == SQLITE_OK && want_log(db)) rc = save_claim(db);
  if (rc != SQLITE_OK || (db->role == STANDBY && db->facts.is_copy)) return rc;
  return open_as_asked(db, resumes);
}

/* Only the takeover has shown that the log's settings demand heartbeats. */
int take_log_again(Database *db) {
  drop_writer(db);
  int rc = open_as_asked(db, db->former_epoch);
  return rc == SQLITE_OK ? overtaken(db, "the log's settings have changed") : rc;
}

/* Opens the log again after drop_writer, unless anybody has opened it since. */
int resume_log(Database *db, bool *is_lost) {
  btrlog_error e = {.code = BTRLOG_FENCED, .message = "this process has fenced the file, by opening another"};
  int code = has_successor(db) ? BTRLOG_FENCED : open_writer(db, db->former_epoch, &e);
  *is_lost = code == BTRLOG_FENCED;
  return code ? writer_failure(db, SQLITE_IOERR, *is_lost ? LOST_LOG : "cannot open the log again", &e) : SQLITE_OK;
}

void drop_writer(Database *db) {
  if (!db->writer) return;
  btrlog_error known; /* records are in flight only after a commit that SQLite has reported as failed */
  db->former_epoch = epoch_of(db->writer);
  note_epoch(db);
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

/* A writer that was replaced must not go on to serve old rows. */
void check_owner(Database *db) {
  btrlog_words words = {0};
  if (db->role != WRITER || db->health != SOUND) return;
  btrlog_handle writer = db->writer;
  if (btrlog_progress(writer, &words, NULL) != BTRLOG_OK || !words.ended) return;
  btrlog_error e;
  btrlog_heartbeat(writer, &e); /* it gives the reason */
  writer_failure(db, SQLITE_IOERR_LOCK, LOST_LOG, &e);
  interrupt(db);
}
