// Loaded into PostgreSQL with LD_PRELOAD, this makes each fdatasync take DELAY_NS longer.
// PostgreSQL calls fdatasync only for its WAL.
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Without this, the kernel may end a sleep 50 microseconds late. Child processes inherit the value.
__attribute__((constructor)) static void wake_in_time(void) { prctl(PR_SET_TIMERSLACK, 1); }

int fdatasync(int fd) {
	struct timespec left = {0, DELAY_NS};
	while (nanosleep(&left, &left) != 0) {
	}
	return syscall(SYS_fdatasync, fd);
}
