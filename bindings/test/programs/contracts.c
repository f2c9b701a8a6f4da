/* The contracts of btrlog.h that only C can break or see. This program and the shim run under sanitizers. */
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <stdatomic.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"

static btrlog_handle queue, cursor;
static int descriptor;

static void bad_arguments(void) {
  open_log("0");
  uint64_t n = 77;
  btrlog_bytes bytes;
  OK(queue_new, &queue, &descriptor);
  const btrlog_handle bad[] = {0, 1, UINT64_MAX, writer + 1000000, queue};
  for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
    for (uint64_t code = BTRLOG_OP_STATE; code < BTRLOG_OP_PUT_BACK + 3; code++) {
      GIVES(INVALID, call, (&(btrlog_op){.code = code, .handle = bad[i], .timeout = T}), &(btrlog_result){0});
    }
    GIVES(INVALID, heartbeat, bad[i]);
    GIVES(INVALID, publish, bad[i], &(btrlog_words){0});
    GIVES(INVALID, scan, bad[i], 0, 0, 0, &n);
    GIVES(INVALID, next, bad[i], NULL, 0, &(btrlog_record){0}, 1, T, &n);
    GIVES(INVALID, watch, queue, bad[i], 0);
  }
  GIVES(INVALID, connect, NULL, T, &n);
  GIVES(INVALID, connect, ((const char *[]){"nodes", NULL}), T, &n);
  GIVES(KEY, connect, ((const char *[]){"nodes", nodes, "key_file", "", NULL}), T, &n);
  GIVES(INVALID, create, client, NULL, NULL, T);
  GIVES(INVALID, create, client, "other", NULL, BTRLOG_NO_WAIT);
  GIVES(INVALID, open_writer, client, name, NULL, T, NULL);
  GIVES(INVALID, append, reader, "x", 1, T, &n);
  GIVES(INVALID, append, writer, NULL, 1, T, &n);
  GIVES(INVALID, append, writer, "x", 1, T, NULL);
  GIVES(TOO_LARGE, append, writer, "x", SIZE_MAX, T, &n);
  GIVES(INVALID, append_batch, writer, NULL, 1, NULL, T, &n);
  GIVES(INVALID, append_batch, writer, NULL, 0, NULL, 0, &n);
  GIVES(TOO_LARGE, append_batch, writer, &(struct iovec){0}, SIZE_MAX, NULL, T, &n);
  GIVES(INVALID, sync, writer, UINT64_MAX, T);
  GIVES(INVALID, trim, writer, "other", 1, T);
  GIVES(INVALID, read, reader, 1, T, NULL);
  GIVES(INVALID, progress, writer, NULL);
  GIVES(INVALID, scan, reader, 0, 0, 9, &n);
  GIVES(INVALID, call, NULL, NULL);
  GIVES(INVALID, submit, queue, NULL, 0);
  GIVES(INVALID, poll, queue, NULL, 1, &n);
  GIVES(INVALID, next, cursor, NULL, 1, &(btrlog_record){0}, 1, T, &n);
  static char endless[5000];
  GIVES(INVALID, create, client, name, ((const char *[]){memset(endless, 'x', sizeof endless - 1), "", NULL}), T);
  CHECK(strcmp(e.message + sizeof e.message - 4, "...") == 0);
  CHECK(n == 77 && btrlog_close(0, T, NULL) == BTRLOG_INVALID && *btrlog_code_name(-1));
  OK(append, writer, NULL, 0, INT64_MAX, &n);
  OK(read, writer, 1, INT64_MAX, &bytes);
  CHECK(n == 1 && bytes.size == 0 && bytes.data[0] == 0);
  btrlog_free(bytes.data);
}

static atomic_int progress;

static void *append_until_closed(void *unused) {
  uint64_t lsn = 0;
  for (; !btrlog_append(writer, "x", 1, T, &lsn, &e) && !btrlog_sync(writer, lsn, T, &e); lsn = 0) progress++;
  CHECK(e.code == BTRLOG_CLOSED && e.unknown == (lsn != 0));
  return unused;
}

static void *follow_until(void *code) {
  CHECK(btrlog_next(cursor, NULL, 0, &(btrlog_record){0}, 1, HOUR, &(size_t){0}, &e) == *(int *)code);
  progress++;
  return NULL;
}

static void close_races(void) {
  for (int round = 0; round < 40; round++) {
    open_log("4");
    OK(scan, reader, 1000000, 0, BTRLOG_FOLLOW, &cursor);
    pthread_t threads[8];
    int closed = BTRLOG_CLOSED;
    progress = 0;
    for (int i = 0; i < 8; i++) pthread_create(&threads[i], NULL, i ? append_until_closed : follow_until, &closed);
    while (progress < round) sched_yield();
    if (round % 2) OK(close, writer, T);
    if (round % 3) OK(close, cursor, T);
    OK(close, client, T);
    for (int i = 0; i < 8; i++) pthread_join(threads[i], NULL);
    GIVES(CLOSED, close, reader, T);
  }
}

/* However a sync or a close is refused, the records that it would wait for may commit. */
static void refused_waits(void) {
  open_log("0");
  btrlog_op waits[] = {{BTRLOG_OP_SYNC, writer, T, .number = commit("x")}, {BTRLOG_OP_CLOSE, writer, .timeout = T}};
  OK(queue_new, &queue, &descriptor);
  OK(close, queue, T);
  pid_t child = fork();
  int code = child ? BTRLOG_CLOSED : BTRLOG_FORKED, status = 0;
  if (child) OK(close, client, T);
  for (int i = 0; i < 2; i++) CHECK(btrlog_call(&waits[i], &(btrlog_result){0}, &e) == code && e.unknown);
  for (int i = 0; i < 2; i++) CHECK(btrlog_submit(queue, &waits[i], 0, &e) == code && e.unknown);
  CHECK(btrlog_append(writer, "x", 1, T, &(uint64_t){0}, &e) == code && !e.unknown);
  if (!child) _Exit(0);
  CHECK(waitpid(child, &status, 0) == child && status == 0);
}

static void cancel(void) {
  open_log("0");
  OK(scan, reader, 0, 0, BTRLOG_FOLLOW, &cursor);
  pthread_t thread;
  int cancelled = BTRLOG_UNAVAILABLE;
  pthread_create(&thread, NULL, follow_until, &cancelled);
  while (!progress) OK(cancel, cursor);
  pthread_join(thread, NULL);
  commit("x");
  follow_until(&(int){BTRLOG_SHORT_BUFFER});
}

static int readable(int milliseconds) { return poll(&(struct pollfd){descriptor, POLLIN, 0}, 1, milliseconds) == 1; }

static btrlog_event await(uint64_t kind) {
  for (btrlog_event event;;) {
    size_t count;
    CHECK(readable(120000));
    OK(poll, queue, &event, 1, &count);
    CHECK(count == 1);
    if (event.kind == kind) return event;
  }
}

static void events(void) {
  open_log("2");
  OK(queue_new, &queue, &descriptor);
  CHECK(fcntl(descriptor, F_GETFD) & FD_CLOEXEC && fcntl(descriptor, F_GETFL) & O_NONBLOCK);
  static btrlog_words words;
  OK(publish, writer, &words);
  OK(watch, queue, writer, 5);
  GIVES(INVALID, watch, queue, writer, 6);
  CHECK(!readable(0));
  uint64_t lsn = 0;
  while (lsn < 200) lsn = commit("x");
  int wakeups = 0;
  for (lsn = 0; lsn < 200; wakeups++) lsn = await(BTRLOG_COMMITTED).result.number;
  CHECK(wakeups <= 3 && __atomic_load_n(&words.committed, __ATOMIC_ACQUIRE) == 200 && !readable(0));

  for (int refusals = 0; refusals < 20;) {
    if (btrlog_append(writer, "x", 1, BTRLOG_NO_WAIT, &lsn, &e) == BTRLOG_OK) continue;
    CHECK(e.code == BTRLOG_WINDOW_FULL && await(BTRLOG_SPACE).tag == 5);
    refusals++;
  }
  btrlog_op op = {BTRLOG_OP_APPEND, writer, T, .records = &(struct iovec){&lsn, sizeof lsn}, .count = 1};
  for (int i = 0; i < 100; i++) OK(submit, queue, &op, ++lsn);
  CHECK(commit("behind them") == lsn + 1);
  for (int i = 0; i < 100; i++) {
    btrlog_event done = await(BTRLOG_DONE);
    btrlog_bytes record;
    OK(read, writer, done.tag, T, &record);
    CHECK(!done.error && done.result.number == done.tag && memcmp(record.data, &done.tag, sizeof lsn) == 0);
    btrlog_free(record.data);
  }

  OK(scan, reader, lsn + 2, 0, BTRLOG_FOLLOW, &cursor);
  OK(watch, queue, cursor, 8);
  for (int i = 0; i < 5; i++) {
    commit("");
    for (size_t count = 0; count == 0;) {
      CHECK(await(BTRLOG_READABLE).tag == 8);
      OK(next, cursor, NULL, 0, &(btrlog_record){0}, 1, BTRLOG_NO_WAIT, &count);
    }
  }

  open_log("2");
  btrlog_append(op.handle, "x", 1, T, &lsn, NULL);
  btrlog_error *why = await(BTRLOG_ENDED).error;
  CHECK(why && why->code == BTRLOG_FENCED && words.ended == BTRLOG_FENCED);
  btrlog_free(why);
  GIVES(FENCED, close, op.handle, T);
  GIVES(CLOSED, submit, queue, &op, 0);
  OK(close, queue, T);
  op.handle = writer;
  GIVES(CLOSED, submit, queue, &op, 0);
}

static long resident_kib(void) {
  char line[100] = "", *rest;
  FILE *file = fopen("/proc/self/statm", "r");
  CHECK(file && fgets(line, sizeof line, file) && fclose(file) == 0 && strtol(line, &rest, 10));
  return strtol(rest, NULL, 10) * 4;
}

/* 1,000 connects and closes, with more than a million calls in between. Half of the clients leave everything open. */
static void endurance(void) {
  long least[2] = {1L << 40, 1L << 40};
  int files[2] = {1 << 30, 1 << 30};
  for (int round = 0; round < 1000; round++) {
    open_log("0");
    OK(queue_new, &queue, &descriptor);
    OK(watch, queue, writer, 0);
    OK(submit, queue, (&(btrlog_op){BTRLOG_OP_OPEN_READER, client, T, .text = name}), 0);
    OK(scan, reader, commit("x"), 0, BTRLOG_FOLLOW, &cursor);
    for (uint64_t i = 0, lsn; i < 250; i++) {
      btrlog_bytes record;
      char buffer[64];
      OK(append, writer, "record", 6, T, &lsn);
      OK(read, writer, lsn, T, &record);
      btrlog_free(record.data);
      GIVES(INVALID, heartbeat, reader);
      OK(next, cursor, buffer, sizeof buffer, &(btrlog_record){0}, 1, BTRLOG_NO_WAIT, &(size_t){0});
    }
    if (round % 2) OK(close, writer, T);
    OK(close, queue, T);
    OK(close, client, T);
    if (round % 600 < 200 || round % 600 >= 400) continue;
    long memory = resident_kib();
    int open = entries("/proc/self/fd"), late = round / 600;
    if (memory < least[late]) least[late] = memory;
    if (open < files[late]) files[late] = open;
  }
  (void)snprintf(e.message, sizeof e.message, "%ld KiB and %d files, then %ld and %d", least[0], files[0], least[1],
                 files[1]);
  CHECK(least[1] < least[0] + 16384 && files[1] <= files[0]);
}

int main(int argc, char **argv) {
  static const Case cases[] = {{"bad-arguments", bad_arguments},
                               {"close-races", close_races},
                               {"refused-waits", refused_waits},
                               {"cancel", cancel},
                               {"events", events},
                               {"endurance", endurance},
                               {0}};
  return run_case(argc, argv, cases);
}
