/* Wrong clocks, slow disks and bad sectors. Preloaded into a program, this library shifts its system clock, delays its
 * syncs, and fails its reads of one byte of one file.
 *
 * The file named by TORTURE_CONTROLS describes the faults, and is mapped into memory. Not libfaketime, since that would
 * open a file at every reading of a clock. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000LL
#define NS_PER_MS 1000000LL
#define CURRENT_OFFSET (-1)

struct controls {
    int64_t clock_ahead_ms;
    int64_t sync_delay_ms;
    /* A bad sector belongs to an inode, not to a path, so a file that replaces the damaged one is readable. */
    uint64_t bad_device;
    uint64_t bad_inode;
    int64_t bad_offset;
};

static struct controls no_faults;
static volatile struct controls *controls = &no_faults;

__attribute__((constructor)) static void map_controls(void) {
    const char *path = getenv("TORTURE_CONTROLS");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof(struct controls), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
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

/* A new node has one shard fewer than CPUs. With TORTURE_SHARDS, this adds or hides CPUs until their number fits. */
int sched_getaffinity(pid_t thread, size_t bytes, cpu_set_t *mask) {
    int (*real)(pid_t, size_t, cpu_set_t *) = dlsym(RTLD_NEXT, "sched_getaffinity");
    int result = real(thread, bytes, mask);
    const char *shards = getenv("TORTURE_SHARDS");
    if (result != 0 || !shards) return result;
    int wanted = atoi(shards) + 1;
    for (size_t cpu = 0; cpu < 8 * bytes; cpu++) {
        if (CPU_COUNT_S(bytes, mask) < wanted) CPU_SET_S(cpu, bytes, mask);
        if (CPU_COUNT_S(bytes, mask) > wanted) CPU_CLR_S(cpu, bytes, mask);
    }
    return 0;
}

static int sync_slowly(const char *call, int file) {
    int (*real)(int) = dlsym(RTLD_NEXT, call);
    int64_t delay_ms = controls->sync_delay_ms;
    if (delay_ms > 0) usleep(delay_ms * 1000);
    return real(file);
}

int fsync(int file) { return sync_slowly("fsync", file); }

int fdatasync(int file) { return sync_slowly("fdatasync", file); }

static int meets_bad_sector(int file, off64_t offset, size_t length) {
    struct stat status;
    if (!controls->bad_inode || fstat(file, &status) != 0) return 0;
    if (status.st_dev != controls->bad_device || status.st_ino != controls->bad_inode) return 0;
    if (offset == CURRENT_OFFSET) offset = lseek64(file, 0, SEEK_CUR);
    return offset <= controls->bad_offset && (size_t)(controls->bad_offset - offset) < length;
}

static ssize_t fail_read(void) {
    errno = EIO;
    return -1;
}

ssize_t read(int file, void *target, size_t length) {
    return meets_bad_sector(file, CURRENT_OFFSET, length) ? fail_read() : syscall(SYS_read, file, target, length);
}

ssize_t pread64(int file, void *target, size_t length, off64_t offset) {
    return meets_bad_sector(file, offset, length) ? fail_read() : syscall(SYS_pread64, file, target, length, offset);
}

ssize_t copy_file_range(int source, off64_t *from, int target, off64_t *to, size_t length, unsigned flags) {
    if (meets_bad_sector(source, from ? *from : CURRENT_OFFSET, length)) return fail_read();
    return syscall(SYS_copy_file_range, source, from, target, to, length, flags);
}

/* A disk replaces a bad sector when it is written. */
ssize_t write(int file, const void *source, size_t length) {
    if (meets_bad_sector(file, CURRENT_OFFSET, length)) controls->bad_inode = 0;
    return syscall(SYS_write, file, source, length);
}

ssize_t pwrite64(int file, const void *source, size_t length, off64_t offset) {
    if (meets_bad_sector(file, offset, length)) controls->bad_inode = 0;
    return syscall(SYS_pwrite64, file, source, length, offset);
}
