/* The functions that make files durable. One file of a library includes this, and defines `sync_path`. */
#include "replacing.h"
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

/* Makes a file durable, or all files if `path` is NULL. The path may be a link in /proc/self/fd. */
static void sync_path(const char *path);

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

/* It promises nothing about durability, and the real one would only slow the run down. */
int sync_file_range(int file, off64_t at, off64_t size, unsigned flags)
{
    return 0;
}

/* Syncs each file that is mapped in the range. */
int msync(void *address, size_t size, int flags)
{
    if (REAL(msync)(address, size, flags & MS_SYNC ? MS_ASYNC : flags)) return -1;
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
