/* Reports failures. A VFS can return only a code, so the cause goes to SQLite's error log and to btrlog_error().
 * Some versions of SQLite cut an entry of that log after 200 bytes, so the next step must come before that. */
#include <errno.h>
#include <stdarg.h>
#include <string.h>

#include "database.h"

static _Thread_local char failure[MESSAGE_BYTES];
static _Thread_local enum { LASTS, PASSES, IS_LOSS } nature;

static void name_file(const Database *db) {
  size_t used = strlen(failure);
  sqlite3_snprintf((int)(sizeof failure - used), failure + used, " (%s)", db->path);
}

int fail(const Database *db, int code, const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  sqlite3_vsnprintf(sizeof failure, failure, format, arguments);
  va_end(arguments);
  name_file(db);
  nature = LASTS;
  if (!db->closing) sqlite3_log(code, "%s", failure); /* a close makes the calls of the threads fail */
  return code;
}

int system_failure(const Database *db, const char *what) {
  return fail(db, SQLITE_CANTOPEN, "cannot %s: %s", what, strerror(errno));
}

/* Time or an operator can mend these. */
static bool passes(const btrlog_error *error) {
  int code = error->code;
  return error->retryable || code == BTRLOG_UNAVAILABLE || code == BTRLOG_DENIED || code == BTRLOG_DATA_LOSS ||
         code == BTRLOG_KEY;
}

/* This is routine, so the error log is spared. */
int overtaken(const Database *db, const char *cause) {
  sqlite3_snprintf(sizeof failure, failure, "%s", cause);
  name_file(db);
  nature = PASSES;
  return OVERTAKEN;
}

int log_failure(const Database *db, int code, const btrlog_error *error) {
  if (error->code == BTRLOG_TRIMMED) return overtaken(db, error->message);
  fail(db, code, "%s", error->message);
  if (passes(error)) nature = error->code == BTRLOG_DATA_LOSS ? IS_LOSS : PASSES;
  return code;
}

bool failure_may_pass(void) { return nature != LASTS; }
bool failure_is_loss(void) { return nature == IS_LOSS; }
const char *last_failure(void) { return *failure ? failure : NULL; }

/* A host that can commit nothing must fall silent, or no standby would replace it. */
void break_down(Database *db) {
  btrlog_error known; /* SQLite reports the commit as failed */
  if (!atomic_exchange(&db->broken, true) && db->beats) btrlog_close(db->writer, BTRLOG_NO_WAIT, &known);
}

/* Returns the code if the database is broken. If another thread has found the cause, this one gets it too. */
int check_intact(Database *db, int code) {
  if (!db->broken) return SQLITE_OK;
  pthread_mutex_lock(&db->locks.mutex);
  if (*db->snapshots.trouble) memcpy(failure, db->snapshots.trouble, sizeof failure);
  pthread_mutex_unlock(&db->locks.mutex);
  return code;
}
