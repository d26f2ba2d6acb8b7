/* The part of a simulated process for libraries in C, such as SQLite; loaded by LD_PRELOAD.
 *
 * files.py sets the variables. Syncs are passed on to Python, a full disk refuses to grow files, the wall clock
 * and the randomness are simulated, and the process can end between any two calls that change files.
 */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define PAGE 4096
#define AT_POSITION (-1) /* in place of an offset: where the descriptor stands */

volatile long long sim_wall_ns;      /* 0: the machine's own clock */
volatile unsigned long long sim_seed; /* 0: the machine's own randomness */
volatile int sim_disk_is_full;
volatile int sim_disk_has_a_rest; /* a full disk still takes a part of one write */
volatile int sim_calls_left; /* until the process ends; 0: it does not */
char sim_home[PATH_MAX]; /* the node's directory, whose files get simulated modification times */
void (*volatile sim_on_sync)(const char *path, int can_wait);
void (*volatile sim_on_sleep)(long long ns);
void (*volatile sim_on_copy)(const char *path);
void (*volatile sim_on_escape)(int escape, const char *path);

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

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

static off64_t size_of(int file)
{
    struct stat64 now;
    return fstat64(file, &now) ? 0 : now.st_size;
}

/* The offset at which a write begins. */
static off64_t start_of(int file, off64_t at)
{
    if (fcntl(file, F_GETFL) & O_APPEND) return size_of(file);
    return at == AT_POSITION ? lseek64(file, 0, SEEK_CUR) : at;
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

/* Whether there is no room for the file to grow to this size. The process' log has room. */
static int is_refused(int file, off64_t size)
{
    struct stat64 now;
    if (!sim_disk_is_full || is_exempt || file <= 2) return 0;
    if (fstat64(file, &now) || !S_ISREG(now.st_mode) || size <= now.st_size) return 0;
    errno = ENOSPC;
    return 1;
}

/* The number of bytes that the disk takes of a write; -1: it has no room. */
static ssize_t taken(int file, size_t size, off64_t at)
{
    if (!sim_disk_is_full || !is_refused(file, start_of(file, at) + size)) return size;
    size_t rest = sim_disk_has_a_rest ? chosen(size) : 0;
    sim_disk_has_a_rest = 0;
    return rest ? (ssize_t)rest : -1;
}

/* For the library in isolation/ -------------------------------------------------------------------------- */

void sim_stop(int escape, const char *path)
{
    if (sim_on_escape) sim_on_escape(escape, path);
}

void sim_count_as_synced(const char *path)
{
    if (sim_on_copy) sim_on_copy(path);
}

/* Syncs -------------------------------------------------------------------------------------------------- */

/* Makes a file durable, or all files if `path` is NULL. */
static void sync_path(const char *path)
{
    count_call();
    if (sim_on_sync) sim_on_sync(path, is_python_thread());
}

int fsync(int file)
{
    char path[32];
    if (fcntl(file, F_GETFD) < 0) return -1;
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    sync_path(path);
    return 0;
}

int fdatasync(int file)
{
    return fsync(file);
}

void sync(void)
{
    sync_path(NULL);
}

int syncfs(int file)
{
    sync_path(NULL);
    return 0;
}

/* Syncs each file that is mapped in the range. */
int msync(void *address, size_t size, int flags)
{
    REAL(msync);
    if (real(address, size, flags & MS_SYNC ? MS_ASYNC : flags)) return -1;
    FILE *maps = flags & MS_SYNC ? fopen("/proc/self/maps", "re") : NULL;
    if (!maps) return 0;
    char line[PATH_MAX + 128], mode[5];
    unsigned long from, to, first = (unsigned long)address;
    while (fgets(line, sizeof line, maps)) {
        line[strcspn(line, "\n")] = 0;
        if (sscanf(line, "%lx-%lx %4s", &from, &to, mode) != 3 || mode[3] != 's') continue;
        if (from < first + size && first < to && strchr(line, '/')) sync_path(strchr(line, '/'));
    }
    fclose(maps);
    return 0;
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
    REAL(open64);
    va_list more;
    va_start(more, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, mode_t) : 0;
    va_end(more);
    int changes = sim_home[0] && ((flags & O_TRUNC) || ((flags & O_CREAT) && access(path, F_OK)));
    int file = real(path, flags, mode);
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
    REAL(utimensat);
    int result = real(folder, path, times, flags);
    if (!result && !times && !flags) stamp_path(folder, path);
    return result;
}

int mkdir(const char *path, mode_t mode)
{
    REAL(mkdir);
    int result = real(path, mode);
    if (!result) stamp_path(AT_FDCWD, path);
    return result;
}

/* Changes of files --------------------------------------------------------------------------------------- */

static ssize_t real_write(int file, const void *data, size_t size)
{
    REAL(write);
    return real(file, data, size);
}

static ssize_t real_pwrite(int file, const void *data, size_t size, off64_t at)
{
    REAL(pwrite64);
    return at == AT_POSITION ? real_write(file, data, size) : real(file, data, size, at);
}

/* Every kind of write ends here. */
static ssize_t write_at(int file, const void *data, size_t size, off64_t at)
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

ssize_t write(int file, const void *data, size_t size)
{
    return write_at(file, data, size, AT_POSITION);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t at)
{
    if (at >= 0) return write_at(file, data, size, at);
    errno = EINVAL;
    return -1;
}

ssize_t pwrite(int file, const void *data, size_t size, off_t at)
{
    return pwrite64(file, data, size, at);
}

ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off64_t at, int flags)
{
    size_t size = 0;
    for (int i = 0; i < count; i++) size += parts[i].iov_len;
    char *data = malloc(size + 1), *next = data;
    if (!data) return -1;
    for (int i = 0; i < count; i++) next = mempcpy(next, parts[i].iov_base, parts[i].iov_len);
    if ((flags & RWF_APPEND) && at == AT_POSITION) lseek64(file, 0, SEEK_END);
    else if (flags & RWF_APPEND) at = size_of(file);
    ssize_t written = write_at(file, data, size, at);
    free(data);
    if (written > 0 && (flags & (RWF_SYNC | RWF_DSYNC))) fsync(file);
    return written;
}

ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t at)
{
    return pwritev64v2(file, parts, count, at, 0);
}

ssize_t pwritev(int file, const struct iovec *parts, int count, off_t at)
{
    return pwritev64v2(file, parts, count, at, 0);
}

ssize_t writev(int file, const struct iovec *parts, int count)
{
    return pwritev64v2(file, parts, count, AT_POSITION, 0);
}

int ftruncate64(int file, off64_t size)
{
    REAL(ftruncate64);
    count_call();
    if (is_refused(file, size) || real(file, size)) return -1;
    stamp(file);
    return 0;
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

/* Clock and randomness ----------------------------------------------------------------------------------- */

int clock_gettime(clockid_t clock, struct timespec *at)
{
    REAL(clock_gettime);
    if (!sim_wall_ns || (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)) return real(clock, at);
    at->tv_sec = sim_wall_ns / SECOND;
    at->tv_nsec = sim_wall_ns % SECOND;
    return 0;
}

#if __GLIBC_PREREQ(2, 31)
int gettimeofday(struct timeval *restrict at, void *restrict zone)
#else
int gettimeofday(struct timeval *restrict at, struct timezone *restrict zone)
#endif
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
    if (!sim_on_sleep || !is_python_thread()) return 0;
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
