/* The functions of btrlog.h. They check their pointers, because a fault in Go could end the host. */
#include <stdlib.h>

#include "exports.h"
#include "gate.h"

/* Sets code to the result of a Go function. */
#define GO(call)                      \
  do {                                \
    sigset_t saved;                   \
    code = gate_enter(&saved, error); \
    if (code == BTRLOG_OK) {          \
      code = (call);                  \
      gate_leave(&saved);             \
    }                                 \
  } while (0)

/* Returns from the calling function if an argument is missing. */
#define NEED(condition) \
  if (!(condition)) return gate_refuse(error, BTRLOG_INVALID, "an argument is NULL or 0: " #condition)

/* Is a pointer to a btrlog_op that lives until the end of the calling block. */
#define OP(name, on, limit, ...) \
  (&(btrlog_op){.code = BTRLOG_OP_##name, .handle = (on), .timeout = (limit), __VA_ARGS__})

/* Go returns a negative code from a long wait every 50 ms, so that the host's signals get through. */
static int finish(int code, btrlog_result *result, btrlog_error *error) {
  while (code < 0) GO(goResume(result, error));
  return code;
}

/* A sync or a close that cannot reach its writer says nothing about the records, which may well be in the log. */
static int doubt(const btrlog_op *op, int code, btrlog_error *error) {
  if (!error || (code != BTRLOG_CLOSED && code != BTRLOG_FORKED)) return code;
  if (op->code == BTRLOG_OP_SYNC || op->code == BTRLOG_OP_CLOSE) error->unknown = 1;
  if (op->code == BTRLOG_OP_SYNC && !error->to) error->to = op->number;
  return code;
}

int btrlog_call(const btrlog_op *op, btrlog_result *result, btrlog_error *error) {
  NEED(op && result);
  btrlog_result own = {0}; /* the caller's stays untouched after a failure */
  int code;
  GO(goCall((btrlog_op *)op, &own, error));
  code = finish(code, &own, error);
  if (code == BTRLOG_OK) *result = own;
  return doubt(op, code, error);
}

/* Runs an operation that has no output. */
static int run(const btrlog_op *op, btrlog_error *error) {
  btrlog_result result;
  return btrlog_call(op, &result, error);
}

/* An operation returns a number or a handle, never both. */
static int for_word(const btrlog_op *op, uint64_t *output, btrlog_error *error) {
  NEED(output);
  btrlog_result result = {0};
  int code = btrlog_call(op, &result, error);
  if (code == BTRLOG_OK) *output = result.number | result.handle;
  return code;
}

static int for_bytes(const btrlog_op *op, btrlog_bytes *output, btrlog_error *error) {
  NEED(output);
  btrlog_result result = {0};
  int code = btrlog_call(op, &result, error);
  if (code == BTRLOG_OK) *output = result.bytes;
  return code;
}

void btrlog_free(void *memory) { free(memory); }
uint32_t btrlog_abi(void) { return BTRLOG_ABI; }
const char *btrlog_version(void) { return BTRLOG_VERSION; }

const char *btrlog_code_name(int code) {
  static const char *const names[] = {"ok",        "fenced",      "writer_active", "unavailable", "overloaded",
                                      "denied",    "window_full", "trimmed",       "data_loss",   "too_large",
                                      "not_found", "exists",      "closed",        "invalid",     "key",
                                      "tampered",  "forked",      "short_buffer",  "end",         "held"};
  return (size_t)code < sizeof names / sizeof *names ? names[code] : "unknown_code";
}

int btrlog_connect(btrlog_options options, int64_t timeout, btrlog_handle *client, btrlog_error *error) {
  return for_word(OP(CONNECT, 0, timeout, .options = options), client, error);
}

int btrlog_close(btrlog_handle handle, int64_t timeout, btrlog_error *error) {
  return run(OP(CLOSE, handle, timeout), error);
}

int btrlog_cancel(btrlog_handle handle, btrlog_error *error) {
  int code;
  GO(goCancel(handle, error));
  return code;
}

int btrlog_state(btrlog_handle handle, btrlog_bytes *lines, btrlog_error *error) {
  return for_bytes(OP(STATE, handle, BTRLOG_DEFAULT), lines, error);
}

int btrlog_metrics(btrlog_handle client, btrlog_bytes *text, btrlog_error *error) {
  return for_bytes(OP(METRICS, client, BTRLOG_DEFAULT), text, error);
}

int btrlog_messages(btrlog_handle client, btrlog_bytes *lines, btrlog_error *error) {
  return for_bytes(OP(MESSAGES, client, BTRLOG_DEFAULT), lines, error);
}

int btrlog_update_keys(btrlog_handle client, const char *keys, btrlog_error *error) {
  return run(OP(UPDATE_KEYS, client, BTRLOG_DEFAULT, .text = keys), error);
}

int btrlog_nodes(btrlog_handle client, int64_t timeout, btrlog_bytes *lines, btrlog_error *error) {
  return for_bytes(OP(NODES, client, timeout), lines, error);
}

int btrlog_create(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout, btrlog_error *error) {
  return run(OP(CREATE, client, timeout, .text = log, .options = options), error);
}

int btrlog_update(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout, btrlog_error *error) {
  return run(OP(UPDATE, client, timeout, .text = log, .options = options), error);
}

int btrlog_delete(btrlog_handle client, const char *log, int64_t timeout, btrlog_error *error) {
  return run(OP(DELETE, client, timeout, .text = log), error);
}

int btrlog_info(btrlog_handle client, const char *log, int64_t timeout, btrlog_bytes *lines, btrlog_error *error) {
  return for_bytes(OP(INFO, client, timeout, .text = log), lines, error);
}

int btrlog_list(btrlog_handle client, const char *prefix, int64_t timeout, btrlog_bytes *lines, btrlog_error *error) {
  return for_bytes(OP(LIST, client, timeout, .text = prefix), lines, error);
}

int btrlog_trim(btrlog_handle handle, const char *log, uint64_t before, int64_t timeout, btrlog_error *error) {
  return run(OP(TRIM, handle, timeout, .text = log, .number = before), error);
}

int btrlog_trim_position(btrlog_handle handle, const char *log, uint64_t before, int64_t timeout, btrlog_error *error) {
  return run(OP(TRIM_POSITION, handle, timeout, .text = log, .number = before), error);
}

int btrlog_set_hold(btrlog_handle client, const char *log, btrlog_options hold, int64_t timeout, btrlog_error *error) {
  return run(OP(SET_HOLD, client, timeout, .text = log, .options = hold), error);
}

int btrlog_release_hold(btrlog_handle client, const char *log, btrlog_options hold, int64_t timeout,
                        btrlog_error *error) {
  return run(OP(RELEASE_HOLD, client, timeout, .text = log, .options = hold), error);
}

int btrlog_delete_held(btrlog_handle client, const char *log, int64_t timeout, btrlog_error *error) {
  return run(OP(DELETE_HELD, client, timeout, .text = log), error);
}

int btrlog_open_writer(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout,
                       btrlog_handle *writer, btrlog_error *error) {
  return for_word(OP(OPEN_WRITER, client, timeout, .text = log, .options = options), writer, error);
}

int btrlog_reopen(btrlog_handle writer, btrlog_options options, int64_t timeout, btrlog_error *error) {
  return run(OP(REOPEN, writer, timeout, .options = options), error);
}

int btrlog_append(btrlog_handle writer, const void *data, size_t size, int64_t timeout, uint64_t *lsn,
                  btrlog_error *error) {
  return btrlog_append_batch(writer, &(struct iovec){(void *)data, size}, 1, NULL, timeout, lsn, error);
}

int btrlog_append_batch(btrlog_handle writer, const struct iovec *records, size_t count, const uint64_t *position,
                        int64_t timeout, uint64_t *last, btrlog_error *error) {
  btrlog_op *op = OP(APPEND, writer, timeout, .records = records, .count = count);
  if (position) {
    op->code = BTRLOG_OP_APPEND_AT;
    op->number = *position;
  }
  return for_word(op, last, error);
}

int btrlog_sync(btrlog_handle writer, uint64_t lsn, int64_t timeout, btrlog_error *error) {
  return run(OP(SYNC, writer, timeout, .number = lsn), error);
}

int btrlog_heartbeat(btrlog_handle writer, btrlog_error *error) {
  int code;
  GO(goHeartbeat(writer, error));
  return code;
}

int btrlog_progress(btrlog_handle writer, btrlog_words *words, btrlog_error *error) {
  NEED(words);
  int code;
  GO(goProgress(writer, words, error));
  return code;
}

int btrlog_publish(btrlog_handle writer, btrlog_words *words, btrlog_error *error) {
  NEED(words);
  int code;
  GO(goPublish(writer, words, error));
  return code;
}

int btrlog_open_reader(btrlog_handle client, const char *log, btrlog_options options, int64_t timeout,
                       btrlog_handle *reader, btrlog_error *error) {
  return for_word(OP(OPEN_READER, client, timeout, .text = log, .options = options), reader, error);
}

int btrlog_read(btrlog_handle handle, uint64_t lsn, int64_t timeout, btrlog_bytes *record, btrlog_error *error) {
  return for_bytes(OP(READ, handle, timeout, .number = lsn), record, error);
}

int btrlog_tail(btrlog_handle reader, int64_t timeout, uint64_t *lsn, btrlog_error *error) {
  return for_word(OP(TAIL, reader, timeout), lsn, error);
}

int btrlog_archived(btrlog_handle handle, int64_t timeout, uint64_t *lsn, btrlog_error *error) {
  return for_word(OP(ARCHIVED, handle, timeout), lsn, error);
}

int btrlog_archive(btrlog_handle writer, uint64_t lsn, int64_t timeout, btrlog_error *error) {
  return run(OP(ARCHIVE, writer, timeout, .number = lsn), error);
}

int btrlog_seek(btrlog_handle reader, uint64_t position, int64_t timeout, uint64_t *lsn, btrlog_error *error) {
  return for_word(OP(SEEK, reader, timeout, .number = position), lsn, error);
}

int btrlog_writer_silence(btrlog_handle reader, int64_t timeout, uint64_t *nanoseconds, btrlog_error *error) {
  return for_word(OP(WRITER_SILENCE, reader, timeout), nanoseconds, error);
}

int btrlog_scan(btrlog_handle reader, uint64_t from, uint64_t to, int mode, btrlog_handle *cursor,
                btrlog_error *error) {
  NEED(cursor);
  int code;
  GO(goScan(reader, from, to, mode, cursor, error));
  return code;
}

int btrlog_next(btrlog_handle cursor, void *buffer, size_t capacity, btrlog_record *records, size_t max,
                int64_t timeout, size_t *count, btrlog_error *error) {
  NEED(records && max && count && (buffer || !capacity));
  if (!capacity) buffer = records; /* Go rejects the small addresses that some hosts give to empty buffers */
  /* goNext never waits. If it has no record, wait once, and ask again. */
  int code;
  GO(goNext(cursor, buffer, capacity, records, max, count, error));
  if (code != BTRLOG_OK || *count > 0 || timeout == BTRLOG_NO_WAIT) return code;
  code = run(OP(AWAIT, cursor, timeout), error);
  if (code == BTRLOG_OK) GO(goNext(cursor, buffer, capacity, records, max, count, error));
  return code;
}

int btrlog_queue_new(btrlog_handle *queue, int *descriptor, btrlog_error *error) {
  NEED(queue && descriptor);
  int code;
  GO(goNewQueue(queue, descriptor, error));
  return code;
}

int btrlog_submit(btrlog_handle queue, const btrlog_op *op, uint64_t tag, btrlog_error *error) {
  NEED(op);
  int code;
  GO(goSubmit(queue, (btrlog_op *)op, tag, error));
  return doubt(op, code, error);
}

int btrlog_watch(btrlog_handle queue, btrlog_handle handle, uint64_t tag, btrlog_error *error) {
  int code;
  GO(goWatch(queue, handle, tag, error));
  return code;
}

int btrlog_poll(btrlog_handle queue, btrlog_event *events, size_t max, size_t *count, btrlog_error *error) {
  NEED(events && max && count);
  int code;
  GO(goPoll(queue, events, max, count, error));
  return code;
}
