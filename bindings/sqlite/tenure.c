/* Remembers which of this process's files have written each log, and which takeovers the program has allowed.
 *
 * claim.c tells hosts apart, but all files of a process have the same token. A log is known by its id and its name,
 * which do not depend on how a URI spells the file or the nodes. */
#include <stdlib.h>
#include <string.h>

#include "database.h"

/* One file's time as the writer of a log. The mutex guards all fields. */
struct Tenure {
  Tenure *next;
  uint64_t id;
  char *log, *path;
  uint64_t epoch;       /* the last that is known, or 0 */
  btrlog_handle writer; /* it may have a later epoch, or be closed */
  uint64_t turn;        /* the file that has reached for the log last has the highest */
  bool is_open;
};

/* It lasts until the process next gets a log of this name. */
typedef struct Permission {
  struct Permission *next;
  char log[];
} Permission;

enum { BUCKETS = 1024 };
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static Tenure *buckets[BUCKETS];
static uint64_t turns;
static Permission *permissions;

uint64_t epoch_of(btrlog_handle writer) {
  static const char name[] = "\nepoch=";
  btrlog_bytes lines;
  if (!writer || btrlog_state(writer, &lines, NULL)) return 0;
  const char *line = strstr(lines.data, name);
  uint64_t epoch = line ? strtoull(line + sizeof name - 1, NULL, 10) : 0;
  btrlog_free(lines.data);
  return epoch;
}

/* Returns the first tenure of the database's log from this one on, or NULL. */
static Tenure *of_log(const Database *db, Tenure *t) {
  while (t && (t->id != db->facts.id || strcmp(t->log, db->log) != 0)) t = t->next;
  return t;
}

static Tenure **bucket(const Database *db) { return &buckets[db->facts.id % BUCKETS]; }
static Tenure *first(const Database *db) { return of_log(db, *bucket(db)); }

static Tenure *add(const Database *db) {
  size_t log = strlen(db->log) + 1;
  size_t path = strlen(db->path) + 1;
  Tenure *t = calloc(1, sizeof *t + log + path);
  if (!t) return NULL;
  t->id = db->facts.id;
  t->log = memcpy(t + 1, db->log, log);
  t->path = memcpy(t->log + log, db->path, path);
  t->next = *bucket(db);
  *bucket(db) = t;
  return t;
}

bool enter_tenure(Database *db) {
  pthread_mutex_lock(&mutex);
  Tenure *t = first(db);
  while (t && strcmp(t->path, db->path) != 0) t = of_log(db, t->next);
  db->tenure = t ? t : add(db);
  if (db->tenure) db->tenure->is_open = true;
  pthread_mutex_unlock(&mutex);
  return db->tenure != NULL;
}

void leave_tenure(Database *db) {
  if (!db->tenure) return;
  pthread_mutex_lock(&mutex);
  db->tenure->is_open = false;
  pthread_mutex_unlock(&mutex);
  db->tenure = NULL;
}

static void update(Tenure *t) {
  uint64_t epoch = epoch_of(t->writer);
  if (epoch > t->epoch) t->epoch = epoch;
}

void note_epoch(const Database *db) {
  if (!db->tenure) return;
  pthread_mutex_lock(&mutex);
  update(db->tenure);
  pthread_mutex_unlock(&mutex);
}

/* Returns the link to a log's permission, which points to NULL if there is none. */
static Permission **permission_for(const char *log) {
  Permission **link = &permissions;
  while (*link && strcmp((*link)->log, log) != 0) link = &(*link)->next;
  return link;
}

void note_writer(const Database *db) {
  pthread_mutex_lock(&mutex);
  db->tenure->writer = db->writer;
  db->tenure->turn = ++turns;
  update(db->tenure);
  Permission **link = permission_for(db->log);
  Permission *spent = *link;
  if (spent) *link = spent->next;
  free(spent);
  pthread_mutex_unlock(&mutex);
}

bool may_take_over(const Database *db) {
  pthread_mutex_lock(&mutex);
  bool may = *permission_for(db->log) != NULL;
  pthread_mutex_unlock(&mutex);
  return may;
}

bool process_had_log(const Database *db) {
  pthread_mutex_lock(&mutex);
  Tenure *t = first(db);
  while (t && !t->epoch) t = of_log(db, t->next);
  pthread_mutex_unlock(&mutex);
  return t != NULL;
}

bool take_turn(const Database *db, bool by_force) {
  Tenure *own = db->tenure;
  bool yields = false;
  pthread_mutex_lock(&mutex);
  for (Tenure *t = first(db); t && !by_force; t = of_log(db, t->next)) {
    yields = yields || (own->epoch && t->is_open && t->turn > own->turn);
  }
  if (!yields) own->turn = ++turns;
  pthread_mutex_unlock(&mutex);
  return !yields;
}

/* The log cannot tell this. It takes a client's opens that resume one epoch for attempts of the same writer. */
bool has_successor(const Database *db) {
  const Tenure *own = db->tenure;
  bool found = false;
  pthread_mutex_lock(&mutex);
  for (Tenure *t = first(db); t && !found; t = of_log(db, t->next)) {
    found = t->turn > own->turn && (t->is_open || t->epoch > own->epoch);
  }
  pthread_mutex_unlock(&mutex);
  return found;
}

/* Reports whether a file writes a log of this name, as far as the process knows. */
static bool is_held(const char *log) {
  for (int i = 0; i < BUCKETS; i++) {
    for (const Tenure *t = buckets[i]; t; t = t->next) {
      btrlog_words words = {0};
      if (!t->is_open || !t->writer || strcmp(t->log, log) != 0) continue;
      if (btrlog_progress(t->writer, &words, NULL) == BTRLOG_OK && !words.ended) return true;
    }
  }
  return false;
}

/* A permission for a log that the process still has would wait for the next failover, and let a pool undo it. */
bool allow_takeover(const char *log) {
  size_t size = strlen(log) + 1;
  pthread_mutex_lock(&mutex);
  Permission **link = permission_for(log);
  bool is_done = *link || is_held(log);
  if (!is_done) *link = calloc(1, sizeof **link + size);
  if (!is_done && *link) is_done = memcpy((*link)->log, log, size) != NULL;
  pthread_mutex_unlock(&mutex);
  return is_done;
}
