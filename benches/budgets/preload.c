/* Makes the work of a program under valgrind independent of the machine's speed and load.
 *
 * - From a chosen moment, its clocks run slowly and its timeouts last longer, so no hedge or retry is sent.
 * - It cannot read the CPU load, on which the size of a group commit depends.
 *
 * preload.py sets the variables BUDGET_*. Not libfaketime, since that misses the futex calls of Rust's standard
 * library and the clock of rustix. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <link.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SLOWDOWN 200
#define NS_PER_S 1000000000LL
/* A longer wait outlasts the benchmark anyway, and stretching it could overflow. */
#define STRETCHED_S_MAX 86400
#define SYSCALL_ARGUMENTS 6

/* The reading at which each clock slows down, or 0 before that is chosen. All programs map the same file, so their
 * clocks agree. */
struct origins {
    int64_t realtime_ns;
    int64_t monotonic_ns;
    int64_t boottime_ns;
};

static const struct origins no_origins;
static const volatile struct origins *origins = &no_origins;

static int64_t origin_ns(clockid_t clock) {
    switch (clock) {
    case CLOCK_REALTIME: return origins->realtime_ns;
    case CLOCK_MONOTONIC: return origins->monotonic_ns;
    case CLOCK_BOOTTIME: return origins->boottime_ns;
    default: return 0;
    }
}

static bool is_slow(void) { return origin_ns(CLOCK_MONOTONIC) != 0; }

static int64_t to_ns(struct timespec time) { return time.tv_sec * NS_PER_S + time.tv_nsec; }

static struct timespec from_ns(int64_t ns) {
    return (struct timespec){.tv_sec = ns / NS_PER_S, .tv_nsec = ns % NS_PER_S};
}

/* The real time that passes during a duration on the slow clocks. */
static struct timespec real_duration(struct timespec duration) {
    if (!is_slow() || duration.tv_sec > STRETCHED_S_MAX) return duration;
    return from_ns(to_ns(duration) * SLOWDOWN);
}

/* The real reading of a clock at the moment when its slow reading reaches the deadline. */
static struct timespec real_deadline(clockid_t clock, struct timespec deadline) {
    int64_t origin = origin_ns(clock);
    if (origin == 0 || deadline.tv_sec > origin / NS_PER_S + STRETCHED_S_MAX) return deadline;
    int64_t elapsed_ns = to_ns(deadline) - origin;
    return elapsed_ns > 0 ? from_ns(origin + elapsed_ns * SLOWDOWN) : deadline;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    int64_t origin = origin_ns(clock);
    if (result != 0 || origin == 0) return result;
    int64_t elapsed_ns = to_ns(*time) - origin;
    if (elapsed_ns > 0) *time = from_ns(origin + elapsed_ns / SLOWDOWN);
    return 0;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *remaining) {
    static int (*real)(clockid_t, int, const struct timespec *, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_nanosleep");
    bool is_deadline = flags & TIMER_ABSTIME;
    bool is_stretched = !is_deadline && is_slow();
    struct timespec real_time = is_deadline ? real_deadline(clock, *time) : real_duration(*time);
    int error = real(clock, flags, &real_time, remaining);
    if (error == EINTR && is_stretched && remaining) *remaining = from_ns(to_ns(*remaining) / SLOWDOWN);
    return error;
}

int nanosleep(const struct timespec *duration, struct timespec *remaining) {
    int error = clock_nanosleep(CLOCK_MONOTONIC, 0, duration, remaining);
    if (error == 0) return 0;
    errno = error;
    return -1;
}

int epoll_wait(int poller, struct epoll_event *events, int capacity, int timeout_ms) {
    static int (*real)(int, struct epoll_event *, int, int);
    if (!real) real = dlsym(RTLD_NEXT, "epoll_wait");
    if (is_slow() && timeout_ms > 0 && timeout_ms < INT_MAX / SLOWDOWN) timeout_ms *= SLOWDOWN;
    return real(poller, events, capacity, timeout_ms);
}

/* Stores the real timeout of a futex call. Returns false if the call has none. */
static bool real_futex_timeout(int operation, const struct timespec *timeout, struct timespec *real_timeout) {
    int command = operation & FUTEX_CMD_MASK;
    if (!timeout || (command != FUTEX_WAIT && command != FUTEX_WAIT_BITSET)) return false;
    clockid_t clock = operation & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    *real_timeout = command == FUTEX_WAIT ? real_duration(*timeout) : real_deadline(clock, *timeout);
    return true;
}

/* Rust's locks, condition variables and channels wait through this function. */
long syscall(long number, ...) {
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    long arguments[SYSCALL_ARGUMENTS];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < SYSCALL_ARGUMENTS; index++) arguments[index] = va_arg(list, long);
    va_end(list);

    struct timespec timeout;
    if (number == SYS_futex && real_futex_timeout(arguments[1], (struct timespec *)arguments[3], &timeout)) {
        arguments[3] = (long)&timeout;
    }
    return real(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}

/* A node that cannot read the CPU load takes its CPUs as saturated. */
int open64(const char *path, int flags, ...) {
    if (strcmp(path, "/proc/stat") == 0) {
        errno = ENOENT;
        return -1;
    }
    va_list list;
    va_start(list, flags);
    bool has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    mode_t mode = has_mode ? va_arg(list, mode_t) : 0;
    va_end(list);
    return openat(AT_FDCWD, path, flags, mode);
}

static void map_origins(const char *path) {
    int file = open(path, O_RDONLY | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof(struct origins), PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror(path);
        abort();
    }
    origins = mapped;
    close(file);
}

/* rustix bypasses libc: it reads clocks through a function pointer, at this offset in the program. */
static void redirect_rustix(uintptr_t offset) {
    struct link_map *program;
    if (dlinfo(dlopen(NULL, RTLD_LAZY), RTLD_DI_LINKMAP, &program) != 0) abort();
    void **pointer = (void **)(program->l_addr + offset);
    *pointer = clock_gettime;
}

__attribute__((constructor)) static void initialize(void) {
    /* valgrind's launchers load this library too. */
    const char *program = getenv("BUDGET_PROGRAM");
    if (!program || strcmp(program, program_invocation_name) != 0) return;
    map_origins(getenv("BUDGET_ORIGINS"));
    const char *offset = getenv("BUDGET_RUSTIX_CLOCK");
    if (offset) redirect_rustix(strtoull(offset, NULL, 16));
}
