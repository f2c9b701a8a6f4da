/* A database host: sqlite_host EXTENSION URI SETUP [DATABASES | fork | threads | fail-map | fail-read]. Without the
 * last argument, it checks all rows, prints how many there are, and prints the number of each new one after its commit.
 */
#include <errno.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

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

/* Each row's ID comes from a read, so two transactions that overlap fail. */
static void *add_rows(void *db) {
  sqlite3_busy_timeout(db, 60000);
  const char *sql = "INSERT INTO kept SELECT count(*) + 1, zeroblob(5000) FROM kept; SELECT max(body) FROM kept";
  int rc = SQLITE_OK;
  for (int i = 0; i < 50 && rc == SQLITE_OK; i++) rc = sqlite3_exec(db, sql, NULL, NULL, NULL);
  if (rc != SQLITE_OK) puts(sqlite3_errmsg(db));
  return NULL;
}

static int in_threads(const char *uri, const char *setup) {
  enum { THREADS = 4 };
  sqlite3 *all[THREADS];
  pthread_t threads[THREADS];
  for (int i = 0; i < THREADS; i++) {
    all[i] = open_database(uri, setup);
    run(all[i], "PRAGMA wal_autocheckpoint = 5");
  }
  for (int i = 0; i < THREADS; i++) pthread_create(&threads[i], NULL, add_rows, all[i]);
  for (int i = 0; i < THREADS; i++) pthread_join(threads[i], NULL);
  puts(run(all[0], "SELECT count(*) FROM kept, pragma_integrity_check WHERE integrity_check = 'ok'"));
  for (int i = 0; i < THREADS; i++) sqlite3_close(all[i]);
  return 0;
}

/* The child lives until the input ends. */
static void leave_child(void) {
  if (fork() != 0) return;
  (void)fputs("child\n", stderr);
  close(STDOUT_FILENO);
  close(STDERR_FILENO);
  _exit(getchar() != EOF);
}

/* One child outlives a connection, and the other the process. */
static int with_children(const char *uri, const char *setup) {
  sqlite3 *db = open_database(uri, setup);
  leave_child();
  sqlite3_close(db);
  open_database(uri, setup);
  leave_child();
  _exit(0);
}

/* A child closes the connection that it has inherited, as Python does at its exit. The WAL must stay, even if empty. */
static int closed_by_children(const char *uri, const char *setup) {
  sqlite3 *db = open_database(uri, setup);
  for (int i = 0; i < 2; i++) {
    if (i == 1) run(db, "PRAGMA wal_checkpoint(TRUNCATE)");
    if (fork() == 0) _exit(sqlite3_close(db));
    wait(NULL);
    run(db, "INSERT INTO kept(body) VALUES(1)");
  }
  sqlite3 *second = open_database(uri, "");
  puts(run(second, "SELECT count(*) FROM kept"));
  return sqlite3_close(second) || sqlite3_close(db);
}

/* SQLite allocates more of its index, and reads whole frames to correct their checksums, after the commit frame. */
static sqlite3_mem_methods memory;
static bool index_is_full;
static void *allocate(int size) { return index_is_full && size == 32768 ? NULL : memory.xMalloc(size); }
static ssize_t read_no_frame(int fd, void *into, size_t size, off_t offset) {
  errno = EIO;
  return size % 512 == 24 ? -1 : pread(fd, into, size, offset);
}

/* Commits while a read or the index fails. It prints whether the commit fails, the rows that the first successful query
 * then sees, and those after a new open. */
static int fail_late(const char *uri, const char *setup, bool reading) {
  sqlite3 *db = open_database(uri, setup);
  sqlite3_vfs *local = sqlite3_vfs_find("unix");
  run(db, "BEGIN; INSERT INTO kept VALUES(1, zeroblob(2500000)); UPDATE kept SET body = randomblob(2500000)");
  const char *call = local->xGetSystemCall(local, "pread") ? "pread" : "pread64";
  if (reading) local->xSetSystemCall(local, call, (sqlite3_syscall_ptr)read_no_frame);
  index_is_full = !reading;
  printf("%d ", sqlite3_exec(db, "COMMIT", NULL, NULL, NULL) != SQLITE_OK);
  local->xSetSystemCall(local, NULL, NULL);
  index_is_full = false;
  char rows[2000];
  while (sqlite3_exec(db, "SELECT count(*) FROM kept", keep, rows, NULL) != SQLITE_OK) sqlite3_sleep(10);
  printf("%s ", rows);
  sqlite3_close(db);
  db = open_database(uri, setup);
  puts(run(db, "SELECT count(*) FROM kept"));
  return sqlite3_close(db);
}

int main(int argc, char **argv) {
  char *message = "too few arguments";
  sqlite3_config(SQLITE_CONFIG_GETMALLOC, &memory);
  sqlite3_mem_methods own = memory;
  own.xMalloc = allocate;
  sqlite3_config(SQLITE_CONFIG_MALLOC, &own);
  sqlite3_open(":memory:", &loader);
  sqlite3_enable_load_extension(loader, 1);
  if (argc < 4 || sqlite3_load_extension(loader, argv[1], NULL, &message)) return fputs(message, stderr) >= 0;
  if (argc == 4) return load(argv[2], argv[3]);
  if (strcmp(argv[4], "fork") == 0) return with_children(argv[2], argv[3]);
  if (strcmp(argv[4], "fork-close") == 0) return closed_by_children(argv[2], argv[3]);
  if (strcmp(argv[4], "threads") == 0) return in_threads(argv[2], argv[3]);
  if (strcmp(argv[4], "fail-map") == 0) return fail_late(argv[2], argv[3], false);
  if (strcmp(argv[4], "fail-read") == 0) return fail_late(argv[2], argv[3], true);
  crowd(argv[2], argv[3], strtol(argv[4], NULL, 10));
}
