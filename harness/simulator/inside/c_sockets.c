/* The TCP connections of libraries in C, such as libpq; a part of the library that preload.c describes.
 *
 * Their calls are passed on to the simulated sockets of Python (c_sockets.py).
 */
#include "curl.h"
#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#define FIRST_FILE (1 << 20) /* as in polling.py */
#define PYTHON(type, name) ((type)dlsym(RTLD_DEFAULT, name))

enum call {
    SOCKET,
    CONNECT,
    SEND,
    RECV,
    POLL,
    CLOSE,
    SET_OPTION,
    GET_OPTION,
    OWN_NAME,
    PEER_NAME,
    FLAGS,
    RESOLVE,
    BIND,
    DUP,
    WATCH
};
long (*volatile sim_on_socket)(int call, long file, const void *data, long size, long more);

static int is_simulated(int file)
{
    return file >= FIRST_FILE && sim_on_socket;
}

/* A library may close its connection while an exception is on its way, which Python code must not see. */
static long pass_on(enum call call, long file, const void *data, long size, long more)
{
    static int (*ensure)(void);
    static void (*release)(int), (*fetch)(void **, void **, void **), (*restore)(void *, void *, void *);
    if (!restore) {
        ensure = PYTHON(int (*)(void), "PyGILState_Ensure");
        release = PYTHON(void (*)(int), "PyGILState_Release");
        fetch = PYTHON(void (*)(void **, void **, void **), "PyErr_Fetch");
        restore = PYTHON(void (*)(void *, void *, void *), "PyErr_Restore");
    }
    void *kind, *value, *traceback;
    int state = ensure(), saved = errno;
    fetch(&kind, &value, &traceback);
    long result = sim_on_socket(call, file, data, size, more);
    restore(kind, value, traceback);
    release(state);
    errno = result < 0 ? -result : saved;
    return result < 0 ? -1 : result;
}

int socket(int family, int type, int protocol)
{
    int is_ip = family == AF_INET || family == AF_INET6;
    return is_ip && sim_on_socket ? pass_on(SOCKET, family, NULL, type, protocol)
                                  : REAL(socket)(family, type, protocol);
}

int connect(int file, __CONST_SOCKADDR_ARG to, socklen_t size)
{
    return is_simulated(file) ? pass_on(CONNECT, file, to.__sockaddr__, size, 0) : REAL(connect)(file, to, size);
}

ssize_t send(int file, const void *data, size_t size, int flags)
{
    return is_simulated(file) ? pass_on(SEND, file, data, size, flags) : REAL(send)(file, data, size, flags);
}

ssize_t recv(int file, void *data, size_t size, int flags)
{
    return is_simulated(file) ? pass_on(RECV, file, data, size, flags) : REAL(recv)(file, data, size, flags);
}

/* A datagram with its own address would otherwise fail with EBADF, and be lost in silence. */
REPLACE(ssize_t, sendto, int file, const void *data, size_t size, int flags, const void *to, socklen_t to_size)
{
    if (is_simulated(file)) return pass_on(SEND, file, data, size, flags);
    return REAL(sendto)(file, data, size, flags, (const struct sockaddr *)to, to_size);
}

ssize_t sendmsg(int file, const struct msghdr *message, int flags)
{
    if (!is_simulated(file)) return REAL(sendmsg)(file, message, flags);
    size_t i = 0; /* a stream may take only the first part */
    while (i + 1 < message->msg_iovlen && !message->msg_iov[i].iov_len) i++;
    struct iovec part = message->msg_iovlen ? message->msg_iov[i] : (struct iovec){"", 0};
    return pass_on(SEND, file, part.iov_base, part.iov_len, flags);
}

REPLACE(int, bind, int file, const void *own, socklen_t size)
{
    return is_simulated(file) ? pass_on(BIND, file, own, size, 0)
                              : REAL(bind)(file, (const struct sockaddr *)own, size);
}

static int poll_for(void *caller, struct pollfd *files, nfds_t count, int ms)
{
    int is_passed_on = sim_on_socket && is_in_curl(caller);
    for (nfds_t i = 0; i < count; i++) is_passed_on |= is_simulated(files[i].fd);
    return is_passed_on ? pass_on(POLL, 0, files, count, ms) : REAL(poll)(files, count, ms);
}

/* Some headers claim that `poll` only writes to `files`. */
REPLACE(int, poll, struct pollfd *files, nfds_t count, int ms)
{
    return poll_for(__builtin_return_address(0), files, count, ms);
}

int __poll_chk(struct pollfd *files, nfds_t count, int ms, size_t room)
{
    return poll_for(__builtin_return_address(0), files, count, ms);
}

int epoll_ctl(int poller, int operation, int file, struct epoll_event *event)
{
    int is_refused = is_simulated(file) && operation == EPOLL_CTL_ADD;
    return is_refused ? pass_on(WATCH, file, NULL, 0, 0) : REAL(epoll_ctl)(poller, operation, file, event);
}

int dup(int file)
{
    return is_simulated(file) ? pass_on(DUP, file, NULL, 0, 0) : REAL(dup)(file);
}

int close(int file)
{
    return is_simulated(file) ? pass_on(CLOSE, file, NULL, 0, 0) : REAL(close)(file);
}

int setsockopt(int file, int level, int name, const void *value, socklen_t size)
{
    if (!is_simulated(file)) return REAL(setsockopt)(file, level, name, value, size);
    return pass_on(SET_OPTION, file, value, size, level << 16 | name);
}

/* Stores the number of bytes that a call has returned. */
static int sized(long result, socklen_t *size)
{
    return result < 0 ? -1 : (*size = result, 0);
}

int getsockopt(int file, int level, int name, void *value, socklen_t *size)
{
    if (!is_simulated(file)) return REAL(getsockopt)(file, level, name, value, size);
    return sized(pass_on(GET_OPTION, file, value, *size, level << 16 | name), size);
}

int getsockname(int file, __SOCKADDR_ARG name, socklen_t *size)
{
    if (!is_simulated(file)) return REAL(getsockname)(file, name, size);
    return sized(pass_on(OWN_NAME, file, name.__sockaddr__, *size, 0), size);
}

int getpeername(int file, __SOCKADDR_ARG name, socklen_t *size)
{
    if (!is_simulated(file)) return REAL(getpeername)(file, name, size);
    return sized(pass_on(PEER_NAME, file, name.__sockaddr__, *size, 0), size);
}

#define CONTROL(name) \
    int name(int file, int command, ...) \
    { \
        va_list more; \
        va_start(more, command); \
        long value = va_arg(more, long); \
        va_end(more); \
        return is_simulated(file) ? pass_on(FLAGS, file, NULL, command, (int)value) \
                                  : REAL(name)(file, command, value); \
    }
CONTROL(fcntl)
CONTROL(fcntl64)

/* Names are those of the simulated hosts, and are never looked up on the real network. */
int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found)
{
    if (!sim_on_socket || !host) return REAL(getaddrinfo)(host, service, hints, found);
    char address[256] = "";
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    numeric.ai_flags = (numeric.ai_flags & ~AI_ADDRCONFIG) | AI_NUMERICHOST;
    snprintf(address, sizeof address, "%s", host);
    if (pass_on(RESOLVE, 0, address, sizeof address, 0) < 0) return EAI_NONAME;
    return REAL(getaddrinfo)(address, service, &numeric, found);
}
