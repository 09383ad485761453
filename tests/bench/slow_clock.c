/* Preloaded into a broker whose work is counted. From the moment that the file in RAFTMQ_SLOW_SINCE
 * names, its monotonic clock nearly stands still, so that periodic tasks hardly add to the counts. */
#define _GNU_SOURCE
#include <fcntl.h>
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

/* Only under Valgrind is this a system call, so budgets.rs subtracts the calls of this function. */
__attribute__((noinline)) int read_clock(clockid_t clock, struct timespec *time) {
    return syscall(SYS_clock_gettime, clock, time);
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
