/* The part of a simulated process for libraries in C, such as SQLite; loaded by LD_PRELOAD.
 *
 * files.py sets the variables. Syncs are passed on to Python, a full disk refuses to grow files, the wall clock
 * and the randomness are simulated, and the process can end between any two calls that change files.
 */
#include "../common/clocks.h"
#include "../common/randomness.h"
#include "../common/syncs.h"
#include "../common/writes.h"
#include "curl.h"
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>

#define PAGE 4096

volatile long long sim_wall_ns; /* 0: the machine's own clock */
volatile long long sim_monotonic_ns;
volatile uint64_t sim_seed; /* 0: the machine's own randomness */
volatile int sim_disk_is_full;
volatile int sim_disk_has_a_rest; /* a full disk still takes a part of one write */
volatile int sim_calls_left;      /* until the process ends; 0: it does not */
char sim_home[PATH_MAX];          /* the node's directory, whose files get simulated modification times */
void (*volatile sim_on_sync)(const char *path, int can_wait);
void (*volatile sim_on_sleep)(long long ns);
void (*volatile sim_on_lock)(void);
void (*volatile sim_on_copy)(const char *path);
void (*volatile sim_on_escape)(int escape, const char *path);

static __thread int is_exempt; /* this thread writes the simulator's own files */

void sim_exempt(int value)
{
    is_exempt = value;
}

static int is_python_thread(void)
{
    static void *(*state)(void);
    if (!state) state = (void *(*)(void))dlsym(RTLD_DEFAULT, "PyGILState_GetThisThreadState");
    return state && state();
}

static int is_last_call(void)
{
    return !is_exempt && sim_calls_left && --sim_calls_left == 0;
}

static void count_call(void)
{
    if (is_last_call()) kill(getpid(), SIGKILL);
}

/* A number from 0 to `most`, chosen from the seed. */
static size_t chosen(size_t most)
{
    return (sim_seed >> 33) % (most + 1);
}

/* The part of its last write that a killed process completes. Linux looks for SIGKILL only between two pages
 * of the file (generic_perform_write), so a write within one page happens completely or not at all. */
static size_t torn(off64_t start, size_t size)
{
    if (start < 0 || !size) return 0;
    size_t before = start % PAGE, pages = chosen((before + size + PAGE - 1) / PAGE);
    if (!pages) return 0;
    return pages * PAGE - before < size ? pages * PAGE - before : size;
}

static int is_on_full_disk(int file)
{
    return sim_disk_is_full && !is_exempt;
}

/* The number of bytes that the disk takes of a write; -1: it has no room. */
static ssize_t taken(int file, size_t size, off64_t at)
{
    if (!sim_disk_is_full || !is_refused(file, start_of(file, at) + size)) return size;
    size_t rest = sim_disk_has_a_rest ? chosen(size) : 0;
    sim_disk_has_a_rest = 0;
    return rest ? (ssize_t)rest : fail(ENOSPC);
}

/* For the library in isolation/ -------------------------------------------------------------------------- */

void sim_stop(int escape, const char *path)
{
    if (sim_on_escape) sim_on_escape(escape, path);
}

void sim_before_lock(void)
{
    if (sim_on_lock && !is_exempt && is_python_thread()) sim_on_lock();
}

void sim_count_as_synced(const char *path)
{
    if (sim_on_copy) sim_on_copy(path);
}

/* Syncs -------------------------------------------------------------------------------------------------- */

static void sync_path(const char *path)
{
    count_call();
    if (sim_on_sync) sim_on_sync(path, is_python_thread());
}

/* Modification times ------------------------------------------------------------------------------------- */

/* Sets the times of a file in the node's directory to the simulated present. */
static void stamp(int file)
{
    char link[32], path[PATH_MAX];
    size_t length = strlen(sim_home);
    if (!length || !sim_wall_ns || is_exempt || file <= 2) return;
    int saved = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, path, sizeof path);
    if (size > (ssize_t)length && !memcmp(path, sim_home, length) && path[length] == '/') {
        struct timespec now = {sim_wall_ns / SECOND, sim_wall_ns % SECOND}, times[2] = {now, now};
        futimens(file, times);
    }
    errno = saved;
}

int open64(const char *path, int flags, ...)
{
    va_list more;
    va_start(more, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, mode_t) : 0;
    va_end(more);
    int changes = sim_home[0] && ((flags & O_TRUNC) || ((flags & O_CREAT) && access(path, F_OK)));
    int file = REAL(open64)(path, flags, mode);
    if (changes) stamp(file);
    return file;
}

static void stamp_path(int folder, const char *path)
{
    int file = sim_home[0] ? openat(folder, path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC) : -1;
    if (file < 0) return;
    stamp(file);
    close(file);
}

int utimensat(int folder, const char *path, const struct timespec times[2], int flags)
{
    int result = REAL(utimensat)(folder, path, times, flags);
    if (!result && !times && !flags) stamp_path(folder, path);
    return result;
}

int mkdir(const char *path, mode_t mode)
{
    int result = REAL(mkdir)(path, mode);
    if (!result) stamp_path(AT_FDCWD, path);
    return result;
}

/* Changes of files --------------------------------------------------------------------------------------- */

static ssize_t real_pwrite(int file, const void *data, size_t size, off64_t at)
{
    return at == AT_POSITION ? REAL(write)(file, data, size) : REAL(pwrite64)(file, data, size, at);
}

/* Every kind of write ends here. */
static ssize_t write_bytes(int file, const void *data, size_t size, off64_t at)
{
    if (is_last_call()) {
        ssize_t part = taken(file, torn(start_of(file, at), size), at);
        if (part > 0) real_pwrite(file, data, part, at);
        kill(getpid(), SIGKILL);
    }
    ssize_t part = taken(file, size, at);
    if (part < 0) return -1;
    ssize_t written = real_pwrite(file, data, part, at);
    if (written > 0 && sim_on_sync && !is_exempt) {
        stamp(file);
        if (fcntl(file, F_GETFL) & O_DSYNC) fsync(file); /* O_SYNC includes this bit */
    }
    return written;
}

static ssize_t write_at(int file, const struct iovec *parts, int count, off64_t at)
{
    if (count == 1) return write_bytes(file, parts->iov_base, parts->iov_len, at);
    size_t size = total_of(parts, count);
    char *data = malloc(size + 1), *next = data;
    if (!data) return -1;
    for (int i = 0; i < count; i++)
        if (parts[i].iov_len) next = mempcpy(next, parts[i].iov_base, parts[i].iov_len);
    ssize_t written = write_bytes(file, data, size, at);
    free(data);
    return written;
}

ssize_t write(int file, const void *data, size_t size)
{
    return write_bytes(file, data, size, AT_POSITION);
}

ssize_t writev(int file, const struct iovec *parts, int count)
{
    return write_at(file, parts, count, AT_POSITION);
}

int ftruncate64(int file, off64_t size)
{
    count_call();
    if (is_refused(file, size)) return fail(ENOSPC);
    if (REAL(ftruncate64)(file, size)) return -1;
    stamp(file);
    return 0;
}

int unlink(const char *path)
{
    count_call();
    return REAL(unlink)(path);
}

int rename(const char *from, const char *to)
{
    count_call();
    return REAL(rename)(from, to);
}

/* Clock and randomness ----------------------------------------------------------------------------------- */

/* Most code needs the machine's monotonic clock, because it gives the kernel deadlines on that clock. */
static int read_clock(int is_wall, int64_t *ns, void *caller)
{
    *ns = is_wall ? sim_wall_ns : sim_monotonic_ns;
    return sim_wall_ns && (is_wall || is_in_curl(caller));
}

static volatile uint64_t *generator(void)
{
    return sim_seed ? &sim_seed : NULL;
}

static unsigned char byte_of(uint64_t state)
{
    return state >> 56;
}

/* Waiting ------------------------------------------------------------------------------------------------ */

/* Lets other threads of the program run: SQLite sleeps while one of them has the lock of a database. Returns 0
 * in a thread that a library in C has started. */
static int is_simulated_sleep(long long ns)
{
    if (!sim_on_sleep || !is_python_thread()) return 0;
    sim_on_sleep(ns);
    return 1;
}

int usleep(useconds_t us)
{
    return is_simulated_sleep(us * 1000LL) ? 0 : REAL(usleep)(us);
}

int nanosleep(const struct timespec *asked, struct timespec *left)
{
    return is_simulated_sleep(asked->tv_sec * SECOND + asked->tv_nsec) ? 0 : REAL(nanosleep)(asked, left);
}
