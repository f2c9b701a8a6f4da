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

/* Returns a trim that stops at a hold. It needs options for as long as it is used. */
static btrlog_op trim_op(const Database *db, uint64_t before, btrlog_options options) {
  return (btrlog_op){
      .code = BTRLOG_OP_TRIM, .handle = db->writer, .timeout = BTRLOG_DEFAULT, .number = before, .options = options};
}

/* No commit should wait for the object store. The next sweep or open makes up for a trim that fails. */
void trim_soon(const Database *db) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, open_trims);
  /* First take the outcomes of earlier trims. All databases share the queue. */
  btrlog_event event;
  size_t count;
  while (btrlog_poll(trims, &event, 1, &count, NULL) == BTRLOG_OK && count) {
    if (event.error && event.error->code != BTRLOG_CLOSED) sqlite3_log(SQLITE_WARNING, "%s", event.error->message);
    btrlog_free(event.error);
  }
  char lsn[24];
  (void)snprintf(lsn, sizeof lsn, "%" PRIu64, db->lsn);
  const char *options[] = {"up_to_holds", "true", "once_archived", lsn, NULL};
  btrlog_op op = trim_op(db, db->base, options);
  op.timeout = patience_ns;
  btrlog_submit(trims, &op, 0, NULL);
}

/* A host may close before any trim of its own is due, so this one does not wait. */
void trim_at_open(const Database *db, btrlog_handle reader, uint64_t oldest) {
  uint64_t archived = 0;
  uint64_t base = 0; /* of the last transaction that the archive has */
  if (db->base <= oldest) return;
  if (btrlog_archived(reader, BTRLOG_DEFAULT, &archived, NULL) == BTRLOG_OK) {
    find_base(db, reader, archived < db->lsn ? archived : db->lsn, oldest, &base);
  }
  const char *options[] = {"up_to_holds", "true", NULL};
  btrlog_op op = trim_op(db, base, options);
  if (base > oldest) btrlog_call(&op, &(btrlog_result){0}, NULL);
  if (base < db->base) trim_soon(db);
}
