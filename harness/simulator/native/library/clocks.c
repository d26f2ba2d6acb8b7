/* The server's clocks, timers and randomness. */
#include "shared.h"
#include <sys/random.h>
#include <sys/time.h>
#include <sys/timerfd.h>

#define FREE_READINGS 100000 /* after this many in one turn, readings take time, so that a busy loop ends */
#define READING_NS 1000
#define WALL_FROM_S 100000000 /* no monotonic clock gets this far, and no wall clock is this early */

uint64_t random_state, clock_readings;

/* The simulated time at the end of a duration. NULL means no limit. */
int64_t after(const struct timespec *duration)
{
    if (!duration || duration->tv_sec > NEVER / SECOND / 2) return NEVER;
    return page->now + duration->tv_sec * SECOND + duration->tv_nsec;
}

/* The simulated time at which the wall clock or the monotonic clock shows this time. NULL means no limit. */
int64_t deadline(const struct timespec *at)
{
    if (after(at) == NEVER) return NEVER;
    int64_t ns = at->tv_sec * SECOND + at->tv_nsec;
    ns += at->tv_sec < WALL_FROM_S ? page->boot : -page->wall_offset;
    return ns < 0 ? 0 : ns;
}

int clock_gettime(clockid_t clock, struct timespec *at)
{
    if (takes_turns() && ++clock_readings > FREE_READINGS) page->now += READING_NS;
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    int64_t ns = page->now + (is_wall ? page->wall_offset : -page->boot);
    *at = (struct timespec){ns / SECOND, ns % SECOND};
    return 0;
}

#if __GLIBC_PREREQ(2, 31)
int gettimeofday(struct timeval *restrict at, void *restrict zone)
#else
int gettimeofday(struct timeval *restrict at, struct timezone *restrict zone)
#endif
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *at = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *at)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return at ? *at = now.tv_sec : now.tv_sec;
}

/* Timers ------------------------------------------------------------------------------------------------- */

static int64_t ns_of(struct timeval duration)
{
    return duration.tv_sec * SECOND + duration.tv_usec * 1000LL;
}

static struct timeval duration_of(int64_t ns)
{
    return (struct timeval){ns / SECOND, ns % SECOND / 1000};
}

/* The harness sends SIGALRM when the time has come. PostgreSQL's timeouts and its deadlock check rely on it. */
int setitimer(__itimer_which_t which, const struct itimerval *restrict timer, struct itimerval *restrict before)
{
    if (!takes_turns()) return REAL(setitimer)(which, timer, before);
    if (which != ITIMER_REAL) refuse("uses a timer of processor time");
    int i = 0; /* a process has one timer, which is kept with its first thread */
    while (page->threads[i].tid != mine->pid || page->threads[i].pid != mine->pid) i++;
    int64_t left = page->alarms[i] == NEVER ? 0 : page->alarms[i] - page->now;
    if (before) *before = (struct itimerval){duration_of(page->threads[i].interval), duration_of(left)};
    page->alarms[i] = ns_of(timer->it_value) ? page->now + ns_of(timer->it_value) : NEVER;
    page->threads[i].interval = ns_of(timer->it_interval);
    return 0;
}

unsigned alarm(unsigned seconds)
{
    struct itimerval before;
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {seconds}}, &before);
    return before.it_value.tv_sec + (before.it_value.tv_usec > 0);
}

int timerfd_create(int clock, int flags)
{
    refuse("creates a timer with timerfd_create");
}

int timer_create(clockid_t clock, struct sigevent *restrict event, timer_t *restrict timer)
{
    refuse("creates a timer with timer_create");
}

/* Randomness --------------------------------------------------------------------------------------------- */

/* Each process has a stream of its own. */
void fill_randomly(void *data, size_t size)
{
    takes_turns();
    for (size_t i = 0; i < size; i++) {
        uint64_t bits = random_state = random_state * 6364136223846793005ULL + 1442695040888963407ULL;
        bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9ULL;
        ((unsigned char *)data)[i] = (bits ^ bits >> 27) * 0x94D049BB133111EBULL >> 56;
    }
}

ssize_t getrandom(void *data, size_t size, unsigned flags)
{
    fill_randomly(data, size);
    return size;
}

int getentropy(void *data, size_t size)
{
    fill_randomly(data, size);
    return 0;
}

/* OpenSSL mixes the processor's cycle counter into its own numbers. */
int RAND_bytes(unsigned char *data, int size)
{
    fill_randomly(data, size);
    return 1;
}
