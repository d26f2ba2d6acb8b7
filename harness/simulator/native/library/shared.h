/* The library that is preloaded into a real server, such as PostgreSQL, to keep it in step with the simulation.
 *
 * Exactly one thread of the server has the turn. A call that would block is tried without blocking, and if it
 * cannot complete, the thread parks until threads.py gives it the turn again. So the kernel never decides what
 * runs next. This file declares what the parts of the library share.
 */
#include "../../common/replacing.h"
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>

#define NEVER INT64_MAX
#define THREADS_MAX 512
#define PIDS_MAX 16384
#define FIRST_TICKET (INT64_MIN / 2)

/* The numbers of these system calls are the same on all processors, but old headers lack them. */
#ifndef SYS_io_uring_setup
#define SYS_io_uring_setup 425
#endif
#ifndef SYS_pidfd_open
#define SYS_pidfd_open 434
#endif

enum request { PARK, EXIT, LISTEN, OPTION, SYNC, SYNCED, REFUSE, ESCAPE, COPIED, EXEC };

struct thread {
    union {
        sem_t turn;
        int64_t room[8];
    };
    int64_t pid, tid; /* the real ones; a pid of 0 marks a free entry */
    int64_t key;      /* what it waits for: an address, or FILES */
    int64_t interval; /* of its alarm */
};

/* The memory that all processes of a server share with the harness. page.py has the same layout. */
struct page {
    union {
        sem_t harness;
        int64_t room[8];
    };
    int64_t harness_pid, now, wall_offset, boot, seed;
    int64_t is_child; /* it is no server, but a program that a Python process has started */
    int64_t disk_is_full;
    int64_t writes; /* to connections, since the harness last read them */
    int64_t current, used, tickets;
    int64_t has_begun, first_pid, forks, helpers;
    int64_t request, values[3];
    int64_t due[THREADS_MAX]; /* when each thread wants the turn; negative for woken ones, in their order */
    int64_t alarms[THREADS_MAX];
    int64_t pids[PIDS_MAX]; /* the real pid for each simulated one; negative once it has exited */
    struct thread threads[THREADS_MAX];
    char text[PATH_MAX];   /* of a request */
    char folder[PATH_MAX]; /* for shared memory; its last part also names the server's sockets */
};

/* turns.c */
#define FILES ((void *)1) /* the key of threads that wait for descriptors */
enum woken { QUIETLY, BY_RESTARTING_HANDLER, BY_HANDLER };
INTERNAL extern struct page *page;
INTERNAL extern __thread struct thread *mine __attribute__((tls_model("initial-exec")));
INTERNAL extern int own_pid; /* the simulated one */
INTERNAL void attach(void);
INTERNAL int64_t ask(enum request request, const char *text, int64_t first, int64_t second, int64_t third);
INTERNAL void refuse(const char *act) __attribute__((noreturn));
INTERNAL enum woken park(const void *key, int64_t until, const sigset_t *mask);
INTERNAL void wake(const void *key);
INTERNAL void wake_process(int64_t pid);
INTERNAL void die_with_parent(void);

/* Whether this thread takes turns. A helper that `popen` or `system` has started does not: it runs within the
 * turn of its parent, which waits for it. */
static inline int takes_turns(void)
{
    if (!page) attach();
    return mine != NULL;
}

/* clocks.c */
INTERNAL int64_t after(const struct timespec *duration);
INTERNAL int64_t deadline(const struct timespec *at);
INTERNAL extern uint64_t random_state, clock_readings;

/* waiting.c */
INTERNAL int wait_until_ready(int file, short events, int flags);

/* network.c */
INTERNAL int is_simulated_socket(int file);
