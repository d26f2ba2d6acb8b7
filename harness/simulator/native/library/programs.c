/* What a program needs beyond a server's calls when a Python process has started it (stand_in.py).
 *
 * Such a program, for example a shell, starts further ones and joins them by pipes. Each of them has to stay under
 * the simulator's libraries, and has to park when a stream of `stdio` waits.
 */
#include "shared.h"
#include <sys/mman.h>

#define WORDS_MAX 256       /* of `execl`, which no caller comes near */
#define STREAM_FUNCTIONS 21 /* the length of glibc's `struct _IO_jump_t` */
#define STREAM_HAS_ERROR 0x20
#define PIPE_BYTES_MAX (1 << 20)

static const char *const KEPT[] = {"LD_PRELOAD=", "STORMCELLAR_ISOLATION="};
#define KEPT_COUNT (sizeof KEPT / sizeof *KEPT)
static char *kept[KEPT_COUNT];

/* Streams ------------------------------------------------------------------------------------------------ */

static ssize_t read_stream(FILE *stream, void *data, ssize_t size)
{
    return read(fileno(stream), data, size);
}

static ssize_t write_stream(FILE *stream, const char *data, ssize_t size)
{
    ssize_t done = 0, part = 0;
    while (done < size && (part = write(fileno(stream), data + done, size - done)) > 0) done += part;
    if (done < size) stream->_flags |= STREAM_HAS_ERROR;
    if (stream->_offset >= 0) stream->_offset += done;
    return done;
}

static int close_stream(FILE *stream)
{
    return close(fileno(stream));
}

/* Streams call the kernel past any preloaded library, so their functions are replaced in glibc's own table. */
static void replace_streams(const char *name)
{
    const char *names[] = {"_IO_file_read", "_IO_file_write", "_IO_file_close"};
    void *own[] = {read_stream, write_stream, close_stream}, **table = dlsym(RTLD_NEXT, name);
    char *start = (char *)((uintptr_t)table & -(uintptr_t)getpagesize());
    if (!table || mprotect(start, (char *)(table + STREAM_FUNCTIONS) - start, PROT_READ | PROT_WRITE)) return;
    for (int k = 0; k < 3; k++) {
        void *real = dlsym(RTLD_NEXT, names[k]);
        for (int i = 0; real && i < STREAM_FUNCTIONS; i++)
            if (table[i] == real) table[i] = own[k];
    }
}

/* Further programs --------------------------------------------------------------------------------------- */

static int index_of_kept(const char *variable)
{
    for (size_t k = 0; k < KEPT_COUNT; k++)
        if (!strncmp(variable, KEPT[k], strlen(KEPT[k]))) return k;
    return -1;
}

__attribute__((constructor)) static void begin(void)
{
    attach();
    if (!page->is_child) return;
    for (char **variable = environ; *variable; variable++)
        if (index_of_kept(*variable) >= 0) kept[index_of_kept(*variable)] = strdup(*variable);
    replace_streams("_IO_file_jumps");
    replace_streams("_IO_wfile_jumps");
}

/* `ldconfig -p` is linked statically, so it cannot give up its turn. It need not, as it only prints a list. */
static int lists_libraries(const char *path, char *const words[])
{
    const char *name = strrchr(path, '/');
    if (!name || (strcmp(name, "/ldconfig") && strcmp(name, "/ldconfig.real"))) return 0;
    return words[0] && words[1] && !words[2] && (!strcmp(words[1], "-p") || !strcmp(words[1], "--print-cache"));
}

/* Runs the file that the process sees, which may be a private copy, even after `env -i`. `run` is the real call. */
static int run_checked(__typeof__(execve) *run, const char *path, char *const words[], char *const variables[])
{
    char link[32], real[PATH_MAX] = "";
    int file = open(path, O_PATH | O_CLOEXEC);
    if (file < 0) return -1;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    SYSTEM_CALL(readlinkat, AT_FDCWD, link, real, sizeof real - 1);
    struct stat seen, named;
    SYSTEM_CALL(newfstatat, file, "", &seen, AT_EMPTY_PATH);
    SYSTEM_CALL(close, file);
    int is_copy = SYSTEM_CALL(newfstatat, AT_FDCWD, path, &named, 0) || named.st_ino != seen.st_ino;
    if (!takes_turns()) refuse("starts a program in a process that `fork` has not made");
    if (lists_libraries(real, words)) SYSTEM_CALL(fcntl, 1, F_SETPIPE_SZ, PIPE_BYTES_MAX);
    else ask(EXEC, real, 0, 0, 0);

    size_t count = 0, size = 0;
    while (variables && variables[count]) count++;
    char *all[count + KEPT_COUNT + 1];
    for (size_t i = 0; i < count; i++)
        if (index_of_kept(variables[i]) < 0) all[size++] = variables[i];
    for (size_t k = 0; k < KEPT_COUNT; k++) all[size++] = kept[k];
    all[size] = NULL;
    wake(FILES); /* descriptors are about to be closed */
    return run(is_copy ? real : path, words, all);
}

static int is_child(void)
{
    takes_turns();
    return page->is_child;
}

int execve(const char *path, char *const words[], char *const variables[])
{
    return is_child() ? run_checked(REAL(execve), path, words, variables) : REAL(execve)(path, words, variables);
}

int execvpe(const char *name, char *const words[], char *const variables[])
{
    if (!is_child()) return REAL(execvpe)(name, words, variables);
    if (strchr(name, '/')) return run_checked(REAL(execvpe), name, words, variables);
    int error = ENOENT;
    for (const char *folder = getenv("PATH") ?: "/bin:/usr/bin";; folder++) {
        char path[2 * PATH_MAX];
        int length = strcspn(folder, ":");
        snprintf(path, sizeof path, "%.*s/%s", length ?: 1, length ? folder : ".", name);
        run_checked(REAL(execvpe), path, words, variables);
        if (errno != ENOENT && errno != ENOTDIR) error = errno;
        if (!*(folder += length)) return fail(error);
    }
}

int execv(const char *path, char *const words[])
{
    return execve(path, words, environ);
}

int execvp(const char *name, char *const words[])
{
    return execvpe(name, words, environ);
}

int fexecve(int file, char *const words[], char *const variables[])
{
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return is_child() ? execve(link, words, variables) : REAL(fexecve)(file, words, variables);
}

/* Defines a function that takes the words as its arguments. */
#define WITH_LIST(name, run, environment) \
    int name(const char *path, const char *first, ...) \
    { \
        char *words[WORDS_MAX] = {(char *)first}; \
        va_list more; \
        va_start(more, first); \
        for (int i = 1; i < WORDS_MAX - 1 && words[i - 1]; i++) words[i] = va_arg(more, char *); \
        char **variables = environment; \
        va_end(more); \
        return run(path, words, variables); \
    }
WITH_LIST(execl, execve, environ)
WITH_LIST(execlp, execvpe, environ)
WITH_LIST(execle, execve, va_arg(more, char **))
