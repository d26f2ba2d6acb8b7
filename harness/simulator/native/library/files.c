/* Reading and writing descriptors of any kind, syncs, and shared memory. */
#include "../../common/syncs.h"
#include "../../common/writes.h"
#include "shared.h"
#include <sys/eventfd.h>
#include <sys/shm.h>
#include <sys/sysmacros.h>

enum kind { OTHER, REGULAR, RANDOM, CONNECTION, INNER };
/* CONNECTION leads to the harness. INNER is a pipe, an eventfd or a socket between parts of the server. */

static enum kind kind_of(int file, struct stat64 *status)
{
    if (fstat64(file, status)) return OTHER;
    if (S_ISREG(status->st_mode)) return REGULAR;
    if (S_ISCHR(status->st_mode)) {
        int is_random = status->st_rdev == makedev(1, 8) || status->st_rdev == makedev(1, 9);
        return is_random ? RANDOM : OTHER;
    }
    if (S_ISDIR(status->st_mode)) return OTHER;
    return S_ISSOCK(status->st_mode) && is_simulated_socket(file) ? CONNECTION : INNER;
}

/* Reading ------------------------------------------------------------------------------------------------ */

ssize_t recvmsg(int file, struct msghdr *message, int flags)
{
    if (wait_until_ready(file, POLLIN, flags)) return -1;
    if (takes_turns() && flags & MSG_WAITALL) refuse("receives with MSG_WAITALL");
    if (!is_simulated_socket(file)) wake(FILES); /* a writer may be waiting for room */
    return REAL(recvmsg)(file, message, flags);
}

ssize_t recvfrom(int file, void *data, size_t size, int flags, __SOCKADDR_ARG sender, socklen_t *sender_size)
{
    if (sender.__sockaddr__) *sender_size = 0;
    return recvmsg(file, &(struct msghdr){.msg_iov = &(struct iovec){data, size}, .msg_iovlen = 1}, flags);
}

ssize_t recv(int file, void *data, size_t size, int flags)
{
    return recvfrom(file, data, size, flags, (struct sockaddr *)NULL, NULL);
}

ssize_t __recv_chk(int file, void *data, size_t size, size_t room, int flags)
{
    return recv(file, data, size, flags);
}

ssize_t readv(int file, const struct iovec *parts, int count)
{
    struct stat64 status;
    takes_turns();
    enum kind kind = kind_of(file, &status);
    if (kind == RANDOM && count) return getrandom(parts->iov_base, parts->iov_len, 0);
    if (kind >= CONNECTION && wait_until_ready(file, POLLIN, 0)) return -1;
    int has_writer = kind == INNER && (S_ISFIFO(status.st_mode) || S_ISSOCK(status.st_mode));
    ssize_t size = REAL(readv)(file, parts, count);
    if (has_writer && size > 0) wake(FILES); /* a writer may be waiting for room */
    return size;
}

ssize_t read(int file, void *data, size_t size)
{
    return readv(file, &(struct iovec){data, size}, 1);
}

ssize_t __read_chk(int file, void *data, size_t size, size_t room)
{
    return read(file, data, size);
}

/* Streams read past this library, so wait before stdin refills its buffer. MariaDB's installer needs that. */
char *fgets(char *line, int size, FILE *stream)
{
    struct stat64 status;
    int file = fileno(stream), length = 0;
    if (size < 2 || stream != stdin || !takes_turns() || kind_of(file, &status) != INNER || !S_ISFIFO(status.st_mode))
        return REAL(fgets)(line, size, stream);
    for (int byte = 0; length < size - 1 && byte != '\n'; line[length++] = byte) {
        int refills = stream->_IO_read_ptr >= stream->_IO_read_end;
        while (refills && wait_until_ready(file, POLLIN, 0)) continue;
        if ((byte = getc(stream)) == EOF) break;
        if (refills) wake(FILES); /* a writer may be waiting for room */
    }
    if (!length) return NULL;
    line[length] = 0;
    return line;
}

int eventfd_read(int file, eventfd_t *value)
{
    return read(file, value, sizeof *value) < 0 ? -1 : 0;
}

static ssize_t read_randomly(void *unused, char *data, size_t size)
{
    return getrandom(data, size, 0);
}

/* Streams read past this library. Without /proc/cpuinfo, Redis and Valkey do not use the processor's own clock. */
FILE *fopen64(const char *path, const char *mode)
{
    if (!strcmp(path, "/proc/cpuinfo")) return fail(ENOENT), NULL;
    if (strcmp(path, "/dev/urandom") && strcmp(path, "/dev/random")) return REAL(fopen64)(path, mode);
    return fopencookie(NULL, "r", (cookie_io_functions_t){.read = read_randomly});
}

FILE *fopen(const char *path, const char *mode)
{
    return fopen64(path, mode);
}

/* Writing ------------------------------------------------------------------------------------------------ */

/* Writes as much as fits without blocking. A pipe that polls as writable has room for PIPE_BUF bytes. */
static ssize_t write_some(int file, const struct stat64 *status, struct iovec part, int flags)
{
    if (wait_until_ready(file, POLLOUT, flags)) return -1;
    if (S_ISSOCK(status->st_mode)) return REAL(send)(file, part.iov_base, part.iov_len, flags | MSG_DONTWAIT);
    return REAL(write)(file, part.iov_base, part.iov_len < PIPE_BUF ? part.iov_len : PIPE_BUF);
}

/* Writes to a socket or a pipe. A blocking descriptor takes everything, and any other what fits. */
static ssize_t write_stream(int file, const struct iovec *parts, int count, int flags)
{
    struct stat64 status;
    int is_inner = kind_of(file, &status) == INNER;
    ssize_t written = 0;
    for (int i = 0; i < count; i++)
        for (struct iovec rest = parts[i]; rest.iov_len;) {
            ssize_t size = write_some(file, &status, rest, flags);
            if (size < 0) return written ?: -1;
            if (is_inner) wake(FILES);
            else page->writes++;
            rest = (struct iovec){(char *)rest.iov_base + size, rest.iov_len - size};
            written += size;
        }
    return written;
}

ssize_t sendmsg(int file, const struct msghdr *message, int flags)
{
    if (!takes_turns() || message->msg_controllen) return wake(FILES), REAL(sendmsg)(file, message, flags);
    return write_stream(file, message->msg_iov, message->msg_iovlen, flags);
}

ssize_t send(int file, const void *data, size_t size, int flags)
{
    return sendmsg(file, &(struct msghdr){.msg_iov = &(struct iovec){(void *)data, size}, .msg_iovlen = 1}, flags);
}

/* Shared memory is not on the disk. */
static int is_on_full_disk(int file)
{
    if (!takes_turns() || !page->disk_is_full) return 0;
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) < 0 || strncmp(path, page->folder, strlen(page->folder));
}

/* Every write to a regular file ends here. */
static ssize_t write_at(int file, const struct iovec *parts, int count, off64_t at)
{
    if (takes_turns() && page->disk_is_full && is_refused(file, start_of(file, at) + total_of(parts, count)))
        return fail(ENOSPC);
    ssize_t written = REAL(pwritev64v2)(file, parts, count, at, 0);
    if (written > 0 && fcntl(file, F_GETFL) & O_DSYNC) fsync(file); /* O_SYNC includes this bit */
    return written;
}

ssize_t writev(int file, const struct iovec *parts, int count)
{
    struct stat64 status;
    enum kind kind = takes_turns() ? kind_of(file, &status) : OTHER;
    if (kind == REGULAR) return write_at(file, parts, count, AT_POSITION);
    return kind >= CONNECTION ? write_stream(file, parts, count, 0) : REAL(writev)(file, parts, count);
}

ssize_t write(int file, const void *data, size_t size)
{
    return writev(file, &(struct iovec){(void *)data, size}, 1);
}

int eventfd_write(int file, eventfd_t value)
{
    return write(file, &value, sizeof value) < 0 ? -1 : 0;
}

int shutdown(int file, int how)
{
    wake(FILES);
    return REAL(shutdown)(file, how);
}

int close(int file)
{
    struct stat64 status;
    if (takes_turns() && kind_of(file, &status) == INNER) wake(FILES);
    return REAL(close)(file);
}

/* Syncs -------------------------------------------------------------------------------------------------- */

/* The harness takes a snapshot, and answers with the time at which it is durable. Other threads run until then. */
static void sync_path(const char *path)
{
    char target[PATH_MAX] = ""; /* the harness cannot follow a link to a descriptor of this process */
    if (!takes_turns()) return;
    if (!path || readlink(path, target, sizeof target - 1) >= 0) path = target;
    for (int64_t until = ask(SYNC, path, 0, 0, 0); page->now < until;) park(NULL, until, NULL);
    ask(SYNCED, NULL, 0, 0, 0);
}

/* Shared memory ------------------------------------------------------------------------------------------ */

/* A segment is marked for removal as soon as it is attached, so Linux frees it however the server exits. */
int shmget(key_t key, size_t size, int flags)
{
    return flags & IPC_CREAT ? REAL(shmget)(IPC_PRIVATE, size, flags) : fail(ENOENT);
}

void *shmat(int segment, const void *address, int flags)
{
    void *attached = REAL(shmat)(segment, address, flags);
    if (attached != (void *)-1) REAL(shmctl)(segment, IPC_RMID, NULL);
    return attached;
}

int shmctl(int segment, int command, struct shmid_ds *status)
{
    return command == IPC_RMID ? 0 : REAL(shmctl)(segment, command, status);
}

/* Two runs with one seed choose the same names, so each server has a folder of its own instead of /dev/shm. */
static char *shared_path(char path[2 * PATH_MAX], const char *name)
{
    takes_turns();
    snprintf(path, 2 * PATH_MAX, "%s/%s", page->folder, name);
    return path;
}

int shm_open(const char *name, int flags, mode_t mode)
{
    char path[2 * PATH_MAX];
    return open(shared_path(path, name), flags | O_CLOEXEC, mode);
}

int shm_unlink(const char *name)
{
    char path[2 * PATH_MAX];
    return unlink(shared_path(path, name));
}
