/* The threads that libraries in C or Rust start; a part of the library that preload.c describes.
 *
 * They do not take turns. This file only knows them, so that foreign_threads.py can wait until they are at rest.
 */
#include "../common/replacing.h"
#include <execinfo.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define THREADS_MAX 1024
#define LOOK_NS 20000
#define PATIENCE_NS (5 * SECOND) /* a thread that computes for longer is not waited for again */
#define CALLERS_MAX 8

static struct foreign {
    const char *volatile library; /* NULL marks a free entry */
    volatile pid_t tid;           /* 0 until it has begun */
    clockid_t clock;
    int is_restless;
    void *(*run)(void *), *argument;
} threads[THREADS_MAX];
static volatile int used;
volatile int sim_foreign_threads; /* how many exist */

/* The file with this code, or NULL if the code only starts threads for others. */
static const char *library_at(void *code)
{
    Dl_info found;
    if (!dladdr(code, &found) || !found.dli_fname) return NULL;
    return strstr(found.dli_fname, "/libstdc++") || strstr(found.dli_fname, "/libffi") ? NULL : found.dli_fname;
}

static const char *library_of(void *run)
{
    void *callers[CALLERS_MAX];
    const char *library = library_at(run), *own = library_at(library_at);
    for (int i = 0, count = library ? 0 : backtrace(callers, CALLERS_MAX); i < count && !library; i++)
        if ((library = library_at(callers[i])) == own) library = NULL;
    return library ?: "an unknown library";
}

static int is_of_python(void *code)
{
    Dl_info found, python;
    void *known = dlsym(RTLD_DEFAULT, "Py_IsInitialized");
    return !known || (dladdr(code, &found) && dladdr(known, &python) && found.dli_fbase == python.dli_fbase);
}

static void forget(void *given)
{
    struct foreign *thread = given;
    thread->tid = thread->is_restless = 0;
    if (__atomic_exchange_n(&thread->library, NULL, __ATOMIC_SEQ_CST)) __sync_fetch_and_sub(&sim_foreign_threads, 1);
}

static void forget_all(void)
{
    for (int i = 0; i < used; i++) forget(&threads[i]);
}

__attribute__((constructor)) static void begin(void)
{
    pthread_atfork(NULL, NULL, forget_all);
}

static void *run_thread(void *given)
{
    struct foreign *thread = given;
    void *result;
    pthread_getcpuclockid(pthread_self(), &thread->clock);
    __atomic_store_n(&thread->tid, SYSTEM_CALL(gettid), __ATOMIC_SEQ_CST);
    pthread_cleanup_push(forget, thread);
    result = thread->run(thread->argument);
    pthread_cleanup_pop(1);
    return result;
}

int pthread_create(pthread_t *handle, const pthread_attr_t *options, void *(*run)(void *), void *argument)
{
    const char *library = is_of_python(run) ? NULL : library_of(run);
    for (int i = 0; library && i < THREADS_MAX; i++) {
        struct foreign *thread = &threads[i];
        if (!__sync_bool_compare_and_swap(&thread->library, NULL, library)) continue;
        __sync_bool_compare_and_swap(&used, i, i + 1);
        __sync_fetch_and_add(&sim_foreign_threads, 1);
        thread->run = run, thread->argument = argument;
        int error = REAL(pthread_create)(handle, options, run_thread, thread);
        if (error) forget(thread);
        return error;
    }
    return REAL(pthread_create)(handle, options, run, argument);
}

/* The library of the thread with this index, "" if there is none, and NULL behind the last. */
const char *sim_foreign_library(int index)
{
    return index < used ? threads[index].library ?: "" : NULL;
}

/* The library that has started the calling thread, or "" for a thread of Python. */
const char *sim_own_library(void)
{
    for (int i = 0; i < used; i++)
        if (threads[i].tid == SYSTEM_CALL(gettid)) return threads[i].library;
    return "";
}

/* Waiting until they are at rest ------------------------------------------------------------------------- */

static long long real_ns(clockid_t clock)
{
    struct timespec now = {0};
    REAL(clock_gettime)(clock, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static int is_asleep(pid_t tid)
{
    char text[128] = "";
    snprintf(text, sizeof text, "/proc/self/task/%d/stat", tid);
    int file = SYSTEM_CALL(openat, AT_FDCWD, text, O_RDONLY | O_CLOEXEC);
    if (file < 0) return 1;
    long size = SYSTEM_CALL(read, file, text, sizeof text - 1);
    SYSTEM_CALL(close, file);
    const char *end = size > 0 ? memrchr(text, ')', size) : NULL;
    return !end || (end[2] != 'R' && end[2] != 'D');
}

#define EACH_OTHER(thread) \
    for (struct foreign *thread = threads; thread < threads + used; thread++) \
        if (thread->library && !thread->is_restless && thread->tid != own)

/* The processor time of the other threads, which changes whenever one of them has run. */
static long long work_ns(pid_t own)
{
    long long sum = 0;
    EACH_OTHER(thread) sum += thread->tid ? real_ns(thread->clock) : 0;
    return sum;
}

/* Waits until all are asleep at the same time. Returns whether any has run since the last call. */
int sim_await_foreign_threads(void)
{
    static long long rested_ns;
    pid_t own = SYSTEM_CALL(gettid);
    for (long long until = real_ns(CLOCK_MONOTONIC) + PATIENCE_NS;;) {
        long long before_ns = work_ns(own);
        int are_asleep = 1, is_late = real_ns(CLOCK_MONOTONIC) > until;
        EACH_OTHER(thread)
        {
            if (thread->tid && is_asleep(thread->tid)) continue;
            are_asleep = 0;
            thread->is_restless = is_late;
        }
        if (is_late || (are_asleep && work_ns(own) == before_ns)) {
            int has_run = before_ns != rested_ns || !before_ns;
            rested_ns = before_ns;
            return has_run;
        }
        REAL(nanosleep)(&(struct timespec){0, LOOK_NS}, NULL);
    }
}
