/* Changes of private files. The original is copied before its first change, and a mark hides it once it is
 * removed. Nothing here passes a private path of the machine to a call that changes files.
 */
#include "isolation.h"

#define DESCRIPTORS_MAX 1024
#define WRITES(flags) (((flags) & O_ACCMODE) != O_RDONLY || (flags) & O_TRUNC)

static int use_copy(struct place *at)
{
    at->folder = AT_FDCWD, at->real = at->copy;
    return 0;
}

/* Makes the directories that lead to the copy. */
static int make_parents(struct place *at)
{
    for (char *slash = at->copy + strlen(copies); slash; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        int failed = !mode_at(AT_FDCWD, at->copy) && SYSTEM_CALL(mkdirat, AT_FDCWD, at->copy, 0777);
        *slash = '/';
        if (failed) return -1;
    }
    return 0;
}

/* What the user may not do to the original, the process may not do to a copy either. */
static int check_writable(const char *path)
{
    return SYSTEM_CALL(faccessat, AT_FDCWD, path, W_OK) && errno != ENOENT && errno != ENOTDIR ? -1 : 0;
}

/* Prepares for adding or removing the name. */
static int enter_parent(struct place *at)
{
    char parent[PATH_MAX];
    strrchr(strcpy(parent, at->path), '/')[1] = 0;
    return check_writable(parent) || make_parents(at) ? -1 : 0;
}

/* Lets the descriptors with which this process reads the original read the copy from now on. */
static void redirect_readers(const struct stat *original, const char *copy)
{
    for (int file = 0; file < DESCRIPTORS_MAX; file++) {
        struct stat status;
        if (SYSTEM_CALL(fstat, file, &status) || status.st_ino != original->st_ino || status.st_dev != original->st_dev)
            continue;
        int other = SYSTEM_CALL(openat, AT_FDCWD, copy, O_RDONLY | O_CLOEXEC);
        if (other < 0) return;
        lseek(other, lseek(file, 0, SEEK_CUR), SEEK_SET);
        int flags = SYSTEM_CALL(fcntl, file, F_GETFD) & FD_CLOEXEC ? O_CLOEXEC : 0;
        SYSTEM_CALL(dup3, other, file, flags);
        SYSTEM_CALL(close, other);
    }
}

static int copy_contents(const char *from, const char *to, struct stat *status)
{
    int source = SYSTEM_CALL(openat, AT_FDCWD, from, O_RDONLY | O_CLOEXEC);
    if (source < 0) return -1;
    int target = SYSTEM_CALL(openat, AT_FDCWD, to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    long sent = target < 0 || SYSTEM_CALL(fstat, source, status) ? -1 : 1;
    while (sent > 0) sent = SYSTEM_CALL(sendfile, target, source, NULL, 1L << 30);
    int saved = errno;
    if (!sent) {
        SYSTEM_CALL(fchmod, target, status->st_mode & 0777);
        SYSTEM_CALL(utimensat, target, NULL, (struct timespec[]){status->st_atim, status->st_mtim}, 0);
    }
    SYSTEM_CALL(close, source);
    SYSTEM_CALL(close, target);
    return sent ? fail(saved) : 0;
}

/* The original was on the disk before the run, so the copy counts as synced. It gets its name only then,
 * because the process may be killed meanwhile. */
static int copy_file(struct place *at)
{
    char partial[PATH_MAX];
    struct stat status;
    snprintf(partial, sizeof partial, "%s.%ld", copies, SYSTEM_CALL(gettid));
    int failed = copy_contents(at->path, partial, &status);
    if (!failed && sim_count_as_synced) sim_count_as_synced(partial);
    if (!failed && !mode_at(AT_FDCWD, at->copy))
        failed = SYSTEM_CALL(renameat2, AT_FDCWD, partial, AT_FDCWD, at->copy, 0);
    int saved = errno;
    SYSTEM_CALL(unlinkat, AT_FDCWD, partial, 0);
    if (failed) return fail(saved);
    redirect_readers(&status, at->copy);
    return 0;
}

/* Gives the process its own version of a private file that exists. */
static int take_over(struct place *at)
{
    char target[PATH_MAX] = "";
    use_copy(at);
    if (mode_at(AT_FDCWD, at->copy)) return 0;
    if (make_parents(at)) return -1;
    if (S_ISREG(at->mode)) return copy_file(at);
    if (S_ISDIR(at->mode)) return SYSTEM_CALL(mkdirat, AT_FDCWD, at->copy, 0777);
    if (!S_ISLNK(at->mode)) stop(S_ISSOCK(at->mode) ? REAL_SOCKET : REAL_PIPE, at->path);
    if (SYSTEM_CALL(readlinkat, AT_FDCWD, at->path, target, sizeof target - 1) < 0) return -1;
    return SYSTEM_CALL(symlinkat, target, AT_FDCWD, at->copy);
}

/* Makes room for a new private file. */
static int make_room(struct place *at)
{
    if (enter_parent(at)) return -1;
    if (at->is_removed) SYSTEM_CALL(unlinkat, AT_FDCWD, at->copy, 0);
    return use_copy(at);
}

static int hide_original(struct place *at)
{
    return at->original ? SYSTEM_CALL(symlinkat, REMOVED, AT_FDCWD, at->copy) : 0;
}

/* Passes on the result of the call that was to create a file. If that has failed, the original stays hidden. */
int created(struct place *at, int result)
{
    int saved = errno;
    if (result < 0 && at->is_removed) hide_original(at);
    errno = saved;
    return result;
}

/* A new directory in place of one that was removed must not show what the original contains. */
static void hide_contents(const char *path)
{
    char inner[PATH_MAX], copy[2 * PATH_MAX];
    DIR *listing = REAL(opendir)(path);
    if (!listing) return;
    for (struct dirent64 *entry; (entry = REAL(readdir64)(listing));) {
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..")) continue;
        snprintf(inner, sizeof inner, "%s/%s", path, entry->d_name);
        snprintf(copy, sizeof copy, "%s%s", copies, inner);
        if (S_ISDIR(mode_at(AT_FDCWD, copy))) hide_contents(inner);
        else SYSTEM_CALL(symlinkat, REMOVED, AT_FDCWD, copy);
    }
    REAL(closedir)(listing);
}

/* No fault reaches a temporary file, so the harness names those that the run leaves behind. */
static void note_temporary(const struct place *at)
{
    if (at->zone == TEMPORARY && !sim_is_client) record("temporary", at->path, strlen(at->path));
}

int to_change(struct place *at, int folder, const char *path, int follows)
{
    if (find(at, folder, path, follows)) return -1;
    if (at->zone != PRIVATE) return 0;
    return at->mode ? take_over(at) : fail(ENOENT);
}

int to_create(struct place *at, int folder, const char *path)
{
    if (find(at, folder, path, 0)) return -1;
    if (at->zone != PRIVATE) return 0;
    return at->mode ? fail(EEXIST) : make_room(at);
}

int to_open(struct place *at, int folder, const char *path, int flags)
{
    int is_new = flags & O_CREAT && flags & O_EXCL, follows = !is_new && !(flags & O_NOFOLLOW);
    if (flags & O_PATH || !(WRITES(flags) || flags & O_CREAT)) return to_read(at, folder, path, follows);
    if (find(at, folder, path, follows)) return -1;
    if (!is_new) note_temporary(at);
    if (at->zone != PRIVATE) return 0;
    if ((flags & O_TMPFILE) == O_TMPFILE) return at->mode ? take_over(at) : fail(ENOENT);
    if (sim_is_client && (flags & O_ACCMODE) == O_RDWR && !is_new) stop(CLIENTS_DATABASE, at->path);
    if (!at->mode) return flags & O_CREAT ? make_room(at) : fail(ENOENT);
    if (is_new) return fail(EEXIST);
    if (at->is_copied || !WRITES(flags) || S_ISCHR(at->mode)) return 0;
    if (S_ISDIR(at->mode) || S_ISLNK(at->mode)) return fail(S_ISDIR(at->mode) ? EISDIR : ELOOP);
    return check_writable(at->path) ? -1 : take_over(at);
}

int make_folder(int folder, const char *path, mode_t mode)
{
    struct place at;
    if (find(&at, folder, path, 0)) return -1;
    if (at.zone != PRIVATE || (!at.is_removed && !at.is_copied && leads_to_shared(at.path)))
        return SYSTEM_CALL(mkdirat, at.folder, at.real, mode);
    if (at.mode) return fail(EEXIST);
    if (make_room(&at) || created(&at, SYSTEM_CALL(mkdirat, AT_FDCWD, at.copy, mode))) return -1;
    if (at.original) hide_contents(at.path);
    return 0;
}

/* Removes the copy of a directory that looks empty, and so contains nothing but marks. */
static int remove_marks(const char *copy)
{
    DIR *listing = REAL(opendir)(copy);
    if (!listing) return errno == ENOENT ? 0 : -1;
    for (struct dirent64 *entry; (entry = REAL(readdir64)(listing));)
        if (is_removal(dirfd(listing), entry->d_name)) SYSTEM_CALL(unlinkat, dirfd(listing), entry->d_name, 0);
    REAL(closedir)(listing);
    return SYSTEM_CALL(unlinkat, AT_FDCWD, copy, AT_REMOVEDIR);
}

static int remove_private(struct place *at, int is_folder)
{
    if (!at->mode) return fail(ENOENT);
    if (is_folder != S_ISDIR(at->mode)) return fail(is_folder ? ENOTDIR : EISDIR);
    if (is_folder && !is_empty(at->path)) return fail(ENOTEMPTY);
    if (enter_parent(at)) return -1;
    if (is_folder ? remove_marks(at->copy) : at->is_copied && SYSTEM_CALL(unlinkat, AT_FDCWD, at->copy, 0)) return -1;
    return hide_original(at);
}

int remove_name(int folder, const char *path, int flags)
{
    struct place at;
    if (find(&at, folder, path, 0)) return -1;
    if (at.zone == PRIVATE) return remove_private(&at, !!(flags & AT_REMOVEDIR));
    return SYSTEM_CALL(unlinkat, at.folder, at.real, flags);
}

/* Prepares a private name for the file or the directory that is moved there. */
static int make_way(struct place *to, int is_folder)
{
    if (to->mode && is_folder != S_ISDIR(to->mode)) return fail(is_folder ? ENOTDIR : EISDIR);
    if (to->mode && is_folder && remove_private(to, 1)) return -1;
    to->is_removed = is_removal(AT_FDCWD, to->copy);
    return make_room(to);
}

int move(int from_folder, const char *from_path, int to_folder, const char *to_path, unsigned flags)
{
    struct place from, to;
    if (find(&from, from_folder, from_path, 0) || find(&to, to_folder, to_path, 0)) return -1;
    note_temporary(&to);
    if (from.zone != PRIVATE && to.zone != PRIVATE)
        return SYSTEM_CALL(renameat2, from.folder, from.real, to.folder, to.real, flags);
    if (flags & ~RENAME_NOREPLACE) return fail(EINVAL); /* as on a file system that cannot exchange files */
    if (!from.mode) return fail(ENOENT);
    if (flags && to.mode) return fail(EEXIST);
    if (!strcmp(from.path, to.path)) return 0;
    int is_folder = S_ISDIR(from.mode);
    if (from.zone == PRIVATE && is_folder && !from.is_copied) stop(MOVED_FOLDER, from.path);
    if (from.zone == PRIVATE && (enter_parent(&from) || take_over(&from))) return -1;
    if (to.zone == PRIVATE && make_way(&to, is_folder)) return -1;
    if (created(&to, SYSTEM_CALL(renameat2, from.folder, from.real, to.folder, to.real, 0))) return -1;
    if (to.zone == PRIVATE && is_folder && to.original) hide_contents(to.path);
    int is_gone = from.zone == PRIVATE && !mode_at(AT_FDCWD, from.copy); /* of two names for one file, both stay */
    return is_gone ? hide_original(&from) : 0;
}
