/* System calls that tune a process, such as its priority, and that take its id.
 *
 * A simulated id may also be the id of a real process of the user, which must stay as it is. Programs tune
 * themselves, as in `psutil.Process().nice(10)`, so each of these calls applies to the caller.
 */
#include "../common/replacing.h"
#include <sched.h>
#include <sys/resource.h>

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *processors)
{
    return REAL(sched_getaffinity)(0, size, processors);
}

int sched_setaffinity(pid_t pid, size_t size, const cpu_set_t *processors)
{
    return REAL(sched_setaffinity)(0, size, processors);
}

int sched_setscheduler(pid_t pid, int policy, const struct sched_param *parameters)
{
    return REAL(sched_setscheduler)(0, policy, parameters);
}

int getpriority(__priority_which_t which, id_t id)
{
    return REAL(getpriority)(PRIO_PROCESS, 0);
}

int setpriority(__priority_which_t which, id_t id, int priority)
{
    return REAL(setpriority)(PRIO_PROCESS, 0, priority);
}

int prlimit64(pid_t pid, enum __rlimit_resource resource, const struct rlimit64 *limit, struct rlimit64 *before)
{
    return REAL(prlimit64)(0, resource, limit, before);
}

int prlimit(pid_t pid, enum __rlimit_resource resource, const struct rlimit *limit, struct rlimit *before)
{
    return REAL(prlimit)(0, resource, limit, before);
}
