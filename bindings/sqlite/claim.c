/* Decides whether a file may take the log, or belongs to a host that another one has replaced.
 *
 * Each process has a random token, which ends the name under which it opens logs. A log keeps the name of its last
 * opener, and the marker keeps the token of the last process that had the log through this file. If the log has another
 * token, another host has taken over. Epochs could not tell that: a recovery, a move and a switch raise them too.
 *
 * Those, and release 0.7.0, open the log without a token. The file then gets in, unless it knows that the log has
 * commits of another host, or has been refused before. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "database.h"

#define TOKEN_PREFIX ", SQLite "
enum { TOKEN_DIGITS = 16, NAME_BYTES = sizeof(Opener) - sizeof TOKEN_PREFIX - TOKEN_DIGITS };

static uint64_t token;

/* SQLite's own generator may have been seeded before a fork, and the workers of a server would then be alike. */
static void draw_token(void) {
  sqlite3_vfs *unix_files = sqlite3_vfs_find("unix-none");
  unix_files->xRandomness(unix_files, sizeof token, (char *)&token);
  token |= 1;
}

static uint64_t own_token(void) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, draw_token);
  return token;
}

Opener name_opener(const char *given) {
  char host[HOST_NAME_MAX + 1] = "";
  char usual[sizeof host + 32];
  gethostname(host, sizeof host - 1);
  (void)snprintf(usual, sizeof usual, "%s, process %d", host, (int)getpid());
  const char *name = given && *given ? given : usual;
  int length = (int)strnlen(name, NAME_BYTES);
  while (length > 0 && (name[length] & 0xc0) == 0x80) length--; /* not within a character */
  Opener opener;
  (void)snprintf(opener.text, sizeof opener.text, "%.*s" TOKEN_PREFIX "%016" PRIx64, length, name, own_token());
  return opener;
}

uint64_t token_of(const char *opener) {
  size_t length = strcspn(opener, "\n");
  size_t suffix = sizeof TOKEN_PREFIX - 1 + TOKEN_DIGITS;
  if (length < suffix || strncmp(opener + length - suffix, TOKEN_PREFIX, sizeof TOKEN_PREFIX - 1) != 0) return 0;
  return strtoull(opener + length - TOKEN_DIGITS, NULL, 16);
}

static bool was_last_opener(const Database *db) {
  uint64_t last = db->facts.token;
  return last && (last == db->claim.held || last == db->claim.wanted || last == own_token());
}

bool is_replaced(const Database *db, bool process_had_log) {
  if (was_last_opener(db)) return false;
  if (!db->claim.held) return process_had_log && db->facts.token; /* a pool may choose a new file each time */
  return db->facts.token || db->last.last > db->claim.reach;
}

bool want_log(Database *db) {
  Claim *claim = &db->claim;
  bool must_be_saved = claim->held && claim->wanted != own_token();
  if (claim->held && was_last_opener(db)) claim->held = db->facts.token;
  claim->wanted = own_token();
  return must_be_saved;
}

void hold_log(Database *db) { db->claim = (Claim){.held = own_token(), .wanted = own_token(), .reach = UINT64_MAX}; }
