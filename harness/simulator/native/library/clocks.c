/* The server's clocks, timers and randomness. */
#include "../../common/clocks.h"
#include "../../common/randomness.h"
#include "shared.h"
#include <sys/timerfd.h>

#define FREE_READINGS 100000 /* after this many in one turn, readings take time, so that a busy loop ends */
/* Not a round number, because MariaDB reads the clock in pairs until a millisecond ends within one of them. */
#define READING_NS 1009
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

static int read_clock(int is_wall, int64_t *ns, void *caller)
{
    if (takes_turns() && ++clock_readings > FREE_READINGS) page->now += READING_NS;
    *ns = page->now + (is_wall ? page->wall_offset : -page->boot);
    return 1;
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
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_sec = seconds}, &before);
    return before.it_value.tv_sec + (before.it_value.tv_usec > 0);
}

int timerfd_create(int clock, int flags)
{
    refuse("creates a timer with timerfd_create");
}

int timer_create(clockid_t clock, struct sigevent *restrict event, timer_t *restrict timer)
{
    takes_turns();
    if (page->is_child) return fail(ENOSYS); /* `timeout` then uses `alarm` */
    refuse("creates a timer with timer_create");
}

/* Randomness --------------------------------------------------------------------------------------------- */

/* Each process has a stream of its own. */
static volatile uint64_t *generator(void)
{
    takes_turns();
    return &random_state;
}

/* The seeds of a server's processes are neighbours, so the bits have to be mixed. */
static unsigned char byte_of(uint64_t state)
{
    uint64_t bits = (state ^ state >> 30) * 0xBF58476D1CE4E5B9ULL;
    return (bits ^ bits >> 27) * 0x94D049BB133111EBULL >> 56;
}

/* OpenSSL mixes the processor's cycle counter into its own numbers. */
int RAND_bytes(unsigned char *data, int size)
{
    return getrandom(data, size, 0) == size;
}
