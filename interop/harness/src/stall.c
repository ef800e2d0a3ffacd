/*
 * A preloaded library that simulates a slow or hung disk. While the file $KLAMM_STALL_FLAG exists,
 * every write, resize or fsync of a file whose path starts with $KLAMM_STALL_PREFIX is delayed by
 * the microseconds that the flag file contains, or blocks if it is empty. If
 * $KLAMM_STALL_FSYNC_ONLY is set, writes and resizes are exempt. If $KLAMM_STALL_READS_OF is set,
 * only positioned reads wait, of the files whose paths also contain it.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

constexpr useconds_t POLL_MICROSECONDS = 5000;
constexpr long HUNG = -1;

/* Returns the current delay in microseconds, or HUNG. */
static long delay(void) {
    const char *flag = getenv("KLAMM_STALL_FLAG");
    if (flag == nullptr || access(flag, F_OK) != 0) {
        return 0;
    }
    int fd = open(flag, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return HUNG;
    }
    char text[24] = {};
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);
    return length > 0 ? atol(text) : HUNG;
}

static bool is_data_file(int fd) {
    const char *prefix = getenv("KLAMM_STALL_PREFIX");
    const char *part = getenv("KLAMM_STALL_READS_OF");
    char descriptor[32];
    char path[PATH_MAX] = {};
    snprintf(descriptor, sizeof descriptor, "/proc/self/fd/%d", fd);
    return prefix != nullptr && readlink(descriptor, path, sizeof path - 1) > 0 &&
           strncmp(path, prefix, strlen(prefix)) == 0 && (part == nullptr || strstr(path, part));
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

static void wait_to_read(int fd) {
    if (getenv("KLAMM_STALL_READS_OF") != nullptr) {
        wait_for_disk(fd);
    }
}

static void wait_to_sync(int fd) {
    if (getenv("KLAMM_STALL_READS_OF") == nullptr) {
        wait_for_disk(fd);
    }
}

static void wait_to_write(int fd) {
    if (getenv("KLAMM_STALL_FSYNC_ONLY") == nullptr) {
        wait_to_sync(fd);
    }
}

#define FORWARD(wait, function, ...)               \
    static typeof(function) *next;                 \
    if (next == nullptr) {                         \
        next = dlsym(RTLD_NEXT, #function);        \
    }                                              \
    wait(fd);                                      \
    return next(__VA_ARGS__)

ssize_t pread64(int fd, void *bytes, size_t count, off64_t position) {
    FORWARD(wait_to_read, pread64, fd, bytes, count, position);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    FORWARD(wait_to_write, write, fd, bytes, count);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    FORWARD(wait_to_write, writev, fd, parts, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t position) {
    FORWARD(wait_to_write, pwrite64, fd, bytes, count, position);
}

int ftruncate64(int fd, off64_t length) { FORWARD(wait_to_write, ftruncate64, fd, length); }

int fsync(int fd) { FORWARD(wait_to_sync, fsync, fd); }

int fdatasync(int fd) { FORWARD(wait_to_sync, fdatasync, fd); }

/* Runs in place of a trapped pwritev, and makes the equivalent call that is not trapped. */
static void on_pwritev(int, siginfo_t *, void *context) {
    mcontext_t *machine = &((ucontext_t *)context)->uc_mcontext;
#if defined(__x86_64__)
    greg_t *r = machine->gregs;
    greg_t args[] = {r[REG_RDI], r[REG_RSI], r[REG_RDX], r[REG_R10]}, *result = &r[REG_RAX];
#elif defined(__aarch64__)
    unsigned long long *args = machine->regs, *result = args;
#else
#error "the system call registers of this architecture are unknown"
#endif
    int saved = errno;
    wait_to_write((int)args[0]);
    long written = syscall(SYS_pwritev2, args[0], args[1], args[2], args[3], 0L, 0L);
    *result = written < 0 ? -errno : written;
    errno = saved;
}

/* klamm appends with a pwritev that does not go through libc, so it cannot be interposed. */
[[gnu::constructor]] static void trap_pwritev(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwritev, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    struct sigaction action = {.sa_sigaction = on_pwritev, .sa_flags = SA_SIGINFO};
    if (sigaction(SIGSYS, &action, nullptr) != 0 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) != 0) {
        perror("failed to trap pwritev");
        abort();
    }
}
