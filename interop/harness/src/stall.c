/*
 * A preloaded library that simulates a slow or hung disk. While the file $KLAMM_STALL_FLAG exists,
 * every write or fsync to a file whose path starts with $KLAMM_STALL_PREFIX is delayed by the
 * microseconds that the flag file contains, or blocks if it is empty.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { POLL_MICROSECONDS = 5000, HUNG = -1 };

/* Returns the current delay in microseconds, or HUNG. */
static long delay(void) {
    const char *flag = getenv("KLAMM_STALL_FLAG");
    if (flag == NULL || access(flag, F_OK) != 0) {
        return 0;
    }
    int fd = open(flag, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return HUNG;
    }
    char text[24] = {0};
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);
    return length > 0 ? atol(text) : HUNG;
}

static bool is_data_file(int fd) {
    const char *prefix = getenv("KLAMM_STALL_PREFIX");
    char descriptor[32];
    char path[PATH_MAX] = {0};
    snprintf(descriptor, sizeof descriptor, "/proc/self/fd/%d", fd);
    return prefix != NULL && readlink(descriptor, path, sizeof path - 1) > 0 &&
           strncmp(path, prefix, strlen(prefix)) == 0;
}

static void wait_for_disk(int fd) {
    int saved = errno;
    if (delay() != 0 && is_data_file(fd)) {
        long microseconds;
        while ((microseconds = delay()) == HUNG) {
            usleep(POLL_MICROSECONDS);
        }
        struct timespec left = {microseconds / 1000000, microseconds % 1000000 * 1000};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {
        }
    }
    errno = saved;
}

#define FORWARD(function, ...)                     \
    static __typeof__(function) *next;             \
    if (next == NULL) {                            \
        next = dlsym(RTLD_NEXT, #function);        \
    }                                              \
    wait_for_disk(fd);                             \
    return next(__VA_ARGS__)

ssize_t write(int fd, const void *bytes, size_t count) { FORWARD(write, fd, bytes, count); }

ssize_t writev(int fd, const struct iovec *parts, int count) { FORWARD(writev, fd, parts, count); }

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t position) {
    FORWARD(pwrite64, fd, bytes, count, position);
}

int fsync(int fd) { FORWARD(fsync, fd); }

int fdatasync(int fd) { FORWARD(fdatasync, fd); }
