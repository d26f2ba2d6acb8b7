/* The part of a simulated process for libraries in C, such as SQLite; loaded by LD_PRELOAD.
 *
 * files.py sets the variables. Syncs are passed on to Python, a full disk refuses to grow files, the wall clock
 * and the randomness are simulated, and the process can end between any two calls that change files.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL

volatile long long sim_wall_ns;      /* 0: the machine's own clock */
volatile unsigned long long sim_seed; /* 0: the machine's own randomness */
volatile int sim_disk_is_full;
volatile int sim_disk_has_a_rest; /* a full disk still takes a part of one write */
volatile int sim_calls_left; /* until the process ends; 0: it does not */
void (*volatile sim_on_sync)(int file);
void (*volatile sim_on_sleep)(long long ns);

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

static int is_last_call(void)
{
    return sim_calls_left && --sim_calls_left == 0;
}

static void count_call(void)
{
    if (is_last_call()) kill(getpid(), SIGKILL);
}

/* The part of the last write that reaches the file. */
static size_t torn(size_t size)
{
    return size ? (sim_seed >> 33) % (size + 1) : 0;
}

/* Whether there is no room for the file to grow to this size. The process' log has room. */
static int is_refused(int file, off64_t size)
{
    struct stat64 now;
    if (!sim_disk_is_full || file <= 2 || fstat64(file, &now) || !S_ISREG(now.st_mode) || size <= now.st_size)
        return 0;
    errno = ENOSPC;
    return 1;
}

/* The number of bytes that the disk takes of a write that makes the file grow to `end`; -1: it has no room. */
static ssize_t taken(int file, size_t size, off64_t end)
{
    if (!is_refused(file, end)) return size;
    size_t rest = sim_disk_has_a_rest ? torn(size) : 0;
    sim_disk_has_a_rest = 0;
    return rest ? (ssize_t)rest : -1;
}

static off64_t position(int file)
{
    return sim_disk_is_full ? lseek64(file, 0, SEEK_CUR) : 0;
}

/* Changes of files --------------------------------------------------------------------------------------- */

ssize_t write(int file, const void *data, size_t size)
{
    REAL(write);
    if (is_last_call()) {
        real(file, data, torn(size));
        kill(getpid(), SIGKILL);
    }
    ssize_t part = taken(file, size, position(file) + size);
    return part < 0 ? -1 : real(file, data, part);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t at)
{
    REAL(pwrite64);
    if (is_last_call()) {
        real(file, data, torn(size), at);
        kill(getpid(), SIGKILL);
    }
    ssize_t part = taken(file, size, at + size);
    return part < 0 ? -1 : real(file, data, part, at);
}

ssize_t pwrite(int file, const void *data, size_t size, off_t at)
{
    return pwrite64(file, data, size, at);
}

int ftruncate64(int file, off64_t size)
{
    REAL(ftruncate64);
    count_call();
    return is_refused(file, size) ? -1 : real(file, size);
}

int unlink(const char *path)
{
    REAL(unlink);
    count_call();
    return real(path);
}

int rename(const char *from, const char *to)
{
    REAL(rename);
    count_call();
    return real(from, to);
}

int fsync(int file)
{
    count_call();
    if (sim_on_sync) sim_on_sync(file);
    return 0;
}

int fdatasync(int file)
{
    return fsync(file);
}

/* Clock and randomness ----------------------------------------------------------------------------------- */

int clock_gettime(clockid_t clock, struct timespec *at)
{
    REAL(clock_gettime);
    if (!sim_wall_ns || (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)) return real(clock, at);
    at->tv_sec = sim_wall_ns / SECOND;
    at->tv_nsec = sim_wall_ns % SECOND;
    return 0;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone)
{
    struct timespec now;
    int result = clock_gettime(CLOCK_REALTIME, &now);
    at->tv_sec = now.tv_sec;
    at->tv_usec = now.tv_nsec / 1000;
    return result;
}

time_t time(time_t *at)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}

ssize_t getrandom(void *data, size_t size, unsigned int flags)
{
    REAL(getrandom);
    if (!sim_seed) return real(data, size, flags);
    for (size_t i = 0; i < size; i++) {
        sim_seed = sim_seed * 6364136223846793005ULL + 1442695040888963407ULL;
        ((unsigned char *)data)[i] = sim_seed >> 56;
    }
    return size;
}

int getentropy(void *data, size_t size)
{
    return getrandom(data, size, 0) < 0 ? -1 : 0;
}

/* Waiting ------------------------------------------------------------------------------------------------ */

/* Lets other threads of the program run: SQLite sleeps while one of them has the lock of a database. Returns 0
 * in a thread that a library in C has started. */
static int is_simulated_sleep(long long ns)
{
    static void *(*state)(void);
    if (!state) state = (void *(*)(void))dlsym(RTLD_DEFAULT, "PyGILState_GetThisThreadState");
    if (!sim_on_sleep || !state || !state()) return 0;
    sim_on_sleep(ns);
    return 1;
}

int usleep(useconds_t us)
{
    REAL(usleep);
    return is_simulated_sleep(us * 1000LL) ? 0 : real(us);
}

int nanosleep(const struct timespec *asked, struct timespec *left)
{
    REAL(nanosleep);
    return is_simulated_sleep(asked->tv_sec * SECOND + asked->tv_nsec) ? 0 : real(asked, left);
}

/* Connections of libraries in C, such as libpq ----------------------------------------------------------- */

int connect(int file, const struct sockaddr *to, socklen_t size)
{
    REAL(connect);
    if (!sim_seed || to->sa_family != AF_INET) return real(file, to, size);
    const struct sockaddr_in *in = (const void *)to;
    dprintf(2, "a library in C connects to %s:%d, which the simulation cannot control; "
               "`--cluster local` runs the same class as real processes\n",
            inet_ntoa(in->sin_addr), ntohs(in->sin_port));
    errno = ENETUNREACH;
    return -1;
}
