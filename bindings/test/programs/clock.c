/* A library for LD_PRELOAD. It puts the time of day ahead by as many seconds as the file $CLOCK_SKEW names. */
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long skew(void) {
  char text[32] = "";
  const char *path = getenv("CLOCK_SKEW");
  int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
  if (fd < 0) return 0;
  ssize_t length = read(fd, text, sizeof text - 1);
  close(fd);
  return length > 0 ? strtol(text, NULL, 10) : 0;
}

int clock_gettime(clockid_t which, struct timespec *now) {  // NOLINT(readability-inconsistent-declaration-*)
  int rc = (int)syscall(SYS_clock_gettime, which, now);
  if (which == CLOCK_REALTIME) now->tv_sec += skew();
  return rc;
}
