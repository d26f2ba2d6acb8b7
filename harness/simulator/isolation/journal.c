/* The journal of the files and variables that a process uses, from which the harness learns what a result depends
 * on (protocol/journal.py). Each entry is a letter, a path or a name, and a null byte.
 */
#include "isolation.h"

const char *journal;

/* The file is opened for each entry, because programs close descriptors that they do not know. */
void sim_note(int kind, const char *name)
{
    char entry[2 * PATH_MAX + 8];
    if (!journal) return;
    int saved = errno, size = snprintf(entry, sizeof entry, "%c%.*s", kind, 2 * PATH_MAX + 4, name);
    int file = SYSTEM_CALL(openat, AT_FDCWD, journal, O_WRONLY | O_APPEND | O_CLOEXEC);
    if (file >= 0) SYSTEM_CALL(write, file, entry, size + 1), SYSTEM_CALL(close, file);
    errno = saved;
}

/* A relative path is noted as FOLDER/./PATH. */
void note_path(int kind, int folder, const char *path)
{
    char link[32], whole[2 * PATH_MAX + 4];
    if (!journal || !path || !*path) return;
    if (*path == '/') return sim_note(kind, path);
    int saved = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", folder);
    long size = SYSTEM_CALL(readlinkat, AT_FDCWD, folder == AT_FDCWD ? "/proc/self/cwd" : link, whole, PATH_MAX);
    errno = saved;
    if (size < 0) return;
    snprintf(whole + size, sizeof whole - size, "/./%.*s", PATH_MAX, path);
    sim_note(kind, whole);
}

/* The loader has read the program before this library could see it. */
void note_program(void)
{
    char path[PATH_MAX];
    long size = journal ? SYSTEM_CALL(readlinkat, AT_FDCWD, "/proc/self/exe", path, sizeof path - 1) : -1;
    if (size < 0) return;
    path[size] = 0;
    sim_note(READ, path);
}

/* It does not call the real function, because `dlsym` allocates, and allocators read variables. */
REPLACE(char *, getenv, const char *name)
{
    size_t size = strlen(name);
    sim_note(VARIABLE, name);
    for (char **pair = environ; size && pair && *pair; pair++)
        if (!strncmp(*pair, name, size) && (*pair)[size] == '=') return *pair + size + 1;
    return NULL;
}
