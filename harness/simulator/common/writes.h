/* The functions that write at an offset or reserve room, and the rule for a full disk. One file of a library includes
 * this, and defines the two functions that it declares. */
#include "replacing.h"
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>

#define AT_POSITION (-1) /* in place of an offset: where the descriptor stands */

/* Whether the disk is full, and this descriptor is not exempt from that. */
static int is_on_full_disk(int file);
/* Carries out a write, for which it consults `is_refused`. */
static ssize_t write_at(int file, const struct iovec *parts, int count, off64_t at);

static size_t total_of(const struct iovec *parts, int count)
{
    size_t size = 0;
    for (int i = 0; i < count; i++) size += parts[i].iov_len;
    return size;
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

/* Whether there is no room for the file to grow to this size. The process's log has room. */
static int is_refused(int file, off64_t size)
{
    struct stat64 now;
    return file > 2 && is_on_full_disk(file) && !fstat64(file, &now) && S_ISREG(now.st_mode) && size > now.st_size;
}

ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off64_t at, int flags)
{
    if ((flags & RWF_APPEND) && at == AT_POSITION) lseek64(file, 0, SEEK_END);
    else if (flags & RWF_APPEND) at = size_of(file);
    ssize_t written = write_at(file, parts, count, at);
    if (written > 0 && (flags & (RWF_SYNC | RWF_DSYNC))) fsync(file);
    return written;
}

ssize_t pwritev2(int file, const struct iovec *parts, int count, off_t at, int flags)
{
    return pwritev64v2(file, parts, count, at, flags);
}

ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t at)
{
    return at < 0 ? fail(EINVAL) : write_at(file, parts, count, at);
}

ssize_t pwritev(int file, const struct iovec *parts, int count, off_t at)
{
    return pwritev64(file, parts, count, at);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t at)
{
    return pwritev64(file, &(struct iovec){(void *)data, size}, 1, at);
}

ssize_t pwrite(int file, const void *data, size_t size, off_t at)
{
    return pwrite64(file, data, size, at);
}

int posix_fallocate64(int file, off64_t at, off64_t size)
{
    return is_refused(file, at + size) ? ENOSPC : REAL(posix_fallocate64)(file, at, size);
}

int posix_fallocate(int file, off_t at, off_t size)
{
    return posix_fallocate64(file, at, size);
}
