/* Preloaded into the power-cut tests, in place of fsync and fdatasync: copies the file to the directory ANSER_POWER_IMAGES, named by
 * its path with % for /. That image is all that is sure to survive a simulated power cut. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

/* Keeps an older image from replacing a newer one. */
static pthread_mutex_t recording = PTHREAD_MUTEX_INITIALIZER;

static void require(int holds, const char *what) {
    if (holds) return;
    perror(what);
    abort();
}

static int record(int fd) {
    struct stat status;
    if (fstat(fd, &status) < 0) return -1;
    if (!S_ISREG(status.st_mode)) return 0;

    const char *images = getenv("ANSER_POWER_IMAGES");
    char link[64], name[PATH_MAX] = {0}, image[2 * PATH_MAX], partial[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    require(images && readlink(link, name, sizeof name - 1) > 0, link);
    for (char *slash = name; (slash = strchr(slash, '/'));) *slash = '%';
    snprintf(image, sizeof image, "%s/%s", images, name);
    snprintf(partial, sizeof partial, "%s/partial", images);

    pthread_mutex_lock(&recording);
    int from = open(link, O_RDONLY), to = open(partial, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    require(from >= 0 && to >= 0, partial);
    ssize_t copied;
    while ((copied = sendfile(to, from, NULL, 1 << 30)) > 0) {}
    close(from);
    close(to);
    /* Not a plain rename over the old image, for which ext4 writes the file to the disk. */
    int exchanged = renameat2(AT_FDCWD, partial, AT_FDCWD, image, RENAME_EXCHANGE) == 0;
    require(copied == 0 && (exchanged ? unlink(partial) : rename(partial, image)) == 0, image);
    pthread_mutex_unlock(&recording);
    return 0;
}

int fdatasync(int fd) {
    return record(fd);
}

int fsync(int fd) {
    return record(fd);
}
