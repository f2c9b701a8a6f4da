/* Reads what a URI asks for, and decides whether the log and the process's other connections allow it. */
#include <string.h>

#include "database.h"

enum { MIN_TAKEOVER_MS = 100, DEFAULT_TAKEOVER_MS = 5000, DEFAULT_TIMEOUT_MS = 10000 };

/* Drivers for Go pass their own parameters on to SQLite, and begin them with an underscore. */
bool is_own_parameter(const char *name) {
  if (*name == '_') return true;
  static const char *const own[] = {"log",    "vfs",     "mode",    "cache",          "modeof", "archive_only",
                                    "follow", "standby", "history", "takeover_after", "create", NULL};
  for (const char *const *other = own; *other; other++) {
    if (strcmp(*other, name) == 0) return true;
  }
  return false;
}

static int read_duration(const Database *db, const char *uri, const char *name, int64_t *ms) {
  const char *text = sqlite3_uri_parameter(uri, name);
  *ms = NOT_GIVEN;
  if (!text || parse_duration(text, ms)) return SQLITE_OK;
  return fail(db, SQLITE_CANTOPEN, "%s is \"%s\", but must be 0 or a duration with a unit, such as 5s, 12h or 7d", name,
              text);
}

/* SQLite would take a misspelled value for the default, and a standby would then fence the writer. */
static int read_flag(const Database *db, const char *uri, const char *name, bool *flag) {
  const char *text = sqlite3_uri_parameter(uri, name);
  *flag = false;
  if (!text || parse_boolean(text, flag)) return SQLITE_OK;

  /* SQLite's own booleans include all numbers. It knows a value if the default makes no difference. */
  *flag = sqlite3_uri_boolean(uri, name, 0);
  if (*flag == sqlite3_uri_boolean(uri, name, 1)) return SQLITE_OK;
  return fail(db, SQLITE_CANTOPEN, "%s is \"%s\", but must be true or false", name, text);
}

static const char *contradiction(const Request *r, bool reads_only, bool follows, bool stands_by) {
  if (r->archive_only && !reads_only) return "archive_only needs mode=ro";
  if (follows && !reads_only) return "follow needs mode=ro; for a replica that may take over, write standby=true";
  if (stands_by && reads_only) return "a standby writes after its takeover; remove mode=ro, or write follow=true";
  if (reads_only && (r->history_ms != NOT_GIVEN || r->takeover_ms != NOT_GIVEN)) {
    return "only a writer sets history and takeover_after; remove them, or remove mode=ro";
  }
  bool too_short = r->takeover_ms != NOT_GIVEN && r->takeover_ms < MIN_TAKEOVER_MS;
  if (too_short && (stands_by || r->takeover_ms != 0)) return "takeover_after must be at least 100ms";
  return NULL;
}

bool names_clusters(const char *uri) {
  static const char prefix[] = "cluster.";
  const char *name = NULL;
  for (int i = 0; (name = sqlite3_uri_key(uri, i)); i++) {
    if (strncmp(name, prefix, sizeof prefix - 1) == 0) return true;
  }
  return false;
}

int parse_request(const Database *db, const char *uri_name, int flags, Request *request) {
  bool reads_only = flags & SQLITE_OPEN_READONLY;
  bool follows = false;
  bool stands_by = false;
  bool creates = false;
  bool has_keys = sqlite3_uri_parameter(uri_name, "key_file") || sqlite3_uri_parameter(uri_name, "keys");
  *request = (Request){.has_keys = has_keys, .has_clusters = names_clusters(uri_name)};
  int rc = read_flag(db, uri_name, "follow", &follows);
  if (rc == SQLITE_OK) rc = read_flag(db, uri_name, "create", &creates);
  if (rc == SQLITE_OK) rc = read_flag(db, uri_name, "standby", &stands_by);
  const char *archive_only = sqlite3_uri_parameter(uri_name, "archive_only");
  if (rc == SQLITE_OK && archive_only && *archive_only) { /* programs may rely on an empty one being false */
    rc = read_flag(db, uri_name, "archive_only", &request->archive_only);
  }
  if (rc == SQLITE_OK) rc = read_duration(db, uri_name, "history", &request->history_ms);
  if (rc == SQLITE_OK) rc = read_duration(db, uri_name, "takeover_after", &request->takeover_ms);
  if (rc != SQLITE_OK) return rc;

  const char *timeout = sqlite3_uri_parameter(uri_name, "timeout"); /* the client refuses a wrong one */
  if (!timeout || !parse_duration(timeout, &request->timeout_ms) || request->timeout_ms == 0) {
    request->timeout_ms = DEFAULT_TIMEOUT_MS;
  }
  if (reads_only) {
    request->role = follows ? REPLICA : FROZEN;
  } else {
    request->role = stands_by ? STANDBY : WRITER;
  }
  /* Drivers pass SQLite's own flag, or mode=rwc, without being asked, so that alone is no request. */
  request->creates = creates && request->role == WRITER && (flags & SQLITE_OPEN_CREATE);
  const char *problem = contradiction(request, reads_only, follows, stands_by);
  return problem ? fail(db, SQLITE_CANTOPEN, "%s", problem) : SQLITE_OK;
}

/* Decides the version and the settings of the next transactions, from the last one and the request. */
int choose_settings(Database *db) {
  const Request *r = &db->request;
  Settings s = db->last.settings;
  if (r->role == STANDBY && s.takeover_ms == 0) s.takeover_ms = DEFAULT_TAKEOVER_MS;
  if (r->history_ms != NOT_GIVEN) s.history_ms = r->history_ms;
  if (r->takeover_ms != NOT_GIVEN) s.takeover_ms = r->takeover_ms;
  db->settings = s;
  db->timed = db->facts.marked || db->last.time_ns != 0;
  if (db->timed || (s.history_ms == 0 && s.takeover_ms == 0)) return SQLITE_OK;
  return fail(db, SQLITE_CANTOPEN,
              "history and standbys need a log with a mark; run: btrlog log mark --kind sqlite --yes %s", db->log);
}

/* An idle writer without heartbeats looks like a dead one. */
int check_standby(const Database *db) {
  if (db->last.base == 0 || db->last.settings.takeover_ms != 0) return SQLITE_OK;
  return fail(db, SQLITE_CANTOPEN,
              "the log's writer sends no heartbeats, so a standby cannot tell whether it lives; on its host, first "
              "open the database once with takeover_after=5s and without standby");
}

static bool differs(int64_t given, uint64_t present) { return given != NOT_GIVEN && (uint64_t)given != present; }

/* Lets a further connection share an open database. */
int admit(Database *db, const Request *request) {
  Role role = db->role;
  if (db->health == BROKEN) {
    return fail(db, SQLITE_CANTOPEN, "the database has failed; close all its connections first: %s", db->trouble.cause);
  }
  if (request->role >= STANDBY && role < STANDBY) {
    return fail(db, SQLITE_CANTOPEN, "the database is open read-only; close all its connections first");
  }
  bool role_fits = role == WRITER || request->role == role || (request->role == REPLICA && role == STANDBY);
  if (!role_fits || request->archive_only != db->request.archive_only ||
      differs(request->history_ms, db->settings.history_ms) ||
      differs(request->takeover_ms, db->settings.takeover_ms)) {
    return fail(db, SQLITE_CANTOPEN, "this process has opened the file with other parameters");
  }
  return SQLITE_OK;
}
