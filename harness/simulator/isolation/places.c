/* Where a path leads for this process, which sees its own copies in place of the machine's files. */
#include "isolation.h"

#define LINKS_MAX 40 /* as in Linux */

/* The type and the permissions of a file, or 0 if there is none. It does not follow a symbolic link. */
mode_t mode_at(int folder, const char *path)
{
    struct stat status;
    int saved = errno;
    mode_t mode = SYSTEM_CALL(newfstatat, folder, path, &status, AT_SYMLINK_NOFOLLOW) ? 0 : status.st_mode;
    errno = saved;
    return mode;
}

static int read_link(int folder, const char *path, char target[PATH_MAX])
{
    long size = SYSTEM_CALL(readlinkat, folder, path, target, PATH_MAX - 1);
    return size < 0 ? -1 : (target[size] = 0);
}

int is_removal(int folder, const char *path)
{
    char target[PATH_MAX];
    return S_ISLNK(mode_at(folder, path)) && !read_link(folder, path, target) && !strcmp(target, REMOVED);
}

/* Another process of the node may make the first copy at any time, so the answer cannot be remembered. */
static int has_copies(void)
{
    return copies && mode_at(AT_FDCWD, copies);
}

/* The path by which the process knows an open file or its working directory. Returns 1 if that is a copy. */
int path_of_descriptor(int file, char path[PATH_MAX])
{
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (read_link(AT_FDCWD, file == AT_FDCWD ? "/proc/self/cwd" : link, path)) return fail(EBADF);
    if (*path != '/') return fail(ENOTDIR);
    const char *rest = below(path, copies);
    if (!rest || !*rest) return 0;
    memmove(path, rest, strlen(rest) + 1);
    return 1;
}

/* Fills in what there is at `at->path`. A directory of the machine stays the machine's own, even if it has a
 * counterpart among the copies, so that a descriptor for it means the same before and after the first copy.
 * It clears `may_be_copied` if there can be no copies below this path. */
static int examine(struct place *at, int *may_be_copied)
{
    if (!*at->path) strcpy(at->path, "/");
    at->zone = zone_of(at->path);
    at->mode = at->original = mode_at(AT_FDCWD, at->path);
    at->is_copied = at->is_removed = 0;
    if (at->zone != PRIVATE) return 0;
    if (snprintf(at->copy, PATH_MAX, "%s%s", copies, at->path) >= PATH_MAX) return fail(ENAMETOOLONG);
    mode_t own = *may_be_copied ? mode_at(AT_FDCWD, at->copy) : 0;
    *may_be_copied = own != 0;
    if (!own || (S_ISDIR(own) && S_ISDIR(at->original))) return 0;
    at->is_removed = S_ISLNK(own) && is_removal(AT_FDCWD, at->copy);
    at->is_copied = !at->is_removed;
    at->mode = at->is_removed ? 0 : own;
    return 0;
}

static int as_given(struct place *at, int folder, const char *path)
{
    at->folder = folder, at->real = path;
    return 0;
}

static int unexamined(struct place *at, int folder, const char *path)
{
    at->zone = SHARED;
    at->mode = at->original = at->is_copied = at->is_removed = *at->path = 0;
    return as_given(at, folder, path);
}

/* Resolves a path name by name, as the kernel would. The last name need not exist. */
static int resolve(struct place *at, int folder, const char *path, int follows)
{
    char rest[2 * PATH_MAX], target[PATH_MAX] = "";
    unexamined(at, folder, path);
    if (!copies || !path || !*path) return 0;
    int may_be_copied = 1, links = 0;
    int is_diverted = *path == '/' ? 0 : path_of_descriptor(folder, target); /* the kernel would go elsewhere */
    if (is_diverted < 0) return -1;
    if (snprintf(rest, sizeof rest, "%s/%s", target, path) >= (int)sizeof rest) return fail(ENAMETOOLONG);
    for (char *name = rest;;) {
        name += strspn(name, "/");
        size_t size = strcspn(name, "/"), length = strcmp(at->path, "/") ? strlen(at->path) : 0;
        char *after = name + size;
        if (length + size + 2 > PATH_MAX) return fail(ENAMETOOLONG);
        if (size == 2 && !strncmp(name, "..", 2)) {
            if (length) *strrchr(at->path, '/') = 0;
            may_be_copied = 1;
        } else if (size > 1 || (size && *name != '.')) {
            sprintf(at->path + length, "/%.*s", (int)size, name);
        }
        if (prepared_in && !strcmp(at->path, prepared_in)) strcpy(at->path, homes), is_diverted = 1;
        if (examine(at, &may_be_copied)) return -1;
        is_diverted |= at->is_copied;
        if (S_ISLNK(at->mode) && (*after || follows)) {
            if (++links > LINKS_MAX) return fail(ELOOP);
            if (read_link(AT_FDCWD, at->is_copied ? at->copy : at->path, target)) return -1;
            /* The link of a descriptor also leads to a pipe, or to a file that has no name any more. */
            if (below(at->path, "/proc") && strstr(at->path, "/fd/") && (*target != '/' || !mode_at(AT_FDCWD, target)))
                return unexamined(at, folder, path);
            if (strlen(target) + strlen(after) >= sizeof rest) return fail(ENAMETOOLONG);
            memmove(rest + strlen(target), after, strlen(after) + 1);
            name = memcpy(rest, target, strlen(target));
            *(*target == '/' ? at->path : strrchr(at->path, '/')) = 0;
            may_be_copied = 1;
            continue;
        }
        if (*after && at->mode && !S_ISDIR(at->mode)) return fail(ENOTDIR);
        if (!after[strspn(after, "/")]) break;
        if (!at->mode) { /* the kernel knows whether it is missing or forbidden */
            if (at->is_removed || !SYSTEM_CALL(faccessat, AT_FDCWD, at->path, F_OK)) errno = ENOENT;
            strncat(at->path, after, PATH_MAX - 1 - strlen(at->path));
            return -1;
        }
        name = after;
    }
    return is_diverted ? as_given(at, AT_FDCWD, at->is_copied ? at->copy : at->path) : as_given(at, folder, path);
}

/* Resolves a path that the caller may change. */
int find(struct place *at, int folder, const char *path, int follows)
{
    note_path(CHANGED, folder, path);
    return resolve(at, folder, path, follows);
}

/* Most processes never change a file outside of their directory, so their reads need no search. */
int to_read(struct place *at, int folder, const char *path, int follows)
{
    note_path(READ, folder, path);
    int is_prepared = prepared_in && path && strstr(path, prepared_in);
    if (!is_prepared && !has_copies() && !(sim_is_client && mode_at_node(""))) return unexamined(at, folder, path);
    int failed = resolve(at, folder, path, follows);
    if (failed && errno != ENOENT) return -1;
    if (sim_is_client && at->zone == PRIVATE && !at->is_copied && !S_ISDIR(at->mode) && mode_at_node(at->path))
        stop(FILE_OF_NODE, at->path);
    return failed || at->is_removed ? fail(ENOENT) : 0;
}
