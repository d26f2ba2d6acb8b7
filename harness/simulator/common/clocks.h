/* The functions that read a clock. One file of a library includes this, and defines `read_clock`. */
#include "replacing.h"
#include <stdint.h>
#include <sys/time.h>
#include <time.h>

/* Stores the nanoseconds on the wall clock or on any other clock. Returns 0 if that clock is the machine's.
 * `caller` is the code that asks. */
static int read_clock(int is_wall, int64_t *ns, void *caller);

int clock_gettime(clockid_t clock, struct timespec *at)
{
    int64_t ns;
    if (!read_clock(clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE, &ns, __builtin_return_address(0)))
        return REAL(clock_gettime)(clock, at);
    *at = (struct timespec){ns / SECOND, ns % SECOND};
    return 0;
}

/* The type of `zone` changed in glibc 2.31. Linux accepts NULL for either argument. */
REPLACE(int, gettimeofday, struct timeval *at, struct timezone *zone)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at) *at = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    if (zone) *zone = (struct timezone){0};
    return 0;
}

time_t time(time_t *at)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}
