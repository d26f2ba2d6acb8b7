/* The functions of the C library that take a path. Each finds the place, and makes its call there. */
#include "isolation.h"
#include <sys/statvfs.h>
#include <sys/time.h>
#include <utime.h>

#define HERE AT_FDCWD
#define FOLLOWS(flags) (!((flags) & AT_SYMLINK_NOFOLLOW))
#define AT(finding, call) \
    ({ \
        struct place at; \
        (finding) ? -1 : (call); \
    })
#define READING(folder, path, follows, call) AT(to_read(&at, folder, path, follows), call)
#define CHANGING(folder, path, follows, call) AT(to_change(&at, folder, path, follows), call)
#define CREATING(folder, path, call) AT(to_create(&at, folder, path), created(&at, call))

/* Opening ------------------------------------------------------------------------------------------------ */

static int open_at(int folder, const char *path, int flags, mode_t mode)
{
    return AT(to_open(&at, folder, path, flags), created(&at, REAL(openat)(at.folder, at.real, flags, mode)));
}

#define MODE_AFTER(flags) \
    ({ \
        va_list more; \
        va_start(more, flags); \
        mode_t mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, mode_t) : 0; \
        va_end(more); \
        mode; \
    })

REPLACE(int, open, const char *path, int flags, ...)
{
    return open_at(HERE, path, flags, MODE_AFTER(flags));
}
REPLACE(int, openat, int folder, const char *path, int flags, ...)
{
    return open_at(folder, path, flags, MODE_AFTER(flags));
}
REPLACE(int, creat, const char *path, mode_t mode)
{
    return open_at(HERE, path, O_CREAT | O_WRONLY | O_TRUNC, mode);
}
ALSO(open64, open);
ALSO(__open_2, open);
ALSO(__open64_2, open);
ALSO(openat64, openat);
ALSO(__openat_2, openat);
ALSO(__openat64_2, openat);
ALSO(creat64, creat);

static int flags_of(const char *mode)
{
    int access = strchr(mode, '+') ? O_RDWR : *mode == 'r' ? O_RDONLY : O_WRONLY;
    return access | (*mode == 'r' ? 0 : O_CREAT) | (strchr(mode, 'x') ? O_EXCL : 0);
}

REPLACE(FILE *, fopen, const char *path, const char *mode)
{
    struct place at;
    return to_open(&at, HERE, path, flags_of(mode)) ? NULL : REAL(fopen)(at.real, mode);
}
ALSO(fopen64, fopen);

REPLACE(FILE *, freopen, const char *path, const char *mode, FILE *stream)
{
    struct place at;
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fileno(stream));
    if (to_open(&at, HERE, path ?: link, flags_of(mode))) return NULL;
    return REAL(freopen)(at.real == link ? NULL : at.real, mode, stream);
}
ALSO(freopen64, freopen);

/* The C library fills in the Xs of the real path, so they are copied back into the caller's pattern. */
static int make_unique(char *pattern, int suffix, int flags, int is_folder)
{
    struct place at;
    if (to_create(&at, HERE, pattern)) return -1;
    char *real = (char *)at.real;
    int result = is_folder ? (REAL(mkdtemp)(real) ? 0 : -1) : REAL(mkostemps)(real, suffix, flags);
    if (result >= 0) memmove(pattern + strlen(pattern) - suffix - 6, real + strlen(real) - suffix - 6, 6);
    return result;
}

REPLACE(int, mkstemp, char *pattern)
{
    return make_unique(pattern, 0, 0, 0);
}
REPLACE(int, mkostemp, char *pattern, int flags)
{
    return make_unique(pattern, 0, flags, 0);
}
REPLACE(int, mkstemps, char *pattern, int suffix)
{
    return make_unique(pattern, suffix, 0, 0);
}
REPLACE(int, mkostemps, char *pattern, int suffix, int flags)
{
    return make_unique(pattern, suffix, flags, 0);
}
REPLACE(char *, mkdtemp, char *pattern)
{
    return make_unique(pattern, 0, 0, 1) ? NULL : pattern;
}
ALSO(mkstemp64, mkstemp);
ALSO(mkostemp64, mkostemp);
ALSO(mkstemps64, mkstemps);
ALSO(mkostemps64, mkostemps);

/* A database that the clients opened while they imported the test shows its use by taking a lock. */
REPLACE(int, fcntl, int file, int command, ...)
{
    char path[PATH_MAX];
    va_list more;
    va_start(more, command);
    struct flock *lock = va_arg(more, struct flock *);
    va_end(more);
    if (sim_is_client && command == F_SETLK && lock && lock->l_type == F_RDLCK && path_of_descriptor(file, path) == 1)
        stop(CLIENTS_DATABASE, path);
    if (sim_before_lock && command == F_SETLK && lock && lock->l_type == F_WRLCK) sim_before_lock();
    return REAL(fcntl)(file, command, lock);
}
ALSO(fcntl64, fcntl);

/* Looking ------------------------------------------------------------------------------------------------ */

static int status_at(int folder, const char *path, void *status, int flags)
{
    return READING(folder, path, FOLLOWS(flags), SYSTEM_CALL(newfstatat, at.folder, at.real, status, flags));
}

REPLACE(int, stat, const char *path, void *status)
{
    return status_at(HERE, path, status, 0);
}
REPLACE(int, lstat, const char *path, void *status)
{
    return status_at(HERE, path, status, AT_SYMLINK_NOFOLLOW);
}
REPLACE(int, fstatat, int folder, const char *path, void *status, int flags)
{
    return status_at(folder, path, status, flags);
}
ALSO(stat64, stat);
ALSO(lstat64, lstat);
ALSO(fstatat64, fstatat);

/* Programs that were built for glibc before 2.33, as most wheels are, call these instead. */
REPLACE(int, __xstat, int version, const char *path, void *status)
{
    return status_at(HERE, path, status, 0);
}
REPLACE(int, __lxstat, int version, const char *path, void *status)
{
    return status_at(HERE, path, status, AT_SYMLINK_NOFOLLOW);
}
REPLACE(int, __fxstatat, int version, int folder, const char *path, void *status, int flags)
{
    return status_at(folder, path, status, flags);
}
ALSO(__xstat64, __xstat);
ALSO(__lxstat64, __lxstat);
ALSO(__fxstatat64, __fxstatat);

REPLACE(int, statx, int folder, const char *path, int flags, unsigned mask, void *status)
{
    return READING(folder, path, FOLLOWS(flags), SYSTEM_CALL(statx, at.folder, at.real, flags, mask, status));
}

REPLACE(int, faccessat, int folder, const char *path, int mode, int flags)
{
    return READING(folder, path, FOLLOWS(flags), REAL(faccessat)(at.folder, at.real, mode, flags));
}

REPLACE(ssize_t, readlinkat, int folder, const char *path, char *target, size_t size)
{
    return READING(folder, path, 0, SYSTEM_CALL(readlinkat, at.folder, at.real, target, size));
}

REPLACE(int, access, const char *path, int mode)
{
    return READING(HERE, path, 1, SYSTEM_CALL(faccessat, HERE, at.real, mode));
}
REPLACE(int, eaccess, const char *path, int mode)
{
    return READING(HERE, path, 1, REAL(eaccess)(at.real, mode));
}
ALSO(euidaccess, eaccess);
REPLACE(ssize_t, readlink, const char *path, char *target, size_t size)
{
    return replaced_readlinkat(HERE, path, target, size);
}
REPLACE(int, statfs, const char *path, void *status)
{
    return READING(HERE, path, 1, SYSTEM_CALL(statfs, at.real, status));
}
REPLACE(int, statvfs, const char *path, void *status)
{
    return READING(HERE, path, 1, REAL(statvfs)(at.real, status));
}
ALSO(statfs64, statfs);
ALSO(statvfs64, statvfs);
REPLACE(long, pathconf, const char *path, int name)
{
    return READING(HERE, path, 1, REAL(pathconf)(at.real, name));
}
REPLACE(int, chdir, const char *path)
{
    return READING(HERE, path, 1, SYSTEM_CALL(chdir, at.real));
}

/* The working directory may exist only among the copies. */
REPLACE(char *, getcwd, char *path, size_t size)
{
    note_path(READ, HERE, ".");
    const char *rest = (path = REAL(getcwd)(path, size)) && copies ? below(path, copies) : NULL;
    return rest && *rest ? memmove(path, rest, strlen(rest) + 1) : path;
}

REPLACE(char *, realpath, const char *path, char *resolved)
{
    struct place at;
    if (to_read(&at, HERE, path, 1)) return NULL;
    if (at.real == path) return REAL(realpath)(path, resolved);
    if (!at.mode) return fail(ENOENT), NULL;
    return resolved ? strcpy(resolved, at.path) : strdup(at.path);
}
ALSO(__realpath_chk, realpath);

/* Names -------------------------------------------------------------------------------------------------- */

REPLACE(int, mkdir, const char *path, mode_t mode)
{
    return make_folder(HERE, path, mode);
}
REPLACE(int, mkdirat, int folder, const char *path, mode_t mode)
{
    return make_folder(folder, path, mode);
}
REPLACE(int, unlink, const char *path)
{
    return remove_name(HERE, path, 0);
}
REPLACE(int, rmdir, const char *path)
{
    return remove_name(HERE, path, AT_REMOVEDIR);
}
REPLACE(int, unlinkat, int folder, const char *path, int flags)
{
    return remove_name(folder, path, flags);
}
REPLACE(int, rename, const char *from, const char *to)
{
    return move(HERE, from, HERE, to, 0);
}
REPLACE(int, renameat, int in, const char *from, int into, const char *to)
{
    return move(in, from, into, to, 0);
}
REPLACE(int, renameat2, int in, const char *from, int into, const char *to, unsigned flags)
{
    return move(in, from, into, to, flags);
}

REPLACE(int, remove, const char *path)
{
    return !remove_name(HERE, path, 0) ? 0 : errno == EISDIR ? remove_name(HERE, path, AT_REMOVEDIR) : -1;
}

/* A further name for the original would let the process change it, so the link is to a copy. */
REPLACE(int, linkat, int in, const char *from, int into, const char *to, int flags)
{
    struct place source;
    if (to_change(&source, in, from, flags & AT_SYMLINK_FOLLOW)) return -1;
    return CREATING(into, to, SYSTEM_CALL(linkat, source.folder, source.real, at.folder, at.real, flags));
}

REPLACE(int, symlinkat, const char *target, int folder, const char *path)
{
    return CREATING(folder, path, SYSTEM_CALL(symlinkat, target, at.folder, at.real));
}

REPLACE(int, mknodat, int folder, const char *path, mode_t mode, dev_t device)
{
    return CREATING(folder, path, SYSTEM_CALL(mknodat, at.folder, at.real, mode, device));
}

REPLACE(int, link, const char *from, const char *to)
{
    return replaced_linkat(HERE, from, HERE, to, 0);
}
REPLACE(int, symlink, const char *target, const char *path)
{
    return replaced_symlinkat(target, HERE, path);
}
REPLACE(int, mknod, const char *path, mode_t mode, dev_t device)
{
    return replaced_mknodat(HERE, path, mode, device);
}
REPLACE(int, __xmknod, int version, const char *path, mode_t mode, dev_t *device)
{
    return replaced_mknodat(HERE, path, mode, *device);
}
REPLACE(int, __xmknodat, int version, int folder, const char *path, mode_t mode, dev_t *device)
{
    return replaced_mknodat(folder, path, mode, *device);
}
REPLACE(int, mkfifo, const char *path, mode_t mode)
{
    return replaced_mknodat(HERE, path, mode | S_IFIFO, 0);
}
REPLACE(int, mkfifoat, int folder, const char *path, mode_t mode)
{
    return replaced_mknodat(folder, path, mode | S_IFIFO, 0);
}

/* Attributes --------------------------------------------------------------------------------------------- */

/* A descriptor that only reads the original is enough to change its attributes. */
static int to_change_open(struct place *at, int file)
{
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    at->zone = SHARED;
    return copies && (SYSTEM_CALL(fcntl, file, F_GETFL) & O_ACCMODE) == O_RDONLY ? to_change(at, HERE, link, 1) : 0;
}
#define CHANGING_OPEN(file, by_path, by_descriptor) \
    AT(to_change_open(&at, file), at.zone == PRIVATE ? by_path : by_descriptor)

REPLACE(int, truncate, const char *path, off_t size)
{
    return AT(to_open(&at, HERE, path, O_WRONLY), SYSTEM_CALL(truncate, at.real, size));
}
ALSO(truncate64, truncate);

REPLACE(int, fchmodat, int folder, const char *path, mode_t mode, int flags)
{
    return CHANGING(folder, path, FOLLOWS(flags), REAL(fchmodat)(at.folder, at.real, mode, flags));
}

REPLACE(int, fchownat, int folder, const char *path, uid_t user, gid_t group, int flags)
{
    return CHANGING(folder, path, FOLLOWS(flags), SYSTEM_CALL(fchownat, at.folder, at.real, user, group, flags));
}

REPLACE(int, utimensat, int folder, const char *path, const struct timespec *times, int flags)
{
    return CHANGING(folder, path, FOLLOWS(flags), REAL(utimensat)(at.folder, at.real, times, flags));
}

REPLACE(int, chmod, const char *path, mode_t mode)
{
    return replaced_fchmodat(HERE, path, mode, 0);
}
REPLACE(int, lchmod, const char *path, mode_t mode)
{
    return replaced_fchmodat(HERE, path, mode, AT_SYMLINK_NOFOLLOW);
}
REPLACE(int, chown, const char *path, uid_t user, gid_t group)
{
    return replaced_fchownat(HERE, path, user, group, 0);
}
REPLACE(int, lchown, const char *path, uid_t user, gid_t group)
{
    return replaced_fchownat(HERE, path, user, group, AT_SYMLINK_NOFOLLOW);
}
REPLACE(int, utime, const char *path, const struct utimbuf *times)
{
    return CHANGING(HERE, path, 1, REAL(utime)(at.real, times));
}
REPLACE(int, utimes, const char *path, const struct timeval *times)
{
    return CHANGING(HERE, path, 1, REAL(utimes)(at.real, times));
}
REPLACE(int, lutimes, const char *path, const struct timeval *times)
{
    return CHANGING(HERE, path, 0, REAL(lutimes)(at.real, times));
}
REPLACE(int, fchmod, int file, mode_t mode)
{
    return CHANGING_OPEN(file, REAL(chmod)(at.real, mode), REAL(fchmod)(file, mode));
}
REPLACE(int, fchown, int file, uid_t user, gid_t group)
{
    return CHANGING_OPEN(file, REAL(chown)(at.real, user, group), REAL(fchown)(file, user, group));
}
REPLACE(int, futimes, int file, const struct timeval *times)
{
    return CHANGING_OPEN(file, REAL(utimes)(at.real, times), REAL(futimes)(file, times));
}

REPLACE(int, futimens, int file, const struct timespec *times)
{
    return CHANGING_OPEN(file, REAL(utimensat)(HERE, at.real, times, 0), REAL(futimens)(file, times));
}

/* The calls for extended attributes differ only in their further arguments, which are passed on as numbers. */
#define EXTENDED(name, finding, follows) \
    REPLACE(long, name, const char *path, long a, long b, long c, long d) \
    { \
        return finding(HERE, path, follows, SYSTEM_CALL(name, at.real, a, b, c, d)); \
    }
#define EXTENDED_OPEN(name) \
    REPLACE(long, f##name, int file, long a, long b, long c, long d) \
    { \
        return CHANGING_OPEN(file, SYSTEM_CALL(name, at.real, a, b, c, d), SYSTEM_CALL(f##name, file, a, b, c, d)); \
    }
EXTENDED(getxattr, READING, 1)
EXTENDED(lgetxattr, READING, 0)
EXTENDED(listxattr, READING, 1)
EXTENDED(llistxattr, READING, 0)
EXTENDED(setxattr, CHANGING, 1)
EXTENDED(lsetxattr, CHANGING, 0)
EXTENDED(removexattr, CHANGING, 1)
EXTENDED(lremovexattr, CHANGING, 0)
EXTENDED_OPEN(setxattr)
EXTENDED_OPEN(removexattr)
