/* The ways in which Go's runtime could harm its host. */
#include <signal.h>
#include <stdatomic.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <ucontext.h>
#include <unistd.h>

#include "check.h"

static int status_of(pid_t child) {
  int status = -1;
  CHECK(waitpid(child, &status, 0) == child);
  return status;
}

/* This fails if a new Go starts at load again, or expects its arguments in another form. */
static void late_start(void) {
  CHECK(btrlog_abi() == BTRLOG_ABI && *btrlog_version() && entries("/proc/self/task") == 1);
  CHECK(setenv("GOTRACEBACK", "crash", 1) == 0 && setenv("GODEBUG", "inittrace=1", 1) == 0);
  FILE *trace = tmpfile();
  int errors = dup(2);
  CHECK(trace && dup2(fileno(trace), 2) == 2);
  btrlog_cancel(0, NULL);
  CHECK(dup2(errors, 2) == 2 && lseek(fileno(trace), 0, SEEK_END) > 0 && clearenv() == 0);
  open_log("0");
  CHECK(commit("x") == 1 && entries("/proc/self/task") > 1);
}

static void fork_before_use(void) {
  for (uint64_t i = 1; i <= 3; i++) {
    pid_t child = i < 3 ? fork() : 0;
    if (child == 0) {
      open_log("0");
      CHECK(commit("x") == i);
      exit(0);
    }
    CHECK(status_of(child) == 0);
  }
}

static void fork_with_writer(void) {
  open_log("0");
  uint64_t lsn = commit("first");
  pid_t child = fork();
  if (child == 0) {
    GIVES(FORKED, append, writer, "child", 5, T, &lsn);
    GIVES(FORKED, heartbeat, writer);
    GIVES(FORKED, close, writer, T);
    CHECK(try_connect() == BTRLOG_FORKED);
    exit(0);
  }
  CHECK(status_of(child) == 0 && system("true") == 0 && commit("parent") == 2);
  open_log("0");
  btrlog_bytes record;
  OK(read, reader, 2, T, &record);
  CHECK(strcmp(record.data, "parent") == 0);
}

static void signals_blocked_later(void) {
  open_log("0");
  const int signals[] = {SIGTERM, SIGINT, SIGHUP, SIGUSR1, SIGUSR2, SIGALRM, SIGQUIT, SIGCHLD, SIGPROF, SIGRTMIN};
  for (size_t i = 0; i < sizeof signals / sizeof *signals; i++) {
    sigset_t set, before;
    int got;
    sigemptyset(&set);
    sigaddset(&set, signals[i]);
    CHECK(pthread_sigmask(SIG_BLOCK, &set, &before) == 0 && !sigismember(&before, signals[i]));
    CHECK(kill(getpid(), signals[i]) == 0);
    commit("x");
    CHECK(sigwait(&set, &got) == 0 && got == signals[i]);
  }
}

static atomic_int handled;

static void large_handler(int number) {
  volatile char locals[60000];
  for (size_t i = 0; i < sizeof locals; i += 8) locals[i] = (char)number;
  handled++;
}

static void handler_without_onstack(void) {
  open_log("0");
  CHECK(sigaction(SIGALRM, &(struct sigaction){.sa_handler = large_handler}, NULL) == 0);
  CHECK(setitimer(ITIMER_REAL, &(struct itimerval){{0, 500}, {0, 500}}, NULL) == 0);
  while (handled < 500) commit("x");
}

static void handler_on_own_stack(int number) {
  stack_t stack;
  if (sigaltstack(NULL, &stack) != 0 || stack.ss_flags & SS_ONSTACK) _Exit(3);
  large_handler(number);
}

/* Go gives each calling thread a signal stack of 32 KiB, and would move all existing handlers to it. */
static void handler_before_start(void) {
  CHECK(sigaction(SIGUSR1, &(struct sigaction){.sa_handler = handler_on_own_stack}, NULL) == 0);
  open_log("0");
  CHECK(raise(SIGUSR1) == 0 && handled == 1 && commit("x") == 1);
}

static void *without_signals(void *unused) {
  CHECK(btrlog_block_signals(&e) == BTRLOG_OK && btrlog_block_signals(&e) == BTRLOG_OK);
  CHECK(raise(SIGUSR1) == 0 && raise(SIGPROF) == 0 && commit("x") == 1 && handled == 0);
  pid_t child = fork();
  if (child == 0) _Exit(btrlog_heartbeat(writer, NULL));
  CHECK(WEXITSTATUS(status_of(child)) == BTRLOG_FORKED);
  return unused;
}

static void signals_blocked_for_good(void) {
  open_log("0");
  const struct sigaction large = {.sa_handler = large_handler};
  CHECK(sigaction(SIGUSR1, &large, NULL) == 0 && sigaction(SIGPROF, &large, NULL) == 0);
  pthread_t thread;
  CHECK(pthread_create(&thread, NULL, without_signals, NULL) == 0 && pthread_join(thread, NULL) == 0);
  int before = handled;
  CHECK(commit("x") == 2 && raise(SIGUSR1) == 0 && handled > before);
}

/* Like a thread of Rust, this one has a small signal stack, and frees it before Go hears of its end. */
static void *short_lived(void *id) {
  size_t size = getauxval(AT_MINSIGSTKSZ) > 8192 ? getauxval(AT_MINSIGSTKSZ) : 8192, guard = getpagesize();
  char *stack = mmap(NULL, guard + size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  CHECK(stack != MAP_FAILED && mprotect(stack, guard, PROT_NONE) == 0);
  CHECK(sigaltstack(&(stack_t){.ss_sp = stack + guard, .ss_size = size}, NULL) == 0);
  *(atomic_int *)id = gettid();
  OK(append, writer, "x", 1, T, &(uint64_t){0});
  CHECK(sigaltstack(&(stack_t){.ss_flags = SS_DISABLE, .ss_size = size}, NULL) == 0);
  CHECK(munmap(stack, guard + size) == 0);
  return NULL;
}

/* Go's request to preempt a thread can arrive at any time, also after the call. */
static void threads_end(void) {
  open_log("0");
  for (int i = 0; i < 1000; i++) {
    pthread_t thread;
    atomic_int id = 0;
    CHECK(pthread_create(&thread, NULL, short_lived, &id) == 0);
    for (int tries = 0; tries < 100 && (!id || syscall(SYS_tgkill, getpid(), id, SIGURG) == 0); tries++) usleep(1);
    CHECK(pthread_join(thread, NULL) == 0);
  }
  CHECK(commit("x") == 1001);
}

static atomic_bool outlived;

/* Rust frees a thread's signal stack before it runs the thread's destructors, and the handlers of exit. */
static void *outlive_signal_stack(void *id) {
  static char stack[65536];
  CHECK(sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = sizeof stack}, NULL) == 0);
  commit("x");
  CHECK(sigaltstack(&(stack_t){.ss_flags = SS_DISABLE, .ss_size = sizeof stack}, NULL) == 0);
  *(atomic_int *)id = gettid();
  for (int i = 0; i < 2000; i++) OK(append, writer, "x", 1, T, &(uint64_t){0});
  commit("x");
  outlived = 1;
  return NULL;
}

static void *outlive_it_without_signals(void *id) {
  static char stack[65536];
  CHECK(sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = sizeof stack}, NULL) == 0);
  CHECK(btrlog_block_signals(&e) == BTRLOG_OK);
  return outlive_signal_stack(id);
}

/* Sends a thread Go's request to preempt it, again and again. */
static void preempt(void *(*work)(void *)) {
  pthread_t thread;
  atomic_int id = 0;
  outlived = 0;
  CHECK(pthread_create(&thread, NULL, work, &id) == 0);
  while (!outlived) {
    if (id) syscall(SYS_tgkill, getpid(), id, SIGURG);
    usleep(1);
  }
  CHECK(pthread_join(thread, NULL) == 0);
}

static void calls_without_signal_stack(void) {
  open_log("0");
  preempt(outlive_signal_stack);
  preempt(outlive_it_without_signals);
}

static void signal_in_a_long_wait(void) {
  pid_t child = fork();
  if (child == 0) {
    btrlog_handle cursor;
    open_log("0");
    OK(scan, reader, 0, 0, BTRLOG_FOLLOW, &cursor);
    alarm(1);
    _Exit(btrlog_next(cursor, NULL, 0, &(btrlog_record){0}, 1, HOUR, &(size_t){0}, NULL));
  }
  CHECK(WTERMSIG(status_of(child)) == SIGALRM);
}

static rlim_t limit(int resource, rlim_t soft) {
  struct rlimit old;
  CHECK(getrlimit(resource, &old) == 0 && setrlimit(resource, &(struct rlimit){soft, old.rlim_max}) == 0);
  return old.rlim_cur;
}

static void limits(void) {
  limit(RLIMIT_AS, 500 << 20);
  CHECK(try_connect() == BTRLOG_UNAVAILABLE && strstr(e.message, "ulimit -v"));
  limit(RLIMIT_AS, (rlim_t)3200 << 20);
  limit(RLIMIT_NOFILE, 4);
  CHECK(try_connect() == BTRLOG_UNAVAILABLE && strstr(e.message, "ulimit -n"));
  limit(RLIMIT_NOFILE, 200);
  open_log("0");
  CHECK(commit("x") == 1 && limit(RLIMIT_NOFILE, 3) == 200);
  CHECK(try_connect() == BTRLOG_UNAVAILABLE);
  GIVES(UNAVAILABLE, queue_new, &client, &(int){0});
}

#ifdef __GLIBC__
static void in_fiber(void) { commit("x"); }

static void fibers(void) {
  open_log("0");
  static char stacks[8][16384];
  for (volatile int i = 0; i < 200; i++) {
    ucontext_t back, fiber;
    CHECK(getcontext(&fiber) == 0);
    fiber.uc_stack = (stack_t){.ss_sp = stacks[i % 8], .ss_size = sizeof *stacks};
    fiber.uc_link = &back;
    makecontext(&fiber, in_fiber, 0);
    CHECK(swapcontext(&back, &fiber) == 0);
  }
  CHECK(commit("x") == 201);
}

/* Counts the bytes that this thread has read, from files and sockets alike. */
static long bytes_read(void) {
  char line[64];
  FILE *io = fopen("/proc/thread-self/io", "r");
  CHECK(io && fgets(line, sizeof line, io) && fclose(io) == 0);
  return strtol(line + strlen("rchar:"), NULL, 10);
}

static void calls_in_fiber(void) {
  enum { CALLS = 1000 };
  btrlog_words words;
  long before = bytes_read();
  for (int i = 0; i < CALLS; i++) OK(progress, writer, &words);
  CHECK(bytes_read() - before < CALLS);
}

/* glibc finds the main thread's stack in /proc/self/maps, and Go asks for it at every call from another stack. */
static void fibers_read_no_file(void) {
  open_log("0");
  static char stack[65536];
  ucontext_t back, fiber;
  CHECK(getcontext(&fiber) == 0);
  fiber.uc_stack = (stack_t){.ss_sp = stack, .ss_size = sizeof stack};
  fiber.uc_link = &back;
  makecontext(&fiber, calls_in_fiber, 0);
  CHECK(swapcontext(&back, &fiber) == 0);
}
#endif

int main(int argc, char **argv) {
  static const Case cases[] = {
      {"late-start", late_start},
      {"fork-before-use", fork_before_use},
      {"fork-with-writer", fork_with_writer},
      {"signals-blocked-later", signals_blocked_later},
      {"handler-without-onstack", handler_without_onstack},
      {"handler-before-start", handler_before_start},
      {"signals-blocked-for-good", signals_blocked_for_good},
      {"threads-end", threads_end},
      {"calls-without-signal-stack", calls_without_signal_stack},
      {"signal-in-a-long-wait", signal_in_a_long_wait},
      {"limits", limits},
#ifdef __GLIBC__
      {"fibers", fibers},
      {"fibers-read-no-file", fibers_read_no_file},
#endif
      {0},
  };
  return run_case(argc, argv, cases);
}
