/* Keeps SQLite without the extension from writing unnoticed to a file that a crash has left.
 *
 * SQLite only reads a database whose header has an unknown write version. The file gets such a version until its clean
 * close, while the extension's connections and the log see the true one. A WAL may hide the guard, but SQLite then
 * overwrites it at its close, which the next open notices. */
#include <string.h>
#include <unistd.h>

#include "database.h"

enum { WRITE_VERSION_AT = 18, GUARD = 0x40, START_BYTES = 20 };

static bool read_start(int fd, char *start) {
  return pread(fd, start, START_BYTES, 0) == START_BYTES && memcmp(start, "SQLite format 3", 16) == 0;
}

bool is_database(int fd) { return read_start(fd, (char[START_BYTES]){0}); }

bool lacks_guard(int fd) {
  char start[START_BYTES];
  return read_start(fd, start) && !(start[WRITE_VERSION_AT] & GUARD);
}

bool set_guard(int fd, bool on) {
  char version;
  ssize_t done = pread(fd, &version, 1, WRITE_VERSION_AT);
  if (done == 1) done = pwrite(fd, &(char){(char)(on ? version | GUARD : version & ~GUARD)}, 1, WRITE_VERSION_AT);
  return done >= 0 && fsync(fd) == 0;
}

void add_guard(void *data, int64_t size, int64_t offset) {
  if (offset == 0 && size > WRITE_VERSION_AT) ((char *)data)[WRITE_VERSION_AT] |= GUARD;
}

void hide_guard(void *data, int64_t size, int64_t offset) {
  if (offset == 0 && size > WRITE_VERSION_AT) ((char *)data)[WRITE_VERSION_AT] &= ~GUARD;
}

int write_guarded(sqlite3_file *file, const char *data, int size, int64_t offset) {
  if (offset != 0 || size <= START_BYTES) return file->pMethods->xWrite(file, data, size, offset);
  char start[START_BYTES];
  memcpy(start, data, START_BYTES);
  add_guard(start, START_BYTES, 0);
  int rc = file->pMethods->xWrite(file, start, START_BYTES, 0);
  return rc == SQLITE_OK ? file->pMethods->xWrite(file, data + START_BYTES, size - START_BYTES, START_BYTES) : rc;
}
