/* A database host: sqlite_host EXTENSION URI SETUP [DATABASES]. Without a number, it checks all rows, prints how many
 * there are, and then prints the number of each new one after its commit. */
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static sqlite3 *loader;

static int keep(void *into, int count, char **values, char **names) {
  (void)names;
  sqlite3_snprintf(2000, into, "%s", values[count - 1]);
  return 0;
}

/* Returns the last value. */
static const char *run(sqlite3 *db, const char *sql) {
  static char value[2000];
  if (sqlite3_exec(db, sql, keep, value, NULL) == SQLITE_OK) return value;
  (void)fprintf(stderr, "%s: %s\n", sqlite3_errmsg(db), db == loader ? "" : run(loader, "SELECT btrlog_error()"));
  exit(1);
}

static sqlite3 *open_database(const char *uri, const char *setup) {
  sqlite3 *db;
  sqlite3_open_v2(uri, &db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_URI, NULL);
  run(db, setup);
  run(db, "CREATE TABLE IF NOT EXISTS kept(id INTEGER PRIMARY KEY, body); CREATE TABLE IF NOT EXISTS scratch(body)");
  return db;
}

/* Holds all databases open, adds a row to each, and prints the number of all rows. The URI has two places for a number.
 */
static void crowd(const char *pattern, const char *setup, long count) {
  static sqlite3 *all[1000];
  long rows = 0;
  char text[1000];
  for (int i = 0; i < count; i++) all[i] = open_database(sqlite3_snprintf(sizeof text, text, pattern, i, i), setup);
  for (int i = 0; i < count; i++) {
    sqlite3_snprintf(sizeof text, text, "INSERT INTO kept(body) VALUES(%d); SELECT sum(body = %d) FROM kept", i, i);
    rows += strtol(run(all[i], text), NULL, 10);
  }
  printf("%ld\n", rows);
}

#define BODY "printf('%d%.*c', id, id * id % 3000, 'x')"

/* Two connections take turns. Their caches are small, so large transactions spill before they commit or roll back. */
static int load(const char *uri, const char *setup) {
  sqlite3 *both[] = {open_database(uri, setup), open_database(uri, setup)};
  const char *verdict = run(both[0], "PRAGMA integrity_check");
  if (strcmp(verdict, "ok") == 0) {
    verdict = run(both[0], "SELECT iif(total(body = " BODY ") = ifnull(max(id), 0), 'ok', 'wrong rows') FROM kept");
  }
  if (strcmp(verdict, "ok") != 0) return fputs(verdict, stderr) >= 0;
  for (long i = strtol(run(both[0], "SELECT count(*) FROM kept"), NULL, 10);; i++) {
    printf("%ld\n", i);
    (void)fflush(stdout);
    sqlite3 *db = both[i % 2];
    run(db, "PRAGMA cache_size = 10; BEGIN; INSERT INTO kept SELECT id, " BODY
            " FROM (SELECT ifnull(max(id), 0) + 1 AS id FROM kept)");
    if (i % 7 == 0) run(db, "SAVEPOINT s; UPDATE kept SET body = 0 WHERE id < 99; ROLLBACK TO s");
    if (i % 31 == 0)
      run(db, "INSERT INTO scratch VALUES(zeroblob(1500000)); UPDATE scratch SET body = randomblob(1500000)");
    if (i % 31 == 9) run(db, "DELETE FROM scratch");
    run(db, "COMMIT");
    if (i % 11 == 0) run(db, "BEGIN; UPDATE kept SET body = 0 WHERE id < 99; ROLLBACK");
    if (i % 53 == 0) run(db, "PRAGMA wal_checkpoint(TRUNCATE)");
    if (i % 401 == 400) run(db, "VACUUM");
  }
}

int main(int argc, char **argv) {
  char *message = "too few arguments";
  sqlite3_open(":memory:", &loader);
  sqlite3_enable_load_extension(loader, 1);
  if (argc < 4 || sqlite3_load_extension(loader, argv[1], NULL, &message)) return fputs(message, stderr) >= 0;
  if (argc == 4) return load(argv[2], argv[3]);
  crowd(argv[2], argv[3], strtol(argv[4], NULL, 10));
}
