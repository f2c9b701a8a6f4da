/* Obeys the commands that internal/rig describes, through btrlog.h. */
#include <btrlog.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static btrlog_handle client, writer, reader, paused;
static btrlog_error e;
static char pattern[BTRLOG_MAX_RECORD_BYTES + 1];
static const char *word[64];

static uint64_t number(int i) { return word[i] ? strtoull(word[i], NULL, 10) : 0; }
static int is(const char *command) { return word[0] && strcmp(word[0], command) == 0; }

static int64_t now(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return t.tv_sec * 1000000000 + t.tv_nsec;
}

static long checked(const char *data, size_t size) { return memcmp(data, pattern, size) == 0 ? (long)size : -1; }

static int take(btrlog_handle cursor, uint64_t limit) {
  static char buffer[BTRLOG_MAX_RECORD_BYTES];
  size_t capacity = 0;
  int code = BTRLOG_OK;
  while (limit && (!code || code == BTRLOG_SHORT_BUFFER)) {
    btrlog_record r[8];
    size_t count = 0;
    code = btrlog_next(cursor, buffer, capacity, r, limit < 8 ? limit : 8, BTRLOG_DEFAULT, &count, &e);
    if (code == BTRLOG_SHORT_BUFFER) capacity = r[0].size;
    for (size_t i = 0; i < count; i++) printf("%lu:%lu:%ld ", r[i].lsn, r[i].position, checked(r[i].data, r[i].size));
    limit -= count;
  }
  return code == BTRLOG_END ? BTRLOG_OK : code;
}

static int scan(uint64_t from, uint64_t to, int mode, uint64_t limit) {
  btrlog_handle cursor = 0;
  int code = btrlog_scan(reader, from, to, mode, &cursor, &e);
  if (!code) code = take(cursor, limit);
  btrlog_close(cursor, BTRLOG_DEFAULT, NULL);
  return code;
}

static int timed(uint64_t rounds, uint64_t appends) {
  int code = 0;
  for (uint64_t lsn = 0; rounds-- && !code;) {
    int64_t began = now();
    for (uint64_t i = 0; i < appends && !code; i++)
      code = btrlog_append(writer, pattern, 128, BTRLOG_DEFAULT, &lsn, &e);
    if (!code) code = btrlog_sync(writer, lsn, BTRLOG_DEFAULT, &e);
    printf("%ld ", now() - began);
  }
  return code;
}

static int obey(uint64_t *n, btrlog_bytes *text) {
  const int64_t t = BTRLOG_DEFAULT, limit = (int64_t)number(2) * 1000000;
  const uint64_t first = number(1);
  if (is("connect")) return btrlog_connect(word + 1, t, &client, &e);
  if (is("create")) return btrlog_create(client, word[1], word + 2, t, &e);
  if (is("update")) return btrlog_update(client, word[1], word + 2, t, &e);
  if (is("delete")) return btrlog_delete(client, word[1], t, &e);
  if (is("set-hold")) return btrlog_set_hold(client, word[1], word + 2, t, &e);
  if (is("release-hold")) return btrlog_release_hold(client, word[1], word + 2, t, &e);
  if (is("delete-held")) return btrlog_delete_held(client, word[1], t, &e);
  if (is("info")) return btrlog_info(client, word[1], t, text, &e);
  if (is("list")) return btrlog_list(client, word[1], t, text, &e);
  if (is("nodes")) return btrlog_nodes(client, t, text, &e);
  if (is("metrics")) return btrlog_metrics(client, text, &e);
  if (is("messages")) return btrlog_messages(client, text, &e);
  if (is("keys")) return btrlog_update_keys(client, word[1], &e);
  if (is("trim-position")) return btrlog_trim_position(client, word[1], number(2), t, &e);
  if (is("writer")) return btrlog_open_writer(client, word[1], word + 2, t, &writer, &e);
  if (is("reopen")) return btrlog_reopen(writer, word + 1, t, &e);
  if (is("state")) return btrlog_state(writer, text, &e);
  if (is("append")) return btrlog_append(writer, pattern, first, limit, n, &e);
  if (is("sync")) return btrlog_sync(writer, first, limit, &e);
  if (is("heartbeat")) return btrlog_heartbeat(writer, &e);
  if (is("trim")) return btrlog_trim(writer, NULL, first, t, &e);
  if (is("close")) return btrlog_close(writer, t, &e);
  if (is("reader")) return btrlog_open_reader(client, word[1], NULL, t, &reader, &e);
  if (is("read")) return btrlog_read(reader, first, t, text, &e);
  if (is("tail")) return btrlog_tail(reader, t, n, &e);
  if (is("archived")) return btrlog_archived(reader, t, n, &e);
  if (is("archive")) return btrlog_archive(writer, first, limit, &e);
  if (is("exit")) exit(0);
  if (is("seek")) return btrlog_seek(reader, first, t, n, &e);
  if (is("silence")) return btrlog_writer_silence(reader, t, n, &e);
  if (is("scan")) return scan(first, number(2), BTRLOG_SCAN, UINT64_MAX);
  if (is("backward")) return scan(first, number(2), BTRLOG_BACKWARD, UINT64_MAX);
  if (is("follow")) return scan(first, 0, BTRLOG_FOLLOW, number(2));
  if (is("cursor")) return btrlog_scan(reader, 0, 0, (int)first, &paused, &e);
  if (is("next")) return take(paused, first);
  if (is("block-signals")) return btrlog_block_signals(&e);
  if (is("time")) return timed(first, number(2));
  if (is("batch")) {
    struct iovec records[] = {{pattern, number(3)}, {pattern, number(4)}};
    return btrlog_append_batch(writer, records, 2, &first, limit, n, &e);
  }
  if (!is("committed")) abort();
  btrlog_words words = {0};
  int code = btrlog_progress(writer, &words, &e);
  printf("%lu %lu", words.committed, words.position);
  return code;
}

int main(void) {
  static char output[1 << 16];
  (void)setvbuf(stdout, output, _IOFBF, sizeof output);
  for (size_t i = 0; i < sizeof pattern; i++) pattern[i] = (char)(i % 251);
  for (char line[4096]; fgets(line, sizeof line, stdin); (void)fflush(stdout)) {
    for (int i = 0; i < 63; i++) word[i] = strtok(i ? NULL : line, " \n");
    uint64_t n = UINT64_MAX;
    btrlog_bytes text = {0};
    int code = obey(&n, &text);
    if (text.data && is("read")) n = checked(text.data, text.size);
    if (n != UINT64_MAX) {
      printf("%lu", n);
    } else if (text.data) {
      printf("%s", text.data);
    }
    btrlog_free(text.data);
    if (!code) {
      puts("\n=ok");
      continue;
    }
    printf("\n=%s|%d|%d|%d|%ld|%lu|%lu|%lu|%s|%s|%s|%s\n", btrlog_code_name(code), e.unknown, e.retryable, e.denied,
           e.retry_after_ns, e.from, e.to, e.epoch, e.op, e.log, e.missing, e.message);
  }
  btrlog_close(client, BTRLOG_DEFAULT, NULL);
}
