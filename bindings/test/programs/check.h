/* What the test programs in C share. Their arguments are a case, which is also its log's name, and a node. */
#include <btrlog.h>
#include <dirent.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHECK(condition)                                                                   \
  do {                                                                                     \
    if (!(condition)) {                                                                    \
      (void)fprintf(stderr, "%s:%d: %s; %s\n", __FILE__, __LINE__, #condition, e.message); \
      _Exit(1);                                                                            \
    }                                                                                      \
  } while (0)
#define GIVES(code, function, ...) CHECK(btrlog_##function(__VA_ARGS__, &e) == BTRLOG_##code)
#define OK(...) GIVES(OK, __VA_ARGS__)
#define T BTRLOG_DEFAULT
#define HOUR 3600000000000

static _Thread_local btrlog_error e;
static const char *name, *nodes;
static btrlog_handle client, writer, reader;

static inline int try_connect(void) {
  return btrlog_connect((const char *[]){"nodes", nodes, "timeout", "2m", NULL}, T, &client, &e);
}

static inline void open_log(const char *window) {
  CHECK(try_connect() == BTRLOG_OK);
  int code = btrlog_create(client, name, (const char *[]){"window", window, NULL}, T, &e);
  CHECK(code == BTRLOG_OK || code == BTRLOG_EXISTS);
  OK(open_writer, client, name, NULL, T, &writer);
  OK(open_reader, client, name, NULL, T, &reader);
}

static inline uint64_t commit(const char *text) {
  uint64_t lsn = 0;
  OK(append, writer, text, strlen(text), T, &lsn);
  OK(sync, writer, lsn, T);
  return lsn;
}

static inline int entries(const char *path) {
  int count = -2;
  DIR *dir = opendir(path);
  CHECK(dir);
  while (readdir(dir)) count++;
  closedir(dir);
  return count;
}

typedef struct {
  const char *name;
  void (*run)(void);
} Case;

/* Without arguments, this lists the cases. */
static inline int run_case(int argc, char **argv, const Case *c) {
  for (; c->name && (argc < 3 || strcmp(c->name, argv[1]) != 0); c++) {
    if (argc < 3) puts(c->name);
  }
  if (!c->name) return argc > 1;
  name = argv[1];
  nodes = argv[2];
  c->run();
  return 0;
}
