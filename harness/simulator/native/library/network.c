/* The server's TCP sockets, which are really local sockets whose other end is in the harness (connections.py).
 *
 * So the server opens no port of the machine. The abstract name of a local socket carries the simulated address,
 * as in "SERVER/10.0.0.3:5432", so any process that inherits the socket can tell its address.
 */
#include "shared.h"
#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <sys/un.h>

typedef int (*naming)(int, __SOCKADDR_ARG, socklen_t *);

static const char *server_name(void)
{
    takes_turns();
    return strrchr(page->folder, '/') + 1;
}

/* The simulated address of one end of a socket. Returns 0 if it has none. */
static int address_of(int file, naming name_of, struct sockaddr_in *address)
{
    struct sockaddr_un name = {0};
    socklen_t size = sizeof name - 1;
    size_t length = strlen(server_name());
    char host[16];
    unsigned port;
    int saved = errno;
    int has_name = !name_of(file, (struct sockaddr *)&name, &size) && name.sun_family == AF_UNIX;
    errno = saved;
    if (!has_name || strncmp(name.sun_path + 1, server_name(), length)) return 0;
    if (sscanf(name.sun_path + 1 + length, "/%15[0-9.]:%u", host, &port) != 2) return 0;
    *address = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {inet_addr(host)}};
    return 1;
}

int is_simulated_socket(int file)
{
    return address_of(file, REAL(getsockname), &(struct sockaddr_in){0});
}

static int give_name(int file, naming name_of, struct sockaddr *given, socklen_t *size)
{
    struct sockaddr_in address;
    if (!address_of(file, name_of, &address)) return name_of(file, given, size);
    memcpy(given, &address, *size < sizeof address ? *size : sizeof address);
    *size = sizeof address;
    return 0;
}

int getsockname(int file, __SOCKADDR_ARG given, socklen_t *size)
{
    return give_name(file, REAL(getsockname), given.__sockaddr__, size);
}

int getpeername(int file, __SOCKADDR_ARG given, socklen_t *size)
{
    return give_name(file, REAL(getpeername), given.__sockaddr__, size);
}

/* The host has no IPv6, which servers expect of some hosts. */
int socket(int family, int type, int protocol)
{
    takes_turns();
    if (family == AF_INET6) return fail(EAFNOSUPPORT);
    if (family != AF_INET) return REAL(socket)(family, type, protocol);
    return REAL(socket)(AF_UNIX, type, 0);
}

ssize_t sendto(int file, const void *data, size_t size, int flags, __CONST_SOCKADDR_ARG to, socklen_t to_size)
{
    if (!to.__sockaddr__) return send(file, data, size, flags);
    if (to.__sockaddr__->sa_family == AF_INET) refuse("uses UDP");
    return wake(FILES), REAL(sendto)(file, data, size, flags, to, to_size);
}

int bind(int file, __CONST_SOCKADDR_ARG given, socklen_t size)
{
    const struct sockaddr_in *address = given.__sockaddr_in__;
    if (address->sin_family != AF_INET) return REAL(bind)(file, given, size);
    int type = SOCK_STREAM;
    REAL(getsockopt)(file, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){sizeof type});
    if (type != SOCK_STREAM) refuse("uses UDP");
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    int length = snprintf(name.sun_path + 1, sizeof name.sun_path - 1, "%s/%s:%d", server_name(),
                          inet_ntoa(address->sin_addr), ntohs(address->sin_port));
    return REAL(bind)(file, (struct sockaddr *)&name, offsetof(struct sockaddr_un, sun_path) + 1 + length);
}

int listen(int file, int backlog)
{
    struct sockaddr_in address;
    if (!takes_turns()) refuse("listens in a process that `popen` or `system` has started");
    if (REAL(listen)(file, SOMAXCONN)) return -1;
    die_with_parent(); /* a change of the user undoes it */
    if (address_of(file, REAL(getsockname), &address))
        ask(LISTEN, inet_ntoa(address.sin_addr), ntohs(address.sin_port), backlog, 0);
    return 0;
}

/* Any process of the machine can connect to an abstract name, so only the harness is let in. */
static int is_stranger(int file)
{
    struct ucred peer;
    socklen_t size = sizeof peer;
    return is_simulated_socket(file) &&
           (REAL(getsockopt)(file, SOL_SOCKET, SO_PEERCRED, &peer, &size) || peer.pid != page->harness_pid);
}

int accept4(int file, __SOCKADDR_ARG peer, socklen_t *size, int flags)
{
    for (;;) {
        if (wait_until_ready(file, POLLIN, 0)) return -1;
        int accepted = REAL(accept4)(file, (struct sockaddr *)NULL, NULL, flags);
        if (accepted >= 0 && is_stranger(accepted)) {
            close(accepted);
            continue;
        }
        if (accepted >= 0 && peer.__sockaddr__) getpeername(accepted, peer, size);
        return accepted;
    }
}

int accept(int file, __SOCKADDR_ARG peer, socklen_t *size)
{
    return accept4(file, peer, size, 0);
}

int connect(int file, __CONST_SOCKADDR_ARG given, socklen_t size)
{
    const struct sockaddr_in *address = given.__sockaddr_in__;
    char act[64];
    if (address->sin_family != AF_INET) return wake(FILES), REAL(connect)(file, given, size);
    snprintf(act, sizeof act, "connects to %s:%d", inet_ntoa(address->sin_addr), ntohs(address->sin_port));
    takes_turns();
    refuse(act);
}

/* A name would be looked up on the real network. */
int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found)
{
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    numeric.ai_flags = (numeric.ai_flags & ~AI_ADDRCONFIG) | AI_NUMERICHOST;
    return REAL(getaddrinfo)(host && !strcmp(host, "localhost") ? "127.0.0.1" : host, service, &numeric, found);
}

int getnameinfo(const struct sockaddr *address, socklen_t size, char *host, socklen_t host_size, char *service,
                socklen_t service_size, int flags)
{
    return REAL(getnameinfo)(address, size, host, host_size, service, service_size, flags | NI_NUMERICHOST);
}

/* Options ------------------------------------------------------------------------------------------------ */

static int is_keepalive(int level, int name)
{
    if (level == SOL_SOCKET) return name == SO_KEEPALIVE;
    return level == IPPROTO_TCP &&
           (name == TCP_KEEPIDLE || name == TCP_KEEPINTVL || name == TCP_KEEPCNT || name == TCP_USER_TIMEOUT);
}

/* The simulated network sends the keepalive probes. The other options of TCP and IP only tune performance. */
int setsockopt(int file, int level, int name, const void *value, socklen_t size)
{
    struct sockaddr_in peer;
    char text[32];
    if (is_keepalive(level, name) && takes_turns() && address_of(file, REAL(getpeername), &peer)) {
        snprintf(text, sizeof text, "%s:%d", inet_ntoa(peer.sin_addr), ntohs(peer.sin_port));
        ask(OPTION, text, level, name, *(const int *)value);
    }
    return level == SOL_SOCKET && name != SO_REUSEPORT ? REAL(setsockopt)(file, level, name, value, size) : 0;
}

int getsockopt(int file, int level, int name, void *value, socklen_t *size)
{
    if (level == SOL_SOCKET) return REAL(getsockopt)(file, level, name, value, size);
    memset(value, 0, *size);
    if (level == IPPROTO_TCP && *size >= sizeof(int))
        *(int *)value = name == TCP_KEEPIDLE ? 7200 : name == TCP_KEEPINTVL ? 75 : name == TCP_KEEPCNT ? 9 : 0;
    return 0;
}
