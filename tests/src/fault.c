/* Preloaded into a broker under test. Files say how long the flushes of its commit log take, or that they fail, whether its
 * disk hangs, and how far its wall clock is off. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* These files are mapped, as programs write and read the clock too often to open a file each time. */
static long long none;
/* How far the wall clock is off, in nanoseconds. */
static volatile long long *shift = &none;
/* The calls of this level and below block, if they concern the store. */
static volatile long long *hang = &none;
/* Unless 0, no page of the commit log is cached, and its reads block. */
static volatile long long *reads_held = &none;
enum { FLUSHES = 1, WRITES = 2 };

static volatile long long *map_word(const char *variable) {
    const char *path = getenv(variable);
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        return &none;
    void *mapped = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    return mapped == MAP_FAILED ? &none : mapped;
}

__attribute__((constructor)) static void map_words(void) {
    shift = map_word("RAFTMQ_TEST_CLOCK");
    hang = map_word("RAFTMQ_TEST_HANG");
    reads_held = map_word("RAFTMQ_TEST_READS");
}

static const char *path_of(int fd, char path[static 4096]) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t size = readlink(link, path, 4095);
    path[size > 0 ? size : 0] = 0;
    return path;
}

static void hold_path(const char *path, int level) {
    const char *store = *hang >= level ? getenv("RAFTMQ_TEST_STORE") : NULL;
    if (!store || strncmp(path, store, strlen(store)))
        return;
    struct timespec step = {0, 10 * 1000 * 1000};
    while (*hang >= level)
        nanosleep(&step, NULL);
}

static void hold(int fd, int level) {
    char path[4096];
    if (*hang >= level)
        hold_path(path_of(fd, path), level);
}

/* Defines a function of libc that waits, and then calls the real one. */
#define HELD(type, name, parameters, arguments, wait)                                              \
    type name parameters {                                                                         \
        static type(*next) parameters;                                                             \
        if (!next)                                                                                 \
            next = (type(*) parameters)dlsym(RTLD_NEXT, #name);                                    \
        wait;                                                                                      \
        return next arguments;                                                                     \
    }

/* The calls by which the store and RocksDB change files. */
HELD(ssize_t, write, (int fd, const void *data, size_t n), (fd, data, n), hold(fd, WRITES))
HELD(ssize_t, pwrite, (int fd, const void *data, size_t n, off_t at), (fd, data, n, at), hold(fd, WRITES))
HELD(ssize_t, pwrite64, (int fd, const void *data, size_t n, off64_t at), (fd, data, n, at), hold(fd, WRITES))
HELD(ssize_t, pwritev, (int fd, const struct iovec *data, int n, off_t at), (fd, data, n, at), hold(fd, WRITES))
HELD(int, fallocate, (int fd, int mode, off_t at, off_t n), (fd, mode, at, n), hold(fd, WRITES))
HELD(int, ftruncate, (int fd, off_t n), (fd, n), hold(fd, WRITES))
HELD(int, ftruncate64, (int fd, off64_t n), (fd, n), hold(fd, WRITES))
HELD(int, mkdir, (const char *path, mode_t mode), (path, mode), hold_path(path, WRITES))
HELD(int, rename, (const char *from, const char *to), (from, to), hold_path(to, WRITES))
HELD(int, unlink, (const char *path), (path), hold_path(path, WRITES))

/* The milliseconds a flush is to take, -1 when it is to fail, 0 when all is well. */
static long wanted(void) {
    const char *path = getenv("RAFTMQ_TEST_FLUSH");
    char text[32];
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        return 0;
    ssize_t size = read(file, text, sizeof text - 1);
    close(file);
    text[size > 0 ? size : 0] = 0;
    return strtol(text, NULL, 10);
}

static int is_log(int fd) {
    char path[4096];
    return strstr(path_of(fd, path), "/commitlog/") != NULL;
}

static void hold_read(int fd) {
    struct timespec step = {0, 10 * 1000 * 1000};
    while (*reads_held && is_log(fd))
        nanosleep(&step, NULL);
}

HELD(ssize_t, pread64, (int fd, void *data, size_t n, off64_t at), (fd, data, n, at), hold_read(fd))

/* The store calls preadv2 by its number. No system call has more than six arguments. */
long syscall(long number, ...) {
    static long (*next)(long, ...);
    if (!next)
        next = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    long words[6];
    va_list arguments;
    va_start(arguments, number);
    for (int i = 0; i < 6; i++)
        words[i] = va_arg(arguments, long);
    va_end(arguments);
    if (number == SYS_preadv2 && *reads_held && is_log((int)words[0]))
        return errno = EAGAIN, -1;
    return next(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

/* Whether the flush is to fail, after the time that it is to take. */
static int hampered(int fd) {
    hold(fd, FLUSHES);
    if (!is_log(fd))
        return 0;
    struct timespec step = {0, 10 * 1000 * 1000};
    for (long waited = 0; waited < wanted(); waited += 10)
        nanosleep(&step, NULL);
    if (wanted() >= 0)
        return 0;
    errno = EIO;
    return 1;
}

int fdatasync(int fd) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return hampered(fd) ? -1 : next(fd);
}

int fsync(int fd) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    return hampered(fd) ? -1 : next(fd);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next)
        next = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int failed = next(clock, time);
    if (failed || (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE))
        return failed;
    long long off = *shift, nanos = time->tv_nsec + off % 1000000000;
    time->tv_sec += off / 1000000000;
    if (nanos < 0)
        nanos += 1000000000, time->tv_sec--;
    if (nanos >= 1000000000)
        nanos -= 1000000000, time->tv_sec++;
    time->tv_nsec = nanos;
    return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    struct timespec now;
    (void)zone; /* libc ignores the time zone, too */
    if (clock_gettime(CLOCK_REALTIME, &now))
        return -1;
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *place) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now))
        return -1;
    if (place)
        *place = now.tv_sec;
    return now.tv_sec;
}
