/* The open databases of the process, and the clients that they share. */
#include "database.h"

#include <stdlib.h>
#include <string.h>

typedef struct Client {
  struct Client *next;
  char *key;
  btrlog_handle handle;
  Clock clock;
} Client;

static pthread_mutex_t lists = PTHREAD_MUTEX_INITIALIZER;
static Client *clients; /* they last as long as the process */
static Database *databases;

static void before_fork(void) { pthread_mutex_lock(&lists); }
static void in_parent(void) { pthread_mutex_unlock(&lists); }

/* A child shares the locks on the markers and the files, and would keep them after its parent's death. It would also
 * checkpoint and delete the WAL. */
static void in_child(void) {
  for (Database *db = databases; db; db = db->next) {
    close_marker(db);
    close_file(db);
    pthread_mutex_init(&db->locks.mutex, NULL); /* its owner may not exist here */
    sqlite3_snprintf(sizeof db->trouble.cause, db->trouble.cause, "a forked child cannot use its parent's database");
    db->health = BROKEN;
  }
  pthread_mutex_unlock(&lists);
}

void watch_forks(void) { pthread_atfork(before_fork, in_parent, in_child); }

/* Returns the client for a key, or NULL. If there is none, the offer becomes it. */
static Client *shared_client(const char *key, Client *offer) {
  pthread_mutex_lock(&lists);
  Client *c = clients;
  while (c && strcmp(c->key, key) != 0) c = c->next;
  if (!c && offer) {
    offer->next = clients;
    c = clients = offer;
  }
  pthread_mutex_unlock(&lists);
  return c;
}

/* All other parameters are the client's options, so a misspelled key_file is an error. */
static int connect_for(const Database *db, const char *name, Client **client) {
  Opener opener = name_opener(sqlite3_uri_parameter(name, "opener"));
  const char *options[68] = {"kind", "sqlite", "opener", opener.text}, *parameter;
  sqlite3_str *key = sqlite3_str_new(NULL);
  sqlite3_str_appendall(key, "?");
  for (int i = 0, n = 4; n < 66 && (parameter = sqlite3_uri_key(name, i)); i++) {
    if (is_own_parameter(parameter)) continue;
    const char *value = sqlite3_uri_parameter(name, parameter);
    sqlite3_str_appendf(key, "%Q=%Q", parameter, value);
    if (strcmp(parameter, "opener") == 0) continue;
    options[n++] = parameter;
    options[n++] = value;
  }
  char *text = sqlite3_str_finish(key);
  Client *offer = sqlite3_malloc(sizeof *offer);
  int rc = text && offer ? SQLITE_OK : SQLITE_NOMEM;
  if (rc == SQLITE_OK) *client = shared_client(text, NULL);
  if (rc == SQLITE_OK && !*client) {
    btrlog_error error;
    *offer = (Client){.key = text};
    if (btrlog_connect(options, BTRLOG_DEFAULT, &offer->handle, &error)) {
      const char *own =
          "the extension has log, mode, history, create, follow, standby, takeover_after and archive_only; ";
      rc = fail(db, SQLITE_CANTOPEN, "%s%s", strstr(error.message, "unknown option") ? own : "", error.message);
    } else {
      *client = shared_client(text, offer);
      if (*client == offer) return SQLITE_OK;
      btrlog_close(offer->handle, BTRLOG_NO_WAIT, NULL);
    }
  }
  sqlite3_free(text);
  sqlite3_free(offer);
  return rc;
}

/* A wait on this condition does not depend on the time of day. */
static void init_clocked(pthread_cond_t *condition) {
  pthread_condattr_t attributes;
  pthread_condattr_init(&attributes);
  pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
  pthread_cond_init(condition, &attributes);
  pthread_condattr_destroy(&attributes);
}

static Database *acquire(const char *path) {
  pthread_mutex_lock(&lists);
  Database *db = databases;
  while (db && strcmp(db->path, path) != 0) db = db->next;
  if (!db) {
    db = calloc(1, sizeof *db + strlen(path) + 1);
    if (db) {
      db->path = memcpy(db + 1, path, strlen(path) + 1);
      pthread_mutex_init(&db->opening, NULL);
      pthread_mutex_init(&db->locks.mutex, NULL);
      init_clocked(&db->snapshots.moved);
      db->marker = -1;
      db->file = -1;
      db->next = databases;
      databases = db;
    }
  }
  if (db) db->users++;
  pthread_mutex_unlock(&lists);
  return db;
}

static void release(Database *db) {
  pthread_mutex_lock(&lists);
  if (--db->users == 0 && db->file < 0) { /* see lock_file */
    Database **link = &databases;
    while (*link != db) link = &(*link)->next;
    *link = db->next;
    free(db->log);
    free(db->facts.lost_ends.all);
    free(db->extents);
    free(db->known.bits);
    free(db->wal.pages);
    free(db);
  }
  pthread_mutex_unlock(&lists);
}

static int join(Database *db, const char *name, int flags) {
  const char *log = sqlite3_uri_parameter(name, "log");
  if (!log) return fail(db, SQLITE_CANTOPEN, "the URI lacks log=NAME; for a local file, write file:PATH?vfs=unix");
  Request request;
  Client *client = NULL;
  int rc = parse_request(db, name, flags, &request);
  if (rc == SQLITE_OK) rc = connect_for(db, name, &client);
  if (!client) return rc;
  if (db->connections == 0) {
    free(db->log);
    db->log = strdup(log);
    db->client = client->handle;
    db->clock = &client->clock;
    db->request = request;
    return db->log ? attach(db) : SQLITE_NOMEM;
  }
  if (client->handle != db->client || strcmp(log, db->log) != 0) {
    return fail(db, SQLITE_CANTOPEN, "this process has opened the file with other parameters");
  }
  return admit(db, &request);
}

int database_open(const char *uri_name, int flags, Database **database) {
  Database *db = acquire(uri_name);
  if (!db) return SQLITE_NOMEM;
  pthread_mutex_lock(&db->opening);
  int rc = join(db, uri_name, flags);
  if (rc == SQLITE_OK) {
    db->connections++;
    *database = db;
  }
  pthread_mutex_unlock(&db->opening);
  if (rc != SQLITE_OK) release(db);
  return rc;
}

void database_close(Database *db) {
  pthread_mutex_lock(&db->opening);
  if (--db->connections == 0) detach(db);
  pthread_mutex_unlock(&db->opening);
  release(db);
}
