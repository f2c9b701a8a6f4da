/* Keeps Go's runtime from harming the process that hosts it.
 *
 * A Go archive starts its runtime from .init_array, when it is loaded. Every child that is forked after that lacks
 * the runtime's threads. The Makefile therefore renames that section, and start() calls its one entry. */
#include "gate.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <unistd.h>

#include "exports.h"

extern void (*const go_entry)(int argc, char **argv);

/* The runtime's sigtable, by signal number. The Makefile exposes it, and checks its size. */
enum { SIGNALS = 65 };
extern struct {
  int32_t flags;
  GoString name;
} go_signals[SIGNALS];

enum { IDLE, RUNNING, FORKED };
static atomic_int state = IDLE;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static sigset_t asynchronous;
static _Thread_local int blocked_for_good;
static char **volatile arguments; /* the runtime reads them for ever */

int gate_refuse(btrlog_error *error, int code, const char *message) {
  if (error) {
    memset(error, 0, sizeof *error);
    error->code = code;
    (void)snprintf(error->message, sizeof error->message, "btrlog: %s", message);
  }
  return code;
}

/* A child has its parent's sockets and LSNs. If it ran any Go, it would send a record under the parent's next LSN. */
static void in_child(void) { state = FORKED; }

/* Returns what the kernel gives a new program: arguments, environment and auxiliary vector, one after the other. */
static char **copy_arguments(void) {
  enum { TYPES = 64 };
  size_t variables = 0;
  size_t bytes = 0;
  for (; environ && environ[variables]; variables++) bytes += strlen(environ[variables]) + 1;
  /* The three are the program's name, and the NULL that ends each of the two lists. The texts follow the words. */
  size_t words = variables + 3 + (size_t)2 * TYPES;
  char **block = calloc(1, words * sizeof *block + bytes);
  if (!block) return NULL;
  block[0] = "libbtrlog";
  char *text = (char *)(block + words);
  for (size_t i = 0; i < variables; i++) {
    block[2 + i] = text;
    text = stpcpy(text, environ[i]) + 1;
  }
  /* The kernel's seed is equal in all children of one parent, so their random numbers would be too. */
  static char seed[16];
  unsigned long *vector = (unsigned long *)(block + variables + 3);
  for (unsigned long type = 1; type < TYPES; type++) {
    unsigned long value = getauxval(type);
    if (type == AT_RANDOM) value = getrandom(seed, sizeof seed, 0) == sizeof seed ? (unsigned long)seed : 0;
    if (value) {
      *vector++ = type;
      *vector++ = value;
    }
  }
  return block;
}

/* Starts the runtime, once in a process. If that fails, the state is not RUNNING afterwards. */
static void start(void) {
  if (state == FORKED || pthread_atfork(NULL, NULL, in_child) != 0) return;
  arguments = copy_arguments();
  if (!arguments) return;

  /* Go needs the faults and SIGURG. A blocked SIGPIPE from one of our sockets would hit the host after the call. */
  static const int needed[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS, SIGABRT, SIGURG, SIGPIPE};
  sigfillset(&asynchronous);
  for (size_t i = 0; i < sizeof needed / sizeof *needed; i++) sigdelset(&asynchronous, needed[i]);

  /* Go leaves a signal without flags alone. Otherwise it would move the host's handler to a stack of 32 KiB, and its
   * threads would unblock SIGCHLD, SIGPROF and SIGRTMIN. */
  for (int number = 1; number < SIGNALS; number++) {
    if (sigismember(&asynchronous, number) == 1) go_signals[number].flags = 0;
  }

  /* Go preempts only its own threads. One of the host may have lost its signal stack since its first call, as Rust's
   * main thread has when the handlers of exit run. Go would then end the process. */
  sigaddset(&asynchronous, SIGURG);

  /* Go's threads inherit this mask, so they take no signal that the host waits for. */
  sigset_t all, saved;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &saved);
  struct rlimit files;
  int have_limit = getrlimit(RLIMIT_NOFILE, &files) == 0;
  go_entry(1, arguments);
  goReady();
  if (have_limit) setrlimit(RLIMIT_NOFILE, &files); /* Go has raised it, which endangers select(2) */
  state = RUNNING;
  (void)atexit(btrlog_before_exit); /* it fails only without memory */
  pthread_sigmask(SIG_SETMASK, &saved, NULL);
}

/* Go ends the process if it cannot start. This names what it would lack, or returns NULL. */
static const char *shortage(void) {
  const size_t needed = (size_t)3 << 30;
  void *room = mmap(NULL, needed, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (room == MAP_FAILED) return "the library needs 3 GiB of free address space; raise 'ulimit -v'";
  munmap(room, needed);
  int files[6];
  int opened = 0;
  while (opened < 6 && pipe2(files + opened, O_CLOEXEC) == 0) opened += 2;
  for (int i = 0; i < opened; i++) close(files[i]);
  return opened < 6 ? "too many open files; raise 'ulimit -n'" : NULL;
}

/* Another thread may hold this lock during a fork, and does not exist in the child. So the child gets a new lock. */
static pthread_mutex_t probing = PTHREAD_MUTEX_INITIALIZER;
static void forget_probe(void) { pthread_mutex_init(&probing, NULL); }
__attribute__((constructor)) static void loaded(void) { pthread_atfork(NULL, NULL, forget_probe); }

int gate_enter(sigset_t *saved, btrlog_error *error) {
  const char *lacking = NULL;
  if (state == IDLE) {
    pthread_mutex_lock(&probing); /* two probes at once would need twice the room */
    if (state == IDLE) lacking = shortage();
    if (!lacking) pthread_once(&once, start);
    pthread_mutex_unlock(&probing);
  }
  switch (atomic_load(&state)) {
    case IDLE:
      return gate_refuse(error, BTRLOG_UNAVAILABLE, lacking ? lacking : "out of memory while the library started");
    case FORKED:
      return gate_refuse(error, BTRLOG_FORKED,
                         "this process was forked after its parent had used the library; "
                         "fork before the first call, or exec a new program");
    default:
      /* A handler without SA_ONSTACK would run on a goroutine's small stack. */
      if (!blocked_for_good) pthread_sigmask(SIG_BLOCK, &asynchronous, saved);
      return BTRLOG_OK;
  }
}

void gate_leave(const sigset_t *saved) {
  if (!blocked_for_good) pthread_sigmask(SIG_SETMASK, saved, NULL);
}

void btrlog_before_exit(void) {
  sigset_t saved;
  if (state != RUNNING || gate_enter(&saved, NULL) != BTRLOG_OK) return;
  goBeforeExit();
  gate_leave(&saved);
}

int btrlog_block_signals(btrlog_error *error) {
  sigset_t saved;
  int code = gate_enter(&saved, error);
  if (code != BTRLOG_OK) return code;

  goAdoptThread(); /* a thread's first call into Go unblocks SIGURG */
  pthread_sigmask(SIG_BLOCK, &asynchronous, NULL);
  blocked_for_good = 1;
  return BTRLOG_OK;
}
