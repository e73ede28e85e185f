/* Disk fault injection. Preloaded into a node, this library intercepts the calls that read, write, sync and lock files.
 *
 * The file named by FAULTY_RULES has one rule per line: CALL PATH FROM TO WHAT, where no field contains a space. A rule
 * applies to a call (pread, pwrite, sync, flock) on a file whose path contains PATH, if the call touches the bytes FROM
 * to TO. WHAT is an errno, or 0 to block for as long as the rule exists. `flock` rules apply only to read-only
 * descriptors, on which a network file system refuses exclusive locks. Each injected fault appends a dot to a file with
 * the name of the rules file and the extension ".met". */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

static void note(const char *rules) {
    char met[4096];
    snprintf(met, sizeof met, "%s.met", rules);
    int file = open(met, O_WRONLY | O_CREAT | O_APPEND, 0600);
    if (file < 0 || write(file, ".", 1) < 0) abort();
    close(file);
}

/* Returns WHAT of the rule that matches a call, or -1 if none does. */
static int rule(const char *rules, const char *call, int fd, long long at, long long length) {
    char link[64], path[4096], of_call[16], of_path[4096];
    long long from, to;
    int what, found = -1;
    FILE *file = fopen(rules, "re");
    if (!file) return -1;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t end = readlink(link, path, sizeof path - 1);
    path[end < 0 ? 0 : end] = 0;
    while (found < 0 && fscanf(file, "%15s %4095s %lld %lld %d", of_call, of_path, &from, &to, &what) == 5)
        if (!strcmp(call, of_call) && strstr(path, of_path) && at < to && at + length > from) found = what;
    fclose(file);
    return found;
}

/* Returns whether the call must fail, after blocking if a rule requires it. */
static int fails(const char *call, int fd, long long at, long long length) {
    const char *rules = getenv("FAULTY_RULES");
    if (!rules) return 0;
    int kept = errno, what = rule(rules, call, fd, at, length);
    if (what >= 0) note(rules);
    while (what == 0) {
        usleep(10000);
        what = rule(rules, call, fd, at, length);
    }
    errno = what > 0 ? what : kept;
    return what > 0;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t pread64(int fd, void *to, size_t length, off64_t at) {
    return fails("pread", fd, at, length) ? -1 : REAL(pread64)(fd, to, length, at);
}

ssize_t pwrite64(int fd, const void *from, size_t length, off64_t at) {
    return fails("pwrite", fd, at, length) ? -1 : REAL(pwrite64)(fd, from, length, at);
}

int fdatasync(int fd) {
    return fails("sync", fd, 0, 1) ? -1 : REAL(fdatasync)(fd);
}

int fsync(int fd) {
    return fails("sync", fd, 0, 1) ? -1 : REAL(fsync)(fd);
}

int flock(int fd, int how) {
    int reads_only = (fcntl(fd, F_GETFL) & O_ACCMODE) == O_RDONLY;
    return reads_only && fails("flock", fd, 0, 1) ? -1 : REAL(flock)(fd, how);
}
