/* The locks of a database, and its wal-index.
 *
 * SQLite's own locks on files belong to the process. They cannot keep out a connection of the same process that lacks
 * the extension, and such a connection would release them. So the extension locks the whole file through a descriptor
 * of its own, which every SQLite must respect. Its connections then take turns in memory. */
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <string.h>
#include <unistd.h>

#include "database.h"

/* Returns the process that has a lock on the file, 0 if there is none, or -1 if the lock is not a process's. */
static pid_t locker(int fd) {
  struct flock lock = {.l_type = F_WRLCK};
  if (fcntl(fd, F_OFD_GETLK, &lock) != 0) return -1;
  return lock.l_type == F_UNLCK ? 0 : lock.l_pid;
}

int lock_file(Database *db) {
  if (db->file < 0 || locker(db->file) != getpid()) {
    close_file(db);
    /* The file holds the log's records, decrypted. SQLite gives its mode to the WAL and the journal. */
    db->file = open(db->path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (db->file < 0) return fail(db, SQLITE_CANTOPEN, "cannot open the file: %s", strerror(errno));
  }
  if (fcntl(db->file, F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK}) == 0) return SQLITE_OK;
  int cause = errno;
  pid_t other = locker(db->file);
  /* A close would release the locks of this process's other connection, so the descriptor stays for the next try. */
  if (other != getpid()) close_file(db);
  if (cause != EAGAIN && cause != EACCES) return fail(db, SQLITE_CANTOPEN, "cannot lock the file: %s", strerror(cause));
  if (other <= 0) return fail(db, SQLITE_BUSY, "the file is in use, perhaps under another name; close it there");
  return fail(db, SQLITE_BUSY, "process %d uses the file without the extension; let it close the file", other);
}

void unlock_file(Database *db) {
  fcntl(db->file, F_OFD_SETLK, &(struct flock){.l_type = F_UNLCK}); /* a child may share the descriptor */
  close_file(db);
}

void close_file(Database *db) {
  int file = atomic_exchange(&db->file, -1);
  if (file >= 0) close(file);
}

static int raise_locked(Locks *all, Holder *own, int level) {
  if (level == SQLITE_LOCK_SHARED) {
    if (all->writer && all->writer->level >= SQLITE_LOCK_PENDING) return SQLITE_BUSY;
    all->readers++;
  } else {
    if (all->writer && all->writer != own) return SQLITE_BUSY;
    all->writer = own;
    if (level == SQLITE_LOCK_EXCLUSIVE && all->readers > 1) {
      own->level = SQLITE_LOCK_PENDING; /* no new reader may begin */
      return SQLITE_BUSY;
    }
  }
  own->level = level;
  return SQLITE_OK;
}

int raise_lock(Locks *all, Holder *own, int level) {
  pthread_mutex_lock(&all->mutex);
  int rc = own->level >= level ? SQLITE_OK : raise_locked(all, own, level);
  pthread_mutex_unlock(&all->mutex);
  return rc;
}

void lower_lock(Locks *all, Holder *own, int level) {
  pthread_mutex_lock(&all->mutex);
  if (own->level > level) {
    if (all->writer == own) all->writer = NULL;
    if (level == SQLITE_LOCK_NONE) all->readers--;
    own->level = level;
  }
  pthread_mutex_unlock(&all->mutex);
}

bool has_writer(Locks *all) {
  pthread_mutex_lock(&all->mutex);
  bool found = all->writer != NULL;
  pthread_mutex_unlock(&all->mutex);
  return found;
}

static void release_slots(Locks *all, Holder *own, int first, int count) {
  for (int i = first; i < first + count; i++) {
    all->slots[i] -= own->slots[i];
    own->slots[i] = 0;
  }
}

static int take_slots(Locks *all, Holder *own, int first, int count, bool exclusive) {
  for (int i = first; i < first + count; i++) {
    int others = all->slots[i] - own->slots[i];
    if (exclusive ? others != 0 : others < 0) return SQLITE_BUSY;
  }
  release_slots(all, own, first, count);
  for (int i = first; i < first + count; i++) {
    own->slots[i] = exclusive ? -1 : 1;
    all->slots[i] += own->slots[i];
  }
  return SQLITE_OK;
}

int lock_index(Locks *all, Holder *own, int first, int count, int flags) {
  if (first < 0 || first + count > SQLITE_SHM_NLOCK) return SQLITE_IOERR_SHMLOCK;
  int rc = SQLITE_OK;
  pthread_mutex_lock(&all->mutex);
  if (flags & SQLITE_SHM_UNLOCK) {
    release_slots(all, own, first, count);
  } else {
    rc = take_slots(all, own, first, count, flags & SQLITE_SHM_EXCLUSIVE);
  }
  pthread_mutex_unlock(&all->mutex);
  return rc;
}

bool holds_slots(const Holder *own) {
  for (int i = 0; i < SQLITE_SHM_NLOCK; i++) {
    if (own->slots[i]) return true;
  }
  return false;
}

static int add_region(Locks *all, int bytes) {
  void **grown = sqlite3_realloc64(all->regions, (all->region_count + 1) * sizeof *grown);
  if (!grown) return SQLITE_IOERR_NOMEM;
  all->regions = grown;
  void *region = sqlite3_malloc(bytes);
  if (!region) return SQLITE_IOERR_NOMEM;
  all->regions[all->region_count++] = memset(region, 0, bytes);
  return SQLITE_OK;
}

int map_index(Locks *all, Holder *own, int region, int bytes, bool extend, void volatile **at) {
  int rc = SQLITE_OK;
  pthread_mutex_lock(&all->mutex);
  if (!own->maps) all->mappers++;
  own->maps = true;
  while (extend && region >= all->region_count && rc == SQLITE_OK) rc = add_region(all, bytes);
  *at = region < all->region_count ? all->regions[region] : NULL;
  pthread_mutex_unlock(&all->mutex);
  return rc;
}

/* The index goes with its last user, because a connection in exclusive mode may change the WAL without it. */
void unmap_index(Locks *all, Holder *own) {
  pthread_mutex_lock(&all->mutex);
  release_slots(all, own, 0, SQLITE_SHM_NLOCK);
  if (own->maps && --all->mappers == 0) {
    while (all->region_count > 0) sqlite3_free(all->regions[--all->region_count]);
    sqlite3_free(all->regions);
    all->regions = NULL;
  }
  own->maps = false;
  pthread_mutex_unlock(&all->mutex);
}

const void *index_header(Locks *all) {
  pthread_mutex_lock(&all->mutex);
  const void *header = all->region_count > 0 ? all->regions[0] : NULL;
  pthread_mutex_unlock(&all->mutex);
  return header;
}

/* The start of the wal-index, as SQLite documents it. */
typedef struct {
  uint32_t version, unused, changes;
  uint8_t is_set, has_big_endian_sums;
  uint16_t page_bytes;
  uint32_t frames, pages, frame_sum[2], salt[2], sum[2];
} IndexHeader;

typedef struct {
  IndexHeader copies[2];
  uint32_t checkpointed, read_marks[5], lock_bytes[2], checkpoint_tried;
} IndexStart;

static void add_checksum(IndexHeader *h) {
  uint32_t words[offsetof(IndexHeader, sum) / sizeof(uint32_t)];
  memcpy(words, h, sizeof words);
  for (size_t i = 0; i < sizeof words / sizeof *words; i += 2) {
    h->sum[0] += words[i] + h->sum[1];
    h->sum[1] += words[i + 1] + h->sum[0];
  }
}

/* Tells the connections that have a WAL that it is empty, and that the database has changed. Each drops its cache at
 * its next transaction. No connection may be writing. */
void empty_index(Locks *all) {
  if (all->region_count == 0) return;
  IndexStart *start = all->regions[0];
  IndexHeader h = {.version = WAL_VERSION, .changes = start->copies[0].changes + 1, .is_set = 1};
  sqlite3_randomness(sizeof h.salt, h.salt);
  add_checksum(&h);

  /* Readers take no lock, and read the first copy first. */
  start->checkpointed = 0;
  start->checkpoint_tried = 0;
  start->copies[1] = h;
  atomic_thread_fence(memory_order_seq_cst);
  start->copies[0] = h;
}
