// A preloaded library that emulates a slower disk: fsync and fdatasync take at least SYNC_NS nanoseconds.
// The real call still runs, and the thread sleeps for the rest of the time.

#define _GNU_SOURCE
#include <errno.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000L

static int slow_sync(long call, int file) {
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_nsec += SYNC_NS;
    end.tv_sec += end.tv_nsec / SECOND_NS;
    end.tv_nsec %= SECOND_NS;
    if (syscall(call, file) != 0) {
        return -1;
    }
    // The default slack would add 50 microseconds. Zero restores it.
    prctl(PR_SET_TIMERSLACK, 1L);
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {
    }
    prctl(PR_SET_TIMERSLACK, 0L);
    return 0;
}

int fsync(int file) { return slow_sync(SYS_fsync, file); }

int fdatasync(int file) { return slow_sync(SYS_fdatasync, file); }
