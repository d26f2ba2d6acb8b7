/* The real Unix sockets of C code, such as libpq. It may reach only those that the simulation has made.
 *
 * The file of such a socket has the modification time 0, which stays with it through a power failure and in a
 * copy of prepared data. An abstract name has no file, so it is recorded.
 */
#include "isolation.h"
#include <stddef.h>
#include <sys/socket.h>
#include <sys/un.h>

#define HEAD offsetof(struct sockaddr_un, sun_path)

/* The C library asks these services for the names of users, and libpq asks the last one for Kerberos tickets. */
static const char *const ACCOUNTS[] = {
    "/run/systemd/userdb",           "/run/nscd", "/run/nslcd", "/run/samba/winbindd", "/var/lib/sss/pipes",
    "/run/.heim_org.h5l.kcm-socket", NULL,
};

/* The address for the real call. `file` keeps a directory open if its path is too long for an address. */
struct address {
    const void *real;
    socklen_t size;
    int file;
    struct sockaddr_un diverted;
    char name[sizeof(struct sockaddr_un)];
};

/* Returns whether it is the address of a Unix socket, and copies its name. */
static int is_local(struct address *address, const struct sockaddr_un *given, socklen_t size)
{
    *address = (struct address){given, size, -1, {.sun_family = AF_UNIX}, ""};
    if (!copies || !given || size <= HEAD || size > sizeof *given || given->sun_family != AF_UNIX) return 0;
    memcpy(address->name, given->sun_path, size - HEAD);
    return 1;
}

static int divert(struct address *address, const struct place *at)
{
    char parent[PATH_MAX], *path = address->diverted.sun_path;
    if (at->real == address->name) return 0;
    char *slash = strrchr(strcpy(parent, at->real), '/');
    *slash = 0;
    if ((address->file = SYSTEM_CALL(openat, AT_FDCWD, parent, O_PATH | O_CLOEXEC)) < 0) return -1;
    int room = sizeof address->diverted.sun_path;
    if (snprintf(path, room, "/proc/self/fd/%d/%s", address->file, slash + 1) >= room) return fail(ENAMETOOLONG);
    address->real = &address->diverted, address->size = sizeof address->diverted;
    return 0;
}

static long finish(struct address *address, long result)
{
    int saved = errno;
    if (address->file >= 0) SYSTEM_CALL(close, address->file);
    errno = saved;
    return result;
}

/* Stops the run if the address belongs to a server outside of it. */
static int to_reach(struct address *address, const void *given, socklen_t size)
{
    struct place at;
    struct stat status;
    if (!is_local(address, given, size)) return 0;
    if (!*address->name) {
        if (is_recorded("socket", address->name, size - HEAD)) return 0;
        *address->name = '@';
        stop(REAL_SOCKET, address->name);
    }
    if (find(&at, AT_FDCWD, address->name, 1)) return -1;
    if (!at.mode || SYSTEM_CALL(newfstatat, at.folder, at.real, &status, 0)) return fail(ENOENT);
    for (const char *const *service = ACCOUNTS; *service; service++)
        if (below(at.path, *service)) return 0;
    if (S_ISSOCK(status.st_mode) && status.st_mtime) stop(REAL_SOCKET, at.path);
    return divert(address, &at);
}

REPLACE(int, bind, int file, const void *given, socklen_t size)
{
    struct address address;
    struct place at;
    int is_named = is_local(&address, given, size), has_file = is_named && *address.name;
    if (has_file && (to_create(&at, AT_FDCWD, address.name) || divert(&address, &at)))
        return finish(&address, fail(errno == EEXIST ? EADDRINUSE : errno));
    int result = SYSTEM_CALL(bind, file, address.real, address.size);
    if (!result && has_file) SYSTEM_CALL(utimensat, at.folder, at.real, (struct timespec[2]){{0}}, 0);
    else if (!result && is_named) record("socket", address.name, size - HEAD);
    return finish(&address, result);
}

REPLACE(int, connect, int file, const void *given, socklen_t size)
{
    struct address to;
    return finish(&to,
                  to_reach(&to, given, size) ? -1 : REAL(connect)(file, (const struct sockaddr *)to.real, to.size));
}

REPLACE(ssize_t, sendto, int file, const void *data, size_t length, int flags, const void *given, socklen_t size)
{
    struct address to;
    if (to_reach(&to, given, size)) return finish(&to, -1);
    return finish(&to, REAL(sendto)(file, data, length, flags, (const struct sockaddr *)to.real, to.size));
}

REPLACE(ssize_t, sendmsg, int file, const struct msghdr *given, int flags)
{
    struct address to;
    struct msghdr message = *given;
    if (to_reach(&to, message.msg_name, message.msg_namelen)) return finish(&to, -1);
    message.msg_name = (void *)to.real, message.msg_namelen = to.size;
    return finish(&to, REAL(sendmsg)(file, &message, flags));
}
