/* Remembers the last epoch in which this process has written each log, for as long as the process lives.
 *
 * A pool closes and opens its connections when it likes, so only the first open of a log may fence another host. Each
 * later one resumes that epoch, which the log itself refuses if anybody has opened it since. A log is known by its id
 * and its name, which do not depend on how a URI spells the file or the nodes. */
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
  bool may_fence; /* the program has asked for that */
};

enum { BUCKETS = 1024 };
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static Tenure *buckets[BUCKETS];
static uint64_t turns;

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

void note_writer(const Database *db) {
  pthread_mutex_lock(&mutex);
  db->tenure->writer = db->writer;
  db->tenure->turn = ++turns;
  update(db->tenure);
  for (Tenure *t = first(db); t; t = of_log(db, t->next)) t->may_fence = false;
  pthread_mutex_unlock(&mutex);
}

bool claim_turn(const Database *db, uint64_t *resumes) {
  Tenure *own = db->tenure;
  bool may_fence = false;
  bool is_replaced = false;
  *resumes = 0;
  pthread_mutex_lock(&mutex);
  for (Tenure *t = first(db); t; t = of_log(db, t->next)) {
    if (t->is_open) update(t);
    if (t->epoch > *resumes) *resumes = t->epoch;
    may_fence = may_fence || t->may_fence;
    is_replaced = is_replaced || (own->epoch && t->is_open && t->turn > own->turn);
  }
  if (may_fence) *resumes = 0;
  if (may_fence || !is_replaced) own->turn = ++turns;
  pthread_mutex_unlock(&mutex);
  return may_fence || !is_replaced;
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

/* Reports whether a file in the bucket writes this log, as far as the process knows. */
static bool is_held(const Tenure *t, uint64_t id) {
  for (; t; t = t->next) {
    btrlog_words words = {0};
    if (t->id != id || !t->is_open || !t->writer) continue;
    if (btrlog_progress(t->writer, &words, NULL) == BTRLOG_OK && !words.ended) return true;
  }
  return false;
}

/* A permission for a log that the process still has would wait for the next failover, and let a pool undo it. */
void allow_takeover(const char *log) {
  pthread_mutex_lock(&mutex);
  for (int i = 0; i < BUCKETS; i++) {
    for (Tenure *t = buckets[i]; t; t = t->next) {
      if (strcmp(t->log, log) == 0 && !is_held(buckets[i], t->id)) t->may_fence = true;
    }
  }
  pthread_mutex_unlock(&mutex);
}
