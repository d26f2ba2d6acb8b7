/* Calls that wait: for descriptors, for time, for signals and for locks. */
#include "shared.h"
#include <linux/futex.h>
#include <sys/epoll.h>
#include <sys/select.h>

#define FREE_POLLS 1000 /* polls without a timeout, after which a busy loop has to let time pass */

static const struct timespec at_once;

static int64_t after_ms(int ms)
{
    return ms < 0 ? NEVER : page->now + ms * 1000000LL;
}

/* The body of a call like `poll`. `attempt` is that call without a timeout. */
#define POLL(attempt, limit, mask) \
    for (int64_t until = limit;;) { \
        static int polls; \
        int ready = attempt; \
        if (!ready && page->now >= until && ++polls % FREE_POLLS == 0) sched_yield(); \
        if (ready || page->now >= until) return ready; \
        if (park(FILES, until, mask)) return fail(EINTR); \
    }

/* Descriptors -------------------------------------------------------------------------------------------- */

int ppoll(struct pollfd *files, nfds_t count, const struct timespec *limit, const sigset_t *mask)
{
    if (!takes_turns()) return REAL(ppoll)(files, count, limit, mask);
    POLL(REAL(poll)(files, count, 0), after(limit), mask)
}

int poll(struct pollfd *files, nfds_t count, int ms)
{
    if (!takes_turns()) return REAL(poll)(files, count, ms);
    POLL(REAL(poll)(files, count, 0), after_ms(ms), NULL)
}

int __poll_chk(struct pollfd *files, nfds_t count, int ms, size_t room)
{
    return poll(files, count, ms);
}

int epoll_pwait(int file, struct epoll_event *events, int most, int ms, const sigset_t *mask)
{
    if (!takes_turns()) return REAL(epoll_pwait)(file, events, most, ms, mask);
    POLL(REAL(epoll_wait)(file, events, most, 0), after_ms(ms), mask)
}

int epoll_wait(int file, struct epoll_event *events, int most, int ms)
{
    return epoll_pwait(file, events, most, ms, NULL);
}

int epoll_ctl(int file, int operation, int watched, struct epoll_event *event)
{
    for (int i = 0; takes_turns() && i < page->used; i++) /* another thread may be waiting on this epoll */
        if (page->threads[i].pid == mine->pid && page->threads[i].key == (intptr_t)FILES) wake(FILES);
    return REAL(epoll_ctl)(file, operation, watched, event);
}

/* `select` overwrites its sets, so each attempt begins with a copy. */
static int try_select(int count, fd_set *sets[3], const fd_set asked[3])
{
    for (int i = 0; i < 3; i++)
        if (sets[i]) memcpy(sets[i], &asked[i], (count + 7) / 8);
    return REAL(pselect)(count, sets[0], sets[1], sets[2], &at_once, NULL);
}

int pselect(int count, fd_set *in, fd_set *out, fd_set *errors, const struct timespec *limit, const sigset_t *mask)
{
    if (!takes_turns()) return REAL(pselect)(count, in, out, errors, limit, mask);
    if (count < 0 || count > FD_SETSIZE) return fail(EINVAL);
    fd_set *sets[3] = {in, out, errors}, asked[3];
    for (int i = 0; i < 3; i++)
        if (sets[i]) memcpy(&asked[i], sets[i], (count + 7) / 8);
    POLL(try_select(count, sets, asked), after(limit), mask)
}

int select(int count, fd_set *in, fd_set *out, fd_set *errors, struct timeval *limit)
{
    if (!takes_turns()) return REAL(select)(count, in, out, errors, limit);
    if (!limit) return pselect(count, in, out, errors, NULL, NULL);
    struct timespec duration = {limit->tv_sec, limit->tv_usec * 1000};
    int64_t until = after(&duration);
    int ready = pselect(count, in, out, errors, &duration, NULL);
    int64_t left = until > page->now ? until - page->now : 0;
    *limit = (struct timeval){left / SECOND, left % SECOND / 1000};
    return ready;
}

/* Returns once a call on the descriptor will not block, or -1 if the call fails while it waits. `flags` are those
 * of `recv` or `send`. */
int wait_until_ready(int file, short events, int flags)
{
    struct pollfd one = {.fd = file, .events = events};
    if (!takes_turns() || flags & MSG_DONTWAIT || fcntl(file, F_GETFL) & O_NONBLOCK) return 0;
    if (REAL(poll)(&one, 1, 0)) return 0;
    struct timeval limit = {0};
    socklen_t size = sizeof limit;
    REAL(getsockopt)(file, SOL_SOCKET, events == POLLIN ? SO_RCVTIMEO : SO_SNDTIMEO, &limit, &size);
    int64_t until = limit.tv_sec || limit.tv_usec ? page->now + limit.tv_sec * SECOND + limit.tv_usec * 1000 : NEVER;
    do {
        if (page->now >= until) return fail(EAGAIN);
        if (park(FILES, until, NULL) == BY_HANDLER) return fail(EINTR);
    } while (!REAL(poll)(&one, 1, 0));
    return 0;
}

/* Time and signals --------------------------------------------------------------------------------------- */

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *asked, struct timespec *left)
{
    if (!takes_turns()) return REAL(clock_nanosleep)(clock, flags, asked, left);
    int64_t until = flags & TIMER_ABSTIME ? deadline(asked) : after(asked);
    while (page->now < until) {
        if (!park(NULL, until, NULL) || page->now >= until) continue;
        if (left) *left = (struct timespec){(until - page->now) / SECOND, (until - page->now) % SECOND};
        return EINTR;
    }
    return 0;
}

int nanosleep(const struct timespec *asked, struct timespec *left)
{
    int error = clock_nanosleep(CLOCK_MONOTONIC, 0, asked, left);
    return error ? fail(error) : 0;
}

int usleep(useconds_t us)
{
    return nanosleep(&(struct timespec){us / 1000000, us % 1000000 * 1000}, NULL);
}

unsigned sleep(unsigned seconds)
{
    struct timespec left = {.tv_sec = seconds};
    return nanosleep(&left, &left) ? left.tv_sec : 0;
}

int sigsuspend(const sigset_t *mask)
{
    return ppoll(NULL, 0, NULL, mask);
}

int pause(void)
{
    return ppoll(NULL, 0, NULL, NULL);
}

int sigtimedwait(const sigset_t *signals, siginfo_t *info, const struct timespec *limit)
{
    if (!takes_turns()) return REAL(sigtimedwait)(signals, info, limit);
    for (int64_t until = after(limit);;) {
        int number = REAL(sigtimedwait)(signals, info, &at_once);
        if (number > 0 || page->now >= until) return number;
        if (park(NULL, until, NULL)) return fail(EINTR);
    }
}

int sigwaitinfo(const sigset_t *signals, siginfo_t *info)
{
    return sigtimedwait(signals, info, NULL);
}

int sigwait(const sigset_t *signals, int *number)
{
    while ((*number = sigtimedwait(signals, NULL, NULL)) < 0) continue;
    return 0;
}

/* Locks -------------------------------------------------------------------------------------------------- */

/* The calls with and without a time limit share a function of our own, in which a limit of NULL means none. The C
 * library's headers do not allow NULL there, so a compiler may remove the test for it from a function that they
 * declare. */

/* Defines the calls that take a lock, with and without a time limit, from the call that only tries. */
#define TAKING(type, take, timed_take, try) \
    static int take##_until(type *lock, const struct timespec *limit) \
    { \
        if (!takes_turns()) return limit ? REAL(timed_take)(lock, limit) : REAL(take)(lock); \
        int error; \
        while ((error = try(lock)) == EBUSY) { \
            if (page->now >= deadline(limit)) return ETIMEDOUT; \
            park(lock, deadline(limit), NULL); \
        } \
        return error; \
    } \
    int timed_take(type *lock, const struct timespec *limit) \
    { \
        return take##_until(lock, limit); \
    } \
    int take(type *lock) \
    { \
        return take##_until(lock, NULL); \
    }
TAKING(pthread_mutex_t, pthread_mutex_lock, pthread_mutex_timedlock, pthread_mutex_trylock)
TAKING(pthread_rwlock_t, pthread_rwlock_rdlock, pthread_rwlock_timedrdlock, pthread_rwlock_tryrdlock)
TAKING(pthread_rwlock_t, pthread_rwlock_wrlock, pthread_rwlock_timedwrlock, pthread_rwlock_trywrlock)

/* Defines a call that may let another thread continue. */
#define RELEASING(type, name) \
    int name(type *lock) \
    { \
        wake(lock); \
        return REAL(name)(lock); \
    }
RELEASING(pthread_mutex_t, pthread_mutex_unlock)
RELEASING(pthread_rwlock_t, pthread_rwlock_unlock)
RELEASING(pthread_cond_t, pthread_cond_signal)
RELEASING(pthread_cond_t, pthread_cond_broadcast)
RELEASING(sem_t, sem_post)

/* POSIX allows a condition variable to wake more threads than were signalled. */
static int wait_for_condition(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *limit)
{
    if (!takes_turns() && page->helpers)
        return limit ? REAL(pthread_cond_timedwait)(condition, mutex, limit)
                     : REAL(pthread_cond_wait)(condition, mutex);
    int64_t until = deadline(limit);
    pthread_mutex_unlock(mutex);
    park(condition, until > page->now ? until : page->now + 1000, NULL);
    pthread_mutex_lock(mutex);
    return page->now >= until ? ETIMEDOUT : 0;
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *limit)
{
    return wait_for_condition(condition, mutex, limit);
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *limit)
{
    return wait_for_condition(condition, mutex, limit);
}

int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex)
{
    return wait_for_condition(condition, mutex, NULL);
}

static int take_semaphore(sem_t *semaphore, const struct timespec *limit)
{
    if (!takes_turns()) return limit ? REAL(sem_timedwait)(semaphore, limit) : REAL(sem_wait)(semaphore);
    while (sem_trywait(semaphore)) {
        if (page->now >= deadline(limit)) return fail(ETIMEDOUT);
        if (park(semaphore, deadline(limit), NULL) == BY_HANDLER) return fail(EINTR);
    }
    return 0;
}

int sem_timedwait(sem_t *semaphore, const struct timespec *limit)
{
    return take_semaphore(semaphore, limit);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *limit)
{
    return take_semaphore(semaphore, limit);
}

int sem_wait(sem_t *semaphore)
{
    return take_semaphore(semaphore, NULL);
}

/* The locks of Rust, of C++ and of MariaDB use this system call directly. */
static long futex(uint32_t *word, int operation, uint32_t value, const struct timespec *limit)
{
    int command = operation & FUTEX_CMD_MASK;
    if (command == FUTEX_WAKE || command == FUTEX_WAKE_BITSET) return wake(word), 0;
    if (command != FUTEX_WAIT && command != FUTEX_WAIT_BITSET) refuse("uses a futex for more than waiting and waking");
    if (*word != value) return fail(EAGAIN);
    int64_t until = command == FUTEX_WAIT ? after(limit) : deadline(limit);
    park(word, until, NULL);
    return page->now >= until ? fail(ETIMEDOUT) : 0;
}

long syscall(long number, ...)
{
    va_list more;
    long values[6];
    va_start(more, number);
    for (int i = 0; i < 6; i++) values[i] = va_arg(more, long);
    va_end(more);
    if (number == SYS_futex && takes_turns()) return futex((void *)values[0], values[1], values[2], (void *)values[3]);
    if (number == SYS_getrandom) return getrandom((void *)values[0], values[1], 0);
    if (number == SYS_io_setup || number == SYS_io_uring_setup) return fail(ENOSYS); /* servers then use threads */
    return REAL(syscall)(number, values[0], values[1], values[2], values[3], values[4], values[5]);
}

/* liburing calls the kernel directly. */
int io_uring_queue_init_params(unsigned entries, void *ring, void *parameters)
{
    return -ENOSYS;
}

int io_uring_queue_init(unsigned entries, void *ring, unsigned flags)
{
    return -ENOSYS;
}
