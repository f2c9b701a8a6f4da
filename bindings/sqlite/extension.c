/* What a program loads: the VFS, and the functions that each later connection gets. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "database.h"
SQLITE_EXTENSION_INIT1

static void sql_error(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  (void)values;
  sqlite3_result_text(context, last_failure(), -1, SQLITE_TRANSIENT);  // NOLINT(performance-no-int-to-ptr)
}

/* Answers as the pragma of the same name does. But SQLite ignores an unknown pragma, whereas this fails. */
static void sql_ask(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  (void)values;
  char *words[] = {NULL, sqlite3_user_data(context), NULL, NULL};
  int rc = sqlite3_file_control(sqlite3_context_db_handle(context), "main", SQLITE_FCNTL_PRAGMA, (void *)words);
  const char *answer = words[0];
  if (rc == SQLITE_NOTFOUND) {
    sqlite3_result_error(context, "this database is not on a log; open it by a URI with vfs=btrlog", -1);
  } else if (rc != SQLITE_OK || !answer) {
    sqlite3_result_error(context, answer ? answer : sqlite3_errstr(rc), -1);
  } else if (strcmp(words[1], "btrlog_lsn") == 0) {
    sqlite3_result_int64(context, strtoll(answer, NULL, 10));
  } else {
    sqlite3_result_text(context, answer, -1, SQLITE_TRANSIENT);  // NOLINT(performance-no-int-to-ptr)
  }
  sqlite3_free(words[0]);
}

static void sql_allow_takeover(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  const unsigned char *log = sqlite3_value_text(values[0]);
  if (!log) {
    sqlite3_result_error(context, "btrlog_allow_takeover takes the name of a log", -1);
  } else if (!allow_takeover((const char *)log)) {
    sqlite3_result_error_nomem(context);
  }
}

/* A trigger or a view that used one of them would make the database unusable without the extension. */
static void add_functions(sqlite3 *connection) {
  static char lsn[] = "btrlog_lsn";
  static char role[] = "btrlog_role";
  int flags = SQLITE_UTF8 | SQLITE_DIRECTONLY;
  sqlite3_create_function(connection, "btrlog_error", 0, SQLITE_UTF8, NULL, sql_error, NULL, NULL);
  sqlite3_create_function(connection, lsn, 0, flags, lsn, sql_ask, NULL, NULL);
  sqlite3_create_function(connection, role, 0, flags, role, sql_ask, NULL, NULL);
  sqlite3_create_function(connection, "btrlog_allow_takeover", 1, flags, NULL, sql_allow_takeover, NULL, NULL);
}

/* Refuses a connection whose driver has taken the URI for the name of a file. */
static int refuse_name(const char *path, char **message) {
  struct stat file;
  bool has_rows = stat(path, &file) == 0 && file.st_size > 0;
  if (!has_rows) unlink(path); /* this open has created it */
  *message = sqlite3_mprintf(
      "SQLite has taken the URI for a file name, so no log would get the commits; turn URIs on in the driver, as with "
      "SQLITE_USE_URI=1 for better-sqlite3%s (%s)",
      has_rows ? ", and rename this file to the URI's path to keep its rows" : "", path);
  return SQLITE_CANTOPEN;
}

static bool names_log_without_vfs(const char *uri) {
  if (!sqlite3_uri_parameter(uri, "log") || sqlite3_uri_parameter(uri, "vfs")) return false;
  return sqlite3_uri_parameter(uri, "nodes") || sqlite3_uri_parameter(uri, "store") || names_clusters(uri);
}

/* Refuses a connection that is meant for a log, but whose commits would reach none. */
static int welcome(sqlite3 *connection, char **message, const sqlite3_api_routines *api) {
  (void)api;
  const char *path = sqlite3_db_filename(connection, "main");
  if (path && sqlite3_strglob("*/file:*[?&]vfs=btrlog*", path) == 0) return refuse_name(path, message);
  if (path && *path && names_log_without_vfs(path)) {
    *message = sqlite3_mprintf("the URI lacks vfs=btrlog, so no log would get the commits (%s)", path);
    return SQLITE_CANTOPEN;
  }
  add_functions(connection);
  if (sqlite3_file_control(connection, "main", FCNTL_CHECK_TRANSACTION, NULL) == SQLITE_OK) guard_cache(connection);
  return SQLITE_OK;
}

__attribute__((visibility("default"))) int sqlite3_btrlogsqlite_init(sqlite3 *connection, char **message,
                                                                     const sqlite3_api_routines *api) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  SQLITE_EXTENSION_INIT2(api);
  if (sqlite3_libversion_number() < 3032000 || !sqlite3_vfs_find("unix-none")) {
    *message = sqlite3_mprintf("btrlog_sqlite needs SQLite 3.32 or later, with the VFS \"unix-none\"");
    return SQLITE_ERROR;
  }

  /* Even if these fail, the VFS must stay loaded. */
  add_functions(connection);
  sqlite3_auto_extension((void (*)(void))welcome);
  pthread_once(&once, register_vfs);
  return SQLITE_OK_LOAD_PERMANENTLY;
}
