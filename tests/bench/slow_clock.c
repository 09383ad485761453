/* Preloaded into a broker whose work is counted. From the moment that the file in RAFTMQ_SLOW_SINCE
 * names, its monotonic clock nearly stands still, so that periodic tasks hardly add to the counts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SLOWDOWN = 200, SECOND = 1000 * 1000 * 1000, TIMEOUT_MAX = 60 * 1000 };

static long long never;
static volatile long long *since = &never;

__attribute__((constructor)) static void map_since(void) {
    int file = open(getenv("RAFTMQ_SLOW_SINCE"), O_RDONLY | O_CLOEXEC);
    since = mmap(NULL, sizeof never, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

static __typeof__(syscall) *real_syscall(void) {
    static void *found;
    return found ? found : (found = dlsym(RTLD_NEXT, "syscall"));
}

/* Only under Valgrind is this a system call, so budgets.rs subtracts the calls of this function. */
__attribute__((noinline)) int read_clock(clockid_t clock, struct timespec *time) {
    return real_syscall()(SYS_clock_gettime, clock, time);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = read_clock(clock, time);
    long long now = time->tv_sec * SECOND + time->tv_nsec;
    if (!failed && clock == CLOCK_MONOTONIC && *since && now > *since) {
        now = *since + (now - *since) / SLOWDOWN;
        *time = (struct timespec){now / SECOND, now % SECOND};
    }
    return failed;
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int ms) {
    int is_slowed = *since && ms > 0 && ms < TIMEOUT_MAX;
    return epoll_pwait(epoll, events, count, is_slowed ? ms * SLOWDOWN : ms, NULL);
}

/* Rust's timed waits have to last longer too. Otherwise a thread wakes up before its deadline,
 * again and again, and the counts depend on how long a round takes. */
long syscall(long number, ...) {
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);

    struct timespec later, *timeout = (struct timespec *)args[3];
    int operation = number == SYS_futex ? args[1] & ~FUTEX_PRIVATE_FLAG : -1;
    if (*since && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && timeout) {
        /* The first operation takes a duration, and the second one a deadline. */
        long long start = operation == FUTEX_WAIT ? 0 : *since;
        double wait = (double)timeout->tv_sec * SECOND + timeout->tv_nsec - start;
        if (wait > 0 && wait < TIMEOUT_MAX * 1e6) {
            long long end = start + wait * SLOWDOWN;
            later = (struct timespec){end / SECOND, end % SECOND};
            args[3] = (long)&later;
        }
    }
    return real_syscall()(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}
