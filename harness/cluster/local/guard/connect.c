/* Keeps a real process from connecting to a database server outside its run; loaded by LD_PRELOAD.
 *
 * outside_servers.py sets the variables. Each list has a space before and after every item.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

enum { TEXT_MAX = 160 };

static const char *local_ports, *remote_ports, *sockets, *report;

static const char *copy_of(const char *variable)
{
    const char *value = getenv(variable);
    return value ? strdup(value) : NULL;
}

/* The values are copied at the start, because php-fpm and others clear the environment of their workers. */
__attribute__((constructor)) static void begin(void)
{
    local_ports = copy_of("STORMCELLAR_LOCAL_PORTS");
    remote_ports = copy_of("STORMCELLAR_REMOTE_PORTS");
    sockets = copy_of("STORMCELLAR_SOCKETS");
    report = copy_of("STORMCELLAR_REFUSED");
}

static int has(const char *list, const char *item)
{
    char spaced[TEXT_MAX];
    snprintf(spaced, sizeof spaced, " %s ", item);
    return list && strstr(list, spaced);
}

static int is_loopback(const char *host)
{
    return !strncmp(host, "127.", 4) || !strncmp(host, "::ffff:127.", 11) || has(" ::1 :: 0.0.0.0 ", host);
}

/* Also writes the server's address into `name`. A socket file is listed by its device and inode. */
static int is_forbidden(const struct sockaddr *address, socklen_t size, char name[TEXT_MAX])
{
    char host[64], item[48];
    if (address->sa_family == AF_UNIX && size <= sizeof(struct sockaddr_un)) {
        struct stat file;
        int length = (int)(size - offsetof(struct sockaddr_un, sun_path));
        snprintf(name, TEXT_MAX, "%.*s", length, ((const struct sockaddr_un *)address)->sun_path);
        if (stat(name, &file)) return 0;
        snprintf(item, sizeof item, "%lu:%lu", (unsigned long)file.st_dev, (unsigned long)file.st_ino);
        return has(sockets, item);
    }
    if (address->sa_family != AF_INET && address->sa_family != AF_INET6) return 0;
    if (getnameinfo(address, size, host, sizeof host, item, sizeof item, NI_NUMERICHOST | NI_NUMERICSERV)) return 0;
    snprintf(name, TEXT_MAX, "%s:%s", host, item);
    return has(is_loopback(host) ? local_ports : remote_ports, item);
}

int guarded_connect(int socket, const struct sockaddr *address, socklen_t size) __asm__("connect");

int guarded_connect(int socket, const struct sockaddr *address, socklen_t size)
{
    char name[TEXT_MAX];
    if (report && address && size > sizeof(sa_family_t) && is_forbidden(address, size, name)) {
        int file = open(report, O_WRONLY | O_APPEND | O_CLOEXEC);
        if (file >= 0) {
            dprintf(file, "%s\n", name);
            close(file);
        }
        errno = EACCES;
        return -1;
    }
    int (*real)(int, const struct sockaddr *, socklen_t);
    *(void **)&real = dlsym(RTLD_NEXT, "connect");
    return real(socket, address, size);
}
