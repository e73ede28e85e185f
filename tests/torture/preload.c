/* Wrong clocks and slow disks. Preloaded into a program, this library shifts its system clock and delays its syncs.
 *
 * The file named by TORTURE_CONTROLS holds both amounts, and is mapped into memory. Not libfaketime, since that would
 * open a file at every reading of a clock. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000LL
#define NS_PER_MS 1000000LL

struct controls {
    int64_t clock_ahead_ms;
    int64_t sync_delay_ms;
};

static const struct controls no_faults;
static const volatile struct controls *controls = &no_faults;

__attribute__((constructor)) static void map_controls(void) {
    const char *path = getenv("TORTURE_CONTROLS");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof(struct controls), PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    controls = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t ns = time->tv_sec * NS_PER_S + time->tv_nsec + controls->clock_ahead_ms * NS_PER_MS;
        time->tv_sec = ns / NS_PER_S;
        time->tv_nsec = ns % NS_PER_S;
    }
    return result;
}

static int sync_slowly(const char *call, int file) {
    int (*real)(int) = dlsym(RTLD_NEXT, call);
    int64_t delay_ms = controls->sync_delay_ms;
    if (delay_ms > 0) usleep(delay_ms * 1000);
    return real(file);
}

int fsync(int file) { return sync_slowly("fsync", file); }

int fdatasync(int file) { return sync_slowly("fdatasync", file); }
