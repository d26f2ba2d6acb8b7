/* Processes and threads: how they begin, take turns, signal each other and exit.
 *
 * Process ids are simulated, because servers show them to clients and seed their randomness with them. They lie
 * above the largest real one, so a server cannot signal a process that is not its own.
 */
#include "shared.h"
#include <spawn.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>

#define PAGE_FILE 250
#define YIELD_NS 10000

struct page *page;
__thread struct thread *mine;
int own_pid;
static __thread int is_forking __attribute__((tls_model("initial-exec")));

static int simulated_pid(int64_t real)
{
    for (int64_t i = 0; i < page->forks; i++)
        if (llabs(page->pids[i]) == real) return page->first_pid + i;
    return 0;
}

static int64_t *entry_of(int simulated)
{
    int64_t i = simulated - page->first_pid;
    return i >= 0 && i < page->forks && page->pids[i] ? &page->pids[i] : NULL;
}

static int new_pid(int64_t real)
{
    int64_t i = __sync_fetch_and_add(&page->forks, 1);
    if (i >= PIDS_MAX) refuse("has started more than 16,384 processes");
    page->pids[i] = real;
    return page->first_pid + i;
}

void die_with_parent(void)
{
    SYSTEM_CALL(prctl, PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0);
}

/* The first process gets the page as its standard input. Later ones inherit the descriptor. */
__attribute__((constructor)) void attach(void)
{
    if (page) return;
    if (fcntl(PAGE_FILE, F_GETFD) < 0) {
        dup2(0, PAGE_FILE);
        SYSTEM_CALL(close, 0);
        SYSTEM_CALL(openat, AT_FDCWD, "/dev/null", O_RDONLY);
    }
    struct page *mapped = mmap(NULL, sizeof *page, PROT_READ | PROT_WRITE, MAP_SHARED, PAGE_FILE, 0);
    if (mapped == MAP_FAILED) {
        static const char why[] = "a program has closed the descriptor that connects it to the simulation\n";
        SYSTEM_CALL(write, 2, why, sizeof why - 1);
        SYSTEM_CALL(exit_group, 1);
    }
    page = mapped;
    die_with_parent();
    int64_t pid = SYSTEM_CALL(getpid);
    struct thread *current = &page->threads[page->current];
    if (!page->has_begun) { /* the first process waits until the harness has noted its id */
        while (REAL(sem_wait)(&current->turn)) continue;
        page->has_begun = 1;
        if (page->is_child) setsid(); /* away from the user's terminal; not every Python can ask for that */
    }
    int is_helper = current->pid != pid;
    if (!is_helper) (mine = current)->tid = pid;
    own_pid = is_helper ? new_pid(0) : simulated_pid(pid);
    random_state = page->seed + own_pid;
}

/* Turns -------------------------------------------------------------------------------------------------- */

static void wait_for_turn(void)
{
    while (REAL(sem_wait)(&mine->turn)) continue;
}

/* Hands the turn to the harness, and returns its answer. */
int64_t ask(enum request request, const char *text, int64_t first, int64_t second, int64_t third)
{
    int saved = errno;
    page->request = request;
    page->values[0] = first, page->values[1] = second, page->values[2] = third;
    if (text) snprintf(page->text, sizeof page->text, "%s", text);
    REAL(sem_post)(&page->harness);
    wait_for_turn();
    errno = saved;
    return page->values[0];
}

static __attribute__((noreturn)) void stop(enum request request, const char *text)
{
    snprintf(page->text, sizeof page->text, "%s", text);
    page->request = request;
    REAL(sem_post)(&page->harness);
    for (;;) REAL(pause)();
}

/* Stops the run. `act` completes the sentence "The server ...". */
void refuse(const char *act)
{
    stop(REFUSE, act);
}

/* This function and the next are for the library in isolation/. */
void sim_stop(int escape, const char *path)
{
    takes_turns();
    page->values[0] = escape;
    stop(ESCAPE, path);
}

void sim_count_as_synced(const char *path)
{
    if (takes_turns()) ask(COPIED, path, 0, 0, 0);
}

/* What will happen when the pending signals outside of `mask` are let through. */
static enum woken by_signals(const sigset_t *mask)
{
    enum woken how = QUIETLY;
    sigset_t pending;
    sigemptyset(&pending);
    sigpending(&pending);
    for (int number = 1; number < NSIG && !sigisemptyset(&pending); number++) {
        struct sigaction action;
        if (!sigismember(&pending, number) || sigismember(mask, number)) continue;
        if (sigaction(number, NULL, &action) || action.sa_handler == SIG_IGN || action.sa_handler == SIG_DFL) continue;
        if (how != BY_HANDLER) how = action.sa_flags & SA_RESTART ? BY_RESTARTING_HANDLER : BY_HANDLER;
    }
    return how;
}

/* Gives up the turn until `key` is woken or the time has come. It may return earlier, so callers try again in a
 * loop. Signals are blocked meanwhile, because their handlers must not run without the turn. `mask` replaces the
 * thread's signal mask for the wait, as in ppoll(2). */
enum woken park(const void *key, int64_t until, const sigset_t *mask)
{
    if (!mine) refuse("waits in a thread that was not started by pthread_create");
    int saved = errno;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    enum woken how = mask ? by_signals(mask) : QUIETLY;
    if (how == QUIETLY) {
        mine->key = (intptr_t)key;
        page->due[mine - page->threads] = until;
        ask(PARK, NULL, 0, 0, 0);
        mine->key = clock_readings = 0;
        how = by_signals(mask ? mask : &before);
    }
    if (mask) pthread_sigmask(SIG_SETMASK, mask, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    errno = saved;
    return how;
}

static void wake_thread(int i)
{
    if (page->due[i] >= 0 && &page->threads[i] != mine) page->due[i] = FIRST_TICKET + page->tickets++;
}

void wake(const void *key)
{
    for (int i = 0; mine && !is_forking && i < page->used; i++)
        if (page->threads[i].key == (intptr_t)key) wake_thread(i);
}

/* Wakes the threads of a process, or of all processes if `pid` is 0. */
void wake_process(int64_t pid)
{
    for (int i = 0; mine && i < page->used; i++)
        if (page->threads[i].pid && (!pid || page->threads[i].pid == pid)) wake_thread(i);
}

int sched_yield(void)
{
    if (takes_turns()) park(NULL, page->now + YIELD_NS, NULL);
    return 0;
}

/* Beginnings --------------------------------------------------------------------------------------------- */

static struct thread *new_thread(void)
{
    int i = 0;
    while (i < page->used && page->threads[i].pid) i++;
    if (i == THREADS_MAX) refuse("has more than 512 threads and processes");
    if (i == page->used) page->used++;
    page->threads[i] = (struct thread){.pid = mine->pid};
    sem_init(&page->threads[i].turn, 1, 0);
    page->due[i] = page->alarms[i] = NEVER;
    return &page->threads[i];
}

pid_t fork(void)
{
    if (!takes_turns()) return REAL(fork)();
    struct thread *child = new_thread();
    int64_t parent = mine->pid;
    int simulated = new_pid(0);
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    is_forking = 1; /* the child runs the handlers of pthread_atfork before it has the turn */
    pid_t real = REAL(fork)();
    is_forking = 0;
    if (real == 0) {
        die_with_parent();
        if (SYSTEM_CALL(getppid) != parent) SYSTEM_CALL(exit_group, 1);
        mine = child, own_pid = simulated, random_state = page->seed + simulated;
        wait_for_turn();
    } else if (real < 0) {
        child->pid = 0;
    } else {
        page->pids[simulated - page->first_pid] = child->pid = child->tid = real;
        wake_process(real);
        wake_process(parent);
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return real > 0 ? simulated : real;
}

pid_t vfork(void)
{
    return fork();
}

int daemon(int keeps_directory, int keeps_output)
{
    refuse("moves into the background, but has to stay in the foreground");
}

#define REFUSED_SPAWN(name) \
    int name(pid_t *pid, const char *path, const posix_spawn_file_actions_t *actions, \
             const posix_spawnattr_t *options, char *const words[], char *const variables[]) \
    { \
        refuse("starts a program with posix_spawn"); \
    }
REFUSED_SPAWN(posix_spawn)
REFUSED_SPAWN(posix_spawnp)

/* While there are helpers, the harness does not mind that their parent blocks. Nobody can check which programs a
 * helper starts, so only a server may have one. */
static void add_helper(void)
{
    takes_turns();
    if (page->is_child) refuse("starts a program with `popen` or `system`");
    __sync_fetch_and_add(&page->helpers, 1);
}

FILE *popen(const char *command, const char *mode)
{
    add_helper();
    return REAL(popen)(command, mode);
}

int pclose(FILE *pipe)
{
    int status = REAL(pclose)(pipe);
    __sync_fetch_and_sub(&page->helpers, 1);
    return status;
}

int system(const char *command)
{
    add_helper();
    int status = REAL(system)(command);
    __sync_fetch_and_sub(&page->helpers, 1);
    return status;
}

/* Threads ------------------------------------------------------------------------------------------------ */

struct start {
    struct thread *thread;
    void *(*run)(void *);
    void *argument;
    sigset_t mask;
};
static struct start starts[THREADS_MAX];

/* The thread keeps the turn until it is gone, because its destructors still run. */
static void announce_exit(void *of_thread_only)
{
    if (mine) ask(EXIT, NULL, of_thread_only != NULL, 0, 0);
}

static void *run_thread(void *given)
{
    struct start *start = given;
    void *result;
    mine = start->thread;
    mine->tid = SYSTEM_CALL(gettid);
    wait_for_turn();
    pthread_sigmask(SIG_SETMASK, &start->mask, NULL);
    pthread_cleanup_push(announce_exit, mine);
    result = start->run(start->argument);
    pthread_cleanup_pop(1);
    return result;
}

int pthread_create(pthread_t *handle, const pthread_attr_t *options, void *(*run)(void *), void *argument)
{
    if (!takes_turns()) return REAL(pthread_create)(handle, options, run, argument);
    struct thread *thread = new_thread();
    struct start *start = &starts[thread - page->threads];
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    *start = (struct start){thread, run, argument, before};
    int error = REAL(pthread_create)(handle, options, run_thread, start);
    if (error) thread->pid = 0;
    else wake_thread(thread - page->threads);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}

/* The harness wakes all threads when one has exited. */
int pthread_join(pthread_t handle, void **result)
{
    if (!takes_turns()) return REAL(pthread_join)(handle, result);
    int error;
    while ((error = pthread_tryjoin_np(handle, result)) == EBUSY) park(NULL, NEVER, NULL);
    return error;
}

/* Debian's jemalloc starts its background thread past this library. The thread only frees memory earlier. */
int mallctl(const char *name, void *old, size_t *old_size, void *new, size_t new_size)
{
    if (!REAL(mallctl)) return ENOENT; /* MariaDB only looks whether jemalloc is there */
    return new && !strcmp(name, "background_thread") ? 0 : REAL(mallctl)(name, old, old_size, new, new_size);
}

/* A parked thread must not unwind without the turn, so it simply stays parked. Servers cancel threads only
 * when they are about to exit. */
int pthread_cancel(pthread_t handle)
{
    return takes_turns() ? ESRCH : REAL(pthread_cancel)(handle);
}

/* Signals and exits -------------------------------------------------------------------------------------- */

pid_t getpid(void)
{
    takes_turns();
    return own_pid;
}

pid_t getppid(void)
{
    takes_turns();
    return simulated_pid(SYSTEM_CALL(getppid)) ?: page->first_pid - 1;
}

static void wait_until_dead(int64_t pid)
{
    struct pollfd dead = {.fd = SYSTEM_CALL(pidfd_open, pid, 0), .events = POLLIN};
    while (dead.fd >= 0 && REAL(poll)(&dead, 1, -1) < 0) continue;
    SYSTEM_CALL(close, dead.fd);
}

int kill(pid_t simulated, int number)
{
    if (!takes_turns()) return simulated == own_pid ? REAL(kill)(SYSTEM_CALL(getpid), number) : fail(ESRCH);
    if (number == SIGSTOP || simulated == -1) refuse("stops a process, or signals all processes");
    if (!simulated) return wake_process(0), REAL(kill)(0, number);
    int64_t *real = entry_of(abs(simulated));
    if (!real) return fail(ESRCH);
    if (*real < 0) return 0;
    if (number) wake_process(*real);
    int result = REAL(kill)(simulated < 0 ? -*real : *real, number);
    if (number == SIGKILL) wait_until_dead(*real);
    return result;
}

int pthread_kill(pthread_t handle, int number)
{
    if (takes_turns()) wake_process(mine->pid);
    return REAL(pthread_kill)(handle, number);
}

/* PostgreSQL asks for a signal that it can handle, which a parked process would never get. */
int prctl(int option, ...)
{
    va_list more;
    va_start(more, option);
    long a = va_arg(more, long), b = va_arg(more, long), c = va_arg(more, long), d = va_arg(more, long);
    va_end(more);
    return SYSTEM_CALL(prctl, option, option == PR_SET_PDEATHSIG ? SIGKILL : a, b, c, d);
}

pid_t wait4(pid_t simulated, int *status, int options, struct rusage *usage)
{
    if (!takes_turns()) return REAL(wait4)(simulated, status, options, usage);
    int64_t *real = entry_of(simulated);
    if (simulated > 0 && !real) return fail(ECHILD);
    for (;;) {
        pid_t child = REAL(wait4)(real ? llabs(*real) : -1, status, options | WNOHANG, usage);
        int known = child > 0 ? simulated_pid(child) : 0;
        if (known) *entry_of(known) = 0;
        if (child || options & WNOHANG) return known ?: child;
        if (park(NULL, NEVER, NULL) == BY_HANDLER) return fail(EINTR);
    }
}

pid_t wait3(int *status, int options, struct rusage *usage)
{
    return wait4(-1, status, options, usage);
}

pid_t waitpid(pid_t simulated, int *status, int options)
{
    return wait4(simulated, status, options, NULL);
}

pid_t wait(int *status)
{
    return wait4(-1, status, 0, NULL);
}

/* The harness notices any exit by itself, but sooner if it is announced. */
__attribute__((destructor)) static void before_exit(void)
{
    announce_exit(NULL);
}

void _exit(int status)
{
    announce_exit(NULL);
    for (;;) SYSTEM_CALL(exit_group, status);
}
