// Makes time pass SLOWDOWN times more slowly since the Unix time $SLOW_SINCE, so that more hosts fit on
// a few CPUs: Hearth's polls become rarer and its timeouts longer. Only the wall clock of other
// programs is changed, because they have more ways to wait.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/futex.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>

enum { SLOWDOWN = 3, SECOND = 1000000000 };
static int64_t since;
static int is_hearth;

#define REAL(name) ({ static __typeof__(name) *real; real ?: (real = dlsym(RTLD_NEXT, #name)); })

__attribute__((constructor)) static void load(void) {
    const char *name = program_invocation_short_name;
    since = atoll(getenv("SLOW_SINCE")) * SECOND;
    is_hearth = !strcmp(name, "hearth") || !strncmp(name, "deployed-", 9);
}

static int64_t nanoseconds(const struct timespec *time) {
    return time->tv_sec * SECOND + time->tv_nsec;
}

static struct timespec timespec(int64_t nanoseconds) {
    return (struct timespec){nanoseconds / SECOND, nanoseconds % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = REAL(clock_gettime)(clock, time);
    if (clock == CLOCK_REALTIME) *time = timespec(since + (nanoseconds(time) - since) / SLOWDOWN);
    if (is_hearth && (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) *time = timespec(nanoseconds(time) / SLOWDOWN);
    return result;
}

int epoll_wait(int fd, void *events, int count, int timeout_ms) {
    if (is_hearth && timeout_ms > 0 && timeout_ms < INT32_MAX / SLOWDOWN) timeout_ms *= SLOWDOWN;
    return REAL(epoll_wait)(fd, events, count, timeout_ms);
}

// Rust's standard library waits until a time of the monotonic clock.
long syscall(long number, long a, long operation, long c, const struct timespec *until, long e, long f) {
    struct timespec real_time;
    if (is_hearth && number == SYS_futex && (operation & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && until &&
        until->tv_sec < INT32_MAX) {
        real_time = timespec(nanoseconds(until) * SLOWDOWN);
        until = &real_time;
    }
    return REAL(syscall)(number, a, operation, c, until, e, f);
}
