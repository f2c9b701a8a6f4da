/* The files that lie beside the database. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "database.h"

Path beside(const Database *db, const char *suffix) {
  Path path;
  (void)snprintf(path.text, sizeof path.text, "%s%s", db->path, suffix);
  return path;
}

/* With journal_mode=PERSIST, a finished journal stays, with a header of zeros. */
bool has_journal(const Database *db) {
  struct stat s;
  if (stat(beside(db, "-wal").text, &s) == 0 && s.st_size > 0) return true;
  int fd = open(beside(db, "-journal").text, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return errno != ENOENT;
  char first = 0;
  bool unfinished = read(fd, &first, 1) < 0 || first != 0;
  close(fd);
  return unfinished;
}

/* The file has no name, and lies beside the database, whose disk is meant for such amounts. */
int open_temporary(const Database *db) {
  Path name = beside(db, "-XXXXXX");
  int fd = mkostemp(name.text, O_CLOEXEC);
  if (fd >= 0) unlink(name.text);
  return fd;
}
