/* Collects the extents of the transaction in progress.
 *
 * A page goes into the log as its difference from the version before. That is right only if every copy of the database
 * has the same version before, and copies may differ in the pages that SQLite does not use. So a writer logs each page
 * whole once, and differences only from then on. */
#include <stdlib.h>
#include <string.h>

#include "database.h"

enum {
  BLOCK = 512,     /* the smallest page, because VACUUM can change their size */
  WORD = 8,        /* the unit of a comparison */
  MOST_PIECES = 8, /* of one page; each costs a read here, and a write in every replay */
};

int add_extent(Database *db, Extent extent) {
  if (db->extent_count == db->extent_room) {
    size_t room = 2 * db->extent_room + 16;
    Extent *grown = realloc(db->extents, room * sizeof *grown);
    if (!grown) return fail_for_now(db, SQLITE_IOERR_NOMEM, "out of memory");
    db->extents = grown;
    db->extent_room = room;
  }
  db->extents[db->extent_count++] = extent;
  return SQLITE_OK;
}

bool is_known(const Database *db, const Extent *page) {
  const Known *known = &db->known;
  if (page->offset % BLOCK != 0 || page->length % BLOCK != 0 || page->offset + page->length > known->end) return false;
  for (int64_t block = page->offset / BLOCK; block < (page->offset + page->length) / BLOCK; block++) {
    if (!(known->bits[block / 8] >> block % 8 & 1)) return false;
  }
  return true;
}

void forget_from(Database *db, int64_t offset) {
  Known *known = &db->known;
  if (offset >= known->end) return;
  int64_t block = offset / BLOCK;
  int64_t end = known->end / BLOCK;
  known->end = block * BLOCK;
  for (; block < end; block++) known->bits[block / 8] &= ~(1 << block % 8);
}

static bool make_room(Known *known, int64_t blocks) {
  size_t needed = blocks / 8 + 1;
  if (needed <= known->room) return true;
  unsigned char *grown = realloc(known->bits, 2 * needed);
  if (!grown) return false;
  memset(grown + known->room, 0, 2 * needed - known->room);
  known->bits = grown;
  known->room = 2 * needed;
  return true;
}

/* Without memory, the pages are only logged whole again. */
void learn_extents(Database *db, int64_t size) {
  Known *known = &db->known;
  forget_from(db, size);
  if (!make_room(known, size / BLOCK)) return;

  known->end = size / BLOCK * BLOCK;
  for (size_t i = 0; i < db->extent_count; i++) {
    const Extent *e = &db->extents[i];
    int64_t end = (e->offset + e->length) / BLOCK;
    for (int64_t block = (e->offset + BLOCK - 1) / BLOCK; block < end; block++) {
      known->bits[block / 8] |= 1 << block % 8;
    }
  }
}

/* Returns the first word at or after from that differs, or length. */
static int64_t next_change(const char *before, const char *after, int64_t from, int64_t length) {
  while (from < length && memcmp(before + from, after + from, WORD) == 0) from += WORD;
  return from;
}

static int add_piece(Database *db, const Extent *page, int64_t from, int64_t to) {
  Extent piece = {.offset = page->offset + from, .length = to - from, .in_wal = page->in_wal ? page->in_wal + from : 0};
  return add_extent(db, piece);
}

int add_difference(Database *db, const Extent *page, const char *before, const char *after) {
  int rc = SQLITE_OK;
  int64_t from = next_change(before, after, 0, page->length);
  for (int pieces = 1; from < page->length && rc == SQLITE_OK; pieces++) {
    int64_t to = from + WORD;

    /* A replay keeps the guard only in an extent that has all of the file's start. */
    if (page->offset == 0 && from < GUARDED_BYTES) {
      from = 0;
      to = GUARDED_BYTES;
    }

    /* A short gap costs less than the head of another extent. */
    int64_t next = next_change(before, after, to, page->length);
    while (next < page->length && (next - to <= EXTENT_HEAD || pieces == MOST_PIECES)) {
      to = next + WORD;
      next = next_change(before, after, to, page->length);
    }
    rc = add_piece(db, page, from, to);
    from = next;
  }
  return rc;
}
