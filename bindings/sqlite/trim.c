/* Removes the records that a sweep has replaced.
 *
 * Those records may be in the archive, while the sweep is only on the nodes. A trim must therefore wait until the
 * archive has the transaction that ends the sweep. Otherwise the loss of the nodes would take the whole database. */
#include <inttypes.h>
#include <stdio.h>

#include "database.h"

static const int64_t patience_ns = 600 * INT64_C(1000000000);
static btrlog_handle trims;
static void open_trims(void) { btrlog_queue_new(&trims, &(int){0}, NULL); }

static void submit_trim(btrlog_handle writer, uint64_t before, uint64_t once_archived) {
  char lsn[24];
  (void)snprintf(lsn, sizeof lsn, "%" PRIu64, once_archived);
  const char *options[] = {"once_archived", lsn, NULL};
  btrlog_op op = {
      .code = BTRLOG_OP_TRIM, .handle = writer, .timeout = patience_ns, .number = before, .options = options};
  btrlog_submit(trims, &op, writer, NULL);
}

/* No commit should wait for the object store. The next sweep or open makes up for a trim that fails. */
void trim_soon(const Database *db) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, open_trims);
  /* First take the outcomes of earlier trims. All databases share the queue, and an event's tag is its writer. */
  btrlog_event event;
  size_t count;
  while (btrlog_poll(trims, &event, 1, &count, NULL) == BTRLOG_OK && count) {
    if (event.error && event.error->code == BTRLOG_HELD) {
      submit_trim(event.tag, event.error->from, 0); /* that trim has waited already, and went further */
    } else if (event.error && event.error->code != BTRLOG_CLOSED) {
      sqlite3_log(SQLITE_WARNING, "%s", event.error->message);
    }
    btrlog_free(event.error);
  }
  submit_trim(db->writer, db->base, db->lsn);
}

/* A host may close before any trim of its own is due, so this one does not wait. */
void trim_at_open(const Database *db, btrlog_handle reader, uint64_t oldest) {
  uint64_t archived = 0;
  uint64_t base = 0; /* of the last transaction that the archive has */
  if (db->base <= oldest) return;
  if (btrlog_archived(reader, BTRLOG_DEFAULT, &archived, NULL) == BTRLOG_OK) {
    find_base(db, reader, archived < db->lsn ? archived : db->lsn, oldest, &base);
  }
  btrlog_error e;
  if (base > oldest && btrlog_trim(db->writer, NULL, base, BTRLOG_DEFAULT, &e) == BTRLOG_HELD) {
    btrlog_trim(db->writer, NULL, e.from, BTRLOG_DEFAULT, NULL);
  }
  if (base < db->base) trim_soon(db);
}
